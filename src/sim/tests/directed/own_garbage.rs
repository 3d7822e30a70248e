//! A daemon removes the free locks and done items that it has written
//! (`docs/internals/design/maintenance.md#a-daemons-own-garbage`).

use majorityd_engine::node::embedded::{After, Shortage, StoredValue};
use majorityd_engine::runtime::Moment;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, BALLOTS, Daemon, END_JOIN, EXACT, Link, TestCluster};
use super::nodes::{ScenarioResult, each_is_enough, fails_only_without, founding, guarantee};
use super::queues::{ack, cluster, done, put, remember, reserve};
use super::recovery::{RECOVERED, power_cut};

const LOCK: &str = "l:lock";
const ITEM: &str = "q:jobs\u{1f}i";

/// A daemon that has begun to take notes.
fn writer(cluster: &TestCluster) -> Daemon {
    let writer = cluster.daemon(1, EXACT);
    cluster.start_garbage_collection(&writer);
    cluster.advance(3_000);
    writer
}

fn use_lock(cluster: &TestCluster, daemon: &Daemon, name: &str) {
    let lease = cluster.acquire_one(daemon, name, "x", 60, 0).lease().expect("it was free");
    cluster.release(daemon, &lease);
}

/// Lets time pass for a client that keeps its daemon in contact with the nodes.
fn pass_seconds(cluster: &TestCluster, daemon: &Daemon, seconds: u64) {
    for _ in 0..seconds {
        cluster.contact(daemon);
        cluster.advance(1_000);
    }
}

/// x has released the lock, so a client that asks nodes 0 and 2 must get it.
fn is_free(cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
    daemon.link(1, Link::Cut);
    let z = cluster.acquire(daemon, "z", 60, 0);
    cluster.advance(1_000);
    guarantee(
        z.lease().is_some(),
        "x released the lock and the record was removed, but x holds the lock again",
    )
}

/// The seconds until the lock is due on a node.
fn due_in(cluster: &TestCluster, node: u8) -> u64 {
    let Some(StoredValue::Sorted(due)) = cluster.nodes.snapshot(node).get(b"{majorityd}:i:due").cloned()
    else {
        panic!("node {node} has no due index")
    };
    due.score(LOCK.as_bytes()).expect("the lock has an entry") as u64 - cluster.nodes.unix_ms() / 1_000
}

#[test]
fn writer_removes_its_garbage_without_asking_for_ballots() {
    fails_only_without(Mutant::OwnGarbageDueEarly, || {
        let cluster = cluster();
        let a = writer(&cluster);
        remember(&cluster, &a, 60);
        put(&cluster, &a, "i");
        done(&cluster, &a);
        use_lock(&cluster, &a, "lock");
        cluster.take_exchanges();
        let stored = |key| cluster.nodes_with_record(&a, key).len();
        for (seconds, expected) in [(9, [3, 3]), (4, [0, 3]), (46, [0, 3]), (6, [0, 0])] {
            pass_seconds(&cluster, &a, seconds);
            assert_eq!([LOCK, ITEM].map(stored), expected, "after {seconds} more seconds");
        }
        assert_eq!(a.cluster.connections.garbage.bytes(), 0);
        let has_asked = cluster.take_exchanges().iter().any(|exchange| exchange.kind() == BALLOTS);
        guarantee(!has_asked, "the due index has handed out a record that its writer would have removed")
    });
}

#[test]
fn name_in_use_has_one_note_and_is_not_removed() {
    let cluster = cluster();
    let a = writer(&cluster);
    use_lock(&cluster, &a, "lock");
    let one = a.cluster.connections.garbage.bytes();
    for _ in 0..30 {
        pass_seconds(&cluster, &a, 1);
        use_lock(&cluster, &a, "lock");
        assert_eq!(a.cluster.connections.garbage.bytes(), one);
    }
    assert_eq!(a.cluster.meter.maintenance.forgotten.get(), 0);
    pass_seconds(&cluster, &a, 12);
    assert!(cluster.nodes_with_record(&a, LOCK).is_empty());
}

