//! Bits flip in the records of a node (`docs/internals/design/data-loss.md#damaged-records`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures::future;
use majorityd_engine::consensus::{DaemonFacts, Observer};
use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::node::embedded::{After, StoredValue};
use majorityd_engine::node::operation::{Accept, Operation, Record, RegisterKey};
use majorityd_engine::node::wire::{decode_record, without_seal};
use majorityd_engine::queue::ReserveRequest;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;

use super::cluster::{Daemon, EXACT, Link, TestCluster};
use super::losses::{add, balance};
use super::nodes::{ScenarioResult, fails_only_without, fails_without_any, guarantee, list_accept};
use super::queues::{new_item, queue};
use super::recovery::{RECOVERED, SYNCED, power_cut};
use super::timers::{finish, maintained, restart};

const BALANCE: &str = "{majorityd}:r:k:balance";
const LOCK: &str = "{majorityd}:r:l:lock";
const MEMBERS: &str = "{majorityd}:r:m:";
/// The position of the format in a record.
const FORMAT_AT: usize = 32;
/// The position of its state.
const STATE_AT: usize = 33;
/// The position of the number of its stamps.
const STAMPS_AT: usize = 39;
/// The position of the vid that the gate reads. Every reply of the node contains it.
const LIST_VID_AT: usize = 41;
/// No header in these tests is longer.
const HEADERS: usize = 96;

pub fn record(cluster: &TestCluster, node: u8, key: &str) -> Vec<u8> {
    let mut found = None;
    cluster.nodes.servers[usize::from(node)].edit(|keyspace| found = keyspace.get(key.as_bytes()).cloned());
    match found {
        Some(StoredValue::Bytes(record)) => record.to_vec(),
        _ => Vec::new(),
    }
}

pub fn store(cluster: &TestCluster, node: u8, key: &str, record: Vec<u8>) {
    let server = &cluster.nodes.servers[usize::from(node)];
    server.edit(|keyspace| keyspace.insert(key.to_owned(), StoredValue::Bytes(record.into())));
}

fn flip(cluster: &TestCluster, node: u8, key: &str, at: usize) {
    flip_bit(cluster, node, key, 8 * at + 3);
}

fn flip_bit(cluster: &TestCluster, node: u8, key: &str, bit: usize) {
    let mut record = record(cluster, node, key);
    record[bit / 8] ^= 1 << (bit % 8);
    store(cluster, node, key, record);
}

/// The version that has written a record.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Writer {
    Current,
    /// The header has no checksum.
    Version9,
    /// The value has none either.
    Version6,
}

/// Makes the records of a register look as if this version had written them.
fn rewrite_as(cluster: &TestCluster, key: &str, writer: Writer) {
    for node in (0..3).filter(|_| writer != Writer::Current) {
        let raw = record(cluster, node, key);
        let Record { vid, ages, .. } = decode_record(&raw, 0).expect("it is intact");
        store(cluster, node, key, without_seal(&raw, vid, 8 * ages.len(), writer == Writer::Version9));
    }
}

fn is_healthy(daemon: &Daemon) -> bool {
    let (cluster, host, settings) = Default::default();
    let proposer = daemon.cluster.proposer;
    let facts = DaemonFacts { cluster, host, version: "", proposer, started_unix_ms: 0, settings };
    Observer::new(daemon.cluster.clone(), facts, Default::default()).status().summary.starts_with("HEALTHY")
}

/// Empties a server, and returns whether the status becomes HEALTHY within 20 s.
fn restart_until_healthy(cluster: &TestCluster, daemon: &Daemon, node: u8) -> bool {
    cluster.restart(node, After::Wiped, &[daemon]);
    (0..400).any(|_| (cluster.advance(50), is_healthy(daemon)).1)
}

/// A balance of 1000777, and the position of its first digit in the record.
fn with_balance() -> (TestCluster, Daemon, usize) {
    let (cluster, daemon) = maintained();
    add(&cluster, &daemon, 1_000_777);
    let at = record(&cluster, 0, BALANCE).windows(7).position(|bytes| bytes == b"1000777");
    (cluster, daemon, at.expect("the value is in the record"))
}

/// Whether the balance is right by each quorum.
fn is_right_everywhere(cluster: &TestCluster, daemon: &Daemon) -> bool {
    (0..3).all(|node| {
        daemon.link(node, Link::Cut);
        let read = balance(cluster, daemon);
        daemon.link(node, Link::Open);
        read.is_ok_and(|read| read == "1000777")
    })
}

