//! Timers keep their age through maintenance (`docs/internals/design/clocks.md#timers-keep-their-age`).

use std::time::Duration;

use futures::TryStreamExt;
use majorityd_engine::backup::BackupRecord;
use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::members::MemberState;
use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::node::Persistence;
use majorityd_engine::node::embedded::After;
use majorityd_engine::queue::NewItem;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;

use super::backup::{backups, everything};
use super::cluster::{Daemon, EXACT, Link, PAGE, TestCluster};
use super::nodes::{ScenarioResult, fails_only_without, fails_without_any, guarantee};
use super::queues::{cluster, new_item, queue, reserving};
use super::resizing;

/// Length of the timers, in seconds.
pub const LENGTH: u64 = 50;

pub fn finish<T: Send + 'static>(cluster: &TestCluster, call: impl Future<Output = T> + Send + 'static) -> T {
    let call = cluster.call(call);
    (0..2_000)
        .find_map(|_| call.ended().or_else(|| (cluster.advance(5), None).1))
        .expect("it has ended by now")
}

fn key() -> Key {
    Key::parse("cart").expect("a good name")
}

fn write(cluster: &TestCluster, daemon: &Daemon, write: Write) {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    finish(cluster, async move { keys.write(&key(), write.into(), deadline).await }).expect("q nodes answer");
}

fn set_key(cluster: &TestCluster, daemon: &Daemon) {
    let ttl = Some(Duration::from_secs(LENGTH));
    write(cluster, daemon, Write::Set { data: "1".into(), ttl, precondition: Precondition::None });
}

fn has_key(cluster: &TestCluster, daemon: &Daemon) -> bool {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    finish(cluster, async move { keys.get(&key(), deadline).await }).expect("q nodes answer").is_some()
}

/// A key with a TTL, the lock of a dead holder, and a delayed item.
pub struct Timers {
    due_ms: u64,
}

impl Timers {
    pub fn start(cluster: &TestCluster, daemon: &Daemon) -> Self {
        // The first lease of this length takes a while, because the member list has to allow it.
        let lock = cluster.acquire(daemon, "dead", LENGTH, 0);
        (0..2_000).find(|_| (cluster.advance(5), lock.lease()).1.is_some()).expect("the lock is free");
        let due_ms = cluster.nodes.unix_ms() + LENGTH * 1_000;
        set_key(cluster, daemon);
        let item = NewItem { delay: Duration::from_secs(LENGTH), ..new_item(Some("later"), "x") };
        let queues = daemon.queues.clone();
        let deadline = daemon.deadline();
        let put = finish(cluster, async move { queues.put(&queue(), vec![item], deadline).await });
        put.expect("q nodes answer").remove(0).expect("q nodes answer");
        Self { due_ms }
    }

    /// Which of key, lock and item have ended, this many milliseconds after they are due.
    fn ended(&self, cluster: &TestCluster, daemon: &Daemon, after_ms: i64) -> [bool; 3] {
        cluster.advance(self.due_ms.saturating_add_signed(after_ms) - cluster.nodes.unix_ms());
        let is_absent = !has_key(cluster, daemon);
        let lock = cluster.acquire(daemon, "next", 1, 0);
        let items = reserving(cluster, daemon, 1);
        cluster.advance(300);
        let has_item = items.ended().is_some_and(|items| !items.expect("q nodes answer").is_empty());
        [is_absent, lock.lease().is_some(), has_item]
    }

    pub fn are_not_early(&self, cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
        guarantee(self.ended(cluster, daemon, -500) == [false; 3], "a timer has ended early")
    }

    pub fn are_on_time(&self, cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
        self.are_not_early(cluster, daemon)?;
        guarantee(self.ended(cluster, daemon, 2_000) == [true; 3], "a timer is more than 2 s late")
    }

    /// The same after the clocks have gone back. The lock may then be late by its TTL.
    pub fn outlast_a_setback(&self, cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
        self.are_not_early(cluster, daemon)?;
        let [key, lock, item] = self.ended(cluster, daemon, 2_000);
        guarantee(key && item, "a timer is more than 2 s late")?;
        guarantee(lock || self.ended(cluster, daemon, LENGTH as i64 * 1_000)[1], "a lease is late by its TTL")
    }
}

pub fn maintained() -> (TestCluster, Daemon) {
    maintained_on(Persistence::UNKNOWN)
}

/// The same on servers that report this.
pub fn maintained_on(disks: Persistence) -> (TestCluster, Daemon) {
    let cluster = cluster();
    let daemon = cluster.maintainer(1, false);
    daemon.persists(disks);
    cluster.start_reports(&daemon);
    cluster.advance(2_000);
    (cluster, daemon)
}

fn until_whole(cluster: &TestCluster, daemon: &Daemon) {
    let is_whole = || daemon.cluster.reachable() == 3;
    (0..300).find(|_| (cluster.advance(100), is_whole()).1).expect("all nodes are members again");
}

pub fn restart(cluster: &TestCluster, daemon: &Daemon, node: u8) {
    cluster.restart(node, After::Wiped, &[daemon]);
    until_whole(cluster, daemon);
}

