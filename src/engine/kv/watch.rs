//! `Watch`: reports the values of keys, then every change of them.
//!
//! Announcements from the nodes say which keys to read, and the daemon also reads a key when its
//! TTL ends. Both can miss a change, so a watch scans all of its keys from time to time, unless another
//! one has done that for it ([`super::watchers`]). Every value that a client receives was read from a
//! quorum. Reads of one key never overlap, so its versions never go backwards.
//!
//! A watch reads only when its client takes an event. Until then it collects the names of changed
//! keys. So a slow client holds up nothing else: it receives the latest value of each key, and the
//! number of changes that it missed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future;
use futures::stream::{self, BoxStream};
use parking_lot::MutexGuard;

use super::change::KeyReading;
use super::core::{KeyCore, next_step};
use super::keys::Keys;
use super::watchers::{ChangedKeys, Changes, KnownKeys, Reported, ScannedPage, WatchedKey};
use super::{KvError, WatchEvent, WatchRequest, WatchScope, rules};
use crate::consensus::register::{RegisterError, Subscription, Topic};
use crate::runtime::{Moment, mutant};
use crate::types::ids::Key;
use crate::types::limits;
use crate::types::token::Token;

/// The most keys that are read at a time.
const STEP: usize = 64;
/// How many keys are read at first, when the size of the values is not known.
const FIRST_STEP: usize = 8;
/// Pause between two steps of a scan, once the client has received the first values.
const STEP_PAUSE: Duration = Duration::from_millis(50);
/// The keys of a prefix are scanned this much less often than a single key is read.
const PREFIX_SCAN_FACTOR: u32 = 6;
/// After a value can have expired, it is read within this time. The exact moment is random, because
/// many clients may watch it.
const EXPIRY_JITTER: Duration = Duration::from_millis(200);
/// Pause after a failed read.
const FAILED_PAUSE: Duration = Duration::from_secs(1);
/// The memory for a name in a tree, besides its text.
const ENTRY_BYTES: usize = 128;

/// Gets the bytes that a watch has now, and may refuse them with the limit.
type Allowance = Box<dyn FnMut(usize) -> Result<(), usize> + Send + Sync>;

impl Keys {
    /// Reports the current values, then every change, until the stream is dropped.
    pub fn watch(&self, request: WatchRequest) -> BoxStream<'static, Result<WatchEvent, KvError>> {
        self.watch_within(request, Box::new(|_| Ok(())))
    }

    /// The same. A watch of a prefix ends with [`KvError::TooMuchToWatch`] if `allowance` refuses its memory.
    pub fn watch_within(
        &self,
        request: WatchRequest,
        allowance: Allowance,
    ) -> BoxStream<'static, Result<WatchEvent, KvError>> {
        let watch = Watch::new(self.core.clone(), request, allowance);
        stream::unfold(watch, |mut watch| async move { watch.next().await.map(|event| (event, watch)) })
            .boxed()
    }
}

/// Compares a reading with the state that the client has. Returns the event to send, if any, and
/// the state that the client has after it.
fn compare(key: Key, reading: KeyReading, reported: Option<Reported>) -> (Option<WatchEvent>, Reported) {
    let version = rules::version_to_report(
        reading.version,
        reading.entry.is_some(),
        reported.map(|reported| reported.version),
    );
    let now = Reported { version, writes: reading.writes, has_value: reading.entry.is_some() };
    let has_changed = reported.is_none_or(|old| old.version != version || old.has_value != now.has_value);
    if !has_changed {
        return (None, now);
    }
    let missed = match reported {
        None => 0,
        Some(old) if reading.writes > old.writes => reading.writes - old.writes - 1,
        // The key was removed and its record forgotten, so the count of writes has started again.
        Some(old) if old.has_value && now.has_value => reading.writes.max(1),
        Some(_) => 0,
    };
    let event = match reading.entry {
        Some(entry) => WatchEvent::Value { key, entry, missed },
        None => WatchEvent::Removed { key, version, missed },
    };
    (Some(event), now)
}

