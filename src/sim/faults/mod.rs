//! [`FaultInjector`]: injects the faults of a run one after another, and repairs everything at the
//! end.
//!
//! The faults stay within what majorityd tolerates (`docs/internals/protocol.md`). At any time,
//! fewer than q nodes have lost their data without having joined again. One that the daemons have put
//! `out` has lost nothing. The exception is a restart of all nodes at once in which
//! they keep their data. Only in runs that check nothing but leases do they lose their latest writes
//! then. Only in runs about time do q or more clocks jump.

pub mod memory;
pub mod mistakes;
pub mod short_lives;
pub mod syncing;
pub mod turns;

use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::Incarnation;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;

use crate::faults::mistakes::Mistakes;
use crate::judge::Judge;
use crate::random::Random;
use crate::world::daemon::{OUT_AFTER, SimDaemon, SimDaemons};
use crate::world::host::{Host, KeptData};
use crate::world::network::NetworkFaults;
use crate::world::options::{FaultKind, RunOptions};
use crate::world::{ENVIRONMENT, Stalls, World};

/// Longest pause of a daemon and longest freeze of a server, in milliseconds. Longer than any lease
/// of a run.
const PAUSE_MS_MAX: u64 = 12_000;
/// Longest network cut, in milliseconds.
const CUT_MS_MAX: u64 = 8_000;
/// By how much an outage may be longer than [`OUT_AFTER`], in milliseconds.
const OUTAGE_MS_MAX: u64 = 16_000;
/// Longest pause of the servers' machines, in milliseconds.
const MACHINE_PAUSE_MS_MAX: u64 = 9_000;
/// Longest time from its end to the step of their clocks, in milliseconds.
const CORRECTION_MS_MAX: u64 = 5_000;
/// Longest time from that step until older daemons reach the servers again, in milliseconds.
const RETURN_MS_MAX: u64 = 500;
/// Time between two snapshots, from which servers restart with old data.
const SNAPSHOT_EVERY: Duration = Duration::from_secs(1);

/// Time between two checks for nodes that daemons can't reach.
const UNREACHED_LOOK: Duration = Duration::from_millis(250);
/// Injects the faults of a run.
pub struct FaultInjector {
    /// The simulated world.
    pub world: World,
    /// Kinds and frequency of faults.
    pub options: RunOptions,
    /// The servers.
    pub hosts: Vec<Arc<Host>>,
    /// Faults of the whole network.
    pub network: Arc<NetworkFaults>,
    /// The daemons.
    pub daemons: Arc<SimDaemons>,
    /// Receives the trace.
    pub judge: Arc<Judge>,
    /// Random generator for the faults.
    pub random: Random,
    /// Nodes that may be put `out`, with the incarnation id that they had when this became possible.
    pub unreached: Arc<Mutex<BTreeMap<usize, Option<Incarnation>>>>,
    /// Nodes that have lost data, with the incarnation id that they may still show.
    pub secretly_lost: BTreeMap<usize, Option<Incarnation>>,
    /// The mistakes of operators, in runs that have them.
    pub mistakes: Option<Mistakes>,
    /// Members whose places a daemon with wrong addresses may give to other servers, at any time. They
    /// count as having lost their data.
    pub displaced: Vec<usize>,
    /// When the clocks of the machines that paused last are stepped forward.
    pub corrected: Moment,
}

impl FaultInjector {
    /// An injector without the mistakes of operators.
    pub fn new(
        (world, judge): (&World, &Arc<Judge>),
        options: RunOptions,
        hosts: &[Arc<Host>],
        network: Arc<NetworkFaults>,
        daemons: &Arc<SimDaemons>,
        random: Random,
    ) -> Self {
        Self {
            world: world.clone(),
            options,
            hosts: hosts.to_vec(),
            network,
            daemons: daemons.clone(),
            judge: judge.clone(),
            random,
            unreached: Arc::default(),
            secretly_lost: BTreeMap::new(),
            mistakes: None,
            displaced: Vec::new(),
            corrected: Moment::ZERO,
        }
    }