#[test]
fn write_that_a_member_has_missed_gets_no_note() {
    fails_only_without(Mutant::NotedByQuorum, || {
        let cluster = cluster();
        let a = writer(&cluster);
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        a.link_for(2, ACCEPT, Link::Cut);
        cluster.release(&a, &x);
        pass_seconds(&cluster, &a, 12);
        is_free(&cluster, &cluster.daemon(3, EXACT))
    });
}

/// For a moment, the address of node 2 leads to a server that node 2 has replaced, and which has got the list.
#[test]
fn answer_of_another_incarnation_completes_no_note() {
    fails_only_without(Mutant::NotedWithoutIncarnation, || {
        let cluster = cluster();
        let a = writer(&cluster);
        let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
        let member = cluster.nodes.snapshot(2);
        let id = a.view().list.entries[2].incarnation.0.to_be_bytes();
        cluster.nodes.servers[2].edit(|keys| {
            let key = b"{majorityd}:node";
            let Some(StoredValue::Bytes(node)) = keys.get(key) else { panic!("a member has a node record") };
            let at = node.windows(id.len()).position(|bytes| bytes == id).expect("it has its id");
            let mut other = node.to_vec();
            other[at] ^= 1;
            keys.insert(key.to_vec(), StoredValue::Bytes(other.into()));
        });
        cluster.release(&a, &x);
        cluster.nodes.servers[2].edit(|keys| *keys = member);
        pass_seconds(&cluster, &a, 12);
        is_free(&cluster, &cluster.daemon(3, EXACT))
    });
}

/// Node 2 has copied the held lock. x releases it before node 2 is a member.
#[test]
fn note_ends_with_its_member_list() {
    each_is_enough(&[Mutant::NotesOutliveList, Mutant::ForgottenWhileJoining], || {
        let cluster = cluster();
        let maintainer = cluster.maintainer(2, false);
        cluster.start_garbage_collection(&maintainer);
        cluster.advance(1_000);
        let x = cluster.acquire(&maintainer, "x", 60, 0).lease().expect("it was free");
        maintainer.link_for(2, END_JOIN, Link::HoldRequest);
        cluster.restart(2, After::Wiped, &[&maintainer]);
        cluster.until("the copy is complete", || maintainer.has_held(2));
        let joining = maintainer.view().vid;
        assert_ne!(joining, founding(), "a join is under way");
        cluster.advance(1_100);
        cluster.release(&maintainer, &x);
        maintainer.link_for(2, END_JOIN, Link::Open);
        maintainer.deliver_held(2);
        pass_seconds(&cluster, &maintainer, 12);
        assert_eq!(maintainer.view().members().count(), 3, "the join has ended");
        is_free(&cluster, &maintainer)
    });
}

/// Node 2 accepts the ack, and hangs before its disk has it. Later the power fails.
#[test]
fn done_item_stays_until_all_disks_have_it() {
    fails_only_without(Mutant::ForgottenBeforeSync, || {
        let cluster = cluster();
        let a = writer(&cluster);
        remember(&cluster, &a, 1);
        put(&cluster, &a, "i");
        let item = reserve(&cluster, &a, 30).expect("it is ready");
        let disk = cluster.nodes.snapshot(2);
        ack(&cluster, &a, &item);
        a.link(2, Link::HoldRequest);
        cluster.advance(13_000);
        a.kill();
        let maintainer = cluster.maintainer(2, false);
        power_cut(&cluster, [After::Kept, After::Kept, After::Replaced(disk)], &[&maintainer]);
        cluster.advance(RECOVERED + 120_000);
        guarantee(reserve(&cluster, &maintainer, 30).is_none(), "an acked item is delivered again")
    });
}

#[test]
fn nothing_is_removed_while_a_member_is_unreachable() {
    let cluster = cluster();
    let a = writer(&cluster);
    use_lock(&cluster, &a, "lock");
    pass_seconds(&cluster, &a, 8);
    a.disconnect_from(2);
    cluster.advance(30_000);
    assert_eq!(cluster.nodes_with_record(&a, LOCK), [0, 1, 2]);
}

#[test]
fn writer_and_nodes_keep_a_done_item_for_its_retention() {
    each_is_enough(&[Mutant::OwnGarbageRemovedEarly, Mutant::ForgetsGuarded], || {
        let cluster = cluster();
        let a = writer(&cluster);
        put(&cluster, &a, "i");
        done(&cluster, &a);
        pass_seconds(&cluster, &a, 55);
        guarantee(put(&cluster, &a, "i").duplicate, "an id was forgotten before its retention had passed")
    });
}