/// One watch. Dropping it ends the watch.
struct Watch {
    core: Arc<KeyCore>,
    request: WatchRequest,
    /// Announced changes, and the keys that the client knows about.
    changed: Arc<ChangedKeys>,
    _subscription: Subscription,
    /// How many keys to read at a time.
    step: usize,
    /// The names of changed keys, to be read.
    pending: VecDeque<String>,
    /// When to read keys whose values can have expired.
    expiries: BTreeSet<(Moment, String)>,
    /// Events that the client has not taken yet.
    events: VecDeque<WatchEvent>,
    /// The running scan: the name after which it continues.
    scan: Option<String>,
    /// When the last scan began.
    scan_began: Moment,
    next_scan: Moment,
    /// Another scan has to follow at once.
    scan_again: bool,
    /// The client has received all first values.
    is_synced: bool,
    has_ended: bool,
    /// The memory of the known keys and their expiries.
    bytes: usize,
    allowance: Allowance,
}

impl Watch {
    fn new(core: Arc<KeyCore>, request: WatchRequest, allowance: Allowance) -> Self {
        let changed = Arc::new(ChangedKeys::default());
        core.watchers.add(&request.scope, &changed);
        let topic = match &request.scope {
            WatchScope::Key(key) => Topic::Key(key.as_str()),
            WatchScope::Prefix(prefix) => Topic::Prefix(prefix),
        };
        let _subscription = Subscription::new(core.registers.cluster(), topic);
        let next_scan = core.now();
        Self {
            core,
            request,
            changed,
            _subscription,
            step: FIRST_STEP,
            pending: VecDeque::new(),
            expiries: BTreeSet::new(),
            events: VecDeque::new(),
            scan: Some(String::new()),
            scan_began: next_scan,
            next_scan,
            scan_again: false,
            is_synced: false,
            has_ended: false,
            bytes: 0,
            allowance,
        }
    }

