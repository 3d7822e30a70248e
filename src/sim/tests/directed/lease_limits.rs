//! The member list limits the length of leases, so that a recovery waits no longer than the longest
//! lease (`docs/internals/design/recovery.md#the-longest-lease`).

use std::time::Duration;

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::node::Persistence;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::persistence::FileState;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ALWAYS, Daemon, EVERY_SECOND, EXACT, Link, NEVER, TestCluster};
use super::daemons::{bootstrap, not_both};
use super::nodes::{ScenarioResult, TestNodes, fails_only_without};
use super::recovery::power_cut;

/// Settings of a cluster whose usual leases last 10 s.
pub fn settings() -> MembershipSettings {
    MembershipSettings {
        bootstrap: true,
        ttl_default: Duration::from_secs(10),
        ttl_keep: Duration::from_secs(20),
        ..MembershipSettings::default()
    }
}

/// A new cluster with one daemon.
pub fn founded(persistence: Persistence) -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemon = cluster.maintainer_with(1, settings());
    daemon.persists(persistence);
    cluster.start_reports(&daemon);
    cluster.advance(5_000);
    (cluster, daemon)
}

/// x acquires the lock for 40 s. A power cut undoes the grant, because all nodes come back with
/// their data from just before. A new daemon recovers, because the old one would know of the loss. After a wait that
/// is long enough for usual leases, y tries.
fn grant_is_lost(cluster: &TestCluster, daemon: &Daemon) -> ScenarioResult {
    let before = [0, 1, 2].map(|node| After::Replaced(cluster.nodes.snapshot(node)));
    let x = cluster.acquire(daemon, "x", 40, 0);
    cluster.advance(1_000);
    let x = x.lease();
    daemon.kill();
    power_cut(cluster, before, &[]);
    let daemon = &plain_daemon(cluster, 9);
    cluster.advance(25_000);
    let y = cluster.acquire(daemon, "y", 10, 0);
    cluster.advance(1_000);
    not_both(daemon.relies(x.as_ref()), daemon.relies(y.lease().as_ref()))
}

#[test]
fn recovery_waits_for_the_longest_lease() {
    fails_only_without(Mutant::LeaseBeforeRaise, || {
        let (cluster, daemon) = founded(ALWAYS);
        let other = cluster.acquire_one(&daemon, "other", "z", 40, 0);
        cluster.advance(1_000);
        assert!(other.lease().is_some(), "longer leases are granted on demand");
        grant_is_lost(&cluster, &daemon)
    });
}

#[test]
fn longer_leases_wait_for_a_durable_limit() {
    fails_only_without(Mutant::RaiseNotSaved, || {
        let (cluster, daemon) = founded(Persistence { file: FileState::Syncing, ..EVERY_SECOND });
        grant_is_lost(&cluster, &daemon)
    });
}

#[test]
fn longer_lease_is_granted_after_the_disk_sync() {
    let (cluster, daemon) = founded(EVERY_SECOND);
    let x = cluster.acquire(&daemon, "x", 40, 0);
    cluster.advance(1_000);
    assert!(x.ended().is_none(), "the new limit is not on disk yet");
    cluster.advance(2_000);
    assert!(x.lease().is_some());
}

/// x gets the lock from nodes 0 and 1, which lose that in a power cut. Node 2 still knows the
/// latest limit.
#[test]
fn recovery_waits_for_leases_under_the_old_limit() {
    fails_only_without(Mutant::LowersTooSoon, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let maintainer = cluster.maintainer_with(1, settings());
        let a = cluster.daemon(2, EXACT);
        maintainer.persists(ALWAYS);
        // Only the first reports arrive, so the nodes don't show each other's later writes.
        let reporter = cluster.daemon(3, EXACT);
        cluster.advance(500);
        [&a, &reporter].into_iter().for_each(|daemon| daemon.use_list_of(&maintainer));
        cluster.start_reports(&reporter);
        cluster.advance(3_500);
        reporter.kill();
        cluster.advance(15_000);
        let [first, second] = [0, 1].map(|node| After::Replaced(cluster.nodes.snapshot(node)));
        a.link(2, Link::Cut);
        let x = cluster.acquire(&a, "x", 60, 0).lease();
        assert!(x.is_some(), "it was free");
        cluster.advance(5_000);
        assert!(
            !maintainer.view().list.leases.allow(Duration::from_secs(60)),
            "the limit is lower after a while without long leases"
        );
        maintainer.kill();
        power_cut(&cluster, [first, second, After::Kept], &[]);
        let maintainer = plain_daemon(&cluster, 4);
        cluster.advance(25_000);
        let y = cluster.acquire(&maintainer, "y", 10, 0);
        cluster.advance(1_000);
        not_both(a.relies(x.as_ref()), maintainer.relies(y.lease().as_ref()))
    });
}

