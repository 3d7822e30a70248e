//! [`Keys`]: everything that callers can do with keys. Each call is one read or one change of one
//! register, and [`Keys::watch`] has a file of its own.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{self, BoxFuture, OptionFuture};

use super::change::{KeyAnswer, KeyChange, WriteNeeds, WriteProgress, WriteRefusal};
use super::core::{KeyCore, KeySettings, next_step};
use super::{Entry, Fence, KeyPage, KvError, ListedKey, Mutation, Write, Written};
use crate::consensus::Cluster;
use crate::consensus::register::registers::ChangeOptions;
use crate::consensus::register::write_budget::WriteBudgetFull;
use crate::consensus::register::{RegisterError, Sweep};
use crate::runtime::{Moment, mutant};
use crate::types::ids::Key;
use crate::types::kind::KIND_KEY;
use crate::types::limits;
use crate::types::token::Ballot;

/// How many keys of a page are read at the same time, at most and at first. Their values are in memory
/// together.
const READ_AT_ONCE: usize = 64;
const READ_FIRST: usize = 8;

/// The keys of a cluster. Cheap to clone.
///
/// Each `deadline` is a moment of this daemon's clock. The answer comes before it.
#[derive(Clone)]
pub struct Keys {
    pub(super) core: Arc<KeyCore>,
}

impl Keys {
    /// The keys of this cluster.
    pub fn new(cluster: Arc<Cluster>, settings: KeySettings) -> Self {
        Self { core: Arc::new(KeyCore::new(cluster, settings)) }
    }

    /// The value of a key; `None` if it has none. The read is linearizable: it sees every write
    /// that was answered before the call.
    ///
    /// # Errors
    /// [`KvError`]. A read changes nothing.
    pub async fn get(&self, key: &Key, deadline: Moment) -> Result<Option<Entry>, KvError> {
        self.core.check_open()?;
        Ok(self.core.read(key, deadline).await?.entry)
    }

    /// Writes a key, at most once. If the mutation has a request id, a write with an unknown outcome is repeated
    /// until the deadline, as long as the key can tell whether it was applied.
    ///
    /// # Errors
    /// [`KvError`] says whether the write may have happened.
    pub async fn write(&self, key: &Key, mutation: Mutation, deadline: Moment) -> Result<Written, KvError> {
        self.core.check_open()?;
        let deadline = deadline.min(self.core.now() + limits::REPEATS_FOR);
        let mut progress = WriteProgress::default();
        loop {
            let is_in_doubt = progress.first.is_some();
            let answer = match self.try_write(key, &mutation, &mut progress, deadline).await {
                Ok(KeyAnswer::Needs(needs)) => {
                    Box::pin(self.meet(key, &mutation, *needs, &mut progress, deadline)).await
                }
                answer => answer.map(Some),
            };
            let Some(answer) = answer.transpose() else { continue };
            return match answer {
                Ok(KeyAnswer::Written(written)) => Ok(written),
                Ok(KeyAnswer::Refused(refused)) => Err(error_of(key, &mutation, refused)),
                Ok(KeyAnswer::Forgotten) => Err(KvError::Forgotten { key: key.clone() }),
                Ok(KeyAnswer::Read(_) | KeyAnswer::Needs(_)) => unreachable!("no such answer is left"),
                Err(KvError::Register(RegisterError::OutcomeUnknown))
                    if mutation.request.is_some() && self.core.now() < deadline =>
                {
                    // Ends the repeats of that mutant, which would spin while no virtual time passes.
                    mutant!(
                        RepeatNeedsLowFloor,
                        if is_in_doubt {
                            return Err(RegisterError::OutcomeUnknown.into());
                        }
                    );
                    continue;
                }
                // The error says that nothing happened, but that is true of this repeat only.
                Err(error) if is_in_doubt => {
                    mutant!(RepeatForgetsDoubt, return Err(error));
                    Err(RegisterError::OutcomeUnknown.into())
                }
                Err(error) => Err(error),
            };
        }
    }