#[test]
fn flipped_bit_does_not_count() {
    fails_only_without(Mutant::ChecksumIgnored, || {
        let (cluster, _, digit) = with_balance();
        flip(&cluster, 0, BALANCE, digit);
        // Node 1 has missed the write, so no comparison shows the damage.
        cluster.nodes.servers[1].edit(|keyspace| _ = keyspace.remove(BALANCE.as_bytes()));
        guarantee(add(&cluster, &cluster.daemon(2, EXACT), 1) == 1_000_778, "a wrong value has spread")
    });
}

#[test]
fn damaged_record_is_repaired_when_it_is_read() {
    for at in [None, Some(0), Some(FORMAT_AT)] {
        fails_only_without(Mutant::DamageStays, || {
            let (cluster, a, digit) = with_balance();
            flip(&cluster, 0, BALANCE, at.unwrap_or(digit));
            assert_eq!(balance(&cluster, &a).ok().as_deref(), Some("1000777"));
            cluster.advance(5_000);
            guarantee(is_right_everywhere(&cluster, &a), "the next failure makes the key unreadable")
        });
    }
}

/// Nothing reads the key before the servers restart in turn.
#[test]
fn recovery_repairs_any_flipped_byte() {
    let (cluster, ..) = with_balance();
    for at in 0..record(&cluster, 0, BALANCE).len() {
        let (cluster, a, _) = with_balance();
        flip(&cluster, 0, BALANCE, at);
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED);
        restart(&cluster, &a, 1);
        assert!(is_right_everywhere(&cluster, &a), "byte {at}");
    }
}

#[test]
fn joining_node_gets_the_intact_copy() {
    for source in [0, 1] {
        fails_only_without(Mutant::StubsStay, || {
            let (cluster, a, digit) = with_balance();
            flip(&cluster, source, BALANCE, digit);
            restart(&cluster, &a, 2);
            cluster.advance(5_000);
            guarantee(is_right_everywhere(&cluster, &a), "two nodes have a damaged record")
        });
    }
}

/// Registers of one kind. Each has another bit flipped, so one cluster tries all bits.
#[derive(Clone, Copy)]
enum Swept {
    Keys,
    Items,
    Locks,
}

impl Swept {
    fn key(self, number: usize) -> String {
        let kind = match self {
            Self::Keys => "k:",
            Self::Items => "q:jobs\u{1f}",
            Self::Locks => "l:",
        };
        format!("{{majorityd}}:r:{kind}n{number:04}")
    }

    fn create(self, cluster: &TestCluster, daemon: &Daemon, numbers: Range<usize>) {
        let names = numbers.map(|number| format!("n{number:04}"));
        let keys = daemon.keys.clone();
        let queues = daemon.queues.clone();
        let deadline = daemon.deadline();
        match self {
            Self::Keys => {
                let ttl = Some(Duration::from_secs(3_600));
                let set = Write::Set { data: "100".into(), ttl, precondition: Precondition::None };
                let writes = names.map(|name| {
                    let keys = keys.clone();
                    let set = set.clone();
                    let key = Key::parse(&name).expect("a good name");
                    async move { keys.write(&key, set.into(), deadline).await.expect("q nodes answer") }
                });
                finish(cluster, future::join_all(writes));
            }
            Self::Items => {
                let items: Vec<_> = names.map(|name| new_item(Some(&name), "x")).collect();
                finish(cluster, async move { queues.put(&queue(), items, deadline).await })
                    .expect("q nodes answer");
            }
            Self::Locks => {
                let calls: Vec<_> =
                    names.map(|name| cluster.acquire_one(daemon, &name, "a", 60, 0)).collect();
                let are_held = || calls.iter().all(|call| call.lease().is_some());
                assert!((0..100).any(|_| (cluster.advance(100), are_held()).1), "the locks are free");
            }
        }
    }

