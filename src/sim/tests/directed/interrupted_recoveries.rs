//! However often a recovery is interrupted, it ends like one that is not
//! (`docs/internals/design/recovery.md#interrupted-attempts`).

use std::cell::Cell;

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::consensus::members::{EventKind, MemberList, RecoveryLoss};
use majorityd_engine::node::Persistence;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::keyspace::RECORD_PREFIX;
use majorityd_engine::node::operation::{Operation, RegisterKey};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;

use super::cluster::{
    ACCEPT, ALWAYS, BEGIN_JOIN, Daemon, END_JOIN, EVERY_SECOND, EXACT, Link, MERGE, PREPARE, TestCluster,
};
use super::lease_limits::settings;
use super::losses::{add, balance, snapshots};
use super::nodes::{ScenarioResult, TestNodes, fails_only_without, guarantee};
use super::operators::{begin, plan};
use super::queues::{done, put, remember};
use super::recovery::{RECOVERED, SYNCED, power_cut};
use super::resizing;
use crate::world::disk::DiskSettings;

/// One sign for each node: `+` restarts with its files, `=` keeps running, `0` comes back empty, `s` lacks its last
/// write, `o` was out and has old files, `-` does not come back.
const OUTAGES: [&str; 8] = ["+++", "=++", "++o", "0+o", "0+s", "+-o", "+++o-", "s+00-"];

/// Where an attempt ends.
#[derive(Clone, Copy, Debug)]
enum Stop {
    /// After this many calls, from its first prepare on.
    After(u32),
    /// Before the first operation of this kind.
    Before(u8),
    /// All nodes have all data, and the list is not confirmed.
    Merged,
}

/// A cluster that needs a recovery, and has no daemon.
struct Outage {
    cluster: TestCluster,
    disks: Cell<Persistence>,
    started: Cell<u64>,
}

/// How a recovery ends.
#[derive(Debug, PartialEq)]
struct Ending {
    sources: Vec<bool>,
    loss: RecoveryLoss,
    /// Tells the kinds of a loss apart.
    ordinal: Option<u8>,
    wait_ms: Option<u64>,
    balance: String,
    has_acked_item: bool,
    /// The number of lists in the history of the confirmed one.
    history: usize,
}

impl Outage {
    /// The balance is 101, and an acked item is only on a node that was out.
    fn of(signs: &str, disks: Persistence) -> Self {
        let cluster = TestCluster::on(TestNodes::founded(signs.len()));
        let outage = Self { cluster, disks: Cell::new(disks), started: Cell::new(0) };
        let cluster = &outage.cluster;
        let daemon = outage.start();
        cluster.start_reports(&daemon);
        cluster.start_garbage_collection(&daemon);
        cluster.advance(2_000);
        add(cluster, &daemon, 100);
        if let Some(out) = signs.find('o').map(|node| node as u8) {
            remember(cluster, &daemon, 1);
            put(cluster, &daemon, "paid");
            cluster.stop(out);
            done(cluster, &daemon);
            cluster.advance(25_000);
            assert!(daemon.view().list.is_drained(NodeIndex(out)) && !has_item(cluster, 0), "{signs}");
        }
        let short = signs.find('s').map(|node| cluster.nodes.snapshot(node as u8));
        add(cluster, &daemon, 1);
        cluster.advance(2_000);
        daemon.kill();
        for (node, sign) in (0..).zip(signs.chars()) {
            match sign {
                '=' => {}
                '-' => cluster.stop(node),
                '0' => cluster.restart(node, After::Wiped, &[]),
                's' => cluster.restart(node, After::Replaced(short.clone().expect("it was saved")), &[]),
                _ => cluster.restart(node, After::Kept, &[]),
            }
        }
        outage
    }

    fn start(&self) -> Daemon {
        self.start_with(RecoveryMode::Available)
    }

    fn start_with(&self, recovery: RecoveryMode) -> Daemon {
        self.started.set(self.started.get() + 1);
        let settings = MembershipSettings { recovery, ..MembershipSettings::default() };
        let daemon = self.cluster.maintainer_with(self.started.get(), settings);
        daemon.persists(self.disks.get());
        daemon
    }

    fn highest_list(&self) -> MemberList {
        let running = self.cluster.nodes.all().into_iter().filter(|node| self.is_up(*node));
        let answers = self.cluster.nodes.lists(&running.collect::<Vec<_>>());
        answers.iter().max_by_key(|answer| answer.ballot()).and_then(|answer| answer.list()).expect("a list")
    }

    fn is_up(&self, node: u8) -> bool {
        self.cluster.nodes.servers[usize::from(node)].is_up()
    }

    fn is_confirmed(&self) -> bool {
        let list = self.highest_list();
        list.recovery.is_some() && !list.founding
    }

