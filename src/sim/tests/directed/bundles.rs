//! A round's prepare and accept travel in two bundles
//! (`docs/internals/design/batches.md#one-script-call-for-many-operations`).

use std::time::Duration;

use majorityd_engine::consensus::register::Registers;
use majorityd_engine::runtime::mutant::Mutant;

use super::cluster::{ACCEPT, ClockError, EXACT, Link, PREPARE, TestCluster};
use super::nodes::{Append, Numbers, TestNodes, fails_only_without, guarantee};
use super::recovery::{RECOVERED, SYNCED, power_cut, waits};

/// a gets its promises only after a power cut has made the nodes forget them.
#[test]
fn promises_of_a_bundle_end_with_a_recovery() {
    fails_only_without(Mutant::BundledPromisesForgetList, || {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let maintainer = cluster.maintainer(1, false);
        // The clock of a hardly moves during its pause. The clock of b is behind, so its ballots are lower.
        let a = cluster.daemon(2, ClockError { rate: 1, ..EXACT });
        let b = cluster.daemon(3, ClockError { behind_ms: 60_000, ..EXACT });
        cluster.advance(1_000);
        (0..3).for_each(|node| a.link_for(node, PREPARE, Link::HoldReply));
        let _one = cluster.append(&a, 1);
        power_cut(&cluster, SYNCED, &[&maintainer, &a, &b]);
        cluster.advance(RECOVERED);
        waits(&maintainer);
        [&a, &b].into_iter().for_each(|daemon| daemon.cluster.views.install(maintainer.view()));
        let two = cluster.append(&b, 2);
        cluster.advance(1_000);
        assert_eq!(two.done(), Some(vec![2]), "the cluster accepts changes after the recovery");
        for node in 0..3 {
            a.link(node, Link::Open);
            a.deliver_held(node);
        }
        cluster.advance(1_000);
        guarantee(cluster.numbers(&b).contains(&2), "a change accepted after the recovery was lost")
    });
}

#[test]
fn round_keeps_its_deadline_over_both_bundles() {
    for gets_promises in [false, true] {
        fails_only_without(Mutant::BundlesIgnoreDeadline, || {
            let cluster = TestCluster::on(TestNodes::founded(3));
            let a = cluster.daemon(1, EXACT);
            for node in 0..3 {
                a.link_for(node, PREPARE, Link::HoldReply);
                a.link_for(node, ACCEPT, Link::HoldReply);
            }
            let registers = Registers::<Numbers>::new(a.cluster.clone(), Duration::from_millis(500));
            let deadline = a.deadline();
            let call =
                cluster.call(async move { registers.change("lock", Append(1), deadline).await.is_ok() });
            cluster.advance(400);
            (0..3).filter(|_| gets_promises).for_each(|node| a.deliver_held(node));
            cluster.advance(101);
            guarantee(call.ended() == Some(false), "a round has outlasted the daemon's patience")
        });
    }
}
