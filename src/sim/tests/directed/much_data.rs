//! Restarts, recoveries and repairs of more records than fit into a page.

use std::collections::BTreeMap;

use futures::future;
use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::node::embedded::{After, StoredValue};
use majorityd_engine::node::wire::show;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;
use majorityd_engine::types::token::Ballot;

use super::cluster::{ACCEPT, Daemon, EXACT, Link, MERGE, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::cluster;
use super::timers::{finish, maintained, restart};

const KEYS: usize = 600;

fn key(number: usize) -> Key {
    Key::parse(&format!("{number:04}")).expect("a good name")
}

fn set_keys(cluster: &TestCluster, daemon: &Daemon, numbers: impl Iterator<Item = usize>, bytes: usize) {
    let sets = numbers.map(|number| {
        let keys = daemon.keys.clone();
        let deadline = daemon.deadline();
        let set = Write::Set { data: vec![0; bytes].into(), ttl: None, precondition: Precondition::None };
        async move { keys.write(&key(number), set.into(), deadline).await }
    });
    finish(cluster, future::try_join_all(sets.collect::<Vec<_>>())).expect("q nodes answer");
}

/// The ballot of each record of this kind, and its flag "copied".
fn records(cluster: &TestCluster, node: u8, kind: char) -> BTreeMap<Vec<u8>, (Ballot, bool)> {
    let snapshot = cluster.nodes.snapshot(node);
    let prefix = format!("{{majorityd}}:r:{kind}:");
    let records = snapshot.iter().filter_map(|(key, stored)| match stored {
        StoredValue::Bytes(raw) if key.starts_with(prefix.as_bytes()) => {
            Some((key.to_vec(), (show(raw).ballot, show(raw).copied)))
        }
        _ => None,
    });
    records.collect()
}

#[test]
fn rolling_restart_rewrites_nothing() {
    let (cluster, daemon) = maintained();
    set_keys(&cluster, &daemon, 0..KEYS, 1);
    let before = records(&cluster, 0, 'k');
    (0..3).for_each(|node| restart(&cluster, &daemon, node));
    cluster.start_anti_entropy(&daemon);
    cluster.advance(25_000);
    assert!(daemon.cluster.meter.maintenance.walks.get() > 0);
    assert!((0..3).all(|node| records(&cluster, node, 'k') == before));
}

#[test]
fn copies_of_a_copy_prove_no_commit() {
    for mutant in [Mutant::EqualBallotsSuffice, Mutant::MergeUnmarked] {
        fails_only_without(mutant, || {
            let cluster = cluster();
            let a = cluster.daemon(1, EXACT);
            let maintainer = cluster.maintainer(2, false);
            cluster.advance(1_000);
            [1, 2].into_iter().for_each(|node| a.link_for(node, ACCEPT, Link::HoldRequest));
            cluster.acquire(&a, "x", 60, 0);
            a.kill();
            [1, 2].into_iter().for_each(|node| restart(&cluster, &maintainer, node));
            let copies = (0..3).flat_map(|node| records(&cluster, node, 'l').into_values());
            let votes = copies.filter(|(ballot, is_copied)| *ballot != Ballot::ZERO && !is_copied).count();
            guarantee(votes == 1, "a value that one node has accepted would pass for committed")
        });
    }
}

/// Each source lacks other large values, and has small ones that the other lacks.
#[test]
fn sources_may_cut_their_pages_at_different_keys() {
    for restarted in [2..3, 0..3] {
        let cluster = cluster();
        let daemon = cluster.maintainer(1, false);
        cluster.advance(2_000);
        set_keys(&cluster, &daemon, (0..24).step_by(3), 1);
        for (missing, numbers, bytes) in
            [(0, 0..8, 200_000), (1, 8..16, 200_000), (0, 16..20, 1), (1, 20..24, 1)]
        {
            daemon.link(missing, Link::Cut);
            set_keys(&cluster, &daemon, numbers, bytes);
            daemon.link(missing, Link::Open);
        }
        let ballots =
            |node| records(&cluster, node, 'k').into_values().map(|(ballot, _)| ballot).collect::<Vec<_>>();
        let all = ballots(2);
        restarted.clone().for_each(|node| cluster.restart(node, After::Kept, &[&daemon]));
        cluster.advance(15_000);
        assert_eq!((daemon.cluster.reachable(), all.len()), (3, 24));
        restarted.for_each(|node| assert_eq!(ballots(node), all, "node {node}"));
    }
}

#[test]
fn missed_writes_are_repaired_in_few_batches() {
    let (cluster, daemon) = maintained();
    daemon.link(2, Link::Cut);
    set_keys(&cluster, &daemon, 0..KEYS, 1);
    cluster.advance(2_000);
    daemon.link(2, Link::Open);
    cluster.take_exchanges();
    cluster.advance(4_000);
    assert!(records(&cluster, 2, 'k') == records(&cluster, 0, 'k'));
    let batches = cluster.take_exchanges().iter().filter(|exchange| exchange.node == 2).count();
    assert!((1..KEYS / 10).contains(&batches), "{batches} batches");
}

#[test]
fn join_follows_a_recovery_at_once() {
    let (cluster, daemon) = maintained();
    set_keys(&cluster, &daemon, 0..1, 1);
    cluster.advance(2_000);
    for (node, after) in [(0, After::Kept), (1, After::Kept), (2, After::Wiped)] {
        cluster.restart(node, after, &[&daemon]);
    }
    (0..300)
        .find(|_| (cluster.advance(100), daemon.cluster.reachable() >= 2).1)
        .expect("the cluster recovers");
    cluster.advance(3_000);
    assert_eq!(daemon.cluster.reachable(), 3);
}

#[test]
fn all_daemons_show_the_progress_of_a_merge() {
    let (cluster, daemon) = maintained();
    set_keys(&cluster, &daemon, 0..1, 1);
    daemon.link_for(0, MERGE, Link::HoldReply);
    (0..3).for_each(|node| cluster.restart(node, After::Kept, &[&daemon]));
    (0..300).find(|_| (cluster.advance(100), daemon.has_held(0)).1).expect("the merge begins");
    let other = cluster.maintainer(2, false);
    cluster.advance(4_500);
    for daemon in [&daemon, &other] {
        let advice = daemon.cluster.history.recovery_advice().unwrap_or_default();
        assert!(advice.contains("It has merged") && advice.contains("of about"), "{advice}");
    }
}

#[test]
fn anti_entropy_is_paced_by_bytes() {
    let (cluster, daemon) = maintained();
    set_keys(&cluster, &daemon, 0..8, 500 << 10);
    cluster.start_anti_entropy(&daemon);
    let meter = &daemon.cluster.meter.maintenance;
    (0..300).find(|_| (cluster.advance(100), meter.compared.get() > 0).1).expect("a pass begins");
    let seconds = (1..10).find(|_| (cluster.advance(1_000), meter.walks.get() > 0).1);
    assert!(matches!(seconds, Some(4 | 5)), "{seconds:?}");
}