    /// Lets a daemon's attempt get this far.
    fn hold(&self, daemon: &Daemon, stop: Stop) {
        let cluster = &self.cluster;
        let nodes = self.cluster.nodes.all();
        let hold = |kind| nodes.iter().for_each(|node| daemon.link_for(*node, kind, Link::HoldRequest));
        let is_held = || daemon.is_paused() || nodes.iter().any(|node| daemon.has_held(*node));
        match stop {
            Stop::After(calls) => daemon.pause_after_prepare(calls),
            Stop::Before(kind) => hold(kind),
            Stop::Merged => hold(END_JOIN),
        }
        cluster.until("the attempt gets that far", is_held);
        if matches!(stop, Stop::Merged) {
            for node in &nodes {
                daemon.link(*node, Link::Open);
                daemon.link_for(*node, PREPARE, Link::Cut);
            }
            nodes.iter().for_each(|node| daemon.deliver_held(*node));
            cluster.run_ready();
        }
    }

    /// A new daemon begins an attempt, and dies.
    fn interrupt(&self, stop: Stop) {
        let daemon = self.start();
        self.hold(&daemon, stop);
        daemon.kill();
    }

    /// Interrupts attempts, and lets the last one finish. `None` if one of the others has confirmed its list.
    fn end_after(&self, stops: &[Stop]) -> Option<Ending> {
        for stop in stops {
            self.interrupt(*stop);
            if self.is_confirmed() {
                return None;
            }
        }
        let cluster = &self.cluster;
        let daemon = self.start();
        let sources = plan(cluster, &daemon).nodes.iter().map(|node| node.is_source).collect();
        cluster.until("the recovery ends", || daemon.cluster.views.current().is_some());
        let list = daemon.view().list;
        let member = daemon.view().members().next().expect("a list has members").0;
        let record = cluster.nodes.lists(&[member]).remove(0).record.expect("a member has a list");
        Some(Ending {
            sources,
            loss: list.loss,
            ordinal: list.recovery.map(|stamp| stamp.ordinal),
            wait_ms: list.wait_ms,
            balance: balance(cluster, &daemon).expect("q nodes answer"),
            has_acked_item: has_item(cluster, member),
            history: record.recent.len(),
        })
    }
}

fn has_item(cluster: &TestCluster, node: u8) -> bool {
    cluster
        .nodes
        .snapshot(node)
        .iter()
        .any(|(key, _)| key.starts_with(format!("{RECORD_PREFIX}q:").as_bytes()))
}

fn uninterrupted(signs: &str, disks: Persistence) -> Ending {
    let ending = Outage::of(signs, disks).end_after(&[]).expect("nothing interrupts it");
    assert_eq!((ending.balance.as_str(), ending.has_acked_item), ("101", false), "{signs}");
    ending
}

fn same_ending(found: Option<Ending>, expected: &Ending) -> ScenarioResult {
    let found = found.expect("no interrupted attempt has confirmed its list");
    guarantee(found == *expected, &format!("the recovery ends with {found:?}, and not with {expected:?}"))
}

fn ends_alike(signs: &str, stops: &[Stop]) -> ScenarioResult {
    same_ending(Outage::of(signs, ALWAYS).end_after(stops), &uninterrupted(signs, ALWAYS))
}

#[test]
fn third_attempt_trusts_the_sources_of_the_first() {
    fails_only_without(Mutant::AttemptForgetsIds, || {
        ends_alike("++o", &[Stop::Merged, Stop::Before(BEGIN_JOIN)])
    });
}

/// The merges give node 2 a higher count of writes than the others remember.
#[test]
fn merges_do_not_make_short_files_complete() {
    fails_only_without(Mutant::DistrustForgotten, || ends_alike("0+s", &[Stop::Before(END_JOIN)]));
}

#[test]
fn sources_stay_trusted_while_a_node_is_missing() {
    fails_only_without(Mutant::MergedSourceDistrusted, || ends_alike("+++o-", &[Stop::Merged]));
}

#[test]
fn emptied_node_is_not_trusted_for_its_new_id() {
    for stop in [Stop::Before(MERGE), Stop::Merged] {
        fails_only_without(Mutant::HalfFilledTrusted, || ends_alike("0+o", &[stop]));
    }
}

#[test]
fn rewrite_during_a_recovery_does_not_prolong_the_wait() {
    fails_only_without(Mutant::RewriteHidesPolicy, || {
        let outage = Outage::of("+++", ALWAYS);
        outage.interrupt(Stop::Before(END_JOIN));
        outage.disks.set(DiskSettings::ALWAYS.persistence(true));
        same_ending(outage.end_after(&[]), &uninterrupted("+++", ALWAYS))
    });
}