#[test]
fn usual_leases_need_a_short_wait_after_a_power_cut() {
    let (cluster, daemon) = founded(ALWAYS);
    power_cut(&cluster, [After::Kept, After::Kept, After::Kept], &[&daemon]);
    cluster.advance(25_000);
    let x = cluster.acquire(&daemon, "x", 10, 0);
    cluster.advance(1_000);
    assert!(x.lease().is_some(), "all earlier leases have expired");
}

/// Snapshots may be older than the grant of a longer lease.
#[test]
fn nodes_without_aof_need_the_longest_wait() {
    let (cluster, daemon) = founded(NEVER);
    power_cut(&cluster, [After::Kept, After::Kept, After::Kept], &[&daemon]);
    let granted = || {
        let x = cluster.acquire(&daemon, "x", 10, 0);
        cluster.advance(1_000);
        x.lease().is_some()
    };
    cluster.advance(50_000);
    assert!(!granted(), "a daemon may grant leases of a minute");
    cluster.advance(20_000);
    assert!(granted());
}

/// A new cluster with one daemon that waits for leases of a minute.
fn waiting() -> (TestCluster, Daemon) {
    let cluster = TestCluster::on(TestNodes::unused(3));
    let daemon = plain_daemon(&cluster, 1);
    cluster.advance(5_000);
    assert!(!daemon.view().grants);
    (cluster, daemon)
}

fn plain_daemon(cluster: &TestCluster, id: u64) -> Daemon {
    let settings =
        MembershipSettings { bootstrap: false, ttl_keep: Duration::from_secs(3_600), ..settings() };
    let daemon = cluster.maintainer_with(id, settings);
    daemon.persists(ALWAYS);
    cluster.start_reports(&daemon);
    daemon
}

/// Whether a lock is granted this many seconds after a power cut.
fn grants_after_power_cut(cluster: &TestCluster, daemon: &Daemon, seconds: u64) -> bool {
    power_cut(cluster, [After::Kept, After::Kept, After::Kept], &[daemon]);
    cluster.advance(seconds * 1_000);
    let x = cluster.acquire(daemon, "x", 10, 0);
    cluster.advance(1_000);
    x.lease().is_some()
}

#[test]
fn power_cut_after_bootstrap_needs_a_short_wait() {
    let (cluster, daemon) = waiting();
    let ended = bootstrap(&cluster, &daemon);
    cluster.advance(3_000);
    assert_eq!(ended.ended(), Some(Ok(true)));
    assert!(grants_after_power_cut(&cluster, &daemon, 25));
}

#[test]
fn power_cut_after_bootstrap_waits_for_a_longer_lease() {
    let (cluster, daemon) = waiting();
    let _ended = bootstrap(&cluster, &daemon);
    cluster.advance(3_000);
    // These nodes have each change of the limits on disk, so the power cut must not undo that.
    let other = cluster.acquire_one(&daemon, "other", "z", 40, 0);
    cluster.advance(1_000);
    assert!(other.lease().is_some(), "longer leases are granted on demand");
    assert_eq!(grant_is_lost(&cluster, &daemon), Ok(()));
}

/// The servers may have been emptied while clients had leases.
#[test]
fn power_cut_does_not_shorten_the_wait_of_a_founding() {
    let (cluster, daemon) = waiting();
    assert!(!grants_after_power_cut(&cluster, &daemon, 45));
}

/// No daemon has seen the whole wait.
#[test]
fn power_cut_after_a_wait_needs_a_short_one() {
    for is_recovery in [false, true] {
        let (cluster, first) = if is_recovery { founded(NEVER) } else { waiting() };
        if is_recovery {
            power_cut(&cluster, [After::Kept, After::Kept, After::Kept], &[&first]);
        }
        cluster.advance(50_000);
        assert!(!first.view().grants);
        first.kill();
        let second = plain_daemon(&cluster, 2);
        cluster.advance(25_000);
        assert!(second.view().grants);
        assert!(grants_after_power_cut(&cluster, &second, 25), "after a recovery: {is_recovery}");
    }
}
