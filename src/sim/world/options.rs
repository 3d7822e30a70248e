//! [`RunOptions`]: sizes, workload and faults of a run, drawn from the seed before the run starts.
//!
//! Each kind of fault occurs in some runs only (swarm testing: Groce et al., ISSTA 2012), because a
//! fault that is always present hides bugs that show only without it.

use std::fmt;
use std::time::Duration;

use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::queue::QueueOptions;
use majorityd_engine::types::limits::{JOIN_RATE, ROSTER_SIZE};

use super::Stalls;
use super::disk::{Disk, DiskSettings};
use crate::random::Random;

/// [`RunOptions::spares`] in runs with resizes.
const SPARES: usize = 8;

/// Sizes, workload and faults of one run.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// Number of nodes (N).
    pub nodes: usize,
    /// Number of further servers, with which an operator resizes the cluster; 0 in most runs.
    pub spares: usize,
    /// Whether operators make [mistakes](crate::faults::mistakes).
    pub mistakes: bool,
    /// Number of daemons.
    pub daemons: usize,
    /// How many of them are on duty. The others stand by whenever they are unused.
    pub roster_size: usize,
    /// How many records a join copies each second. At the lowest rates, a page has two or four keys.
    pub join_rate: usize,
    /// Whether garbage crowds the servers at once. Only that puts a node out then.
    pub is_crowded: bool,
    /// The servers' settings for persistence. With weak ones, the daemons allow the loss of data.
    pub disk: Disk,
    /// Number of lock clients.
    pub clients: u32,
    /// Number of locks that they share.
    pub names: u64,
    /// Number of clients of [cells](crate::history::cell).
    pub cell_clients: u32,
    /// Number of cells that they share.
    pub cells: u64,
    /// How clients want to hold locks.
    pub locks: LockWorkload,
    /// Workload on keys.
    pub keys: KeyOptions,
    /// Workload on queues.
    pub queues: QueueWorkload,
    /// Whether clients use groups, limits, effects and a schedule.
    pub workflows: bool,
    /// Whether clients cancel and repeat puts into groups, and bury, redrive and purge their items.
    pub groups: bool,
    /// Clients of locks and cells move on to other names all the time.
    pub new_names: bool,
    /// Many daemons use a few names [at full speed](crate::clients::crowd).
    pub has_crowd: bool,
    /// Whether a client exports [jobs that keep moving](crate::clients::pipeline).
    pub has_pipeline: bool,
    /// Whether clients write one key [under many locks](crate::clients::late_writers).
    pub has_late_writers: bool,
    /// Whether servers are full at times.
    pub has_full_servers: bool,
    /// Whether an operator keeps servers from syncing each write at times.
    pub has_unsynced_servers: bool,
    /// The length of histories and of lists of request ids, if it is not the usual one.
    pub tiny_limits: Option<usize>,
    /// The run has no timers, and ends when its clients have finished.
    pub is_short: bool,
    /// Whether the operator has declared the cluster new (`cluster.bootstrap`).
    pub bootstrap: bool,
    /// `locks.ttl_default`.
    pub ttl_default: Duration,
    /// `healing.recovery`.
    pub recovery: RecoveryMode,
    /// How long faults are injected.
    pub faults_for: Duration,
    /// Longest time between two faults.
    pub fault_every: Duration,
    /// Kinds of faults that occur in this run.
    pub faults: Vec<FaultKind>,
    /// Lost messages, in percent.
    pub loss: u64,
    /// Late messages, in percent.
    pub late: u64,
    /// A late message takes up to 2^`late_bits` milliseconds.
    pub late_bits: u64,
    /// Lost hints, in percent.
    pub hints_lost: u64,
    /// Calls before which a client has left one like it at a daemon that hangs, in percent.
    pub left_behind: u64,
    /// How often daemons are paused at an `await`.
    pub stalls: Stalls,
    /// Largest error of a daemon's wall clock.
    pub skew: Duration,
    /// Whether the machines of daemons and servers slew their clocks.
    pub has_slews: bool,
    /// Whether all daemons have [short lives](crate::faults::short_lives).
    pub has_short_lives: bool,
    /// The run has only the faults of its [`TimeFault`], so leases must end on time between them.
    pub is_calm: bool,
}