#[test]
fn files_do_not_age_during_a_recovery() {
    fails_only_without(Mutant::FilesAgeInRecovery, || {
        let outage = Outage::of("+++", EVERY_SECOND);
        outage.interrupt(Stop::Before(MERGE));
        outage.cluster.advance(20 * 60_000);
        same_ending(outage.end_after(&[]), &uninterrupted("+++", EVERY_SECOND))
    });
}

#[test]
fn backup_from_the_middle_of_a_recovery_may_lack_more_than_a_second() {
    let outage = Outage::of("+++", EVERY_SECOND);
    outage.interrupt(Stop::Before(MERGE));
    outage.cluster.advance(20 * 60_000);
    power_cut(&outage.cluster, SYNCED, &[]);
    let ending = outage.end_after(&[]).expect("nothing interrupts it");
    assert_ne!(ending.ordinal, Some(MemberList::LOST_LAST_SECOND));
}

/// The files lack a list that daemon a has used. It is cut off until the recovery has ended.
#[test]
fn lost_list_is_reported_after_many_attempts() {
    fails_only_without(Mutant::AttemptsFillHistory, || {
        let (cluster, a) = super::lease_limits::founded(ALWAYS);
        let files = snapshots(&cluster);
        cluster.acquire(&a, "x", 50, 0);
        cluster.advance(4_000);
        power_cut(&cluster, files, &[]);
        let outage = Outage { cluster, disks: Cell::new(ALWAYS), started: Cell::new(1) };
        outage.end_after(&[Stop::Before(BEGIN_JOIN); 20]);
        a.reconnect();
        outage.cluster.advance(3_000);
        guarantee(a.cluster.history.count(EventKind::PossibleLoss) == 1, "it does not report the loss")
    });
}

/// Each attempt ends at another step, in an order that mixes early and late ones.
fn outlasts_a_hundred_interruptions(signs: &str) {
    let outage = Outage::of(signs, ALWAYS);
    let steps = steps_of(signs, &[Stop::Merged]);
    let list_bytes = || outage.highest_list().encode().len();
    // The ids of a test cluster's first list are shorter than random ones.
    (0..2).for_each(|_| outage.interrupt(Stop::Merged));
    let first = list_bytes();
    for number in 2..100 {
        outage.interrupt(if number % 5 == 0 { Stop::Merged } else { Stop::After(1 + number * 37 % steps) });
        // MessagePack needs up to four bytes less for a random number that happens to be small.
        assert!(
            list_bytes() <= first + 8,
            "{signs}: the list has grown from {first} to {} bytes",
            list_bytes()
        );
    }
    assert_eq!(same_ending(outage.end_after(&[]), &uninterrupted(signs, ALWAYS)), Ok(()), "{signs}");
}

/// The calls of an attempt before the one that confirms its list, if it follows these attempts.
fn steps_of(signs: &str, earlier: &[Stop]) -> u32 {
    let confirms = |calls: &u32| {
        let outage = Outage::of(signs, ALWAYS);
        earlier.iter().for_each(|stop| outage.interrupt(*stop));
        outage.interrupt(Stop::After(calls + 1));
        outage.is_confirmed()
    };
    Vec::from_iter(0..127).partition_point(|calls| !confirms(calls)) as u32
}

#[test]
fn recovery_outlasts_a_hundred_interruptions() {
    outlasts_a_hundred_interruptions("++o");
}

/// Interrupts the first attempt at each step, and the second one at each of the stops for that step.
fn interrupt_two_attempts(seconds: impl Fn(Stop) -> Vec<Stop>) {
    for signs in OUTAGES {
        let expected = uninterrupted(signs, ALWAYS);
        let steps = steps_of(signs, &[]);
        assert!(steps > 20, "{signs}: an attempt has only {steps} steps");
        for first in (1..=steps).map(Stop::After) {
            for second in seconds(first) {
                // An attempt that finds the data merged needs fewer calls, and may end.
                if let Some(ending) = Outage::of(signs, ALWAYS).end_after(&[first, second]) {
                    assert_eq!(ending, expected, "{signs}: {first:?}, then {second:?}");
                }
            }
        }
    }
}

#[test]
fn two_attempts_interrupted_at_each_step() {
    interrupt_two_attempts(|_| vec![Stop::Before(BEGIN_JOIN)]);
}

#[test]
#[ignore = "tests/run --long"]
fn attempts_interrupted_in_more_ways() {
    interrupt_two_attempts(|first| vec![first, Stop::Before(MERGE), Stop::Merged]);
    OUTAGES.into_iter().for_each(outlasts_a_hundred_interruptions);
}

/// Servers that sync each write lose nothing in a second power cut, either.
#[test]
fn power_fails_again_at_each_step() {
    for signs in ["++o", "0+o"] {
        let expected = uninterrupted(signs, ALWAYS);
        for step in 1..=steps_of(signs, &[Stop::Merged]) {
            let outage = Outage::of(signs, ALWAYS);
            for stop in [Stop::Merged, Stop::After(step)] {
                outage.interrupt(stop);
                power_cut(&outage.cluster, SYNCED, &[]);
            }
            assert_eq!(same_ending(outage.end_after(&[]), &expected), Ok(()), "{signs}, step {step}");
        }
    }
}