    /// Injects faults for the time that the options give, and then repairs everything.
    pub async fn run(&mut self) {
        let fewer = self.options.nodes_min() / 2;
        let mut struck = BTreeSet::new();
        let may_jump = self.random.pick(self.options.nodes + self.options.spares, fewer);
        let end = self.world.now() + self.options.faults_for;
        self.keep_snapshots();
        self.note_unreached();
        self.bad_weather();
        while self.world.now() < end && !self.options.faults.is_empty() {
            let pause = self.random.below(self.options.fault_every.as_millis() as u64);
            self.world.sleep(Duration::from_millis(pause)).await;
            let fault = self.options.faults[self.random.index(self.options.faults.len())];
            let forgets = matches!(
                fault,
                FaultKind::Crash
                    | FaultKind::Copy
                    | FaultKind::FlushAll
                    | FaultKind::Snapshot
                    | FaultKind::Evict
            );
            let nodes = match fault {
                FaultKind::Jump => &may_jump,
                FaultKind::WrongAddresses => {
                    self.wrong_addresses(&struck);
                    continue;
                }
                _ if forgets => &self.may_forget(&struck),
                _ => &self.daemons.listed_hosts().into_iter().map(|(_, host)| host).collect(),
            };
            if !nodes.is_empty() {
                let node = nodes[self.random.index(nodes.len())];
                struck.extend(forgets.then_some(node));
                if forgets && self.may_be_out_besides(node) {
                    self.judge.timers_may_restart.store(true, std::sync::atomic::Ordering::Relaxed);
                }
                self.strike(fault, node);
            }
        }
        self.world.sleep_until(end).await;
        self.heal();
    }

    /// Nodes that may lose their data now without exceeding the tolerated number. One that is being
    /// added counts as lost only if a fault has `struck` it.
    fn may_forget(&self, struck: &BTreeSet<usize>) -> Vec<usize> {
        let all = self.daemons.listed_hosts();
        let adding = self.daemons.latest_view().and_then(|view| view.list.servers.adding());
        let is_secretly_lost = |node| self.secretly_lost.get(&node) == Some(&self.hosts[node].incarnation());
        let counted =
            all.iter().copied().filter(|(node, host)| Some(*node) != adding || struck.contains(host));
        let lost: Vec<_> = counted
            .filter(|node| {
                !self.daemons.is_whole(*node) || is_secretly_lost(node.1) || self.displaced.contains(&node.1)
            })
            .collect();
        let tolerated = self.options.nodes_min() / 2;
        all.iter()
            .filter(|node| lost.len() + usize::from(!lost.contains(node)) <= tolerated)
            .map(|(_, host)| *host)
            .collect()
    }

    /// Whether another node is no member, or may be put out. If this one loses its data then, fewer than q nodes may be
    /// left to confirm the age of a timer.
    fn may_be_out_besides(&self, host: usize) -> bool {
        let view = self.daemons.latest_view();
        let unreached = self.unreached.lock();
        self.daemons.listed_hosts().into_iter().filter(|(_, other)| *other != host).any(|(node, other)| {
            unreached.get(&other) == Some(&self.hosts[other].incarnation())
                || view.iter().flat_map(|view| &view.list.absences).any(|absence| absence.node == node)
        })
    }