/// A run's faults of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeFault {
    /// [`FaultKind::StepAll`].
    Steps,
    /// [`FaultKind::PauseMachines`].
    PausedMachines,
    /// [`RunOptions::has_slews`].
    Slews,
    /// [`RunOptions::has_short_lives`].
    ShortLives,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// One daemon pauses and continues, with all calls that it is working on.
    Pause,
    /// All daemons pause together, as when a virtual machine is suspended or moved.
    Suspend,
    /// A daemon dies. It is replaced later.
    Kill,
    /// A daemon and a server can't exchange messages.
    Cut,
    /// Messages in one direction between a daemon and a server are lost.
    OneWay,
    /// A daemon reaches fewer than q servers.
    Minority,
    /// A server freezes while its clock goes on.
    Freeze,
    /// No daemon reaches a server, for long enough that it may be put out and drained.
    Outage,
    /// Some or all servers rewrite their append-only files.
    Rewrite,
    /// A server becomes slow.
    Slow,
    /// A server's clock jumps.
    Jump,
    /// The clocks of all servers step, mostly by the same length.
    StepAll,
    /// The machines of all or most servers pause with their clocks, which are stepped forward a little later.
    PauseMachines,
    /// A server evicts records.
    Evict,
    /// A server stops, and restarts with all, most, some or none of its data.
    Crash,
    /// A server becomes a replica of an older copy of itself, and then a master again. Its run id
    /// and its connections stay.
    Copy,
    /// All servers stop at once and restart with their data.
    PowerCut,
    /// The same, but they lose the writes of up to a second.
    LoseLatest,
    /// An operator sends `FLUSHALL`.
    FlushAll,
    /// An operator sends `SCRIPT FLUSH`.
    FlushScripts,
    /// A server's machine is restored from a snapshot with its RAM. Its run id stays.
    Snapshot,
    /// An operator starts a daemon with wrong addresses, and stops the last such daemon.
    WrongAddresses,
    /// An operator takes the next step of a trial restore.
    Trial,
    /// An operator empties the servers that have left the cluster.
    EmptyFormerServers,
}

impl FaultKind {
    /// The mistakes of operators. Trials have several steps, so they come twice.
    pub const MISTAKES: [FaultKind; 6] = [
        Self::Snapshot,
        Self::WrongAddresses,
        Self::WrongAddresses,
        Self::Trial,
        Self::Trial,
        Self::EmptyFormerServers,
    ];

    /// All other kinds of faults that any workload tolerates.
    pub const ALL: [FaultKind; 15] = [
        Self::Pause,
        Self::Suspend,
        Self::Kill,
        Self::Cut,
        Self::OneWay,
        Self::Minority,
        Self::Freeze,
        Self::Slow,
        Self::Jump,
        Self::Crash,
        Self::Copy,
        Self::PowerCut,
        Self::FlushAll,
        Self::FlushScripts,
        Self::Evict,
    ];
}

/// How clients want to hold locks. The default is one holder at a time, as in half of the runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockWorkload {
    /// The most holders of a lock.
    pub limit: u32,
    /// Requests with another limit, in percent.
    pub other_limit: u64,
    /// Requests to share the lock, in percent.
    pub shared: u64,
    /// Requests with a `min_hold` or `lost_delay`, in percent.
    pub delayed: u64,
    /// Requests for several locks at once, in percent.
    pub several: u64,
    /// How often a client uses a session for several leases, in percent.
    pub sessions: u64,
}

impl Default for LockWorkload {
    fn default() -> Self {
        Self { limit: 1, other_limit: 0, shared: 0, delayed: 0, several: 0, sessions: 0 }
    }
}

impl LockWorkload {
    fn draw(random: &mut Random, faults: &mut Vec<FaultKind>) -> Self {
        if random.chance(50) {
            return Self::default();
        }
        let (limit, shared) = if random.chance(50) { (2 + random.below(3) as u32, 0) } else { (1, 60) };
        let is_delayed = random.chance(30);
        if is_delayed {
            // When most nodes lose their data, locks are granted again after the longest lease.
            // Longer delays are forgotten.
            let forgetful = [
                FaultKind::Crash,
                FaultKind::Copy,
                FaultKind::PowerCut,
                FaultKind::FlushAll,
                FaultKind::Evict,
            ];
            faults.retain(|fault| !forgetful.contains(fault));
        }
        Self {
            limit,
            other_limit: if random.chance(30) { 5 } else { 0 },
            shared,
            delayed: if is_delayed { 30 } else { 0 },
            several: if random.chance(50) { 20 } else { 0 },
            sessions: if random.chance(50) { 20 } else { 0 },
        }
    }
}