// ---- one attempt at a time

/// Daemon a's messages take long at one step, while daemon b is ready to begin.
#[test]
fn slow_attempt_is_left_alone() {
    for kind in [ACCEPT, BEGIN_JOIN] {
        fails_only_without(Mutant::AttemptsOutbid, || {
            let outage = Outage::of("+++", ALWAYS);
            let cluster = &outage.cluster;
            let a = outage.start();
            let b = outage.start_with(RecoveryMode::Automatic);
            b.freeze();
            outage.hold(&a, Stop::Before(kind));
            a.freeze();
            b.resume();
            cluster.advance(3_900);
            guarantee(!outage.is_confirmed(), "daemon b has outbid an attempt that was making progress")?;
            cluster.advance(RECOVERED);
            guarantee(outage.is_confirmed(), "no daemon takes over an attempt that has stopped")
        });
    }
}

/// The daemons decide to recover at nearly the same moment. Each attempt needs longer than their random pauses.
#[test]
fn daemon_looks_again_after_its_pause() {
    fails_only_without(Mutant::NoSecondLook, || {
        let outage = Outage::of("+++", ALWAYS);
        let daemons = [(); 8].map(|()| {
            let daemon = outage.start();
            (0..3).for_each(|node| daemon.link_for(node, ACCEPT, Link::HoldRequest));
            outage.cluster.advance(20);
            daemon
        });
        let has_begun = |daemon: &&Daemon| daemon.has_held(0);
        outage.cluster.until("an attempt begins", || daemons.iter().any(|daemon| has_begun(&daemon)));
        outage.cluster.advance(3_000);
        let attempts = daemons.iter().filter(has_begun).count();
        guarantee(attempts == 1, &format!("{attempts} daemons have begun an attempt"))
    });
}

/// A daemon can't write to one server. So it prepares the list every 3 s, and gets no further.
#[test]
fn failing_attempts_keep_no_daemon_out() {
    fails_only_without(Mutant::FailuresCountAsProgress, || {
        let outage = Outage::of("+++", ALWAYS);
        let cluster = &outage.cluster;
        let daemon = outage.start();
        let failing = cluster.stranger(9, EXACT, &cluster.nodes.all());
        cluster.contact(&failing);
        for _ in 0..10 {
            let ballot = failing.cluster.next_ballot();
            cluster.nodes.run(0, &Operation::Prepare { key: RegisterKey::members(), ballot, soft: false });
            cluster.advance(3_000);
        }
        guarantee(daemon.cluster.views.current().is_some(), "no recovery begins")
    });
}

// ---- an operator's recovery

#[test]
fn plan_outlasts_failed_attempts() {
    fails_only_without(Mutant::AttemptOutdatesPlan, || {
        let outage = Outage::of("+s+", ALWAYS);
        let cluster = &outage.cluster;
        let daemon = outage.start_with(RecoveryMode::Manual);
        let id = plan(cluster, &daemon).id;
        (0..3).for_each(|node| daemon.link_for(node, END_JOIN, Link::HoldRequest));
        assert_eq!(begin(cluster, &daemon, &id), Ok(true));
        outage.hold(&daemon, Stop::Merged);
        assert_eq!(plan(cluster, &daemon).id, id, "the operator can repeat the command");
        (0..3).for_each(|node| daemon.link(node, Link::Open));
        outage.hold(&daemon, Stop::Before(BEGIN_JOIN));
        (0..3).for_each(|node| daemon.link(node, Link::Open));
        daemon.lose_held();
        cluster.advance(RECOVERED);
        guarantee(outage.is_confirmed(), "the daemon has dropped the operator's request")
    });
}

#[test]
fn operator_recovers_while_a_node_is_added() {
    let (cluster, first) = resizing::founded(&[0, 1, 2]);
    first.link_for(0, super::cluster::PAGE, Link::Cut);
    resizing::begin(&cluster, &first, Some(3), None);
    cluster.advance(1_000);
    assert!(first.view().list.servers.adding().is_some(), "the copy goes on");
    first.kill();
    power_cut(&cluster, SYNCED, &[]);
    let manual = MembershipSettings { recovery: RecoveryMode::Manual, ..settings() };
    let daemon = cluster.maintainer_of(2, manual, &[0, 1, 2]);
    cluster.advance(RECOVERED);
    assert_eq!(begin(&cluster, &daemon, &plan(&cluster, &daemon).id), Ok(true));
    cluster.advance(RECOVERED);
    assert_eq!(daemon.cluster.reachable(), 3, "{}", daemon.cluster.describe_problems());
}
