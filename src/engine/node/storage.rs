//! Whether a node can store new data, and which lines about it are logged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use super::admission::{Excess, MemoryNeed};
use crate::runtime::Moment;

/// Whether a node can store new data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Storage {
    /// It stores everything.
    #[default]
    Ready,
    /// It exceeds its `maxmemory`. Daemons send it only what it [admits](Excess::admits).
    Full,
    /// It can't save its data to disk, and therefore refuses every write.
    Failing,
    /// It has fewer replicas than its `min-replicas-to-write`, and therefore refuses every write.
    Unreplicated,
    /// It refuses writes for another reason.
    Refusing,
}

impl Storage {
    /// The state of a server that refuses a write with this message; `None` for other errors. Redis
    /// refuses the first write of a script, so nothing was done.
    pub fn of_refusal(message: &str) -> Option<Self> {
        match message.split(' ').next() {
            Some("MISCONF") => Some(Storage::Failing),
            Some("NOREPLICAS") => Some(Storage::Unreplicated),
            _ => None,
        }
    }

    /// Whether the server refuses every write.
    pub fn refuses_writes(self) -> bool {
        matches!(self, Storage::Failing | Storage::Unreplicated | Storage::Refusing)
    }

    /// The problem and its solution, for operators.
    pub fn problem(self) -> Option<&'static str> {
        match self {
            Storage::Ready => None,
            Storage::Full => Some(
                "it is out of memory (above its maxmemory) and stores no new items or keys: raise maxmemory, delete keys, \
                 or drain or purge the largest queues",
            ),
            Storage::Failing => Some(
                "it can't save its data to disk, so it refuses every write (MISCONF): free or repair the disk; the server's log \
                 has details",
            ),
            Storage::Unreplicated => Some(
                "it refuses every write, because it has fewer replicas than its min-replicas-to-write (NOREPLICAS): set that to \
                 0, because majorityd needs no replicas",
            ),
            Storage::Refusing => Some("it refuses writes"),
        }
    }

    /// The problem, with the cause that the server gave for its refusal.
    pub fn describe(self, cause: Option<&str>) -> Option<String> {
        let problem = self.problem()?;
        Some(cause.map_or_else(|| problem.to_owned(), |cause| format!("{problem}. Cause: {cause}")))
    }
}

/// Memory of a record without content and with a short name, with its entries in the indexes, in bytes.
const EMPTY_RECORD_BYTES: u64 = 512;

/// Memory use of a server, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    /// Memory in use.
    pub used: u64,
    /// The server's `maxmemory`, if it has one.
    pub max: Option<u64>,
    /// Whether the server makes room by evicting other programs' keys that have a TTL. Such a cache is always full.
    pub can_evict: bool,
}

/// The state of a server's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskState {
    /// Whether its latest write, rewrite or snapshot has failed.
    pub has_failed: bool,
    /// The size of its append-only files, if it has any.
    pub aof_bytes: Option<u64>,
    /// How often it has gone on writing although a sync had taken two seconds, under `appendfsync everysec`.
    pub delayed_fsyncs: Option<u64>,
}

impl MemoryUse {
    /// Creates it from the fields of `INFO`, where a `maxmemory` of 0 means none.
    pub fn new(used: Option<u64>, max: Option<u64>) -> Option<Self> {
        Some(Self { used: used?, max: max.filter(|max| *max > 0), can_evict: false })
    }

    /// Memory in use, in percent of `maxmemory`; `None` if the server can make room.
    pub fn percent(self) -> Option<u64> {
        self.max.filter(|_| !self.can_evict).map(|max| self.used.saturating_mul(100) / max)
    }

    /// Whether these records without content threaten to fill the server: they take half as much memory as
    /// is free, and enough to be worth removing.
    pub fn is_crowded_by(self, records: u64) -> bool {
        let garbage = records.saturating_mul(EMPTY_RECORD_BYTES);
        self.max.is_some_and(|max| garbage >= (max.saturating_sub(self.used) / 2).max(max / 20))
    }

    /// Whether its `maxmemory` is below that of another server. Full servers exceed their limit, so one of the same
    /// size is never too small for their data.
    pub fn is_smaller_than(self, other: Self) -> bool {
        self.max.unwrap_or(u64::MAX) < other.max.unwrap_or(u64::MAX)
    }

