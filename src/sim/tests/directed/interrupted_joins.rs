//! A join that is interrupted at each of its steps: the daemon that copies is killed or cut off
//! from the node, or the node loses its data again. These tests try every call of the copying
//! daemon, not the scenario of one mechanism. In every case the node must be a member in the end
//! and have all data.

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::members::{MemberList, MemberState};
use majorityd_engine::lock::Lease;
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{Daemon, EXACT, Link, PAGE, TestCluster};
use super::nodes::{ScenarioResult, TestNodes, fails_only_without, fails_without_any, guarantee};
use super::recovery::{RECOVERED, power_cut};

/// Number of locks that are held during the join.
const HELD: usize = 7;
/// Records per second. A page has twice as many keys, so the copy from one source takes several
/// pages.
const JOIN_RATE: usize = 3;
/// Time in seconds in which the join must end, or be restarted by another daemon and end.
const JOINED_WITHIN: u64 = 90;
/// More calls than any join takes.
const CALLS_MAX: u32 = 500;

/// A join that is paused after some calls of the copying daemon.
struct Joining {
    cluster: TestCluster,
    /// The daemon that copies.
    copier: Daemon,
    /// The daemon whose clients hold the locks.
    holder: Daemon,
    leases: Vec<Lease>,
}

fn maintainer(cluster: &TestCluster, id: u64) -> Daemon {
    let settings = MembershipSettings { join_rate: JOIN_RATE, ..MembershipSettings::default() };
    let daemon = cluster.maintainer_with(id, settings);
    cluster.start_reports(&daemon);
    cluster.start_garbage_collection(&daemon);
    daemon
}

fn is_whole(list: &MemberList) -> bool {
    list.entries.iter().all(|entry| entry.state == MemberState::Member)
}

/// Empties node 2, and pauses the copying daemon after this many calls. Returns `None` if the join
/// has ended before.
fn joining(calls: u32) -> Option<Joining> {
    let cluster = TestCluster::on(TestNodes::founded(3));
    let copier = maintainer(&cluster, 1);
    let holder = cluster.daemon(2, EXACT);
    cluster.advance(1_000);
    let acquire = |number: usize| {
        let acquired = cluster.acquire_one(&holder, &format!("held-{number}"), "x", 1_000, 0);
        acquired.lease().expect("it was free")
    };
    let leases = (0..HELD).map(acquire).collect();
    cluster.restart(2, After::Wiped, &[&copier, &holder]);
    copier.pause_after_calls(calls);
    let mut began = false;
    while !copier.is_paused() {
        cluster.advance(10);
        let list = copier.view().list;
        began |= !is_whole(&list);
        if began && is_whole(&list) {
            return None;
        }
    }
    Some(Joining { cluster, copier, holder, leases })
}

impl Joining {
    /// Checks that the node becomes a member, has all records, and forms a quorum with either other
    /// node that knows of every lock.
    fn comes_to_its_end(&self, maintainer: &Daemon) -> ScenarioResult {
        let cluster = &self.cluster;
        let whole = || {
            cluster.advance(1_000);
            let view = maintainer.cluster.views.current();
            view.is_some_and(|view| is_whole(&view.list)) && maintainer.cluster.reachable() == 3
        };
        guarantee((0..JOINED_WITHIN).any(|_| whole()), "the node does not become a member")?;
        // Garbage collection would have removed records without a value by now.
        cluster.advance(15_000);
        self.holder.cluster.views.install(maintainer.view());
        for (number, lease) in self.leases.iter().enumerate() {
            let records = cluster.nodes_with_record(maintainer, &format!("l:{}", lease.name));
            guarantee(records == [0, 1, 2], "a record is not on all nodes")?;
            let without = (number % 2) as u8;
            [&self.holder, maintainer].into_iter().for_each(|daemon| daemon.link(without, Link::Cut));
            let other = cluster.acquire_one(maintainer, lease.name.as_str(), "y", 10, 0);
            let extended = cluster.extend(&self.holder, lease);
            cluster.advance(500);
            guarantee(other.lease().is_none(), "a lock has two holders")?;
            guarantee(extended.lease().is_some(), "the holder of a lock has lost it")?;
            [&self.holder, maintainer].into_iter().for_each(|daemon| daemon.link(without, Link::Open));
        }
        Ok(())
    }
}

