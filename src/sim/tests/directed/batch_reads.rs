//! Batch reads: reads of several keys share a request to each node
//! (`docs/internals/design/batches.md#batch-reads`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use majorityd_engine::kv::change::{KeyChange, KeyKind};
use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;
use majorityd_engine::types::limits;

use super::cluster::{ACCEPT, Daemon, EXACT, Link, READ, TestCluster};
use super::fast_ballots::{creation, store};
use super::nodes::{TestNodes, fails_only_without, founding, guarantee};

fn key(name: &str) -> Key {
    Key::parse(name).expect("a good name")
}

fn set(cluster: &TestCluster, daemon: &Daemon, name: &str, data: &str, ttl: Option<Duration>) -> bool {
    let write = Write::Set { data: Bytes::from(data.to_owned()), ttl, precondition: Precondition::None };
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    let key = key(name);
    cluster
        .call(async move { keys.write(&key, write.into(), deadline).await.is_ok() })
        .ended()
        .unwrap_or(false)
}

/// The data, or the error as text.
type Got = Result<Option<Bytes>, String>;

/// Reads all keys at once. Returns the results if all reads end within the time.
fn get(cluster: &TestCluster, daemon: &Daemon, names: &[&str], milliseconds: u64) -> Option<Vec<Got>> {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    let all: Vec<_> = names.iter().map(|name| key(name)).collect();
    let call = cluster.call(async move {
        let gets = all.iter().map(|key| async {
            let got = keys.get(key, deadline).await.map_err(|error| format!("{error:?}"))?;
            Ok(got.map(|entry| entry.data))
        });
        join_all(gets).await
    });
    cluster.advance(milliseconds);
    call.ended()
}

fn found(data: &str) -> Got {
    Ok(Some(Bytes::from(data.to_owned())))
}

#[test]
fn concurrent_reads_share_one_request_per_node() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    for name in ["a", "b", "c"] {
        assert!(set(&cluster, &a, name, name, None));
    }
    for read in 0..2 {
        let got = get(&cluster, &a, &["a", "b", "none", "a", "c"], 0).expect("they end at once");
        assert_eq!(got, [found("a"), found("b"), Ok(None), found("a"), found("c")]);
        for node in 0..3 {
            // Until the sizes are known, the nodes have to limit them, which takes the script.
            assert_eq!(a.plain_reads(node), vec![4; read], "each key is requested once");
        }
    }
    // A batch read has at most as many keys as a batch has operations.
    let names: Vec<String> = (0..=limits::BATCH_OPERATIONS_MAX).map(|number| number.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for _ in 0..2 {
        let got = get(&cluster, &a, &names, 0).expect("they end at once");
        assert_eq!(got, vec![Ok(None); names.len()]);
    }
    assert_eq!(a.plain_reads(0), [4, 1, limits::BATCH_OPERATIONS_MAX, 1]);
}

/// A stored key may have a fast ballot.
#[test]
fn created_key_is_read_without_a_node() {
    for way in [Link::Cut, Link::HoldRequest] {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let write = Write::Set { data: "new".into(), ttl: None, precondition: Precondition::None };
        let created = creation::<KeyKind>(KeyChange::Write(write.into()));
        (0..3).for_each(|node| store(&cluster.nodes, founding(), node, &created));
        let reader = cluster.daemon(2, EXACT);
        reader.link(2, way);
        assert_eq!(get(&cluster, &reader, &["lock"], 10), Some(vec![found("new")]));
        assert_eq!(get(&cluster, &reader, &["lock"], 0), Some(vec![found("new")]), "a quorum is enough now");
    }
}

#[test]
fn batch_read_leaves_partial_writes_to_a_round() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    assert!(set(&cluster, &a, "k", "old", None));
    assert!(set(&cluster, &a, "other", "x", None));
    assert_eq!(get(&cluster, &b, &["k", "other"], 0), Some(vec![found("old"), found("x")]));
    // The write reaches one node and is under way to the others.
    for node in [1, 2] {
        a.link_for(node, ACCEPT, Link::HoldRequest);
    }
    assert!(!set(&cluster, &a, "k", "new", None));
    // If the first replies come from nodes without the write, the old value is the committed one.
    b.link_for(0, READ, Link::HoldReply);
    assert_eq!(get(&cluster, &b, &["k", "other"], 0), Some(vec![found("old"), found("x")]));
    // With both values the reader can't tell which one is committed, so the write is finished
    // first. The same batch read answers the other key.
    b.link_for(0, READ, Link::Open);
    b.link_for(1, READ, Link::HoldReply);
    assert_eq!(get(&cluster, &b, &["k", "other"], 1_000), Some(vec![found("new"), found("x")]));
    a.link_for(1, ACCEPT, Link::Open);
    let again = get(&cluster, &b, &["k"], 1_000);
    assert_eq!(again, Some(vec![found("new")]), "the new value stays");
}