    /// Runs one round, and notes the token of its first accept if the outcome is unknown.
    async fn try_write(
        &self,
        key: &Key,
        mutation: &Mutation,
        progress: &mut WriteProgress,
        deadline: Moment,
    ) -> Result<KeyAnswer, KvError> {
        let KeyCore { registers, writes, .. } = &*self.core;
        let budget = writes.take(size_of(&mutation.write));
        let budget =
            budget.map_err(|WriteBudgetFull { taken, max }| KvError::TooMuchToWrite { bytes: taken, max })?;
        let change = if *progress == WriteProgress::default() {
            KeyChange::Write(mutation.clone())
        } else {
            KeyChange::WriteAgain(mutation.clone(), *progress)
        };
        let options = match progress.first {
            None => ChangeOptions::recent_ballot(),
            Some(token) => {
                // No floor is too high: an applied id keeps its record for longer than the daemon repeats.
                let since = Ballot::MAX;
                mutant!(RepeatNeedsLowFloor, let since = Ballot { token, ..since });
                ChangeOptions::after_unknown(since)
            }
        };
        let pending = registers.enqueue_with(key.as_str(), change, options.with_budget(budget), deadline)?;
        let cancellation = pending.cancellation();
        let result = registers.wait(pending, deadline).await;
        if result.is_err() {
            mutant!(RepeatCountsFromNow, progress.first = Some(registers.cluster().next_ballot().token));
            progress.first = progress.first.or(cancellation.first_token());
        }
        Ok(result?.answer)
    }

    /// Does what the key needs before it can decide on a write. Returns the answer if the archive has it.
    async fn meet(
        &self,
        key: &Key,
        mutation: &Mutation,
        needs: WriteNeeds,
        progress: &mut WriteProgress,
        deadline: Moment,
    ) -> Result<Option<KeyAnswer>, KvError> {
        let KeyCore { archive, locks, .. } = &*self.core;
        let fence = mutation.fence.as_ref().zip(needs.confirm);
        let (archived, found, lock) = future::join3(
            archive.store(key, needs.archive, deadline),
            OptionFuture::from(needs.look_up.map(|_| archive.find(key, mutation, deadline))),
            OptionFuture::from(fence.map(|(fence, _)| locks.read(fence.lock.as_str(), deadline))),
        )
        .await;
        if let Some(answer) = found.transpose()?.flatten() {
            return Ok(Some(answer));
        }
        progress.looked_up = needs.look_up.unwrap_or(0);
        if let Some(((fence, floor), lock)) = fence.zip(lock.transpose()?) {
            // Only the key can refuse the write, because an earlier copy may have been applied.
            progress.denied = (lock.value.highest_token != fence.token).then_some(floor.token);
            progress.confirmed_at = Some(floor.writes);
        }
        match archived {
            // The key will ask for the same again.
            Err(RegisterError::OutcomeUnknown) => {}
            archived => progress.archived = archived?,
        }
        Ok(None)
    }

    /// The keys after `after` whose names start with `prefix`, in byte order. Each key is read like
    /// by [`Keys::get`], but at its own moment: the page is not a snapshot. It ends early when its
    /// values exceed [`limits::LIST_BYTES_MAX`].
    ///
    /// # Errors
    /// [`KvError::Register`] without a quorum.
    pub async fn list(
        &self,
        prefix: &str,
        page_size: usize,
        after: &str,
        deadline: Moment,
    ) -> Result<KeyPage, KvError> {
        self.core.check_open()?;
        let names = self.core.names(prefix, after, page_size, deadline).await?;
        let mut keys = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut rest = &names.names[..];
        let mut step = READ_FIRST;
        while !rest.is_empty() && bytes < limits::LIST_BYTES_MAX {
            let (chunk, others) = rest.split_at(rest.len().min(step));
            rest = others;
            let found = self.core.read_all(chunk, deadline).await?;
            step = next_step(&found, READ_AT_ONCE);
            let entries = found.iter().filter_map(|(_, reading)| reading.entry.as_ref());
            bytes += entries.map(|entry| entry.data.len()).sum::<usize>();
            // The index may be out of date and still name a removed key.
            keys.extend(
                found.into_iter().filter_map(|(key, reading)| Some(ListedKey { key, entry: reading.entry? })),
            );
            last = chunk.last();
        }
        let next = if rest.is_empty() { names.next } else { last.cloned() };
        Ok(KeyPage { keys, next })
    }

    /// A node announced that a key changed.
    pub fn on_changed(&self, name: &str) {
        self.core.registers.on_changed(name);
        self.core.watchers.notify(name);
    }

    /// The nodes have begun to announce the changes under a prefix.
    pub fn on_subscribed(&self, prefix: &str) {
        self.core.watchers.note_subscription(prefix);
    }