    /// Whether data that needs this many bytes on another server fits. It may exceed the limit by a
    /// quarter, because two copies never need exactly the same memory.
    pub fn has_space_for(self, bytes: u64) -> bool {
        self.max.is_none_or(|max| bytes <= max.saturating_add(max / 4))
    }
}

/// A shared [`Storage`] that is cheap to read.
#[derive(Debug, Default)]
pub struct StorageCell(AtomicU8);

impl StorageCell {
    const ALL: [Storage; 5] =
        [Storage::Ready, Storage::Full, Storage::Failing, Storage::Unreplicated, Storage::Refusing];

    /// Returns the current state.
    pub fn get(&self) -> Storage {
        Self::ALL[usize::from(self.0.load(Ordering::Relaxed))]
    }

    /// Sets the state and returns the previous one.
    pub fn replace(&self, storage: Storage) -> Storage {
        Self::ALL[usize::from(self.0.swap(storage as u8, Ordering::Relaxed))]
    }
}

/// A node counts as full for this long after it was full. At its limit, each delete frees memory
/// that the next write uses up, and its state would flap.
const FULL_FOR: Duration = Duration::from_secs(3);
/// A full node counts as full until its memory use is below this percentage.
const ROOM_BELOW: u64 = 98;
/// The same line is logged again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// Longest cause of a refusal that a status repeats.
const CAUSE_CHARS_MAX: usize = 200;
/// Number of different lines to remember.
const LINES_MAX: usize = 32;

/// What one node has reported about its storage, and the lines that were logged about it.
#[derive(Debug, Default)]
pub struct StorageReports {
    full_at: Option<Moment>,
    /// From the latest write; `None` if that has found memory.
    excess: Option<Excess>,
    /// Set from a refused write until a trial has passed.
    refusal: Option<(Storage, Arc<str>)>,
    /// For each line: when it was logged last, and how often it has occurred since.
    lines: BTreeMap<String, (Moment, u64)>,
}

impl StorageReports {
    /// Notes that the server has refused a write with this message.
    pub fn after_refusal(&mut self, message: &str) -> Storage {
        let storage = Storage::of_refusal(message).unwrap_or(Storage::Refusing);
        // Redis goes on with advice, and with the place in the script.
        let end = [". ", " script: "].iter().filter_map(|mark| message.find(mark)).min();
        let cause: String = message[..end.unwrap_or(message.len())].chars().take(CAUSE_CHARS_MAX).collect();
        self.refusal = Some((storage, cause.into()));
        storage
    }

    /// Notes that a trial of all kinds of writes has passed. Only this ends a refusal: a server may
    /// take some writes and refuse others, and its state would flap.
    pub fn after_trial(&mut self) {
        self.refusal = None;
    }

    /// The server's error message, while it refuses writes.
    pub fn cause(&self) -> Option<Arc<str>> {
        self.refusal.as_ref().map(|(_, cause)| cause.clone())
    }

    /// Whether the node takes a write while it counts as full. Just below its limit, it lacks only space.
    pub fn admits_when_full(&self, need: MemoryNeed) -> bool {
        self.excess.map_or(need != MemoryNeed::Space, |excess| excess.admits(need))
    }

    /// Updates the state after a write. `excess` comes from its answer, `memory` from the last
    /// inspection.
    pub fn after_write(&mut self, excess: Option<Excess>, memory: Option<MemoryUse>, now: Moment) -> Storage {
        self.excess = excess;
        let is_nearly_full =
            || memory.and_then(MemoryUse::percent).is_some_and(|percent| percent >= ROOM_BELOW);
        if excess.is_some() || self.full_at.is_some() && is_nearly_full() {
            self.full_at = Some(now);
        }
        self.full_at = self.full_at.filter(|at| now.since(*at) < FULL_FOR);
        match (&self.refusal, self.full_at) {
            (Some((refusing, _)), _) => *refusing,
            (None, Some(_)) => Storage::Full,
            (None, None) => Storage::Ready,
        }
    }

