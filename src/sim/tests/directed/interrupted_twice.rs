//! Foundings, joins, drains and resizes whose daemon dies at each step, and the next daemon at each step, too. A third
//! one must finish the work, and nothing may be lost. Recoveries and adoptions have their own tests.

use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::members::{EventKind, MemberList, MemberState, RecoveryLoss};
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::NodeIndex;

use super::cluster::{Daemon, Link, TestCluster};
use super::nodes::{TestNodes, fails_only_without, guarantee};
use super::resizing;

const FIRST_SERVERS: [u8; 3] = [0, 1, 2];
/// More calls than any of these procedures takes.
const CALLS_MAX: u32 = 300;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Procedure {
    Founding,
    /// Node 2 has lost its data.
    Join,
    /// Node 2 has stopped.
    Drain,
    /// Server 3 is added, and then server 2 is removed.
    Replacement,
}

impl Procedure {
    const ALL: [Self; 4] = [Self::Founding, Self::Join, Self::Drain, Self::Replacement];

    /// Except before a founding, only nodes 0 and 2 have the number 1.
    fn prepare(self) -> TestCluster {
        let cluster = TestCluster::on(TestNodes::unused(5));
        if self == Self::Founding {
            return cluster;
        }
        let settings = MembershipSettings { bootstrap: true, ..MembershipSettings::default() };
        let founder = cluster.maintainer_of(1, settings, &FIRST_SERVERS);
        cluster.advance(3_000);
        founder.link(1, Link::Cut);
        assert_eq!(cluster.append(&founder, 1).done(), Some(vec![1]));
        founder.kill();
        match self {
            Self::Join => cluster.restart(2, After::Wiped, &[]),
            Self::Drain => cluster.stop(2),
            Self::Founding | Self::Replacement => {}
        }
        cluster
    }

    /// Starts a daemon that dies after this many calls of the procedure. Returns it if the procedure has ended first.
    fn run(self, cluster: &TestCluster, id: u64, calls: u32) -> Option<Daemon> {
        let daemon = cluster.maintainer_of(id, MembershipSettings::default(), &FIRST_SERVERS);
        daemon.cluster.introduction.get_or_init(|| id.to_string());
        daemon.pause_after_prepare(calls);
        if self == Self::Drain {
            cluster.start_reports(&daemon);
        }
        let list = || daemon.cluster.views.current().map(|view| view.list.clone());
        if self == Self::Replacement {
            cluster.until("the daemon has a list", || daemon.is_paused() || list().is_some());
            // The operator repeats the command until the cluster has taken it.
            if list().is_some_and(|list| list.servers.are_configured()) {
                resizing::begin(cluster, &daemon, Some(3), Some(2));
            }
        }
        let has_ended = || {
            let view = daemon.cluster.views.current();
            view.is_some_and(|view| {
                self.has_ended(&view.list) && daemon.cluster.reachable() == view.members().count()
            })
        };
        cluster.until(&format!("{self:?} ends"), || daemon.is_paused() || has_ended());
        if has_ended() {
            return Some(daemon);
        }
        daemon.kill();
        None
    }

    fn has_ended(self, list: &MemberList) -> bool {
        let is_whole = list.nodes().all(|(_, entry)| entry.state == MemberState::Member);
        match self {
            Self::Founding | Self::Join => is_whole,
            Self::Drain => list.is_drained(NodeIndex(2)),
            Self::Replacement => {
                let listed = list.servers.iter().map(|(_, server)| server);
                is_whole && list.servers.resize.is_none() && listed.eq(["0", "1", "3"])
            }
        }
    }

    fn check(self, cluster: &TestCluster, daemon: &Daemon, steps: (u32, u32)) {
        let context = format!("{self:?}, interrupted after {steps:?} calls");
        cluster.advance(5_000);
        let view = daemon.view();
        let loss = (view.list.loss, daemon.cluster.history.count(EventKind::PossibleLoss));
        assert_eq!(loss, (RecoveryLoss::None, 0), "{context}");
        assert_eq!(daemon.cluster.reachable(), view.members().count(), "{context}");
        if self == Self::Founding {
            assert!(!view.grants, "{context}: a new cluster must wait for earlier leases");
            assert_eq!(cluster.append(daemon, 1).done(), Some(vec![1]), "{context}");
        }
        // Each quorum must know the number, so at most N − q members may lack it.
        let server_of = |node: NodeIndex| {
            view.list.servers.location(node).map_or(node.0, |server| server.parse().expect("a number"))
        };
        let has_record = |node: &NodeIndex| {
            cluster.nodes.snapshot(server_of(*node)).iter().any(|(key, _)| key.ends_with(b":lock"))
        };
        let holders = view.members().filter(has_record);
        assert!(holders.count() >= 2, "{context}: too few members have the record");
        assert_eq!(cluster.numbers(daemon), [1], "{context}");
    }

    /// The number of calls that one daemon needs.
    fn steps(self) -> u32 {
        let ends_within = |calls: &u32| self.run(&self.prepare(), 2, *calls).is_some();
        let steps = (1..CALLS_MAX).find(ends_within).expect("the procedure ends");
        assert!(steps > 12, "{self:?} has only {steps} steps");
        steps
    }

    fn interrupt_twice(self, first: u32, second: u32) {
        let cluster = self.prepare();
        let mut daemons = (2..).zip([first, second, u32::MAX]);
        let last = daemons.find_map(|(id, calls)| self.run(&cluster, id, calls));
        let last = last.expect("the third daemon does not die");
        last.resume();
        self.check(&cluster, &last, (first, second));
    }
}

/// The second daemon dies at the same step, or as far from the end as the first one was from the start.
#[test]
fn two_daemons_die_at_each_step() {
    for procedure in Procedure::ALL {
        let steps = procedure.steps();
        for first in 1..steps {
            procedure.interrupt_twice(first, first);
            procedure.interrupt_twice(first, steps - first);
        }
    }
}

/// Daemon b has seen the empty nodes, and pauses before it founds the cluster. Daemon a writes its list, and dies.
#[test]
fn interrupted_bootstrap_needs_no_wait() {
    fails_only_without(Mutant::CleanNodesUnnoted, || {
        let cluster = TestCluster::on(TestNodes::unused(3));
        let b = cluster.maintainer(2, true);
        b.pause_after_calls(4);
        cluster.until("daemon b reads the nodes again", || b.is_paused());
        b.freeze();
        let a = cluster.maintainer(1, true);
        a.pause_after_prepare(6);
        cluster.until("daemon a has written its list", || a.is_paused());
        a.kill();
        b.resume();
        cluster.advance(5_000);
        guarantee(b.view().grants, "a new cluster waits for earlier leases")
    });
}

/// Each pair of steps. A replacement has too many, so it gets a part of them that differs for each first step.
#[test]
#[ignore = "tests/run --long"]
fn two_daemons_die_in_more_ways() {
    for procedure in Procedure::ALL {
        let steps = procedure.steps();
        let stride = steps.pow(2).div_ceil(2_500);
        for first in 1..steps {
            let seconds = (1 + first % stride..steps).step_by(stride as usize);
            seconds.for_each(|second| procedure.interrupt_twice(first, second));
        }
    }
}
