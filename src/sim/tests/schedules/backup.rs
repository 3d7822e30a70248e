//! Export and import.

use futures::{StreamExt, TryStreamExt};
use majorityd_engine::backup::{BackupRecord, Backups, Selection};
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ClockError, Daemon, EXACT, Link, TestCluster};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{cluster, put, reserve};

pub fn backups(daemon: &Daemon) -> Backups {
    Backups { locks: daemon.locks.clone(), queues: daemon.queues.clone(), keys: daemon.keys.clone() }
}

pub fn everything() -> Selection {
    Selection { locks: Some(String::new()), queues: Some(String::new()), keys: Some(String::new()) }
}

fn finish<T: Send + 'static>(cluster: &TestCluster, call: impl Future<Output = T> + Send + 'static) -> T {
    let call = cluster.call(call);
    cluster.advance(15_000);
    call.ended().expect("it has ended by now")
}

fn export(cluster: &TestCluster, daemon: &Daemon) -> Vec<BackupRecord> {
    finish(cluster, backups(daemon).export(everything()).try_collect()).expect("q nodes answer")
}

fn items(records: &[BackupRecord]) -> usize {
    records.iter().filter(|record| matches!(record, BackupRecord::Item(..))).count()
}

#[test]
fn export_has_what_any_node_has_missed() {
    fails_only_without(Mutant::ExportsFromOne, || {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        for node in 0..3 {
            daemon.link(node, Link::Cut);
            put(&cluster, &daemon, &node.to_string());
            daemon.link(node, Link::Open);
        }
        guarantee(items(&export(&cluster, &daemon)) == 3, "an acknowledged item is not in the export once")
    });
}

#[test]
fn export_outlasts_one_node_and_fails_without_a_quorum() {
    for stopped in [1, 2] {
        let cluster = cluster();
        let daemon = cluster.daemon(1, EXACT);
        (0..250).for_each(|id| _ = put(&cluster, &daemon, &id.to_string()));
        let mut records = backups(&daemon).export(everything());
        let (first, rest) =
            finish(
                &cluster,
                async move { (records.by_ref().take(20).try_collect::<Vec<_>>().await, records) },
            );
        reserve(&cluster, &daemon, 30);
        (0..stopped).for_each(|node| cluster.stop(node));
        let rest = finish(&cluster, rest.try_collect::<Vec<_>>());
        let count = rest.ok().map(|rest| items(&first.expect("all nodes answer")) + items(&rest));
        assert_eq!(count, (stopped == 1).then_some(250));
    }
}

/// The clocks of the new daemons are an hour behind. The lock may have a record in both clusters, or in none.
#[test]
fn tokens_continue_above_those_of_the_backup() {
    for has_record in [false, true] {
        fails_only_without(Mutant::ImportIgnoresTokens, || {
            let (old, new) = (cluster(), cluster());
            let daemon = old.daemon(1, EXACT);
            let before = old.acquire(&daemon, "x", 30, 0).lease().expect("it is free");
            let [importer, other] =
                [2, 3].map(|id| new.daemon(id, ClockError { behind_ms: 3_600_000, ..EXACT }));
            if has_record {
                new.release(&other, &new.acquire(&other, "y", 30, 0).lease().expect("it is free"));
            } else {
                old.release(&daemon, &before);
                old.nodes.forget_everywhere("l:lock");
            }
            let (records, backups, deadline) =
                (export(&old, &daemon), backups(&importer), importer.deadline());
            finish(&new, async move { backups.import(records, false, deadline).await })
                .expect("q nodes answer");
            let after = new.acquire(&other, "y", 30, 0);
            new.advance(1_000);
            guarantee(after.lease().expect("it is free").token > before.token, "a token went back")
        });
    }
}