#[test]
fn timers_outlast_restarts_in_turn() {
    fails_only_without(Mutant::CopiesRestartTimers, || {
        let (cluster, daemon) = maintained();
        let timers = Timers::start(&cluster, &daemon);
        cluster.advance(10_000);
        (0..9).for_each(|round| restart(&cluster, &daemon, round % 3));
        timers.are_on_time(&cluster, &daemon)
    });
}

/// Each join would lose the time for which an answer was held, and pass that loss on to the next.
#[test]
fn slow_joins_do_not_add_up() {
    fails_only_without(Mutant::SlowAgesKept, || {
        let (cluster, daemon) = maintained();
        let timers = Timers::start(&cluster, &daemon);
        cluster.advance(10_000);
        for (node, source) in [(0, 2), (1, 2), (2, 1), (0, 2), (1, 2)] {
            daemon.link_for(source, PAGE, Link::HoldReply);
            cluster.restart(node, After::Wiped, &[&daemon]);
            (0..300).find(|_| (cluster.advance(100), daemon.has_held(source)).1).expect("ages are read");
            cluster.advance(900);
            daemon.link(source, Link::Open);
            daemon.deliver_held(source);
            until_whole(&cluster, &daemon);
        }
        timers.are_on_time(&cluster, &daemon)
    });
}

#[test]
fn expired_key_stays_expired_although_no_client_has_looked() {
    fails_only_without(Mutant::CopiesRestartTimers, || {
        let (cluster, daemon) = maintained();
        set_key(&cluster, &daemon);
        cluster.advance(LENGTH * 1_000 + 1_000);
        restart(&cluster, &daemon, 0);
        cluster.stop(1);
        guarantee(!has_key(&cluster, &daemon), "an expired key is back")
    });
}

#[test]
fn joining_node_takes_no_age_from_one_clock() {
    fails_only_without(Mutant::AgeFromOne, || {
        let (cluster, daemon) = maintained();
        let timers = Timers::start(&cluster, &daemon);
        cluster.nodes.jump(0, 3_600);
        restart(&cluster, &daemon, 2);
        timers.are_not_early(&cluster, &daemon)
    });
}

#[test]
fn repair_keeps_the_age() {
    // With a later increment, the node has the right value before the repair, but not the right age.
    for is_changed_later in [false, true] {
        fails_only_without(Mutant::CopiesRestartTimers, || {
            let (cluster, daemon) = maintained();
            daemon.link(2, Link::Cut);
            let timers = Timers::start(&cluster, &daemon);
            cluster.advance(4_000);
            daemon.link(2, Link::Open);
            if is_changed_later {
                write(&cluster, &daemon, Write::Increment { delta: 1, initial: 0, ttl: None });
            }
            cluster.advance(3_000);
            cluster.stop(0);
            timers.are_on_time(&cluster, &daemon)
        });
    }
}

/// Why random runs let their timers reach all nodes before the faults begin.
#[test]
fn timer_is_late_by_the_time_that_it_was_on_too_few_nodes() {
    let (cluster, daemon) = maintained();
    daemon.link(2, Link::Cut);
    let timers = Timers::start(&cluster, &daemon);
    cluster.advance(4_000);
    cluster.restart(0, After::Wiped, &[&daemon]);
    daemon.link(2, Link::Open);
    until_whole(&cluster, &daemon);
    assert_eq!(timers.ended(&cluster, &daemon, 2_000), [false; 3]);
    assert_eq!(timers.ended(&cluster, &daemon, 12_000), [true; 3]);
}

/// Why timers may be late in random runs in which a clock jumps. A node that took the higher age would also
/// take that of a clock that is ahead: see `joining_node_takes_no_age_from_one_clock`.
#[test]
fn timer_is_late_after_a_join_from_a_clock_that_is_behind() {
    let (cluster, daemon) = maintained();
    let timers = Timers::start(&cluster, &daemon);
    cluster.advance(20_000);
    cluster.nodes.jump(0, -10);
    restart(&cluster, &daemon, 2);
    cluster.nodes.jump(0, 10);
    cluster.stop(1);
    assert!(!timers.ended(&cluster, &daemon, 2_000)[0]);
    assert!(timers.ended(&cluster, &daemon, 13_000)[0]);
}

#[test]
fn timers_that_are_set_during_a_join_keep_their_age() {
    let (cluster, daemon) = maintained();
    // A page with a timer, so that the join asks for ages after it has read all keys.
    let lock = cluster.acquire_one(&daemon, "other", "x", LENGTH, 0);
    cluster.advance(5_000);
    assert!(lock.lease().is_some());
    daemon.link_for(1, PAGE, Link::HoldReply);
    cluster.restart(2, After::Wiped, &[&daemon]);
    let is_joining = || daemon.view().list.entries[2].state == MemberState::Joining;
    (0..300).find(|_| (cluster.advance(100), is_joining()).1).expect("the join begins");
    cluster.advance(500);
    let timers = Timers::start(&cluster, &daemon);
    cluster.advance(3_000);
    assert!(is_joining());
    daemon.link(1, Link::Open);
    daemon.deliver_held(1);
    until_whole(&cluster, &daemon);
    cluster.stop(0);
    assert_eq!(timers.are_on_time(&cluster, &daemon), Ok(()));
}