#[test]
fn expired_value_is_removed_before_a_read_says_so() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    assert!(set(&cluster, &a, "k", "x", Some(Duration::from_secs(10))));
    cluster.advance(10_000);
    assert_eq!(
        get(&cluster, &b, &["k"], 0),
        Some(vec![found("x")]),
        "the value has not expired after exactly its TTL"
    );
    cluster.advance(1);
    assert_eq!(get(&cluster, &b, &["k"], 100), Some(vec![Ok(None)]));
    // The nodes have agreed on the removal, so nodes whose clocks are set back don't return the
    // value again.
    cluster.nodes.clock_ms.fetch_sub(5_000, Ordering::Relaxed);
    assert_eq!(get(&cluster, &a, &["k"], 0), Some(vec![Ok(None)]));
}

#[test]
fn silent_node_does_not_delay_batch_reads() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    assert!(set(&cluster, &a, "k", "x", None));
    a.link_for(2, READ, Link::HoldRequest);
    for _ in 0..2 * limits::PLAIN_READS_IN_FLIGHT_MAX {
        assert_eq!(get(&cluster, &a, &["k"], 0), Some(vec![found("x")]));
    }
    assert_eq!(a.plain_reads(1).len(), 2 * limits::PLAIN_READS_IN_FLIGHT_MAX);
    assert_eq!(a.plain_reads(2).len(), limits::PLAIN_READS_IN_FLIGHT_MAX);
    // When the node answers, it gets requests again.
    a.link_for(2, READ, Link::Open);
    a.deliver_held(2);
    cluster.run_ready();
    assert_eq!(get(&cluster, &a, &["k"], 0), Some(vec![found("x")]));
    assert_eq!(a.plain_reads(2).len(), limits::PLAIN_READS_IN_FLIGHT_MAX + 1);
}

#[test]
fn read_without_quorum_fails_without_blocking_others() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    assert!(set(&cluster, &a, "k", "x", None));
    for node in [1, 2] {
        a.link(node, Link::Cut);
    }
    let got = get(&cluster, &a, &["k"], 4_000).expect("patience ends");
    assert!(matches!(&got[..], [Err(error)] if error.starts_with("Register(NoQuorum")), "{got:?}");
    // Both nodes are silent. A stuck read does not delay the next one, which has a quorum.
    for node in [1, 2] {
        a.link_for(node, READ, Link::HoldRequest);
    }
    assert_eq!(get(&cluster, &a, &["k"], 100), None);
    for node in [1, 2] {
        a.link(node, Link::Open);
    }
    assert_eq!(get(&cluster, &a, &["k"], 0), Some(vec![found("x")]));
}

#[test]
fn read_waits_for_a_running_write_of_its_daemon() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    assert!(set(&cluster, &a, "k", "old", None));
    for node in 0..3 {
        a.link_for(node, ACCEPT, Link::HoldReply);
    }
    assert!(!set(&cluster, &a, "k", "new", None));
    let keys = a.keys.clone();
    let deadline = a.deadline();
    let get = cluster.call(async move { keys.get(&key("k"), deadline).await });
    assert!(get.ended().is_none() && a.plain_reads(0).is_empty(), "the read waits for the write");
    for node in 0..3 {
        a.link(node, Link::Open);
        a.deliver_held(node);
    }
    cluster.run_ready();
    let got = get.ended().expect("the write is done").expect("there is a quorum");
    assert_eq!(got.map(|entry| entry.data), Some(Bytes::from("new")));
}

#[test]
fn batch_read_limits_the_size_of_values() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    let names: Vec<String> = (0..12).map(|number| number.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mib = "x".repeat(1 << 20);
    for name in &names {
        assert!(set(&cluster, &a, name, &mib, None));
    }
    let all = vec![found(&mib); names.len()];
    assert!(get(&cluster, &a, &names, 0) == Some(all.clone()));
    assert_eq!(a.plain_reads(0), [1], "only the last one can't be too large for an answer");
    assert!(get(&cluster, &a, &names, 0) == Some(all));
    assert_eq!(a.plain_reads(0), [1; 13], "one value at a time");
    // Many reads of the same key need one value.
    assert!(get(&cluster, &a, &[names[0]; 100], 0) == Some(vec![found(&mib); 100]));
    assert_eq!(a.plain_reads(0), [1; 14]);
}

