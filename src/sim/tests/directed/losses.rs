//! Servers lose a part of their data (`docs/internals/design/data-loss.md#eviction-detection` and
//! `docs/internals/design/recovery.md#caches-after-a-recovery`).

use futures::StreamExt as _;
use majorityd_engine::consensus::members::{EventKind, RecoveryLoss};
use majorityd_engine::kv::{KvError, WatchEvent, WatchRequest, WatchScope, Write, WriteResult};
use majorityd_engine::node::embedded::{After, Keyspace, Stats, StoredValue};
use majorityd_engine::node::keyspace::NODE_KEY;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;

use super::cluster::{ALWAYS, Daemon, EVERY_SECOND, EXACT, TestCluster};
use super::daemons::not_both;
use super::nodes::{ScenarioResult, fails_only_without, guarantee};
use super::operators::summary;
use super::queues::cluster;
use super::recovery::{RECOVERED, SYNCED, power_cut};
use super::timers::{finish, maintained, maintained_on};

fn key() -> Key {
    Key::parse("balance").expect("a good name")
}

/// Adds to the balance, and returns the sum.
pub fn add(cluster: &TestCluster, daemon: &Daemon, delta: i64) -> i64 {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    let add = Write::Increment { delta, initial: 0, ttl: None };
    match finish(cluster, async move { keys.write(&key(), add.into(), deadline).await })
        .map(|done| done.result)
    {
        Ok(WriteResult::Counted { number, .. }) => number,
        other => panic!("{other:?}"),
    }
}

/// Reads the balance; the empty text if there is none.
pub fn balance(cluster: &TestCluster, daemon: &Daemon) -> Result<String, KvError> {
    let keys = daemon.keys.clone();
    let deadline = daemon.deadline();
    let entry = finish(cluster, async move { keys.get(&key(), deadline).await })?;
    Ok(entry.map(|entry| String::from_utf8_lossy(&entry.data).into_owned()).unwrap_or_default())
}

/// All servers lose this register, and their statistics change like this.
fn evict(cluster: &TestCluster, register: &str, change: impl Fn(&mut Stats)) {
    for server in &cluster.nodes.servers {
        server.edit(|keyspace| _ = keyspace.remove(format!("{{majorityd}}:r:{register}").as_bytes()));
        server.edit_stats(&change);
    }
}

pub fn snapshots(cluster: &TestCluster) -> [After; 3] {
    [0, 1, 2].map(|node| After::Replaced(cluster.nodes.snapshot(node)))
}

fn losses(daemon: &Daemon) -> u64 {
    daemon.cluster.history.count(EventKind::PossibleLoss)
}