/// Runs a join up to each of its steps, and continues as the test says.
fn at_each_step(from_there: impl Fn(&Joining, u32) -> ScenarioResult) {
    let mut last = 0;
    for step in 1..CALLS_MAX {
        let Some(joining) = joining(step) else { break };
        assert_eq!(from_there(&joining, step), Ok(()), "step {step}");
        last = step;
    }
    assert!(last > 20 && last + 1 < CALLS_MAX, "unexpected number of steps of a join: {last}");
}

#[test]
fn copying_daemon_killed_at_each_step() {
    at_each_step(|joining, _| {
        joining.copier.kill();
        joining.comes_to_its_end(&maintainer(&joining.cluster, 3))
    });
}

#[test]
fn copying_daemon_cut_off_at_each_step() {
    at_each_step(|joining, _| {
        joining.copier.link(2, Link::Cut);
        joining.copier.resume();
        joining.comes_to_its_end(&maintainer(&joining.cluster, 3))
    });
}

#[test]
fn joining_node_restarted_at_each_step() {
    at_each_step(|joining, step| {
        let Joining { cluster, copier, holder, .. } = joining;
        // Alternately with all its data and with none.
        let after = if step % 2 == 0 { After::Kept } else { After::Wiped };
        cluster.restart(2, after, &[copier, holder]);
        copier.resume();
        joining.comes_to_its_end(copier)
    });
}

/// Node 1 is silent for half a minute, so the cluster has no quorum. The other daemon reaches it again first.
#[test]
fn join_goes_on_when_a_silent_source_is_back() {
    fails_without_any(&[Mutant::JoinGivesUp, Mutant::OutageCountsAsStall], || {
        let joining = joining(40).expect("a join takes longer");
        let Joining { cluster, copier, .. } = &joining;
        copier.resume();
        let other = maintainer(cluster, 3);
        cluster.advance(1_100);
        let entry = copier.view().list.entries[2];
        assert_eq!(entry.state, MemberState::Joining);
        [copier, &other].into_iter().for_each(|daemon| daemon.link(1, Link::Cut));
        cluster.advance(30_000);
        other.link(1, Link::Open);
        cluster.advance(2_000);
        copier.link(1, Link::Open);
        joining.comes_to_its_end(copier)?;
        guarantee(copier.view().list.entries[2].incarnation == entry.incarnation, "the join has started over")
    });
}

/// Of five nodes, the other three members can be the sources.
#[test]
fn join_takes_other_sources_if_one_stays_silent() {
    for silent in 0..4 {
        let cluster = TestCluster::on(TestNodes::founded(5));
        let copier = cluster.maintainer(1, false);
        cluster.advance(1_000);
        (0..4).for_each(|node| copier.link_for(node, PAGE, Link::Cut));
        cluster.restart(4, After::Wiped, &[&copier]);
        cluster.advance(2_000);
        cluster.stop(silent);
        (0..4).for_each(|node| copier.link(node, Link::Open));
        cluster.advance(20_000);
        assert!(is_whole(&copier.view().list), "node {silent} is silent");
    }
}

#[test]
fn incomplete_copy_makes_no_member() {
    fails_only_without(Mutant::PromotedEarly, || {
        let joining = joining(5).expect("a join takes longer");
        joining.copier.resume();
        joining.comes_to_its_end(&joining.copier)
    });
}

/// The power fails right after the promotion, and the new member loses its whole join.
#[test]
fn recovery_knows_a_member_that_has_just_joined() {
    fails_only_without(Mutant::PromotedUnsighted, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let copier = cluster.maintainer(1, false);
        cluster.advance(1_000);
        cluster.restart(2, After::Wiped, &[&copier]);
        let has_list = |test: fn(&MemberList) -> bool| {
            cluster.nodes.lists(&[0])[0].list().is_some_and(|list| test(&list))
        };
        for test in [|list: &MemberList| !is_whole(list), is_whole] {
            while !has_list(test) {
                copier.pause_after_calls(1);
                cluster.advance(10);
                copier.resume();
            }
        }
        copier.kill();
        power_cut(&cluster, [After::Kept, After::Wiped, After::Wiped], &[]);
        let b = cluster.maintainer(2, false);
        cluster.advance(RECOVERED);
        guarantee(b.cluster.views.current().is_some(), "the recovery waits for an operator")
    });
}