    /// Records nodes that were unreachable for so long that they may be put `out`. The change of
    /// the member list that does so may take long to arrive, even if daemons reach the node again meanwhile.
    fn note_unreached(&self) {
        let world = self.world.clone();
        let hosts = self.hosts.clone();
        let unreached = self.unreached.clone();
        let daemons = self.daemons.clone();
        let looks = self.options.faults_for.as_millis() / UNREACHED_LOOK.as_millis();
        let task = async move {
            for _ in 0..looks {
                let listed = daemons.listed_hosts();
                let quorum = listed.len().div_ceil(2);
                let told: Vec<_> = listed.iter().map(|(_, host)| hosts[*host].reported()).collect();
                for (node, host) in listed {
                    let long = told.iter().filter(|told| {
                        told.get(usize::from(node.0)).is_some_and(|peer| peer.unreached >= OUT_AFTER)
                    });
                    if long.count() >= quorum {
                        unreached.lock().insert(host, hosts[host].incarnation());
                    }
                }
                world.sleep(UNREACHED_LOOK).await;
            }
        };
        self.world.spawn(ENVIRONMENT, task.boxed());
    }

    fn keep_snapshots(&self) {
        let world = self.world.clone();
        let hosts = self.hosts.clone();
        let rounds = self.options.faults_for.as_secs() / SNAPSHOT_EVERY.as_secs();
        let task = async move {
            for _ in 0..rounds {
                hosts.iter().for_each(|host| host.take_snapshot());
                world.sleep(SNAPSHOT_EVERY).await;
            }
        };
        self.world.spawn(ENVIRONMENT, task.boxed());
    }

    fn bad_weather(&self) {
        let network = &self.network;
        let options = &self.options;
        let store = |trouble: &std::sync::atomic::AtomicU64, value| {
            trouble.store(value, std::sync::atomic::Ordering::Relaxed);
        };
        store(&network.loss, options.loss);
        store(&network.late, options.late);
        store(&network.late_bits, options.late_bits);
        store(&network.hints_lost, options.hints_lost);
        // A network that loses some hints also repeats and delays them.
        store(&network.hints_repeated, options.hints_lost / 2);
        store(&network.hints_late_ms, options.hints_lost * 10);
        store(&network.left_behind, options.left_behind);
        self.world.set_stalls(options.stalls);
    }

    fn heal(&mut self) {
        self.network.clear();
        self.daemons.end_mistakes();
        self.mistakes.iter().for_each(Mistakes::take_servers_back);
        self.world.set_stalls(Stalls::default());
        self.daemons.restart_dead(&mut self.random);
        for daemon in self.daemons.living() {
            daemon.links.iter().for_each(|link| link.set(false, false));
        }
        for host in &self.hosts {
            host.slow_ms.store(0, std::sync::atomic::Ordering::Relaxed);
            host.set_clock(0);
        }
        self.judge.log(format_args!("faults_over"));
    }