    /// The number of registers that clients still find as they were.
    fn kept(self, cluster: &TestCluster, daemon: &Daemon, count: usize) -> usize {
        let names = (0..count).map(|number| format!("n{number:04}"));
        match self {
            Self::Keys => {
                let reads = names.map(|name| {
                    let keys = daemon.keys.clone();
                    let deadline = daemon.deadline();
                    async move { keys.get(&Key::parse(&name).expect("a good name"), deadline).await }
                });
                let entries = finish(cluster, future::join_all(reads)).into_iter().flatten().flatten();
                entries.filter(|entry| entry.data == "100").count()
            }
            Self::Items => {
                let reserve = || {
                    let lease_ttl = Some(Duration::from_secs(60));
                    let wait = Duration::ZERO;
                    let request =
                        ReserveRequest { queue: queue(), max_items: 100, lease_ttl, wait, consumer: None };
                    let queues = daemon.queues.clone();
                    let deadline = daemon.deadline();
                    finish(cluster, async move { queues.reserve(request, deadline).await })
                        .unwrap_or_default()
                };
                let items = std::iter::repeat_with(reserve).take_while(|items| !items.is_empty()).flatten();
                items.map(|item| item.id).collect::<BTreeSet<_>>().len()
            }
            Self::Locks => {
                let calls: Vec<_> =
                    names.map(|name| cluster.acquire_one(daemon, &name, "b", 60, 0)).collect();
                cluster.advance(1_000);
                calls.iter().filter(|call| call.lease().is_none()).count()
            }
        }
    }
}

/// The parts of a record that a repair must keep.
fn content(raw: &[u8]) -> Option<impl PartialEq + use<>> {
    let Record { value, vid, ages, guard, listed, place, .. } = decode_record(raw, 0).ok()?;
    Some((value, vid, ages.into_iter().map(|(stamp, _)| stamp).collect::<Vec<_>>(), guard, listed, place))
}

/// Flips each bit of a record, and then empties the servers in turn, each when the status is HEALTHY. Half of the
/// flips are on the first source of the first join, and half on its second one.
fn sweep(swept: Swept, writer: Writer) -> ScenarioResult {
    let (cluster, a) = maintained();
    cluster.start_garbage_collection(&a);
    swept.create(&cluster, &a, 0..1);
    // Later records may be a byte longer.
    let count = 8 * (record(&cluster, 0, &swept.key(0)).len() + 1);
    (1..count).step_by(100).for_each(|first| swept.create(&cluster, &a, first..count.min(first + 100)));
    cluster.advance(100);
    let mut before = Vec::new();
    for bit in 0..count {
        let key = swept.key(bit);
        let damaged = 1 + u8::from((bit % 2 == 0) == (writer == Writer::Current));
        rewrite_as(&cluster, &key, writer);
        let raw = record(&cluster, damaged, &key);
        let names_at = if matches!(swept, Swept::Items) { 57 } else { 41 };
        let names = names_at..names_at + 17 * usize::from(raw[STAMPS_AT + 1]);
        // `disputed_record_stops_a_rolling_restart` has the names of stamps without a seal.
        if bit / 8 < raw.len() && (writer == Writer::Current || !names.contains(&(bit / 8))) {
            flip_bit(&cluster, damaged, &key, bit);
        }
        before.push(content(&raw));
    }
    for node in 0..3 {
        guarantee(restart_until_healthy(&cluster, &a, node), "one flipped bit stops a rolling restart")?;
    }
    // Time for garbage collection.
    cluster.advance(12_000);
    let is_kept =
        |bit: &usize| (0..3).all(|node| content(&record(&cluster, node, &swept.key(*bit))) == before[*bit]);
    let changed: Vec<_> = (0..count).filter(|bit| !is_kept(bit)).collect();
    guarantee(changed.is_empty(), &format!("these flipped bits have spread: {changed:?}"))?;
    guarantee(swept.kept(&cluster, &a, count) == count, "data is lost, or a lock has a second holder")
}

fn sweep_all(swept: Swept) {
    for writer in [Writer::Current, Writer::Version9] {
        assert_eq!(sweep(swept, writer), Ok(()), "{writer:?}");
    }
}

#[test]
fn any_flipped_bit_of_a_key_is_gone_after_restarts() {
    sweep_all(Swept::Keys);
}

#[test]
fn any_flipped_bit_of_an_item_is_gone_after_restarts() {
    sweep_all(Swept::Items);
}

#[test]
fn any_flipped_bit_of_a_lock_is_gone_after_restarts() {
    sweep_all(Swept::Locks);
}