    /// The next event. After the first event, a missing quorum does not end the watch: the values
    /// that the client has may be out of date, but they are not wrong.
    async fn next(&mut self) -> Option<Result<WatchEvent, KvError>> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(Ok(event));
            }
            if self.has_ended {
                return None;
            }
            if let Err(error) = self.core.check_open() {
                return self.end(error);
            }
            match self.advance().await {
                Ok(()) => {}
                Err(
                    error @ (KvError::Register(RegisterError::Unreadable { .. })
                    | KvError::TooManyKeys { .. }
                    | KvError::TooMuchToWatch { .. }),
                ) => {
                    return self.end(error);
                }
                Err(error) if !self.is_synced && self.known().keys.is_empty() => return self.end(error),
                Err(error) => {
                    tracing::debug!(scope = ?self.request.scope, %error, "could not read watched keys; will retry");
                    self.pause_until(self.core.now() + FAILED_PAUSE).await;
                }
            }
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownKeys> {
        self.changed.known.lock()
    }

    fn end(&mut self, error: KvError) -> Option<Result<WatchEvent, KvError>> {
        self.has_ended = true;
        Some(Err(error))
    }

    /// Reads some of the keys that have to be read. If there are none, waits for a reason to read
    /// one.
    async fn advance(&mut self) -> Result<(), KvError> {
        // Listen before taking the changes, so that a change in between is not missed.
        let announced = self.changed.event.listen();
        // More changes are only taken when all earlier ones have been read. Until then
        // `ChangedKeys` limits them.
        if self.pending.is_empty() {
            let Changes { names, has_overflowed, was_deaf } = self.changed.take();
            self.pending.extend(names);
            let expired = self.take_expired();
            self.pending.extend(expired);
            // A running scan may have passed the keys whose names were dropped.
            self.scan_again |= has_overflowed && self.scan.is_some();
            // A subscription usually begins in the first step of the first scan, so a new start costs little.
            if was_deaf || self.scan.is_none() && (has_overflowed || self.is_scan_due()) {
                self.scan = Some(String::new());
                self.scan_began = self.core.now();
            }
        }
        if !self.pending.is_empty() {
            let names: Vec<String> = self.pending.iter().take(self.step).cloned().collect();
            self.read(&names).await?;
            self.pending.drain(..names.len());
            if self.scan.is_none() {
                return Ok(());
            }
        }
        // Also after reading changes, so that a scan ends even if changes keep coming.
        if let Some(after) = self.scan.clone() {
            return self.scan_step(after).await;
        }
        let expiry = self.expiries.first().map(|(at, _)| *at);
        let wake_at = expiry.map_or(self.next_scan, |at| at.min(self.next_scan));
        let timer = self.core.runtime().clock.sleep_until(wake_at);
        future::select(timer, future::select(announced, self.core.shutdown.wait())).await;
        Ok(())
    }

    /// Whether all keys have to be read now. If another watch has done that lately, the next scan is put
    /// off.
    fn is_scan_due(&mut self) -> bool {
        let now = self.core.now();
        if now < self.next_scan {
            return false;
        }
        let interval = self.scan_interval();
        let is_compared = self.known().compared.is_some_and(|compared| compared + interval > now);
        if is_compared {
            self.next_scan = self.time_of_next_scan();
        }
        !is_compared
    }

    fn scan_interval(&self) -> Duration {
        match self.request.scope {
            WatchScope::Key(_) => self.core.settings.poll_interval,
            WatchScope::Prefix(_) => self.core.settings.poll_interval * PREFIX_SCAN_FACTOR,
        }
    }

    fn time_of_next_scan(&self) -> Moment {
        let interval = self.scan_interval();
        let pause = interval / 2 + self.core.runtime().entropy.jitter(interval);
        mutant!(WatchNeverScans, return Moment::FAR);
        self.core.now() + pause
    }

    /// The names of the keys whose values can have expired by now.
    fn take_expired(&mut self) -> Vec<String> {
        let now = self.core.now();
        let mut names = Vec::new();
        while let Some((at, name)) = self.expiries.pop_first() {
            if at > now {
                self.expiries.insert((at, name));
                break;
            }
            names.push(name);
        }
        names
    }

    /// Reads the next keys of the scan, those after this name.
    async fn scan_step(&mut self, after: String) -> Result<(), KvError> {
        let deadline = self.deadline();
        let (names, next) = match &self.request.scope {
            WatchScope::Key(key) => (vec![key.as_str().to_owned()], None),
            WatchScope::Prefix(prefix) => {
                let page = self.core.names(prefix, &after, self.step, deadline).await?;
                (page.names, page.next)
            }
        };
        let mut all: BTreeSet<String> = names.into_iter().collect();
        // A key that the client knows about and that is no longer listed has been removed.
        let is_in_page = |name: &&String| next.as_ref().is_none_or(|last| *name <= last);
        {
            let known = self.known();
            let known =
                known.keys.range(after.clone()..).map(|(name, _)| name).filter(|name| **name != after);
            all.extend(known.take_while(is_in_page).cloned());
        }
        let all: Vec<String> = all.into_iter().collect();
        let mut found = BTreeMap::new();
        let mut rest = &all[..];
        while !rest.is_empty() {
            let (names, others) = rest.split_at(rest.len().min(self.step));
            found.extend(self.read(names).await?);
            rest = others;
        }
        if let WatchScope::Prefix(prefix) = &self.request.scope {
            let last = next.as_deref();
            let found = found.iter().map(|(name, version)| (name.as_str(), *version)).collect();
            self.core.watchers.compare(prefix, &ScannedPage { after: &after, last, found });
        }
        if next.is_some() {
            self.scan = next;
            if self.is_synced {
                self.pause_until(self.core.now() + STEP_PAUSE).await;
            }
            return Ok(());
        }
        self.finish_scan();
        Ok(())
    }

    fn finish_scan(&mut self) {
        if let WatchScope::Prefix(prefix) = &self.request.scope {
            self.core.watchers.end_scan(prefix, self.scan_began);
        }
        self.scan = std::mem::take(&mut self.scan_again).then(String::new);
        self.scan_began = self.core.now();
        self.next_scan = self.time_of_next_scan();
        if !std::mem::replace(&mut self.is_synced, true) {
            self.known().synced = Some(self.core.now());
            self.events.push_back(WatchEvent::Synced);
        }
    }

    fn deadline(&self) -> Moment {
        self.core.now() + self.core.settings.patience
    }

    /// Reads keys, and reports those that have changed. Returns the versions of those with a value.
    async fn read(&mut self, names: &[String]) -> Result<Vec<(String, Token)>, KvError> {
        let readings = self.core.read_all(names, self.deadline()).await?;
        self.step = next_step(&readings, STEP);
        let mut found = Vec::with_capacity(readings.len());
        for (key, reading) in readings {
            if reading.entry.is_some() {
                found.push((key.as_str().to_owned(), reading.version));
            }
            self.report(key, reading);
        }
        let WatchScope::Prefix(prefix) = &self.request.scope else { return Ok(found) };
        if self.known().keys.len() > limits::WATCH_KEYS_MAX {
            return Err(KvError::TooManyKeys { prefix: prefix.clone(), max: limits::WATCH_KEYS_MAX });
        }
        (self.allowance)(self.bytes)
            .map_err(|max| KvError::TooMuchToWatch { prefix: prefix.clone(), max })?;
        Ok(found)
    }

    /// Queues an event if the client does not know about this reading yet.
    fn report(&mut self, key: Key, reading: KeyReading) {
        debug_assert!(self.request.scope.contains(key.as_str()), "only watched keys are read");
        let is_prefix = matches!(self.request.scope, WatchScope::Prefix(_));
        let name = key.as_str().to_owned();
        let known = self.known().keys.get(&name).copied();
        let reported = known.map(|known| known.reported);
        if let Some(read_at) = known.and_then(|known| known.read_at) {
            self.expiries.remove(&(read_at, name.clone()));
        }
        // A watch of a prefix does not report the absence of keys that the client does not know.
        if is_prefix && reported.is_none() && reading.entry.is_none() {
            return;
        }
        let is_first_value = reported.is_none() && !self.is_synced;
        let read_at = reading.entry.as_ref().and_then(|entry| entry.remaining).map(|remaining| {
            let jitter = self.core.runtime().entropy.jitter(EXPIRY_JITTER);
            // Not at once, even if no time remains: the nodes decide, and their clocks may be
            // behind.
            self.core.now() + remaining + EXPIRY_JITTER / 4 + jitter
        });
        let is_old_news = is_first_value
            && reading.entry.is_some()
            && self.request.after.is_some_and(|after| reading.version <= after);
        let (event, now) = compare(key, reading, reported);
        let bytes_with =
            |read_at: Option<Moment>| (1 + usize::from(read_at.is_some())) * (name.len() + ENTRY_BYTES);
        self.bytes -= known.map_or(0, |known| bytes_with(known.read_at));
        if now.has_value || !is_prefix {
            self.bytes += bytes_with(read_at);
            self.expiries.extend(read_at.map(|at| (at, name.clone())));
            self.known().keys.insert(name, WatchedKey { reported: now, read_at });
        } else {
            self.known().keys.remove(&name);
        }
        self.events.extend(event.filter(|_| !is_old_news));
    }

    async fn pause_until(&self, moment: Moment) {
        future::select(self.core.runtime().clock.sleep_until(moment), self.core.shutdown.wait()).await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.core.watchers.remove(&self.request.scope, &self.changed);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::kv::Entry;

    fn token(number: u64) -> Token {
        Token::new(number).expect("a small number")
    }

    #[test]
    fn events_have_growing_versions_and_count_missed_writes() {
        let key = || Key::parse("k").unwrap();
        let reading = |version, writes, has_value: bool| KeyReading {
            entry: has_value.then(|| Entry { data: Bytes::new(), version: token(version), remaining: None }),
            version: token(version),
            writes,
        };
        let reported =
            |version, writes, has_value| Some(Reported { version: token(version), writes, has_value });
        // The state that the client has, the reading, and the version and missed writes of the
        // event.
        for (before, now, event) in [
            (None, reading(5, 3, true), Some((5, 0))),
            (None, reading(0, 0, false), Some((0, 0))),
            (reported(5, 3, true), reading(5, 3, true), None),
            (reported(5, 3, true), reading(6, 4, true), Some((6, 0))),
            (reported(5, 3, true), reading(9, 7, true), Some((9, 3))),
            (reported(5, 3, true), reading(6, 4, false), Some((6, 0))),
            (reported(6, 4, false), reading(6, 4, false), None),
            // The key was removed and its record forgotten.
            (reported(5, 3, true), reading(0, 0, false), Some((5, 0))),
            (reported(6, 4, false), reading(0, 0, false), None),
            (reported(5, 3, true), reading(9, 1, true), Some((9, 1))),
            (reported(6, 4, false), reading(9, 1, true), Some((9, 0))),
        ] {
            let has_value = now.entry.is_some();
            let (found, after) = compare(key(), now.clone(), before);
            let found = found.map(|event| match event {
                WatchEvent::Value { entry, missed, .. } => {
                    assert!(has_value);
                    (entry.version.get(), missed)
                }
                WatchEvent::Removed { version, missed, .. } => {
                    assert!(!has_value);
                    (version.get(), missed)
                }
                WatchEvent::Synced => unreachable!("a comparison of one key never ends the first values"),
            });
            assert_eq!(found, event, "{before:?} {now:?}");
            assert!(before.is_none_or(|before| after.version >= before.version));
        }
    }
}