    fn strike(&mut self, fault: FaultKind, node: usize) {
        match fault {
            FaultKind::Pause | FaultKind::Suspend => self.pause(fault),
            FaultKind::Kill => self.kill(),
            FaultKind::Cut | FaultKind::OneWay => self.cut(fault, node),
            FaultKind::Minority => self.minority(),
            FaultKind::Freeze => {
                let length = self.length(PAUSE_MS_MAX);
                self.log(format_args!("node {node} stands still for {length:?}"));
                self.hosts[node].freeze(self.world.now() + length);
            }
            FaultKind::Outage => {
                let length = OUT_AFTER + self.length(OUTAGE_MS_MAX);
                self.log(format_args!("no daemon reaches node {node} for {length:?}"));
                self.daemons
                    .living()
                    .iter()
                    .for_each(|daemon| self.cut_for(daemon, &[node], (true, true), length));
            }
            FaultKind::Rewrite => {
                let length = self.length(CUT_MS_MAX);
                let are_all = self.random.chance(70);
                self.log(format_args!("node {node} rewrites its file for {length:?}; all do: {are_all}"));
                let hosts = if are_all { &self.hosts[..] } else { &self.hosts[node..=node] };
                hosts.iter().for_each(|host| host.disk.lock().rewrites_until = self.world.now() + length);
            }
            FaultKind::Slow => {
                let slow = self.random.magnitude(11);
                self.log(format_args!("node {node} takes up to {slow} ms longer for each call"));
                self.hosts[node].slow_ms.store(slow, std::sync::atomic::Ordering::Relaxed);
            }
            FaultKind::Jump => {
                // Between a millisecond and eight years.
                let length = self.random.magnitude(38) as i64;
                let jump = if self.random.chance(50) { length } else { -length };
                self.log(format_args!("the clock of node {node} is off by {jump} ms"));
                self.hosts[node].set_clock(jump);
            }
            FaultKind::StepAll => self.step_all(),
            FaultKind::PauseMachines => self.pause_machines(),
            FaultKind::Evict => {
                self.log(format_args!("node {node} evicts records"));
                self.hosts[node].evict(&mut self.random);
                // It shows its incarnation id until the next batch.
                self.secretly_lost.insert(node, self.hosts[node].incarnation());
            }
            FaultKind::Crash => self.crash(node),
            FaultKind::Copy => {
                self.log(format_args!("node {node} copies an older state of itself"));
                self.hosts[node].copy_older(&mut self.random);
            }
            FaultKind::PowerCut => self.power_cut(KeptData::Everything),
            FaultKind::LoseLatest => {
                self.judge.note_loss();
                self.power_cut(KeptData::AllButTheLatest);
            }
            FaultKind::FlushAll => {
                self.log(format_args!("node {node} is sent FLUSHALL"));
                self.hosts[node].flush();
            }
            FaultKind::Snapshot => self.restore(node),
            FaultKind::Trial => self.mistakes.iter_mut().for_each(|all| all.try_backup(&mut self.random)),
            FaultKind::EmptyFormerServers => self.mistakes.iter().for_each(Mistakes::empty_former_servers),
            FaultKind::WrongAddresses => unreachable!("it strikes no node"),
            FaultKind::FlushScripts => {
                self.log(format_args!("node {node} is sent SCRIPT FLUSH"));
                self.hosts[node].server.flush_scripts();
            }
        }
    }

    fn power_cut(&mut self, remains: KeptData) {
        let down = self.length(CUT_MS_MAX);
        self.log(format_args!("all nodes stop, and after up to {down:?} start with: {remains:?}"));
        for node in 0..self.hosts.len() {
            let down = Duration::from_millis(self.random.below(down.as_millis().max(1) as u64));
            self.stop_for(node, down, remains);
        }
    }

    /// Mostly by about the length of a lease, and forward. Some steps are longer than fences are kept.
    fn step_all(&mut self) {
        let draw = |random: &mut Random| {
            let length = match random.below(10) {
                0..6 => random.below(6_000),
                6..9 => random.magnitude(34),
                _ => random.below(1 << 34),
            } as i64;
            if random.chance(65) { length } else { -length }
        };
        let common = draw(&mut self.random);
        let is_same = self.random.chance(70);
        let steps: Vec<_> =
            self.hosts.iter().map(|_| if is_same { common } else { draw(&mut self.random) }).collect();
        self.log(format_args!("the clocks of the nodes step by {steps:?} ms"));
        self.hosts.iter().zip(steps).for_each(|(host, step)| host.step_clock(step));
    }