#[test]
fn eviction_that_no_daemon_has_seen_is_a_loss() {
    // The policy before, what happens to the statistics, and whether the servers have restarted before.
    type Case = (Option<&'static str>, fn(&mut Stats), bool);
    let cases: [Case; 5] = [
        (None, |stats| (stats.evicted, stats.changes) = (9, 2), false),
        (None, |stats| *stats = Stats::default(), false),
        (Some("volatile-lru"), |stats| (stats.evicted, stats.changes) = (9, 2), false),
        (None, |stats| (stats.evicted, stats.changes) = (9, 1), true),
        (None, |stats| (stats.evicted, stats.changes, stats.policy) = (9, 1, Some("volatile-lru")), true),
    ];
    for (policy, change, has_restarted) in cases {
        fails_only_without(Mutant::EvictionUnnoticed, || {
            let (cluster, a) = maintained();
            evict(&cluster, "", |stats| stats.policy = policy);
            let x = cluster.acquire(&a, "x", 60, 0).lease();
            cluster.advance(2_000);
            a.kill();
            cluster.advance(5_000);
            if has_restarted {
                power_cut(&cluster, SYNCED, &[]);
            }
            evict(&cluster, "l:lock", change);
            let b = cluster.maintainer(2, false);
            cluster.advance(RECOVERED);
            let y = cluster.acquire(&b, "y", 60, 0);
            cluster.advance(1_000);
            not_both(a.relies(x.as_ref()), b.relies(y.lease().as_ref()))?;
            guarantee(b.view().list.loss == RecoveryLoss::Anything && losses(&b) == 1, "no loss is reported")
        });
    }
}

/// While a daemon runs, the servers get a policy that evicts, and have their own again before its next batch.
fn brief_eviction(
    policy: Option<&'static str>,
    change: fn(&mut Stats),
    hide: fn(&TestCluster),
) -> ScenarioResult {
    let (cluster, a) = maintained();
    evict(&cluster, "", |stats| (stats.policy, stats.changes) = (policy, 1));
    let x = cluster.acquire(&a, "x", 60, 0).lease();
    cluster.advance(2_000);
    evict(&cluster, "l:lock", change);
    hide(&cluster);
    let y = cluster.acquire(&cluster.daemon(2, EXACT), "y", 60, 0);
    cluster.advance(RECOVERED);
    not_both(a.relies(x.as_ref()), a.relies(y.lease().as_ref()))?;
    guarantee(losses(&a) == 1, "no loss is reported")
}

#[test]
fn brief_eviction_on_volatile_servers_is_a_loss() {
    fails_only_without(Mutant::BriefEvictionExcused, || {
        brief_eviction(Some("volatile-lru"), |stats| (stats.evicted, stats.changes) = (9, 3), |_| {})
    });
}

#[test]
fn reset_of_statistics_hides_no_brief_eviction() {
    fails_only_without(Mutant::ResetExcused, || {
        brief_eviction(None, |stats| *stats = Stats::default(), |_| {})
    });
}

/// A daemon of version 0.9 that the level shuts out still reads the member list. Its script excuses the eviction, and
/// renews the statistics in the node record.
#[test]
fn forgotten_daemon_hides_no_eviction() {
    let renew = |cluster: &TestCluster| {
        let noted = |evicted, changes| [evicted, 0xc2, changes];
        for server in &cluster.nodes.servers {
            server.edit(|keyspace| {
                let Some(StoredValue::Bytes(node)) = keyspace.get(NODE_KEY.as_bytes()) else {
                    panic!("no record")
                };
                let mut node = node.to_vec();
                let at =
                    node.windows(3).rposition(|bytes| bytes == noted(0, 1)).expect("it has the statistics");
                node[at..at + 3].copy_from_slice(&noted(9, 3));
                keyspace.insert(NODE_KEY, StoredValue::Bytes(node.into()));
            });
        }
    };
    fails_only_without(Mutant::EarlierStatisticsTrusted, || {
        brief_eviction(Some("volatile-lru"), |stats| (stats.evicted, stats.changes) = (9, 3), renew)
    });
}

#[test]
fn status_names_the_cause_of_a_suspected_eviction() {
    fails_only_without(Mutant::KeyLossUnnamed, || {
        let (cluster, a) = maintained();
        cluster.nodes.servers[0].edit_stats(|stats| *stats = Stats::default());
        cluster.advance(RECOVERED);
        let events = a.cluster.history.events();
        guarantee(
            events.iter().any(|event| event.text.contains("CONFIG RESETSTAT")),
            "no event names the cause",
        )?;
        assert_eq!((a.cluster.reachable(), losses(&a)), (3, 0), "one server only has to join");
        evict(&cluster, "", |stats| stats.evicted = 9);
        cluster.advance(RECOVERED);
        let later = cluster.maintainer(2, false);
        cluster.advance(2_000);
        guarantee(
            summary(&later).contains("evicted keys"),
            "the status does not say why no locks are granted",
        )
    });
}

/// Outside assumption 6: the restart resets the statistics, and no daemon has noted the policy that evicted.
#[test]
fn outside_the_assumptions_a_restart_hides_an_eviction() {
    let (cluster, a) = maintained_on(ALWAYS);
    let x = cluster.acquire(&a, "x", 60, 0).lease();
    cluster.advance(2_000);
    a.kill();
    evict(&cluster, "l:lock", |stats| (stats.evicted, stats.changes) = (9, 2));
    power_cut(&cluster, SYNCED, &[]);
    let b = cluster.maintainer(2, false);
    b.persists(ALWAYS);
    cluster.advance(RECOVERED);
    let y = cluster.acquire(&b, "y", 60, 0);
    cluster.advance(1_000);
    not_both(a.relies(x.as_ref()), b.relies(y.lease().as_ref())).unwrap();
    assert_eq!(losses(&b), 0, "nothing shows the loss");
}

#[test]
fn harmless_statistics_cost_no_incarnation() {
    fails_only_without(Mutant::AnyEvictionCounts, || {
        let (cluster, a) = maintained();
        let vid = a.view().vid;
        let changes: [fn(&mut Stats); 4] = [
            |stats| (stats.evicted, stats.changes, stats.policy) = (5, 1, Some("volatile-lru")),
            |stats| stats.evicted = 9,
            |stats| (stats.evicted, stats.changes, stats.policy) = (12, 2, None),
            |stats| stats.changes = 9,
        ];
        for change in changes {
            evict(&cluster, "", change);
            cluster.advance(RECOVERED);
        }
        guarantee(a.view().vid == vid, "servers had to join, although they had all data")
    });
}

#[test]
fn evicted_key_is_not_read_as_absent() {
    fails_only_without(Mutant::ReadsOfEvicted, || {
        let cluster = cluster();
        let a = cluster.daemon(1, EXACT);
        add(&cluster, &a, 100);
        evict(&cluster, "k:balance", |stats| stats.evicted = 1);
        let keys = a.keys.clone();
        let deadline = a.deadline();
        let read = cluster.call(async move { keys.get(&key(), deadline).await });
        cluster.advance(1_000);
        guarantee(!matches!(read.ended(), Some(Ok(None))), "a key is gone without a word")
    });
}

#[test]
fn lost_write_does_not_come_back_from_a_daemon() {
    for has_new_id in [false, true] {
        fails_only_without(Mutant::WarmOutlivesRecovery, || {
            let (cluster, a) = maintained();
            add(&cluster, &a, 100);
            let before = snapshots(&cluster);
            add(&cluster, &a, 50);
            if !has_new_id {
                power_cut(&cluster, before, &[&a])
            } else {
                cluster.nodes.servers.iter().for_each(|server| server.edit(|all| *all = Keyspace::default()))
            }
            cluster.advance(RECOVERED);
            let read = balance(&cluster, &a).expect("it has recovered").parse().unwrap_or(0);
            guarantee(add(&cluster, &a, 50) == read + 50, "a write builds on a value that no read shows")
        });
    }
}

#[test]
fn watch_reports_that_a_write_was_lost() {
    fails_only_without(Mutant::WatchOutlivesRecovery, || {
        let (cluster, a) = maintained();
        add(&cluster, &a, 100);
        let before = snapshots(&cluster);
        add(&cluster, &a, 50);
        let watch = a.keys.watch(WatchRequest { scope: WatchScope::Key(key()), after: None });
        let third = cluster.call(watch.skip(2).into_future());
        power_cut(&cluster, before, &[&a]);
        cluster.advance(2 * RECOVERED);
        let event = third.ended().and_then(|(event, _)| event);
        let is_told = matches!(event, Some(Ok(WatchEvent::Value { entry, .. })) if entry.data == "100");
        guarantee(is_told, "a watcher keeps a value that was lost")
    });
}

#[test]
fn node_that_lost_one_batch_is_not_trusted() {
    fails_only_without(Mutant::RecoveryCounts, || {
        let (cluster, a) = maintained();
        add(&cluster, &a, 100);
        cluster.advance(3_000);
        let [first, second, _] = snapshots(&cluster);
        add(&cluster, &a, 50);
        cluster.advance(3_000);
        power_cut(&cluster, [first, second, After::Kept], &[&a]);
        cluster.advance(RECOVERED);
        guarantee(a.view().list.loss == RecoveryLoss::Anything, "two nodes pass as complete")
    });
}

#[test]
fn recovery_says_when_nothing_was_lost() {
    for (persistence, is_certain) in [(ALWAYS, true), (EVERY_SECOND, false)] {
        let (cluster, a) = maintained_on(persistence);
        add(&cluster, &a, 100);
        power_cut(&cluster, SYNCED, &[&a]);
        cluster.advance(RECOVERED);
        let events = a.cluster.history.events();
        let text =
            &events.iter().find(|event| event.kind == EventKind::Recovered).expect("it has recovered").text;
        let told = (text.contains("nothing was lost"), text.contains("fencing tokens"), losses(&a));
        assert_eq!(told, (is_certain, !is_certain, u64::from(!is_certain)), "{text}");
    }
}

/// The disks confirm syncs that they have not done.
#[test]
fn recovery_does_not_deny_a_loss_that_its_daemon_knows_of() {
    fails_only_without(Mutant::LossDenied, || {
        let (cluster, a) = maintained_on(ALWAYS);
        let before = snapshots(&cluster);
        let writer = cluster.daemon(2, EXACT);
        writer.use_list_of(&a);
        cluster.start_reports(&writer);
        add(&cluster, &writer, 100);
        cluster.advance(4_000);
        writer.kill();
        power_cut(&cluster, before, &[&a]);
        cluster.advance(RECOVERED);
        guarantee(losses(&a) == 1, "it says that nothing was lost")
    });
}
