//! Values that were stored without a prepare
//! (`docs/reference/old-data.md#fast-ballots`).

use std::sync::Arc;

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::register::Kind;
use majorityd_engine::lock::change::{LockChange, LockKind};
use majorityd_engine::node::embedded::{After, StoredValue};
use majorityd_engine::node::keyspace::{FORMAT, RECORD_PREFIX};
use majorityd_engine::node::operation::{Accept, Answer, Operation};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::LockName;
use majorityd_engine::types::token::{Ballot, Token};

use super::cluster::{Daemon, Link, TestCluster};
use super::nodes::{TestNodes, ballot, fails_only_without, founding, guarantee};
use super::recovery::{RECOVERED, SYNCED, power_cut};
use super::resizing::resize;
use super::timers::{finish, restart};

/// The fencing token or version of a created value.
pub const TOKEN: u64 = 50;

/// The first value that this change gives a register, under a fast ballot.
pub fn creation<K: Kind>(change: K::Change) -> Accept {
    let scratch = TestNodes::founded(3);
    let daemon = scratch.daemon(7, TOKEN);
    let mut round = scratch.start::<K>(&daemon, vec![change], None);
    round.to(&[0, 1]);
    let Operation::Accept(accept) = round.message() else { panic!("two nodes have promised") };
    Accept { ballot: ballot(0, 77), ..Accept::clone(&accept) }
}

/// Stores it as the script of version 0.6 did. Today's script first needs a record that has only this promise.
pub fn store(nodes: &TestNodes, list: Ballot, node: u8, creation: &Accept) {
    let key = [RECORD_PREFIX.as_bytes(), creation.key.as_bytes()].concat();
    let promise = [&creation.ballot.to_bytes()[..], &[0; 16], &[FORMAT], &[0; 8]].concat();
    nodes.servers[usize::from(node)]
        .edit(|keyspace| keyspace.insert(key, StoredValue::Bytes(promise.into())));
    let answer = nodes.run_by(list, node, &Operation::Accept(Arc::new(creation.clone())));
    assert_eq!(answer, Some(Answer::Accepted));
}

fn create_lock(nodes: &TestNodes, list: Ballot, on: &[u8]) {
    let mut acquire = nodes.acquire("x");
    acquire.terms.ttl *= 100;
    let creation = creation::<LockKind>(LockChange::Acquire(acquire));
    on.iter().for_each(|node| store(nodes, list, *node, &creation));
}

#[test]
fn read_finishes_a_value_that_not_all_nodes_show() {
    fails_only_without(Mutant::FastReadByQuorum, || {
        let cluster = TestNodes::founded(3);
        let reader = cluster.daemon(3, 300);
        create_lock(&cluster, founding(), &[0, 1]);
        let first = cluster.holder(&reader, &[0, 1]);
        guarantee(first == cluster.holder(&reader, &[1, 2]), "a value that was read is lost")
    });
}

/// The other nodes may have refused it for their floor, after an import that node 0 has missed.
#[test]
fn value_that_a_node_has_refused_never_takes_effect() {
    fails_only_without(Mutant::FinishesAnyCreation, || {
        let cluster = TestNodes::founded(3);
        create_lock(&cluster, founding(), &[0]);
        let holder = cluster.holder(&cluster.daemon(3, 300), &[0, 1]);
        guarantee(holder.is_none(), "a lease counts whose token may be below those of a backup")
    });
}

#[test]
fn created_lock_outlasts_every_failure() {
    type Failure = fn(&TestCluster, &Daemon);
    let failures: [(&str, Failure); 7] = [
        ("a node is down", |cluster, _| cluster.stop(2)),
        ("a node is frozen", |_, daemon| daemon.link(2, Link::HoldRequest)),
        ("restarts", |cluster, daemon| (0..3).for_each(|node| restart(cluster, daemon, node))),
        ("a power cut", |cluster, daemon| power_cut(cluster, SYNCED, &[daemon])),
        ("a lost disk", |cluster, daemon| {
            power_cut(cluster, [After::Wiped, After::Kept, After::Kept], &[daemon])
        }),
        ("replacements", |cluster, daemon| {
            (0..2).for_each(|old| resize(cluster, daemon, Some(old + 3), Some(old)))
        }),
        ("a flipped bit", |cluster, _| {
            let key = format!("{RECORD_PREFIX}l:lock");
            cluster.nodes.servers[0].edit(|keyspace| {
                let Some(StoredValue::Bytes(record)) = keyspace.get(key.as_bytes()) else {
                    panic!("a record")
                };
                let mut record = record.to_vec();
                let at = record.len() - 16;
                record[at] ^= 1;
                keyspace.insert(key, StoredValue::Bytes(record.into()));
            });
        }),
    ];
    for (failure, inflict) in failures {
        let cluster = TestCluster::on(TestNodes::unused(5));
        let settings = MembershipSettings { bootstrap: true, ..Default::default() };
        let daemon = cluster.maintainer_of(1, settings, &[0, 1, 2]);
        cluster.start_reports(&daemon);
        cluster.advance(3_000);
        let view = daemon.view();
        create_lock(&cluster.nodes, view.vid, &[0, 1, 2]);
        inflict(&cluster, &daemon);
        cluster.advance(RECOVERED);
        let locks = daemon.locks.clone();
        let deadline = daemon.deadline();
        let name = LockName::parse("lock").expect("a good name");
        let state = finish(&cluster, async move { locks.get(&name, deadline).await }).expect(failure);
        let tokens = Vec::from_iter(state.holders.iter().map(|holder| holder.token));
        assert_eq!(tokens, [Token::ZERO.plus(TOKEN)], "after {failure}");
    }
}
