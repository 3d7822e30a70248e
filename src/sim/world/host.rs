//! [`Host`]: a simulated Redis server and its machine. Faults stop, freeze and restart it or change
//! its clock.

use bytes::Bytes;
use majorityd_engine::consensus::members::MemberList;
use majorityd_engine::node::embedded::{After, EmbeddedServer, Keyspace, StoredValue};
use majorityd_engine::node::handshake;
use majorityd_engine::node::keyspace::{
    MEMBERS_KEY, NODE_KEY, RECORD_PREFIX, SEEN_KEY, SIGHTINGS_KEY, WRITES_KEY,
};
use majorityd_engine::node::operation::{PeerReport, Sighting};
use majorityd_engine::node::wire::decode_record;
use majorityd_engine::node::wire::identity::{decode_seen, decode_sightings, decode_writes};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::Incarnation;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use super::World;
use super::clock::Slews;
use super::disk::{Disk, DiskSettings};
use crate::random::Random;

/// Snapshots kept for each host. The oldest are dropped first, except the very first snapshot.
const SNAPSHOTS_MAX: usize = 16;
/// Data that a server still has after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptData {
    /// All data, as with an append-only file and `appendfsync always`.
    Everything,
    /// Its synced data, with `appendfsync everysec` all but about the last second.
    AllButTheLatest,
    /// An old snapshot.
    OldSnapshot,
    /// No data.
    Nothing,
}

impl KeptData {
    /// Draws one of the cases.
    pub fn draw(random: &mut Random) -> Self {
        [Self::Everything, Self::AllButTheLatest, Self::OldSnapshot, Self::Nothing][random.index(4)]
    }
}

/// The faults of a server's wall clock, apart from drift and steps.
#[derive(Default)]
struct ClockPlan {
    slews: Slews,
    /// The clock stands still from the first to the second moment, and is stepped forward at the third.
    pause: [Moment; 3],
}

impl ClockPlan {
    fn offset_us(&self, now: Moment) -> i64 {
        let [from, until, corrected] = self.pause;
        let behind = if now < corrected { now.min(until).since(from) } else { Duration::ZERO };
        self.slews.offset_us(now) - behind.as_micros() as i64
    }
}

/// A server and its machine.
pub struct Host {
    /// The embedded Redis server.
    pub server: Arc<EmbeddedServer>,
    world: World,
    skew_us: Arc<AtomicI64>,
    clock_plan: Arc<Mutex<ClockPlan>>,
    /// No call is answered before this moment.
    frozen_until: Mutex<Moment>,
    /// Extra time per call, in milliseconds. Each call takes a random part of it.
    pub slow_ms: AtomicU64,
    /// Whether the server has been empty since the cluster was founded. Nothing shows whose it is then.
    pub was_empty: AtomicBool,
    /// It has restarted on files from before its first member list.
    pub has_lost_list: AtomicBool,
    /// Its settings for persistence, and its rewrites.
    pub disk: Mutex<Disk>,
    /// Whether a single record of garbage crowds the server.
    pub is_crowded: AtomicBool,
    /// How often the machine was restored from a snapshot.
    pub restores: AtomicU64,
    snapshots: Mutex<VecDeque<(Moment, Keyspace)>>,
    /// The latest snapshot from a time when the server synced its file.
    synced: Mutex<Option<Keyspace>>,
}

impl Host {
    /// Creates a server whose clock runs `fast_ppm` parts per million too fast.
    pub fn new(world: &World, name: u64, fast_ppm: i64) -> Arc<Self> {
        let skew_us = Arc::new(AtomicI64::new(0));
        let clock_plan = Arc::new(Mutex::new(ClockPlan::default()));
        let clock_world = world.clone();
        let skew = skew_us.clone();
        let plan = clock_plan.clone();
        let started = world.now();
        let clock = move || {
            let now = clock_world.now();
            let drift = now.since(started).as_micros() as i64 * fast_ppm / 1_000_000;
            let planned = plan.lock().offset_us(now);
            clock_world.unix_us().saturating_add_signed(drift + planned + skew.load(Ordering::Relaxed))
        };
        Arc::new(Self {
            server: EmbeddedServer::new(name, Arc::new(clock)),
            world: world.clone(),
            skew_us,
            clock_plan,
            frozen_until: Mutex::new(Moment::ZERO),
            slow_ms: AtomicU64::new(0),
            was_empty: AtomicBool::new(false),
            has_lost_list: AtomicBool::new(false),
            disk: Mutex::new(Disk::new(DiskSettings::ALWAYS)),
            is_crowded: AtomicBool::new(false),
            restores: AtomicU64::new(0),
            snapshots: Mutex::default(),
            synced: Mutex::default(),
        })
    }