/// Workload on keys.
#[derive(Clone, Debug, Default)]
pub struct KeyOptions {
    /// Number of clients; 0 in most runs.
    pub clients: u32,
    /// Number of clients that watch keys.
    pub watchers: u32,
    /// Number of keys that they share.
    pub keys: u64,
    /// Writes with a request id, in percent.
    pub requests: u64,
    /// Writes under a fencing token, in percent.
    pub fenced: u64,
    /// Reads that list all keys, in percent.
    pub listed: u64,
    /// Whether the run continues until request ids have expired.
    pub ages: bool,
}

impl KeyOptions {
    fn draw(random: &mut Random) -> Self {
        if random.chance(60) {
            return Self::default();
        }
        let requests = if random.chance(60) { 50 } else { 0 };
        Self {
            clients: 1 + random.below(4) as u32,
            watchers: random.below(3) as u32,
            keys: 1 + random.below(2),
            requests,
            fenced: if random.chance(50) { 30 } else { 0 },
            listed: if random.chance(30) { 30 } else { 0 },
            // Only in some runs, because it takes long.
            ages: requests > 0 && random.chance(10),
        }
    }

    /// Clients whose writes mostly have a request id or a fencing token.
    fn draw_guarded(random: &mut Random) -> Self {
        Self { clients: 1 + random.below(3) as u32, keys: 2, requests: 60, fenced: 70, ..Self::default() }
    }

    /// Whether removed keys must disappear from all nodes by the end of the run.
    pub fn leaves_nothing(&self) -> bool {
        self.fenced == 0 && (self.requests == 0 || self.ages)
    }
}

/// Workload on queues.
#[derive(Clone, Debug, Default)]
pub struct QueueWorkload {
    /// Number of clients that put items; 0 in most runs.
    pub producers: u32,
    /// Number of clients that process items.
    pub consumers: u32,
    /// Number of queues that they share.
    pub queues: u64,
    /// Most items that each producer puts while faults are injected.
    pub items_max: u64,
    /// Puts under an item id that only this client uses, in percent.
    pub named: u64,
    /// How often a consumer uses a stream instead of single calls, in percent.
    pub streams: u64,
    /// Whether operators purge queues.
    pub purges: bool,
    /// Settings of the queues.
    pub options: QueueOptions,
}

impl QueueWorkload {
    fn draw(random: &mut Random) -> Self {
        if random.chance(75) {
            return Self::default();
        }
        let purges = random.chance(20);
        let seconds = Duration::from_secs;
        Self {
            producers: 1 + random.below(2) as u32,
            consumers: 1 + random.below(4) as u32,
            queues: 1 + random.below(2),
            items_max: 15 + random.below(40),
            named: 10 + random.below(60),
            streams: random.below(60),
            purges,
            options: QueueOptions {
                lease_ttl: Duration::from_millis(300 + random.below(3_000)),
                max_attempts: [0, 0, 2, 3, 10][random.index(5)],
                backoff_min: Duration::from_millis(100 + random.below(400)),
                backoff_max: seconds(2),
                max_items: if random.chance(20) { 3 + random.below(10) } else { 0 },
                // If leased items are purged, `done_retention` must be longer than any lease.
                // Otherwise an item could be put and leased again while a client still relies on
                // its lease of the purged item.
                done_retention: seconds(if purges { 15 } else { [0, 3, 3, 15][random.index(4)] }),
                ..QueueOptions::default()
            },
        }
    }
}