/// The state says that the key is absent, so garbage collection would remove it from three such nodes.
#[test]
fn flipped_state_without_a_seal_does_not_spread() {
    fails_only_without(Mutant::HeadersCopied, || {
        let (cluster, a, _) = with_balance();
        cluster.start_garbage_collection(&a);
        // Not listed, which takes two bits. One bit makes a state that no record has.
        rewrite_as(&cluster, BALANCE, Writer::Version9);
        (0..2).for_each(|bit| flip_bit(&cluster, 0, BALANCE, 8 * STATE_AT + bit));
        for node in [1, 2, 0] {
            guarantee(restart_until_healthy(&cluster, &a, node), "the damage is not repaired")?;
        }
        cluster.advance(30_000);
        guarantee(is_right_everywhere(&cluster, &a), "the key is gone")
    });
}

/// Only the header has the priority of an item.
#[test]
fn index_shows_which_order_is_right() {
    fails_only_without(Mutant::IndexUnasked, || {
        let (cluster, a) = maintained();
        let key = Swept::Items.key(0);
        Swept::Items.create(&cluster, &a, 0..1);
        rewrite_as(&cluster, &key, Writer::Version9);
        let intact = content(&record(&cluster, 0, &key));
        flip(&cluster, 0, &key, 42);
        let is_repaired = restart_until_healthy(&cluster, &a, 2)
            && (0..3).all(|node| content(&record(&cluster, node, &key)) == intact);
        assert_eq!(Swept::Items.kept(&cluster, &a, 1), 1, "the item is delivered in any case");
        guarantee(is_repaired, "one flipped bit stops a rolling restart")
    });
}

/// A held lock, and the position of a byte in the name of its stamp.
fn with_lock() -> (TestCluster, Daemon, usize) {
    let (cluster, a) = maintained();
    Swept::Locks.create(&cluster, &a, 0..1);
    (cluster, a, 50)
}

#[test]
fn seal_shows_which_source_is_right() {
    fails_only_without(Mutant::HeaderUnchecked, || {
        let (cluster, a, name) = with_lock();
        flip(&cluster, 0, &Swept::Locks.key(0), name);
        guarantee(restart_until_healthy(&cluster, &a, 2), "one flipped bit stops a rolling restart")
    });
}

/// Nothing shows which of the two sources is right. The daemon that is asked has not run the join.
#[test]
fn disputed_record_stops_a_rolling_restart() {
    fails_without_any(&[Mutant::JoinsUncompared, Mutant::DamageUnreported], || {
        let (cluster, a, name) = with_lock();
        let key = Swept::Locks.key(0);
        let b = cluster.maintainer(2, false);
        cluster.start_reports(&b);
        cluster.advance(2_000);
        rewrite_as(&cluster, &key, Writer::Version9);
        let intact = record(&cluster, 1, &key);
        flip(&cluster, 0, &key, name);
        cluster.restart(2, After::Wiped, &[&a, &b]);
        let was_healthy = (0..1_000).any(|_| (cluster.advance(20), is_healthy(&a) || is_healthy(&b)).1);
        guarantee(!was_healthy, "the next restart destroys the last good copy")?;
        assert_eq!((a.cluster.reachable(), b.cluster.history.damaged()), (3, 1));
        let newcomer = cluster.maintainer(3, false);
        assert!(!(0..50).any(|_| (cluster.advance(20), is_healthy(&newcomer)).1), "before its first report");
        assert!(content(&record(&cluster, 1, &key)) == content(&intact), "the good copy stays");
        assert_eq!(Swept::Locks.kept(&cluster, &a, 1), 1);
        // An operator removes the record from the server with the bad memory.
        cluster.nodes.servers[0].edit(|keyspace| _ = keyspace.remove(key.as_bytes()));
        cluster.advance(5_000);
        assert!(is_healthy(&a) && is_healthy(&b));
        guarantee((0..3).all(|node| content(&record(&cluster, node, &key)) == content(&intact)), "it is lost")
    });
}

/// Nothing reads the key.
#[test]
fn anti_entropy_repairs_any_part_of_a_record() {
    for (writer, at) in
        [(Writer::Current, None), (Writer::Version9, Some(STATE_AT + 3)), (Writer::Version6, None)]
    {
        fails_only_without(Mutant::ContentsUncompared, || {
            let (cluster, a, digit) = with_balance();
            rewrite_as(&cluster, BALANCE, writer);
            let intact = content(&record(&cluster, 0, BALANCE));
            flip(&cluster, 0, BALANCE, at.unwrap_or(digit));
            cluster.start_anti_entropy(&a);
            cluster.advance(30_000);
            guarantee(
                (0..3).all(|node| content(&record(&cluster, node, BALANCE)) == intact),
                "the damage stays",
            )
        });
    }
}