#[test]
fn small_reads_do_not_wait_for_large_ones() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    let mib = "x".repeat(1 << 20);
    for name in ["1", "2", "3"] {
        assert!(set(&cluster, &a, name, &mib, None));
    }
    assert!(set(&cluster, &a, "small", "x", None));
    assert!(get(&cluster, &a, &["1", "2", "3"], 0).is_some());
    let before = a.plain_reads(0).len();
    for node in [1, 2] {
        a.link_for(node, READ, Link::HoldReply);
    }
    assert!(get(&cluster, &a, &["1", "2", "3"], 0).is_none());
    for node in [1, 2] {
        a.link(node, Link::Open);
    }
    assert_eq!(get(&cluster, &a, &["small"], 0), Some(vec![found("x")]));
    assert_eq!(a.plain_reads(0).len(), before + 2, "the other large values wait for their turn");
}

#[test]
fn few_batch_reads_run_at_a_time() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    assert!(set(&cluster, &a, "k", "x", None));
    for node in [1, 2] {
        a.link_for(node, READ, Link::HoldReply);
    }
    let mut calls = Vec::new();
    let mut ask = |milliseconds: u64| {
        let keys = a.keys.clone();
        let deadline = a.deadline();
        calls.push(cluster.call(async move { keys.get(&key("k"), deadline).await }));
        cluster.advance(milliseconds);
    };
    for _ in 0..10 {
        ask(2);
    }
    assert_eq!(a.plain_reads(1).len(), limits::BATCH_READS_IN_FLIGHT_MAX);
    cluster.advance(250);
    assert_eq!(
        a.plain_reads(1).len(),
        limits::BATCH_READS_IN_FLIGHT_MAX + 1,
        "all waiting reads share the next request"
    );
    for _ in 0..20 {
        ask(250);
    }
    assert_eq!(
        a.plain_reads(1).len(),
        limits::PLAIN_READS_IN_FLIGHT_MAX,
        "the number of requests to a silent node is limited"
    );
    for node in [1, 2] {
        a.link(node, Link::Open);
        a.deliver_held(node);
    }
    cluster.advance(2_000);
    for call in calls {
        let got = call.ended().expect("every read ends").expect("there is a quorum");
        assert_eq!(got.map(|entry| entry.data), Some(Bytes::from("x")));
    }
}

#[test]
fn waiting_read_ends_at_its_deadline() {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let a = cluster.daemon(1, EXACT);
    assert!(set(&cluster, &a, "k", "x", None));
    for node in [1, 2] {
        a.link_for(node, READ, Link::HoldReply);
    }
    let ask = |milliseconds: u64| {
        let keys = a.keys.clone();
        let deadline = cluster.nodes.now() + Duration::from_millis(milliseconds);
        cluster.call(async move { keys.get(&key("k"), deadline).await.map_err(|error| format!("{error:?}")) })
    };
    let under_way: Vec<_> = (0..limits::BATCH_READS_IN_FLIGHT_MAX)
        .map(|_| {
            let call = ask(10_000);
            cluster.advance(2);
            call
        })
        .collect();
    let waits = ask(100);
    cluster.advance(99);
    assert!(waits.ended().is_none());
    cluster.advance(1);
    let got = waits.ended().expect("its deadline has come");
    assert!(got.as_ref().is_err_and(|error| error.starts_with("Register(DeadlineExceeded")), "{got:?}");
    assert!(under_way.iter().all(|call| call.ended().is_none()));
}

/// Node 0 is restored with its RAM. No script runs on it before the read.
#[test]
fn batch_read_notices_a_server_that_went_back() {
    fails_only_without(Mutant::ReadsOfThePast, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let a = cluster.daemon(1, EXACT);
        assert!(set(&cluster, &a, "a", "old", None));
        // From now on, `a` knows the size of the record and reads it without the script.
        assert_eq!(get(&cluster, &a, &["a"], 0), Some(vec![found("old")]));
        let before = cluster.nodes.snapshot(0);
        let b = cluster.daemon(2, EXACT);
        b.link(2, Link::Cut);
        assert!(set(&cluster, &b, "a", "new", None) && set(&cluster, &a, "other", "", None));
        cluster.nodes.servers[0].edit(|keyspace| *keyspace = before);
        cluster.stop(1);
        guarantee(get(&cluster, &a, &["a"], 3_000) != Some(vec![found("old")]), "a read has missed a write")
    });
}