impl RunOptions {
    /// Draws the options of a run.
    pub fn draw(random: &mut Random) -> Self {
        let mut options = Self::draw_without_steps(random);
        let mut random = Random::new(random.clone().bits().rotate_left(4));
        if random.chance(20) {
            options.add_time_fault(TimeFault::Steps, &mut random.clone());
        } else if random.chance(15) {
            options.shorten();
            options.faults.push(FaultKind::LoseLatest);
            (options.keys, options.queues.purges) = (KeyOptions::default(), false);
            options.locks.delayed = 0;
            options.faults.push(FaultKind::Rewrite);
            let weak = [
                DiskSettings::EVERY_SECOND,
                DiskSettings::EVERY_SECOND,
                DiskSettings::SKIPS_SYNCS,
                DiskSettings::NO_SYNC,
                DiskSettings::THREADS,
                DiskSettings::HIDDEN,
            ];
            let settings = weak[random.index(weak.len())];
            // An operator may have weakened them with CONFIG SET alone.
            let is_in_file = settings.is_hidden || settings.has_threads || random.chance(50);
            options.disk =
                Disk { settings, ..Disk::new(if is_in_file { settings } else { DiskSettings::ALWAYS }) };
        } else {
            let mut random = Random::new(random.clone().bits().rotate_left(20));
            if random.chance(24) {
                let faults = [TimeFault::PausedMachines, TimeFault::Slews, TimeFault::ShortLives];
                options.add_time_fault(faults[random.index(faults.len())], &mut random);
            }
        }
        let mut random_load = Random::new(random.clone().bits().rotate_left(28));
        if !options.is_short && random_load.chance(12) {
            options.add_crowd(&mut random_load);
        } else if random_load.chance(20) {
            options.add_tiny_limits(&mut random_load);
        }
        options.has_full_servers = !options.is_short && !options.has_crowd && random_load.chance(15);
        options.has_unsynced_servers = !options.is_short && !options.has_crowd && random_load.chance(10);
        options.has_pipeline = !options.is_short && !options.has_crowd && random_load.chance(25);
        options.has_late_writers |= !options.is_short && !options.has_crowd && random_load.chance(15);
        // Short lists of request ids fill the archive.
        let has_many_keys = options.has_late_writers || options.tiny_limits.is_some();
        let has_items =
            options.queues.producers > 0 || options.workflows || options.groups || options.has_pipeline;
        let has_few_records = !has_items && !has_many_keys;
        if has_few_records && random.chance(40) {
            options.join_rate = 1 + random.index(2);
        }
        options
    }

    /// The same, but the clocks of a quorum stay right, and no confirmed write is lost before the end.
    pub fn draw_without_steps(random: &mut Random) -> Self {
        let mut options = Self::draw_the_rest(random);
        // These have generators of their own, so that they don't change the draws for the rest of
        // the run.
        let mut random_locks = Random::new(random.clone().bits().rotate_left(16));
        options.locks = LockWorkload::draw(&mut random_locks, &mut options.faults);
        options.keys = KeyOptions::draw(&mut Random::new(!random.clone().bits()));
        options.queues = QueueWorkload::draw(&mut Random::new(random.clone().bits().rotate_left(32)));
        options.workflows = Random::new(random.clone().bits().rotate_left(8)).chance(35);
        options.groups = Random::new(random.clone().bits().rotate_left(16)).chance(20);
        options.spares =
            if Random::new(random.clone().bits().rotate_left(48)).chance(30) { SPARES } else { 0 };
        if Random::new(random.clone().bits().rotate_left(40)).chance(60) {
            options.roster_size = 1;
        }
        if Random::new(random.clone().bits().rotate_left(56)).chance(50) {
            options.left_behind = 30;
        }
        if Random::new(random.clone().bits().rotate_left(24)).chance(30) {
            options.add_mistakes();
        }
        let mut random = Random::new(random.clone().bits().rotate_left(12));
        if random.chance(25) {
            options.faults.push(FaultKind::Outage);
            options.is_crowded = random.chance(60);
        }
        options.faults.extend(random.chance(20).then_some(FaultKind::Rewrite));
        options
    }

    /// Lets 8 to 32 daemons compete for keys, locks, a queue with limits, and groups. Half of these runs have a
    /// healthy network, because lost messages would thin out the crowd.
    pub fn add_crowd(&mut self, random: &mut Random) {
        (self.has_crowd, self.workflows, self.groups) = (true, true, true);
        self.daemons = [8, 8, 12, 16, 24, 32][random.index(6)];
        self.faults_for = Duration::from_secs(4 + random.below(6));
        if random.chance(50) {
            (self.loss, self.late, self.stalls) = (0, 0, Stalls::default());
        }
        if random.chance(50) {
            self.add_tiny_limits(random);
        }
    }