#[test]
fn value_without_a_checksum_is_outvoted() {
    fails_only_without(Mutant::ValuesUncompared, || {
        let (cluster, _, digit) = with_balance();
        rewrite_as(&cluster, BALANCE, Writer::Version6);
        flip(&cluster, 0, BALANCE, digit);
        let b = cluster.daemon(2, EXACT);
        guarantee(balance(&cluster, &b).is_ok_and(|read| read == "1000777"), "a wrong value was read")?;
        b.link(2, Link::Cut);
        assert!(balance(&cluster, &b).is_err_and(|error| error.to_string().contains("damaged")));
        b.link(2, Link::Open);
        guarantee(add(&cluster, &b, 1) == 1_000_778, "a wrong value has spread")
    });
}

/// Daemon A still has the promise of its last write. Node 2 has missed the write of daemon B.
#[test]
fn lowered_promise_lets_no_older_ballot_in() {
    fails_only_without(Mutant::PromiseUnchecked, || {
        let (cluster, a, _) = with_balance();
        let b = cluster.daemon(2, EXACT);
        b.link(2, Link::Cut);
        add(&cluster, &b, 1);
        let promise = u64::from_be_bytes(*record(&cluster, 0, BALANCE).first_chunk().expect("a token"));
        let highest = promise.ilog2() as usize;
        flip_bit(&cluster, 0, BALANCE, 8 * (7 - highest / 8) + highest % 8);
        guarantee(add(&cluster, &a, 1) == 1_000_779, "an acknowledged write is lost")
    });
}

/// Node 1 has missed the latest write, and the ballot of that write is lower than its own on node 0.
#[test]
fn lowered_ballot_does_not_lose_against_an_older_value() {
    fails_only_without(Mutant::DamagedBallotTrusted, || {
        let (cluster, a, _) = with_balance();
        let older = record(&cluster, 1, BALANCE);
        add(&cluster, &a, 1);
        store(&cluster, 1, BALANCE, older);
        let ballot = u64::from_be_bytes(*record(&cluster, 0, BALANCE)[16..].first_chunk().expect("a token"));
        let highest = ballot.ilog2() as usize;
        flip_bit(&cluster, 0, BALANCE, 8 * (23 - highest / 8) + highest % 8);
        let is_healthy = restart_until_healthy(&cluster, &a, 2);
        guarantee(
            !is_healthy && balance(&cluster, &a).is_err(),
            "an acknowledged write is lost, under HEALTHY",
        )
    });
}

/// A failed round has left only promises, and a removed item has an empty value. Neither has a checksum.
#[test]
fn any_flipped_bit_in_a_record_without_a_value_is_gone_after_restarts() {
    let (cluster, a) = maintained();
    let ballot = a.cluster.next_ballot();
    let list = a.view().vid;
    let mut keys = Vec::new();
    for (is_bare, bit) in
        [true, false].into_iter().flat_map(|is_bare| (128..8 * 43).map(move |bit| (is_bare, bit)))
    {
        let name = format!("{is_bare}{bit}");
        let key = RegisterKey::new('k', &name);
        let operation = if is_bare {
            Operation::Prepare { key, ballot, soft: false }
        } else {
            let empty =
                Accept { key, value: "".into(), recent: Vec::new(), ..list_accept(ballot, &a.view().list) };
            Operation::Accept(empty.into())
        };
        (0..3).for_each(|node| _ = cluster.nodes.run_by(list, node, &operation));
        keys.push(format!("{{majorityd}}:r:k:{name}"));
        let key = keys.last().expect("it was just added");
        if bit < 8 * record(&cluster, 0, key).len() {
            flip_bit(&cluster, 0, key, bit);
        }
    }
    assert!([1, 2, 0].into_iter().all(|node| restart_until_healthy(&cluster, &a, node)));
    for (key, node) in keys.iter().flat_map(|key| (0..3).map(move |node| (key, node))) {
        let found = decode_record(&record(&cluster, node, key), 0);
        assert!(
            found.is_ok_and(|found| found.value.is_empty() && !found.listed && found.guard.is_zero()),
            "{key}"
        );
    }
}