/// The nodes' guards have expired at once, so only the daemon's measure is left.
#[test]
fn node_checks_a_retention_by_the_daemons_measure() {
    each_is_enough(&[Mutant::OwnGarbageRemovedEarly, Mutant::DoneCollectedByWallClock], || {
        let cluster = cluster();
        let a = writer(&cluster);
        (0..3).for_each(|node| a.link_for(node, BALLOTS, Link::Cut));
        put(&cluster, &a, "i");
        let item = reserve(&cluster, &a, 30).expect("it is ready");
        // The writer looks at its notes each second. The step comes before its next look.
        cluster.advance(1_100 - a.cluster.runtime.clock.now().since(Moment::ZERO).subsec_millis() as u64);
        ack(&cluster, &a, &item);
        (0..3).for_each(|node| cluster.nodes.jump(node, 3_600));
        pass_seconds(&cluster, &a, 5);
        guarantee(cluster.nodes_with_record(&a, ITEM).len() == 3, "a step forward has ended a retention")
    });
}

#[test]
fn setback_of_one_clock_brings_no_id_back() {
    fails_only_without(Mutant::NotesOutliveSetback, || {
        let cluster = cluster();
        let a = writer(&cluster);
        put(&cluster, &a, "i");
        done(&cluster, &a);
        pass_seconds(&cluster, &a, 20);
        cluster.nodes.jump(0, -10);
        pass_seconds(&cluster, &a, 70);
        guarantee(!put(&cluster, &a, "i").duplicate, "an id is remembered long after its retention")
    });
}

#[test]
fn garbage_is_due_as_usual_while_a_member_is_away_or_a_server_is_full() {
    for is_away in [true, false] {
        fails_only_without(Mutant::NotedInAnOutage, || {
            let cluster = cluster();
            let a = writer(&cluster);
            let x = cluster.acquire(&a, "x", 60, 0).lease().expect("it was free");
            if is_away {
                cluster.stop(2);
            } else {
                cluster.nodes.servers[2].set_shortage(Shortage::Memory);
            }
            use_lock(&cluster, &a, "other");
            cluster.advance(2_000);
            cluster.release(&a, &x);
            guarantee(due_in(&cluster, 0) <= 6, "garbage waits for its writer while it fills the servers")
        });
    }
}

#[test]
fn garbage_of_a_dead_writer_is_gone_within_twenty_seconds() {
    fails_only_without(Mutant::OwnGarbageNeverDue, || {
        let cluster = cluster();
        let a = writer(&cluster);
        let other = cluster.daemon(2, EXACT);
        cluster.start_garbage_collection(&other);
        use_lock(&cluster, &a, "lock");
        assert!(due_in(&cluster, 0) >= 13, "it is left to its writer");
        a.kill();
        cluster.advance(20_000);
        guarantee(cluster.nodes_with_record(&other, LOCK).is_empty(), "the garbage of a dead daemon stays")
    });
}

#[test]
fn writes_beyond_the_budget_are_left_to_the_due_index() {
    fails_only_without(Mutant::GarbageNotesUnlimited, || {
        let cluster = cluster();
        let a = writer(&cluster);
        let notes = &a.cluster.connections.garbage;
        notes.set_bytes_max(1_000);
        (0..50).for_each(|number| use_lock(&cluster, &a, &number.to_string()));
        let most = notes.bytes();
        pass_seconds(&cluster, &a, 14);
        assert_eq!((a.cluster.meter.maintenance.forgotten.get(), notes.bytes()), (50, 0));
        guarantee(most < 1_300, "the notes exceed their budget")
    });
}

#[test]
fn pages_of_one_second_are_removed_one_by_one() {
    let cluster = cluster();
    let a = writer(&cluster);
    (0..600).for_each(|number| use_lock(&cluster, &a, &number.to_string()));
    pass_seconds(&cluster, &a, 9);
    let removed = |_| (cluster.advance(100), a.cluster.meter.maintenance.forgotten.get()).1;
    let mut steps: Vec<_> = (0..30).map(removed).collect();
    steps.dedup();
    assert_eq!(steps, [0, 500, 600]);
}
