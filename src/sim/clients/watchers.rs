//! Clients that watch one key or all keys. They read slowly, disconnect, and watch again at any
//! daemon.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{self, Either};
use majorityd_engine::kv::{KvError, WatchEvent, WatchRequest, WatchScope};
use majorityd_engine::types::ids::Key;
use majorityd_engine::types::token::Token;

use super::keys::{self, PREFIX};
use crate::history::key::KeyRequest;
use crate::invariants::ClientEvent;
use crate::invariants::watches::WatchedChange;
use crate::judge::Judge;
use crate::random::Random;
use crate::world::World;
use crate::world::daemon::SimDaemons;
/// Longest time that a slow client takes for one event, in milliseconds.
const SLOW_MS: u64 = 1_500;

/// A client that watches keys.
pub struct Watcher {
    world: World,
    judge: Arc<Judge>,
    client: u32,
    random: Random,
    keys: u64,
    /// The last version that it received for each key.
    last: BTreeMap<Key, Token>,
}

impl Watcher {
    /// Creates a watcher of the first `keys` keys.
    pub fn new(world: &World, client: u32, keys: u64, judge: Arc<Judge>) -> Self {
        Self { world: world.clone(), judge, client, random: world.fork(), keys, last: BTreeMap::new() }
    }

    /// Watches until `over` is set. After the faults it no longer disconnects.
    pub async fn live(
        mut self,
        daemons: Arc<SimDaemons>,
        faults_over: impl Fn() -> bool,
        over: Arc<AtomicBool>,
    ) {
        while !over.load(Ordering::Relaxed) {
            self.watch(&daemons, &faults_over, &over).await;
            self.judge.watches(|watches| watches.close(self.client));
            self.world.sleep(Duration::from_millis(self.random.below(1_000))).await;
        }
    }

    async fn watch(&mut self, daemons: &SimDaemons, faults_over: &impl Fn() -> bool, over: &AtomicBool) {
        let Some(daemon) = daemons.pick(&mut self.random) else { return };
        let key = keys::name(self.random.below(self.keys));
        let (scope, after) = if self.random.chance(50) {
            let after = self.last.get(&key).copied().filter(|_| self.random.chance(70));
            (WatchScope::Key(key), after)
        } else {
            (WatchScope::Prefix(PREFIX.to_owned()), None)
        };
        let of_key = matches!(scope, WatchScope::Key(_));
        self.judge.watches(|watches| watches.open(self.client, of_key));
        let slow = if self.random.chance(40) { self.random.below(SLOW_MS) } else { 0 };
        let world = self.world.clone();
        let keys = daemon.keys.clone();
        let (mut events, _hangup) = daemon.stream(move || {
            // The daemon is asked for the next event only when the client has processed the last
            // one.
            let read = move |event| {
                let pause = world.sleep(Duration::from_millis(slow));
                async move {
                    pause.await;
                    event
                }
            };
            keys.watch(WatchRequest { scope, after }).then(read).boxed()
        });
        let mut hangs_up = self.world.now() + Duration::from_millis(self.random.below(12_000));
        loop {
            let timer = self.world.sleep_until(hangs_up);
            match future::select(events.next(), timer).await {
                Either::Left((Some(Ok(event)), _)) => self.note(event, after),
                // The daemon died or can't read the keys.
                Either::Left((Some(Err(error)), _)) => return self.judge_end(&error),
                Either::Left((None, _)) => return,
                Either::Right(_) if over.load(Ordering::Relaxed) || !faults_over() => return,
                Either::Right(_) => hangs_up = self.world.now() + Duration::from_secs(1),
            }
        }
    }

    fn judge_end(&self, error: &KvError) {
        if !matches!(error, KvError::Register(_)) {
            self.judge.violated(format!("the watch of client {} ended: {error}", self.client));
        }
    }

    fn note(&mut self, event: WatchEvent, after: Option<Token>) {
        let (key, version, missed, data) = match event {
            WatchEvent::Synced => {
                let synced = self.judge.watches(|watches| watches.synced(self.client));
                return self.judge.expect(synced);
            }
            WatchEvent::Value { key, entry, missed } => (key, entry.version, missed, Some(entry.data)),
            WatchEvent::Removed { key, version, missed } => (key, version, missed, None),
        };
        let present = data.is_some();
        if present {
            if after.is_some_and(|after| version <= after) {
                let message = format!(
                    "watcher {} got {key} {version} again, although it asked for later versions",
                    self.client
                );
                self.judge.violated(message);
            }
            self.last.insert(key.clone(), version);
            self.judge.observe(&ClientEvent::SeesVersion { key: key.clone(), version, data, made: false });
        }
        let asked = self.judge.keys.lock().count(key.as_str(), |call| call.asked != KeyRequest::Get);
        let told = WatchedChange { version, present, missed };
        let judged = self.judge.watches(|watches| watches.report(self.client, &key, told, asked as u64));
        self.judge.expect(judged);
    }
}