    /// As in a live migration. Most daemons are cut off until the clocks are right again, so that they see nothing of
    /// it. A new daemon usually starts before that.
    fn pause_machines(&mut self) {
        let listed: Vec<_> = self.daemons.listed_hosts().into_iter().map(|(_, host)| host).collect();
        let older = self.daemons.living();
        let quorum = listed.len() / 2 + 1;
        // A pause is two steps, and no more may come between two batches of a daemon (assumption 4).
        let has_seen_last = |daemon: &Arc<SimDaemon>| {
            let seen = listed.iter().filter(|host| *daemon.links[**host].answered.lock() >= self.corrected);
            seen.count() >= quorum
        };
        if self.world.now() < self.corrected || !older.iter().all(has_seen_last) {
            return;
        }
        let count = if self.random.chance(60) { listed.len() } else { quorum };
        let paused: Vec<_> = self.random.pick(listed.len(), count).into_iter().map(|at| listed[at]).collect();
        let most = if self.random.chance(25) { 500 } else { MACHINE_PAUSE_MS_MAX };
        let length = self.length(most);
        let behind_for = self.length(CORRECTION_MS_MAX);
        self.log(format_args!(
            "machines {paused:?} pause for {length:?}, and step forward {behind_for:?} later"
        ));
        let until = self.world.now() + length;
        self.corrected = until + behind_for;
        paused.iter().for_each(|host| self.hosts[*host].pause(until, self.corrected));
        for daemon in older {
            if self.random.chance(85) {
                let cut = length + behind_for + self.length(RETURN_MS_MAX);
                self.log(format_args!("daemon {} is cut off from them for {cut:?}", daemon.actor.0));
                self.cut_for(&daemon, &paused, (true, true), cut);
            }
        }
        let over = self.corrected + Duration::from_millis(RETURN_MS_MAX);
        self.judge.lateness(|rule| rule.calm_since = rule.calm_since.max(over));
        if self.random.chance(85) {
            let start = until + self.length(1_500) - Duration::from_secs(1);
            let start = self.world.sleep_until(start);
            let daemons = self.daemons.clone();
            let judge = self.judge.clone();
            let mut random = self.world.fork();
            let task = start.map(move |()| {
                judge.log(format_args!("FAULT     daemon {} starts", daemons.add(&mut random).actor.0));
            });
            self.world.spawn(ENVIRONMENT, task.boxed());
        }
    }

    /// Starts a daemon with wrong addresses, unless too many members could lose their places to it.
    fn wrong_addresses(&mut self, struck: &BTreeSet<usize>) {
        let drawn =
            self.mistakes.as_ref().and_then(|all| all.wrong_addresses(&self.displaced, &mut self.random));
        let Some(wrong) = drawn else { return };
        // Once the list names the servers, the configured ones have no places.
        let is_resized = self.daemons.latest_view().is_some_and(|view| !view.list.servers.are_configured());
        let before = self.displaced.len();
        for host in wrong.displaced.into_iter().filter(|_| !is_resized) {
            if !self.may_forget(struck).contains(&host) {
                return self.displaced.truncate(before);
            }
            self.displaced.push(host);
        }
        self.log(format_args!("a daemon starts with the wrong servers {:?}", wrong.configured));
        self.daemons.start_mistaken(wrong.configured, &mut self.random);
    }

    /// Takes a server back to before a count of writes that all daemons and all other members know.
    /// The loss of later writes is outside the assumptions.
    fn restore(&mut self, host: usize) {
        let listed = self.daemons.listed_hosts();
        let node = listed.iter().find(|(_, other)| *other == host).map(|(node, _)| *node);
        let Some((node, incarnation)) = node.zip(self.hosts[host].incarnation()) else { return };
        let daemons =
            self.daemons.living().into_iter().filter(|daemon| daemon.cluster.views.current().is_some());
        let of_daemons = daemons
            .map(|daemon| daemon.cluster.batcher(node).map_or(0, |link| link.expected_writes(incarnation)));
        let of_members = listed.iter().filter(|(other, _)| *other != node).map(|(_, other)| {
            let peer = self.hosts[*other].reported().get(usize::from(node.0)).copied();
            peer.filter(|peer| peer.incarnation == Some(incarnation)).map_or(0, |peer| peer.writes)
        });
        let known = of_daemons.chain(of_members).min().unwrap_or(0);
        if self.hosts[host].restore(known) {
            self.log(format_args!("node {host} goes back to before its write number {known}"));
            // It has lost its data, whichever id it shows now.
            self.secretly_lost.insert(host, self.hosts[host].incarnation());
        }
    }

    fn log(&self, message: std::fmt::Arguments<'_>) {
        self.judge.log(format_args!("FAULT     {message}"));
    }

    fn length(&mut self, most_ms: u64) -> Duration {
        Duration::from_millis(self.random.below(most_ms))
    }

