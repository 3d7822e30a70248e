//! [`KeyCore`]: the state that all calls about keys share, and reads.

use std::sync::Arc;
use std::time::Duration;

use futures::future;

use super::KvError;
use super::archive::RequestArchive;
use super::change::{KeyAnswer, KeyChange, KeyKind, KeyReading};
use super::watchers::KeyWatchers;
use crate::consensus::Cluster;
use crate::consensus::register::{Names, RegisterError, Registers, WriteBudget};
use crate::lock::change::LockKind;
use crate::runtime::shutdown::Shutdown;
use crate::runtime::{Moment, Runtime};
use crate::types::ids::Key;
use crate::types::kind::AFTER_HIDDEN_KEYS;
use crate::types::limits;
use crate::types::memory::MemoryBudget;

/// The settings of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySettings {
    /// How long a round is retried without a quorum.
    pub patience: Duration,
    /// About how often a watched key is read if no change is announced.
    pub poll_interval: Duration,
    /// The most bytes of values that may be written at a time.
    pub writes_bytes_max: usize,
}

impl Default for KeySettings {
    fn default() -> Self {
        Self {
            patience: Duration::from_secs(3),
            poll_interval: Duration::from_secs(5),
            writes_bytes_max: MemoryBudget::MAX.writes(),
        }
    }
}

/// The state that all calls about keys share.
pub(super) struct KeyCore {
    pub registers: Registers<KeyKind>,
    pub archive: RequestArchive,
    /// Only read, to confirm fences.
    pub locks: Registers<LockKind>,
    pub settings: KeySettings,
    /// The watches of this daemon.
    pub watchers: KeyWatchers,
    /// Limits the values that are being written.
    pub writes: WriteBudget,
    pub shutdown: Shutdown,
}

/// How many keys to read at a time after these, up to `most`, so that their values are not much larger
/// together than a page.
pub(super) fn next_step(readings: &[(Key, KeyReading)], most: usize) -> usize {
    let bytes_of = |reading: &KeyReading| reading.entry.as_ref().map_or(0, |entry| entry.data.len());
    let bytes: usize = readings.iter().map(|(_, reading)| bytes_of(reading)).sum();
    let bytes_each = bytes.div_ceil(readings.len().max(1)).max(1);
    (limits::LIST_BYTES_MAX / bytes_each).clamp(1, most)
}

impl KeyCore {
    pub fn new(cluster: Arc<Cluster>, settings: KeySettings) -> Self {
        let registers = Registers::new(cluster.clone(), settings.patience);
        Self {
            archive: RequestArchive::new(registers.clone()),
            registers,
            locks: Registers::new(cluster, settings.patience),
            settings,
            watchers: KeyWatchers::default(),
            writes: WriteBudget::new(settings.writes_bytes_max),
            shutdown: Shutdown::default(),
        }
    }

    pub fn runtime(&self) -> &Runtime {
        &self.registers.cluster().runtime
    }

    pub fn now(&self) -> Moment {
        self.runtime().clock.now()
    }

    pub fn check_open(&self) -> Result<(), KvError> {
        if self.shutdown.has_begun() { Err(KvError::ShuttingDown) } else { Ok(()) }
    }

    /// Reads a key. The read waits for changes of the key that this daemon has under way, so it
    /// does not interrupt them. Otherwise it shares a round trip with reads of other keys.
    pub async fn read(&self, key: &Key, deadline: Moment) -> Result<KeyReading, RegisterError> {
        let started = self.now();
        loop {
            match self.registers.query(key.as_str(), KeyChange::Get, deadline).await {
                Ok(committed) => match committed.answer {
                    KeyAnswer::Read(reading) => return Ok(reading),
                    KeyAnswer::Written(_)
                    | KeyAnswer::Refused(_)
                    | KeyAnswer::Forgotten
                    | KeyAnswer::Needs(_) => {
                        unreachable!("Get is answered with Read")
                    }
                },
                // The unknown outcome is that of a write in the same round, or of the removal of an
                // expired value. The read itself can be repeated.
                Err(RegisterError::OutcomeUnknown) if self.now() < deadline => {}
                Err(RegisterError::OutcomeUnknown) => {
                    let waited = self.now().since(started);
                    return Err(RegisterError::DeadlineExceeded { waited });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The next names of clients' keys, from the indexes.
    pub async fn names(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
        deadline: Moment,
    ) -> Result<Names, RegisterError> {
        let after = if prefix.is_empty() { after.max(AFTER_HIDDEN_KEYS) } else { after };
        self.registers.list(prefix, after, limit, deadline).await
    }

    /// Reads several keys at the same time. Leaves out names that are not valid.
    pub async fn read_all(
        &self,
        names: &[String],
        deadline: Moment,
    ) -> Result<Vec<(Key, KeyReading)>, RegisterError> {
        let reads = names.iter().filter_map(|name| Key::parse(name).ok()).map(|key| async move {
            let reading = self.read(&key, deadline).await?;
            Ok::<_, RegisterError>((key, reading))
        });
        future::try_join_all(reads).await
    }
}