    /// Removes what has expired from the record of a key. Returns whether there was anything to
    /// remove. Background work calls this, because expired keys may never be read again.
    ///
    /// # Errors
    /// [`KvError::Register`]. It is safe to repeat the call.
    pub async fn tidy(&self, name: &str, deadline: Moment) -> Result<bool, KvError> {
        let tidied = self.core.registers.change(name, KeyChange::Tidy, deadline).await?;
        Ok(tidied.first_sent.is_some())
    }

    /// The bytes of values that are being written, and the limit.
    pub fn writes_bytes(&self) -> (usize, usize) {
        self.core.writes.filled()
    }

    /// Stops accepting calls. Watches end with [`KvError::ShuttingDown`].
    pub fn shut_down(&self) {
        self.core.shutdown.begin();
    }
}

impl Sweep for Keys {
    fn letters(&self) -> &'static [char] {
        &[KIND_KEY]
    }

    fn sweep<'a>(&'a self, _: char, name: &'a str) -> BoxFuture<'a, bool> {
        let deadline = self.core.now() + self.core.settings.patience;
        self.tidy(name, deadline).map(|tidied| tidied.unwrap_or(false)).boxed()
    }
}

/// The bytes of payload that a write holds in memory.
fn size_of(write: &Write) -> usize {
    match write {
        Write::Set { data, .. } => data.len(),
        Write::Delete { .. } | Write::Increment { .. } | Write::Touch { .. } => 0,
    }
}

pub(super) fn error_of(key: &Key, mutation: &Mutation, refused: WriteRefusal) -> KvError {
    let key = key.clone();
    let fence = || mutation.fence.clone().expect("only a write with a fence is refused because of it");
    match refused {
        WriteRefusal::Precondition(current) => KvError::PreconditionFailed { key, current },
        WriteRefusal::NotAnInteger => KvError::NotAnInteger { key },
        WriteRefusal::Overflow(number) => {
            let Write::Increment { delta, .. } = mutation.write else {
                unreachable!("only an increment overflows")
            };
            KvError::Overflow { key, number, delta }
        }
        WriteRefusal::Fenced(highest) => {
            let Fence { lock, token } = fence();
            KvError::Fenced { key, lock, token, highest }
        }
        WriteRefusal::Unconfirmed(floor) => {
            let Fence { lock, token } = fence();
            KvError::Unconfirmed { key, lock, token, floor }
        }
        WriteRefusal::RequestIdReused => KvError::RequestIdReused { key },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;
    use crate::kv::Precondition;
    use crate::node::embedded::{EmbeddedNode, EmbeddedServer};
    use crate::node::{DaemonIdentity, Node};
    use crate::runtime::system;
    use crate::types::ids::{NodeIndex, ProposerId};
    use crate::types::quorum::ClusterSize;

    #[tokio::test]
    async fn limits_bytes_that_are_being_written() {
        let size = ClusterSize::new(1).unwrap();
        let daemon = ProposerId(1);
        let identity = DaemonIdentity { cluster: "blue".into(), nodes: 1, daemon, known: Default::default() };
        let server = EmbeddedServer::new(0, Arc::new(|| 0));
        let node = EmbeddedNode::new(server, identity, NodeIndex(0), Arc::new(|_, _| {})) as Arc<dyn Node>;
        // The cluster was never created, so all writes wait.
        let cluster = Arc::new(Cluster::new(size, vec![node], daemon, system::runtime()));
        let keys = Keys::new(cluster, KeySettings { writes_bytes_max: 10, ..KeySettings::default() });
        let key = Key::parse("a").unwrap();
        let deadline = keys.core.now() + Duration::from_secs(60);
        let set = |bytes: usize| {
            let data = Bytes::from(vec![0; bytes]);
            let ttl = None;
            let mutation = Write::Set { data, ttl, precondition: Precondition::None }.into();
            Box::pin(keys.write(&key, mutation, deadline))
        };
        let mut first = set(8);
        assert!((&mut first).now_or_never().is_none());
        // Its round begins, and finds no member list.
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        let refused = set(3).now_or_never();
        assert!(matches!(refused, Some(Err(KvError::TooMuchToWrite { bytes: 8, max: 10 }))), "{refused:?}");
        assert!(set(2).now_or_never().is_none());
        // When the caller goes away, the change stays enqueued and its value stays in memory.
        drop(first);
        assert!(matches!(set(10).now_or_never(), Some(Err(KvError::TooMuchToWrite { .. }))));
    }
}
