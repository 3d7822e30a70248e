//! A fault in the rules of a kind does not reach the nodes (`docs/internals/protocol.md#invariants`).

use majorityd_engine::consensus::maintenance::rounds;
use majorityd_engine::consensus::members::LeaseLimits;
use majorityd_engine::consensus::members::change::MemberChange;
use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::lock::LockError;
use majorityd_engine::runtime::mutant::{Mutant, switch_on};

use super::cluster::{Daemon, TestCluster};
use super::groups::{nacking, put, take, two};
use super::queues::reserve;

/// Each returns whether the faulty change has happened.
type Scenario = fn(&TestCluster, &Daemon) -> bool;

fn second_holder(cluster: &TestCluster, daemon: &Daemon) -> bool {
    cluster.acquire(daemon, "x", 60, 0).lease().expect("it was free");
    let y = cluster.acquire(daemon, "y", 60, 0);
    cluster.advance(100);
    !matches!(y.ended(), Some(Err(LockError::Register(RegisterError::Violation { .. }))))
}

fn second_lease_with_one_token(cluster: &TestCluster, daemon: &Daemon) -> bool {
    put(cluster, daemon, "a1");
    nacking(cluster, daemon, &take(cluster, daemon));
    cluster.advance(6_000);
    // This would never end if the dispatcher tried again without a pause.
    reserve(cluster, daemon, 60).is_some()
}

#[test]
fn faulty_rules_are_refused_and_counted() {
    let cases: [(Mutant, Scenario); 2] =
        [(Mutant::LimitIgnored, second_holder), (Mutant::ItemTokenStays, second_lease_with_one_token)];
    for (fault, scenario) in cases {
        for is_checked in [true, false] {
            let _out = (switch_on(fault), (!is_checked).then(|| switch_on(Mutant::InvariantsUnchecked)));
            let (cluster, a, _) = two();
            assert_eq!(scenario(&cluster, &a), !is_checked, "{fault}");
            assert_eq!(a.cluster.meter.violations.get() > 0, is_checked, "{fault}");
        }
    }
}

#[test]
fn lock_with_too_many_holders_can_be_released() {
    let (cluster, a, b) = two();
    let leases = {
        let _out = [Mutant::LimitIgnored, Mutant::InvariantsUnchecked].map(switch_on);
        ["x", "y", "z"].map(|owner| cluster.acquire(&a, owner, 60, 0).lease().expect("the fault lets it in"))
    };
    leases.iter().for_each(|lease| cluster.release(&b, lease));
    cluster.advance(100);
    assert!(cluster.acquire(&b, "w", 60, 0).lease().is_some());
    assert_eq!(b.cluster.meter.violations.get(), 0);
}

#[test]
fn faulty_change_of_the_member_list_is_refused_and_counted() {
    let (cluster, a) = super::lease_limits::founded(super::cluster::ALWAYS);
    let before = a.view().list.leases;
    let of_daemon = a.cluster.clone();
    let new = LeaseLimits { granted_ms: before.running_ms + 1, ..before };
    let change = MemberChange::LimitLeases { was: before.mark, new };
    assert!(!cluster.ask(&a, |_, _| async move { rounds::change(&of_daemon, Some(change)).await }));
    cluster.advance(2_000);
    assert_eq!((a.view().list.leases, a.cluster.meter.violations.get()), (before, 1));
}