/// Adds a node to these servers, of which the first ones are `running`. The timers are set after its copy.
fn add_node(servers: &[u8], running: u8) -> ScenarioResult {
    let (cluster, copier) = resizing::founded(servers);
    let new = servers.len() as u8;
    (running..new).for_each(|node| cluster.stop(node));
    (0..running).for_each(|node| copier.link_for(node, PAGE, Link::HoldReply));
    let _begun = resizing::begin(&cluster, &copier, Some(new), None);
    // The first source sends one page. Each other one sends its records of that page, and then its keys.
    for _ in 0..2 * running - 1 {
        (0..running).for_each(|node| copier.deliver_held(node));
        let is_asked = || (0..running).any(|node| copier.has_held(node));
        (0..300).find(|_| (cluster.advance(10), is_asked()).1).expect("a page is read");
    }
    copier.freeze();
    let writer = cluster.maintainer_of(2, MembershipSettings::default(), servers);
    cluster.start_reports(&writer);
    cluster.advance(1_000);
    // This changes the member list, so the gate refuses the copier's next question.
    let timers = Timers::start(&cluster, &writer);
    cluster.advance(4_000);
    (0..running).for_each(|node| copier.link(node, Link::Open));
    copier.resume();
    cluster.advance(3_000);
    assert_eq!(writer.view().list.size().nodes(), servers.len() + 1);
    timers.are_on_time(&cluster, &writer)
}

/// In both clusters, every quorum of the new size needs the new node. So no later repair could confirm an age for it.
#[test]
fn timers_that_are_set_while_a_node_is_added_keep_their_age() {
    let mutants = [Mutant::AddedNodeUnnoted, Mutant::NotesAskedOnce];
    fails_without_any(&mutants, || add_node(&[0], 1));
    fails_without_any(&mutants, || add_node(&[0, 1, 2], 2));
}

#[test]
fn recovery_keeps_the_age() {
    fails_only_without(Mutant::CopiesRestartTimers, || {
        let (cluster, daemon) = maintained();
        daemon.link(2, Link::Cut);
        let due_ms = cluster.nodes.unix_ms() + LENGTH * 1_000;
        set_key(&cluster, &daemon);
        cluster.advance(3_000);
        (0..3).for_each(|node| cluster.restart(node, After::Kept, &[&daemon]));
        daemon.link(2, Link::Open);
        until_whole(&cluster, &daemon);
        cluster.stop(0);
        cluster.advance(due_ms + 2_000 - cluster.nodes.unix_ms());
        guarantee(!has_key(&cluster, &daemon), "a key is more than 2 s late")
    });
}

/// Node 0 has a stamp for less time than the others, and answers before node 2.
#[test]
fn read_waits_for_the_node_that_can_confirm_an_expiry() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    daemon.link(0, Link::HoldRequest);
    set_key(&cluster, &daemon);
    cluster.advance(10_000);
    daemon.link(0, Link::Open);
    daemon.deliver_held(0);
    cluster.advance(LENGTH * 1_000 - 5_000);
    assert!(!has_key(&cluster, &daemon));
}

fn exported_ttl(records: Vec<BackupRecord>) -> Option<u64> {
    records.into_iter().find_map(|record| match record {
        BackupRecord::Key(_, backup) => Some(backup.entry.remaining?.as_secs()),
        _ => None,
    })
}

#[test]
fn export_has_the_rest_of_a_timer_despite_one_wrong_clock() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    set_key(&cluster, &daemon);
    // The export itself waits until all daemons know of it.
    cluster.advance(17_000);
    cluster.nodes.jump(0, 3_600);
    let records = finish(&cluster, backups(&daemon).export(everything()).try_collect());
    assert_eq!(exported_ttl(records.expect("q nodes answer")), Some(LENGTH - 20));
}

#[test]
fn timers_run_on_while_an_export_waits_for_its_client() {
    let cluster = cluster();
    let daemon = cluster.daemon(1, EXACT);
    let ttl = Some(Duration::from_secs(LENGTH));
    // The second step of an export reads two records.
    for name in ["a", "b", "c"].map(|name| Key::parse(name).expect("a good name")) {
        let keys = daemon.keys.clone();
        let deadline = daemon.deadline();
        let set = Write::Set { data: "1".into(), ttl, precondition: Precondition::None };
        finish(&cluster, async move { keys.write(&name, set.into(), deadline).await })
            .expect("q nodes answer");
    }
    let mut records = backups(&daemon).export(everything());
    let rest = finish(&cluster, async move {
        for _ in 0..3 {
            records.try_next().await.expect("q nodes answer");
        }
        records
    });
    // The export has waited for 2.5 s, until all daemons knew of it.
    cluster.advance(17_000);
    let records = finish(&cluster, rest.try_collect());
    assert_eq!(exported_ttl(records.expect("q nodes answer")), Some(LENGTH - 20));
}