    fn a_daemon(&mut self) -> Option<Arc<SimDaemon>> {
        self.daemons.pick(&mut self.random)
    }

    fn pause(&mut self, fault: FaultKind) {
        let length = self.length(PAUSE_MS_MAX);
        let all = self.daemons.living();
        let one = self.a_daemon();
        let paused = if fault == FaultKind::Suspend { all } else { one.into_iter().collect() };
        for daemon in paused {
            self.log(format_args!("daemon {} stands still for {length:?}", daemon.actor.0));
            self.world.pause(daemon.actor, self.world.now() + length);
        }
    }

    fn kill(&mut self) {
        let Some(daemon) = self.a_daemon() else { return };
        self.log(format_args!("daemon {} dies", daemon.actor.0));
        self.daemons.kill(&daemon);
        let world = self.world.clone();
        let daemons = self.daemons.clone();
        // Plain clones would repeat each other's numbers, and give two daemons the same id.
        let mut random = Random::new(self.random.clone().bits());
        let later = self.length(PAUSE_MS_MAX);
        let task = async move {
            world.sleep(later).await;
            daemons.restart_dead(&mut random);
        };
        self.world.spawn(ENVIRONMENT, task.boxed());
    }

    fn cut(&mut self, fault: FaultKind, node: usize) {
        let Some(daemon) = self.a_daemon() else { return };
        let length = self.length(CUT_MS_MAX);
        let (there, back) = match fault {
            FaultKind::OneWay if self.random.chance(50) => (true, false),
            FaultKind::OneWay => (false, true),
            _ => (true, true),
        };
        self.log(format_args!(
            "daemon {} and node {node} are cut off for {length:?}, there: {there}, back: {back}",
            daemon.actor.0
        ));
        self.cut_for(&daemon, &[node], (there, back), length);
    }

    fn minority(&mut self) {
        let Some(daemon) = self.a_daemon() else { return };
        let length = self.length(CUT_MS_MAX);
        let listed = self.daemons.listed_hosts();
        let cut: Vec<_> =
            self.random.pick(listed.len(), listed.len() / 2 + 1).into_iter().map(|at| listed[at].1).collect();
        self.log(format_args!("daemon {} is cut off from nodes {cut:?} for {length:?}", daemon.actor.0));
        self.cut_for(&daemon, &cut, (true, true), length);
    }

    fn cut_for(&self, daemon: &SimDaemon, nodes: &[usize], (there, back): (bool, bool), length: Duration) {
        let links: Vec<_> = nodes.iter().map(|node| daemon.links[*node].clone()).collect();
        links.iter().for_each(|link| link.set(there, back));
        let world = self.world.clone();
        let mend = async move {
            world.sleep(length).await;
            links.iter().for_each(|link| link.set(false, false));
        };
        self.world.spawn(ENVIRONMENT, mend.boxed());
    }

    fn crash(&mut self, node: usize) {
        let remains = KeptData::draw(&mut self.random);
        let down = if self.random.chance(50) { self.length(CUT_MS_MAX) } else { Duration::ZERO };
        self.log(format_args!("node {node} stops, and after {down:?} starts with: {remains:?}"));
        self.stop_for(node, down, remains);
    }

    fn stop_for(&mut self, node: usize, down: Duration, remains: KeptData) {
        let host = self.hosts[node].clone();
        if down.is_zero() {
            return host.restart(remains, &mut self.random);
        }
        if remains == KeptData::AllButTheLatest {
            // Otherwise the next snapshot would save the latest writes while the server is down.
            host.restart(remains, &mut self.random);
        }
        host.server.stop();
        let world = self.world.clone();
        let mut random = self.random.clone();
        let start = async move {
            world.sleep(down).await;
            if !host.server.is_up() {
                host.restart(remains, &mut random);
            }
        };
        self.world.spawn(ENVIRONMENT, start.boxed());
    }
}