    /// Sets the offset of the server's clock, in milliseconds.
    pub fn set_clock(&self, off_ms: i64) {
        self.skew_us.store(off_ms * 1_000, Ordering::Relaxed);
    }

    /// Lets the server's clock slew.
    pub fn set_slews(&self, slews: Slews) {
        self.clock_plan.lock().slews = slews;
    }

    /// Pauses the machine with its clock until `until`. Its time service steps the clock forward at `corrected`.
    pub fn pause(&self, until: Moment, corrected: Moment) {
        self.clock_plan.lock().pause = [self.world.now(), until, corrected];
        self.freeze(until);
    }

    /// Freezes the server until `until`. Its clock goes on.
    pub fn freeze(&self, until: Moment) {
        let mut frozen = self.frozen_until.lock();
        *frozen = (*frozen).max(until);
    }

    /// Whether the server is frozen.
    pub fn is_frozen(&self) -> bool {
        *self.frozen_until.lock() > self.world.now()
    }

    /// Completes when the server starts to work on a call that has just arrived.
    pub async fn ready(&self) {
        let slow = self.slow_ms.load(Ordering::Relaxed);
        if slow > 0 {
            let late = self.world.draw(|random| random.below(slow));
            self.world.sleep(Duration::from_millis(late)).await;
        }
        loop {
            let until = *self.frozen_until.lock();
            if until <= self.world.now() {
                return;
            }
            self.world.sleep_until(until).await;
        }
    }

    /// Saves the current data for restarts that bring old data back.
    pub fn take_snapshot(&self) {
        let mut snapshots = self.snapshots.lock();
        if snapshots.len() >= SNAPSHOTS_MAX {
            snapshots.remove(1);
        }
        snapshots.push_back((self.world.now(), self.server.keyspace()));
        let mut synced = self.synced.lock();
        if synced.is_none() || self.disk.lock().syncs(self.world.now()) {
            *synced = Some(self.server.keyspace());
        }
    }

    /// Names of the registers of one kind that the server stores.
    pub fn records(&self, kind: char) -> Vec<String> {
        let prefix = format!("{RECORD_PREFIX}{kind}:");
        self.server.read(|keyspace| {
            let names = keyspace.iter().filter_map(|(key, _)| key.strip_prefix(prefix.as_bytes()));
            names.filter_map(|name| String::from_utf8(name.to_vec()).ok()).collect()
        })
    }

    /// Incarnation id in the server's node record, whether or not a daemon still accepts it.
    pub fn incarnation(&self) -> Option<Incarnation> {
        handshake::incarnation_of(&self.get(NODE_KEY)?, &self.server.run())
    }

    /// The member list in the server's data, also while it is stopped.
    pub fn stored_list(&self) -> Option<MemberList> {
        MemberList::decode(&decode_record(&self.get(MEMBERS_KEY)?, 0).ok()?.value).ok()
    }

    /// The sightings in its data.
    pub fn sightings(&self) -> Vec<Sighting> {
        self.get(SIGHTINGS_KEY).and_then(|stored| decode_sightings(&stored).ok()).unwrap_or_default()
    }

    /// What daemons have reported to this server about each node.
    pub fn reported(&self) -> Vec<PeerReport> {
        self.get(SEEN_KEY)
            .and_then(|seen| decode_seen(&seen, self.server.clock_us()).ok())
            .unwrap_or_default()
    }

    fn get(&self, key: &str) -> Option<Bytes> {
        self.server.read(|keyspace| match keyspace.get(key.as_bytes())? {
            StoredValue::Bytes(bytes) => Some(bytes.clone()),
            StoredValue::Sorted(_) => None,
        })
    }