/// Node 1 has missed the write that the damaged record had.
#[test]
fn damaged_record_is_not_replaced_by_an_older_one() {
    let (cluster, a, _) = with_balance();
    a.kill();
    let b = cluster.maintainer(2, false);
    cluster.advance(1_000);
    b.link(1, Link::Cut);
    add(&cluster, &b, 1);
    b.link(1, Link::Open);
    flip(&cluster, 0, BALANCE, record(&cluster, 0, BALANCE).len() - 1);
    cluster.restart(2, After::Wiped, &[&b]);
    cluster.advance(RECOVERED);
    assert!(balance(&cluster, &b).is_err_and(|error| error.to_string().contains("damaged")));
    assert!(!is_healthy(&b));
}

/// The bit has flipped in the name of a key.
#[test]
fn record_under_another_name_does_not_count() {
    fails_only_without(Mutant::NameUnchecked, || {
        let (cluster, a, _) = with_balance();
        (0..2).for_each(|_| _ = cluster.acquire(&a, "x", 60, 0));
        store(&cluster, 0, BALANCE, record(&cluster, 0, LOCK));
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED);
        guarantee(is_right_everywhere(&cluster, &a), "a key has the value of another register")
    });
}

#[test]
fn damaged_member_list_does_not_stop_a_recovery() {
    let (cluster, ..) = with_balance();
    for at in [0, FORMAT_AT, LIST_VID_AT, 50, record(&cluster, 0, MEMBERS).len() - 20] {
        let (cluster, a, _) = with_balance();
        flip(&cluster, 0, MEMBERS, at);
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(2 * RECOVERED);
        assert!(is_right_everywhere(&cluster, &a), "byte {at}");
    }
}

/// After a first recovery the list has a stamp, as the lock does. The highest bit makes most numbers invalid.
#[test]
fn any_flipped_byte_beside_a_stamp_lets_a_recovery_end() {
    let recovered = || {
        let (cluster, a, _) = with_balance();
        cluster.acquire(&a, "x", 600, 0);
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED);
        (cluster, a)
    };
    for key in [MEMBERS, LOCK] {
        for at in 0..record(&recovered().0, 0, key).len().min(HEADERS) {
            let (cluster, a) = recovered();
            let mut damaged = record(&cluster, 0, key);
            damaged[at] ^= 0x80;
            store(&cluster, 0, key, damaged);
            power_cut(&cluster, SYNCED, &[&a]);
            cluster.advance(2 * RECOVERED);
            assert!(is_right_everywhere(&cluster, &a), "byte {at} of {key}");
        }
    }
}

/// The scripts find the times of a record by this count.
#[test]
fn damaged_count_of_stamps_does_not_stop_a_recovery() {
    for key in [MEMBERS, BALANCE] {
        for count in (0..16).map(|bit| 1u16 << bit) {
            let (cluster, a, _) = with_balance();
            let mut damaged = record(&cluster, 0, key);
            damaged[STAMPS_AT..][..2].copy_from_slice(&count.to_be_bytes());
            store(&cluster, 0, key, damaged);
            power_cut(&cluster, SYNCED, &[&a]);
            cluster.advance(2 * RECOVERED);
            assert!(is_right_everywhere(&cluster, &a), "{count} stamps in {key}");
        }
    }
}

#[test]
fn damaged_time_does_not_stop_a_node() {
    const TIME: &str = "{majorityd}:time";
    let (cluster, a, _) = with_balance();
    for bit in 0..8 * record(&cluster, 0, TIME).len() {
        let mut time = record(&cluster, 0, TIME);
        let at = bit / 8 % time.len();
        time[at] ^= 1 << (bit % 8);
        store(&cluster, 0, TIME, time);
        a.link(1, Link::Cut);
        add(&cluster, &a, 0);
    }
}

/// These keys have no checksum. A recovery may wait for such a node until an operator empties it.
#[test]
fn damaged_bookkeeping_changes_no_value() {
    let (cluster, ..) = with_balance();
    for name in ["node", "writes", "seen", "clock", "measured", "sightings", "duty"] {
        let key = format!("{{majorityd}}:{name}");
        for at in 0..record(&cluster, 0, &key).len() {
            let (cluster, a, _) = with_balance();
            let mut bytes = record(&cluster, 0, &key);
            bytes[at] ^= 0x40 >> (at % 3);
            store(&cluster, 0, &key, bytes);
            power_cut(&cluster, SYNCED, &[&a]);
            cluster.advance(RECOVERED);
            if balance(&cluster, &a).is_err() {
                cluster.restart(0, After::Wiped, &[&a]);
                cluster.advance(RECOVERED);
            }
            assert_eq!(balance(&cluster, &a).ok().as_deref(), Some("1000777"), "byte {at} of {key}");
        }
    }
}