    /// Gives histories, and lists of request ids and of fences, two to four entries, and adds clients that overflow them.
    pub fn add_tiny_limits(&mut self, random: &mut Random) {
        self.tiny_limits = Some(2 + random.index(3));
        if !self.is_short {
            self.daemons = self.daemons.max(3 + random.index(3));
            self.has_late_writers = !self.has_crowd;
            self.keys = KeyOptions { clients: 4, keys: 1, requests: 80, ..self.keys };
        }
    }

    /// Leaves out the workloads that need right wall clocks, or a cluster that loses nothing.
    fn shorten(&mut self) {
        (self.is_short, self.workflows, self.groups, self.cell_clients) = (true, false, false, 0);
    }

    /// Makes this a run about time. It judges all that follows measured ages: leases, `min_hold`, the ids of done
    /// items, request ids and fences.
    pub fn add_time_fault(&mut self, fault: TimeFault, random: &mut Random) {
        self.shorten();
        self.keys = if random.chance(50) { KeyOptions::draw_guarded(random) } else { KeyOptions::default() };
        if fault != TimeFault::Steps {
            // Slews are planned from the start, and would pass during the wait of a founding.
            self.bootstrap = true;
            self.has_slews = fault == TimeFault::Slews || random.chance(25);
            if random.chance(50) {
                self.calm_down();
            }
        }
        match fault {
            TimeFault::Steps => self.faults.extend([FaultKind::StepAll; 4]),
            TimeFault::PausedMachines => self.faults.extend([FaultKind::PauseMachines; 6]),
            TimeFault::Slews => {}
            TimeFault::ShortLives => {
                use FaultKind::{Cut, Freeze, Minority, OneWay, Slow, StepAll};
                // Joins, recoveries and resizes need a daemon that stays.
                self.faults.retain(|fault| matches!(fault, Cut | OneWay | Minority | Freeze | Slow));
                self.faults.extend((!self.is_calm && random.chance(50)).then_some(StepAll));
                (self.has_short_lives, self.mistakes, self.spares, self.is_crowded) = (true, false, 0, false);
                self.daemons = 1 + random.index(2);
            }
        }
    }

    /// Removes all faults. All daemons are on duty, so each sends a batch with every report.
    fn calm_down(&mut self) {
        self.faults.clear();
        (self.is_calm, self.mistakes, self.spares, self.is_crowded) = (true, false, 0, false);
        (self.loss, self.late, self.left_behind) = (0, 0, 0);
        (self.stalls, self.roster_size) = (Stalls::default(), ROSTER_SIZE);
    }

    /// Whether the wall clocks of a majority step or slew. Then timers that follow them may end early.
    pub fn has_wrong_clocks(&self) -> bool {
        let steps = |fault: &FaultKind| matches!(fault, FaultKind::StepAll | FaultKind::PauseMachines);
        self.has_slews || self.faults.iter().any(steps)
    }

    /// Whether the run has a [`TimeFault`].
    pub fn has_time_fault(&self) -> bool {
        self.has_wrong_clocks() || self.has_short_lives
    }

    /// Whether the servers sync late, and lose confirmed writes during the faults.
    pub fn has_losses(&self) -> bool {
        self.faults.contains(&FaultKind::LoseLatest)
    }

    /// Makes about half of the faults mistakes of operators.
    pub fn add_mistakes(&mut self) {
        if !std::mem::replace(&mut self.mistakes, true) {
            self.faults.extend(FaultKind::MISTAKES);
            self.fault_every /= 2;
        }
    }

    /// Lets an operator add, remove and replace servers.
    pub fn add_resizes(&mut self) {
        self.spares = SPARES;
    }

    /// The smallest size of the cluster during the run. The faults stay within what it tolerates.
    pub fn nodes_min(&self) -> usize {
        if self.spares > 0 { self.nodes.min(3) } else { self.nodes }
    }