    /// Restores the machine from the latest snapshot with fewer writes than `below`, if there is one.
    /// The server keeps its run id. Requests that are under way are lost with their connections.
    pub fn restore(&self, below: u64) -> bool {
        let writes = |keyspace: &Keyspace| match keyspace.get(WRITES_KEY.as_bytes()) {
            Some(StoredValue::Bytes(count)) => decode_writes(Some(count)),
            Some(StoredValue::Sorted(_)) | None => 0,
        };
        let snapshots = self.snapshots.lock();
        let Some((_, old)) = snapshots.iter().rfind(|(_, keyspace)| writes(keyspace) < below) else {
            return false;
        };
        self.server.edit(|keyspace| keyspace.clone_from(old));
        self.restores.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// Replaces the server's data by an older snapshot, as if it had become a replica of an old
    /// copy of itself and then a master again.
    pub fn copy_older(&self, random: &mut Random) {
        let snapshots = self.snapshots.lock();
        if !snapshots.is_empty() {
            self.server.replicate(snapshots[random.index(snapshots.len())].1.clone());
        }
    }

    /// Evicts about half of the records, under a policy that an operator sets and then takes back.
    pub fn evict(&self, random: &mut Random) {
        let is_record =
            |key: &[u8]| key.starts_with(RECORD_PREFIX.as_bytes()) && key != MEMBERS_KEY.as_bytes();
        self.server.edit(|keyspace| {
            let keys: Vec<_> =
                keyspace.iter().map(|(key, _)| key.clone()).filter(|key| is_record(key)).collect();
            keys.iter().filter(|_| random.chance(50)).for_each(|key| _ = keyspace.remove(key));
        });
        self.server
            .edit_stats(|stats| (stats.evicted, stats.changes) = (stats.evicted + 1, stats.changes + 2));
    }

    /// Flips a bit in the record of a register. Most flips make a record
    /// unreadable, so every other one changes the last digit of `number`, if the record has that.
    pub fn flip_bit(&self, register: &str, number: i64, random: &mut Random) {
        let key = format!("{RECORD_PREFIX}{register}");
        self.server.edit(|keyspace| {
            let Some(StoredValue::Bytes(record)) = keyspace.get(key.as_bytes()) else { return };
            let mut record = record.to_vec();
            let digits = number.to_string().into_bytes();
            let found = record.windows(digits.len()).position(|bytes| bytes == digits);
            let (at, bit) = match found.filter(|_| random.below(2) == 0) {
                Some(start) => (start + digits.len() - 1, 0),
                None => (random.index(record.len()), random.below(8)),
            };
            record[at] ^= 1 << bit;
            keyspace.insert(key, StoredValue::Bytes(record.into()));
        });
    }

    /// Moves the server's clock by this many milliseconds.
    pub fn step_clock(&self, ms: i64) {
        self.skew_us.fetch_add(ms * 1_000, Ordering::Relaxed);
    }

    /// Removes all data, like `FLUSHALL`.
    pub fn flush(&self) {
        self.was_empty.store(true, Ordering::Relaxed);
        self.server.edit(|keyspace| *keyspace = Keyspace::default());
    }

    /// Restarts the server with the given part of its data.
    pub fn restart(&self, remains: KeptData, random: &mut Random) {
        let snapshots = self.snapshots.lock();
        let synced = self.synced.lock();
        let mut disk = self.disk.lock();
        *disk = Disk::new(disk.configured);
        let kept = match remains {
            KeptData::Everything => None,
            KeptData::AllButTheLatest => synced.as_ref(),
            KeptData::OldSnapshot => {
                snapshots.get(random.index(snapshots.len())).map(|(_, keyspace)| keyspace)
            }
            KeptData::Nothing => {
                self.was_empty.store(true, Ordering::Relaxed);
                return self.server.restart(After::Wiped);
            }
        };
        // If there is no snapshot yet, the server keeps its data.
        self.server.restart(kept.map_or(After::Kept, |keyspace| After::Replaced(keyspace.clone())));
        self.has_lost_list.fetch_or(self.stored_list().is_none(), Ordering::Relaxed);
    }
}