    /// Whether to log a line now. Returns how often it has occurred since it was logged last,
    /// including this time.
    pub fn is_due(&mut self, line: &str, now: Moment) -> Option<u64> {
        if let Some((logged, times)) = self.lines.get_mut(line) {
            *times += 1;
            if now.since(*logged) < REPEAT_AFTER {
                return None;
            }
            let times = std::mem::take(times);
            *logged = now;
            return Some(times);
        }
        if self.lines.len() == LINES_MAX {
            self.lines.clear();
        }
        self.lines.insert(line.to_owned(), (now, 0));
        Some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn full_node_recovers_after_a_while() {
        let mut heard = StorageReports::default();
        let used = |percent| MemoryUse::new(Some(percent), Some(100));
        for (is_full, percent, seconds, expected) in [
            (false, 99, 0, Storage::Ready),
            (true, 99, 1, Storage::Full),
            (false, 97, 3, Storage::Full),
            (false, 97, 4, Storage::Ready),
            (true, 100, 10, Storage::Full),
            (false, 98, 12, Storage::Full),
            (false, 98, 14, Storage::Full),
            (false, 97, 17, Storage::Ready),
        ] {
            let found = heard.after_write(is_full.then(Excess::default), used(percent), at(seconds));
            assert_eq!(found, expected, "{is_full} {percent} {seconds}");
        }
        assert_eq!(heard.after_write(Some(Excess::default()), None, at(20)), Storage::Full);
        assert_eq!(heard.after_write(None, None, at(23)), Storage::Ready);
    }

    #[test]
    fn refused_writes_name_their_cause() {
        for (message, storage) in [
            ("MISCONF Errors writing to the AOF file", Some(Storage::Failing)),
            ("NOREPLICAS Not enough good replicas to write.", Some(Storage::Unreplicated)),
            ("ERR NOREPLICAS is not the code", None),
        ] {
            assert_eq!(Storage::of_refusal(message), storage);
        }
    }

    #[test]
    fn only_a_trial_ends_a_refusal() {
        let mut heard = StorageReports::default();
        assert_eq!(heard.after_refusal("QUOTA exceeded. Pay more. script: 1f, on line 3"), Storage::Refusing);
        assert_eq!(heard.after_write(None, None, at(9)), Storage::Refusing);
        let problem = Storage::Refusing.describe(heard.cause().as_deref());
        assert_eq!(problem.as_deref(), Some("it refuses writes. Cause: QUOTA exceeded"));
        heard.after_trial();
        assert_eq!((heard.after_write(None, None, at(9)), heard.cause()), (Storage::Ready, None));
    }

    #[test]
    fn lines_are_logged_once_a_minute() {
        let mut heard = StorageReports::default();
        assert_eq!(heard.is_due("a", at(0)), Some(1));
        assert_eq!(heard.is_due("a", at(1)), None);
        assert_eq!(heard.is_due("b", at(2)), Some(1));
        assert_eq!(heard.is_due("a", at(59)), None);
        assert_eq!(heard.is_due("a", at(60)), Some(3));
        assert_eq!(heard.is_due("a", at(61)), None);
    }

    #[test]
    fn number_of_remembered_lines_is_limited() {
        let mut heard = StorageReports::default();
        for number in 0..1_000 {
            assert_eq!(heard.is_due(&number.to_string(), at(0)), Some(1));
            assert!(heard.lines.len() <= LINES_MAX);
        }
    }

    #[test]
    fn copies_may_exceed_maxmemory_by_a_quarter() {
        let without_limit = MemoryUse::new(Some(5), Some(0)).unwrap();
        assert!(without_limit.percent().is_none() && without_limit.has_space_for(u64::MAX));
        let memory = MemoryUse::new(Some(93), Some(100)).unwrap();
        assert_eq!(memory.percent(), Some(93));
        assert!(memory.has_space_for(125) && !memory.has_space_for(126));
    }

    #[test]
    fn garbage_crowds_a_server_by_its_share_of_the_free_memory() {
        // In records: the memory in use, `maxmemory`, and the least garbage that is too much.
        for (used, max, least) in [(0, 1_000, 500), (600, 1_000, 200), (990, 1_000, 50), (1_100, 1_000, 50)] {
            let memory =
                MemoryUse::new(Some(used * EMPTY_RECORD_BYTES), Some(max * EMPTY_RECORD_BYTES)).unwrap();
            assert!(memory.is_crowded_by(least) && !memory.is_crowded_by(least - 1), "{used} of {max}");
        }
        assert!(!MemoryUse::new(Some(1), None).unwrap().is_crowded_by(u64::MAX));
    }

    #[test]
    fn cell_returns_previous_state() {
        let cell = StorageCell::default();
        for (before, after) in [
            (Storage::Ready, Storage::Full),
            (Storage::Full, Storage::Failing),
            (Storage::Failing, Storage::Unreplicated),
            (Storage::Unreplicated, Storage::Ready),
        ] {
            assert_eq!(cell.replace(after), before);
            assert_eq!(cell.get(), after);
        }
    }
}