    fn draw_the_rest(random: &mut Random) -> Self {
        let some =
            |random: &mut Random, percent, most| if random.chance(percent) { random.below(most) } else { 0 };
        // A power cut stops service for a while. If it were as common as other faults, most runs
        // would test little else.
        let often = |fault| if fault == FaultKind::PowerCut { 10 } else { 60 };
        let faults = FaultKind::ALL.into_iter().filter(|fault| random.chance(often(*fault))).collect();
        Self {
            nodes: [1, 3, 3, 3, 3, 3, 3, 5, 5, 7][random.index(10)],
            spares: 0,
            mistakes: false,
            daemons: 1 + random.index(3),
            roster_size: ROSTER_SIZE,
            join_rate: JOIN_RATE,
            is_crowded: false,
            disk: Disk::new(DiskSettings::ALWAYS),
            clients: 2 + random.below(6) as u32,
            names: 1 + random.below(3),
            cell_clients: random.below(5) as u32,
            cells: 1 + random.below(2),
            locks: LockWorkload::default(),
            keys: KeyOptions::default(),
            queues: QueueWorkload::default(),
            workflows: false,
            groups: false,
            new_names: false,
            has_crowd: false,
            has_pipeline: false,
            has_late_writers: false,
            has_full_servers: false,
            has_unsynced_servers: false,
            tiny_limits: None,
            is_short: false,
            bootstrap: random.chance(80),
            ttl_default: Duration::from_secs(2),
            recovery: RecoveryMode::Automatic,
            faults_for: Duration::from_secs(10 + random.below(30)),
            fault_every: Duration::from_millis(500 + random.below(4_000)),
            faults,
            loss: some(random, 60, 10),
            late: some(random, 60, 20),
            // Up to two minutes: longer than any lease, any timeout, and the faults themselves.
            late_bits: 5 + random.below(13),
            hints_lost: if random.chance(20) { 100 } else { some(random, 50, 70) },
            left_behind: 0,
            stalls: Stalls { per_100_000: some(random, 50, 100), longest_ms: 1 + random.below(16_000) },
            // Most machines keep good time; some runs test those that don't.
            skew: Duration::from_millis(if random.chance(30) { 10_000 } else { 500 }),
            has_slews: false,
            has_short_lives: false,
            is_calm: false,
        }
    }
}

impl fmt::Display for RunOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, daemons, clients, names, cell_clients, cells, locks, keys, queues, .. } = self;
        write!(
            f,
            "{nodes} nodes, {daemons} daemons, {clients} clients of {names} locks, {cell_clients} of {cells} cells, bootstrap {}; {:?} of {:?}; \
             {} % of messages lost, {} % late by up to {:?}, {} % of hints lost, {:?}, wall clocks off by up to {:?}",
            self.bootstrap,
            self.faults_for,
            self.faults,
            self.loss,
            self.late,
            Duration::from_millis(1 << self.late_bits),
            self.hints_lost,
            self.stalls,
            self.skew
        )?;
        if self.roster_size < *daemons {
            write!(f, "; {} on duty", self.roster_size)?;
        }
        if self.join_rate < JOIN_RATE {
            write!(f, "; joins copy {} records a second", self.join_rate)?;
        }
        if self.has_full_servers {
            write!(f, "; full servers")?;
        }
        if self.has_unsynced_servers {
            write!(f, "; servers that stop syncing")?;
        }
        if self.has_crowd {
            write!(f, "; a crowd")?;
        }
        if self.has_pipeline {
            write!(f, "; exports")?;
        }
        if self.has_late_writers {
            write!(f, "; late writers")?;
        }
        if let Some(entries) = self.tiny_limits {
            write!(f, "; lists of {entries} entries")?;
        }
        if self.has_slews {
            write!(f, "; clocks slew")?;
        }
        if self.has_short_lives {
            write!(f, "; short-lived daemons")?;
        }
        if self.is_crowded {
            write!(f, "; crowded by garbage")?;
        }
        if self.has_losses() {
            write!(f, "; {:?}", self.disk)?;
        }
        if self.left_behind > 0 {
            write!(f, "; late calls")?;
        }
        if self.spares > 0 {
            write!(f, "; resized")?;
        }
        if *locks != LockWorkload::default() {
            write!(f, "; {locks:?}")?;
        }
        if keys.clients > 0 {
            write!(f, "; {keys:?}")?;
        }
        if queues.producers > 0 { write!(f, "; {queues:?}") } else { Ok(()) }
    }
}
