//! Many daemons on one name (`docs/internals/design/turns.md`). All times are virtual.

use std::sync::atomic::Ordering;
use std::time::Duration;

use majorityd_engine::runtime::mutant::{Mutant, switch_on};

use super::one_name::{Case, Figures, Load};

/// On healthy nodes, no call may fail or end as unknown.
fn without_errors(case: &Case) -> Figures {
    let figures = case.measure();
    println!("{figures:?}");
    assert!(figures.errors.is_empty(), "calls have failed on healthy nodes");
    figures
}

fn with(mutant: Mutant, case: &Case) -> Figures {
    let _out = switch_on(mutant);
    let figures = case.measure();
    println!("{mutant}: {:?}", Figures { errors: Vec::new(), ..figures.clone() });
    figures
}

#[test]
fn counter_serves_all_daemons_in_turn() {
    let figures = without_errors(&Case::of(Load::Counter));
    assert!(
        figures.per_second >= 40.0 && figures.longest_call.as_millis() <= 1_000,
        "turns are slow or unfair"
    );
}

/// Each write takes two turns: one before it looks into the archive, and one after.
#[test]
fn counter_serves_all_daemons_with_plain_ids() {
    let figures = without_errors(&Case::of(Load::PlainCounter));
    assert!(
        figures.per_second >= 20.0 && figures.longest_call.as_millis() <= 2_000,
        "turns are slow or unfair"
    );
}

#[test]
fn counter_starves_daemons_without_turns() {
    for mutant in [Mutant::NoTurns, Mutant::RivalIsNotAsked] {
        assert!(
            with(mutant, &Case::of(Load::Counter)).longest_call.as_millis() > 1_000,
            "{mutant} starves no daemon"
        );
    }
}

#[test]
fn lock_wastes_no_turns() {
    let rate = without_errors(&Case::of(Load::Lock)).per_second;
    assert!(rate >= 15.0, "the lock is slow");
    let leaving = with(Mutant::LeavesAfterGrant, &Case::of(Load::Lock)).per_second;
    assert!(rate > 1.05 * leaving, "leaving without a round gains less than 5 %");
    // Waiters poll only if they wait for seconds.
    let many = Case { daemons: 100, ..Case::of(Load::Lock) };
    assert!(
        without_errors(&many).per_second > 2.0 * with(Mutant::PollsPrepare, &many).per_second,
        "polls that read first gain little"
    );
}

#[test]
fn lock_changes_hands_without_a_read() {
    let case = Case { skew: Some(Duration::from_millis(1)), ..Case::of(Load::Lock) };
    let rate = without_errors(&case).per_second;
    assert!(rate > 100.0 / 3.5, "a handover takes more than three round trips and the head start");
    for mutant in [Mutant::OfferIsReadFirst, Mutant::NoHeadStart] {
        assert!(rate > 1.05 * with(mutant, &case).per_second, "{mutant} costs less than 5 %");
    }
    // Here the timer ends after the daemon has begun to wait again.
    let near = Case { round_trip_ms: 1, ..case };
    let twice = with(Mutant::HintWakesTwice, &near).operations;
    assert!(twice > 1.05 * without_errors(&near).operations, "waking twice costs less than 5 %");
}

#[test]
fn own_offer_keeps_the_warm_promise() {
    // 16 slots are free. Each is held for 50 ms, and passes on in three round trips, or in five with prepares.
    let rate = without_errors(&Case { daemons: 1, ..Case::of(Load::Semaphore) }).per_second;
    assert!(rate > 16.0 / 0.090, "one daemon grants only {rate} slots a second");
}

#[test]
fn wrong_clocks_cost_a_handover_one_round_trip() {
    let case = Case { skew: Some(Duration::from_secs(10)), ..Case::of(Load::Lock) };
    let rate = without_errors(&case).per_second;
    assert!(rate > 100.0 / 4.5, "a handover takes more than four round trips and the head start");
    assert!(rate > 1.05 * with(Mutant::OfferPauses, &case).per_second, "a pause costs less than 5 %");
}

#[test]
fn extensions_go_first() {
    let case = Case::of(Load::Semaphore);
    let figures = without_errors(&case);
    assert!(
        figures.per_second >= 15.0 && figures.longest_extension.as_millis() <= 250,
        "extensions wait long"
    );
    assert!(with(Mutant::NoUrgentTurns, &case).longest_extension.as_millis() > 250, "urgency gains nothing");
}

#[test]
fn limits_of_queues_are_used() {
    let in_flight = without_errors(&Case::of(Load::InFlight));
    assert!(in_flight.per_second >= 8.0, "permits stay unused");
    let rate = without_errors(&Case::of(Load::Rate));
    assert!(rate.per_second >= 40.0, "the rate stays unused");
    let writing = with(Mutant::LimiterPollWrites, &Case::of(Load::Rate));
    assert!(rate.per_second > 1.05 * writing.per_second, "polls that only read gain less than 5 %");
}

#[test]
fn few_items_are_leased_in_vain() {
    let case = Case::of(Load::InFlight);
    assert!(
        3 * without_errors(&case).returned < 2 * with(Mutant::AllDaemonsClaim, &case).returned,
        "entering first saves few leases"
    );
}

/// A slow turn takes 600 ms.
#[test]
fn quick_daemons_wait_for_one_slow_turn_at_most() {
    let case = Case { daemons: 8, slow_daemons: 6, ..Case::of(Load::Counter) };
    let figures = without_errors(&case);
    assert!(figures.median_call.as_millis() < 100, "most calls wait for a slow turn");
    assert!(figures.longest_call.as_millis() < 1_000, "a call has waited for two slow turns");
    assert!(figures.slow_calls >= 60, "slow daemons starve");
    assert!(
        with(Mutant::SlowDaemonsKeepPlaces, &case).longest_call.as_millis() > 2_000,
        "passing gains nothing"
    );
    assert!(with(Mutant::NoGaps, &case).median_call.as_millis() > 300, "gaps gain nothing");
}

#[test]
fn slow_daemons_can_write_with_plain_ids() {
    let figures = without_errors(&Case { daemons: 8, slow_daemons: 6, ..Case::of(Load::PlainCounter) });
    assert!(figures.slow_calls >= 20, "slow daemons starve");
}

#[test]
fn slow_daemons_cost_no_holder_its_lease() {
    // The four holders are at the quick daemons.
    let case = Case { daemons: 10, slow_daemons: 6, ..Case::of(Load::Semaphore) };
    for figures in case.thrice().map(|case| without_errors(&case)) {
        assert!(figures.longest_extension.as_millis() <= 1_100, "an extension has waited for two slow turns");
        assert!(figures.slow_calls >= 4, "extensions starve the slow daemons");
    }
    let brief = Case { ttl: Duration::from_secs(1), ..case };
    assert!(
        without_errors(&brief).longest_extension.as_millis() <= 250,
        "a short lease has waited for a slow turn"
    );
    assert!(
        with(Mutant::ExtensionsNeverPress, &brief).longest_extension.as_millis() > 600,
        "pressing gains nothing"
    );
}

#[test]
fn slow_node_does_not_set_the_pace() {
    let case = Case {
        fault: |fleet| fleet.hosts[0].slow_ms.store(100, Ordering::Relaxed),
        ..Case::of(Load::Counter)
    };
    assert!(
        case.measure().per_second > 1.3 * with(Mutant::TurnsAtSlowNode, &case).per_second,
        "the slow node sets the pace"
    );
}

#[test]
fn turns_go_on_if_a_node_hangs_or_daemons_die() {
    let hangs = Case {
        fault: |fleet| fleet.hosts[0].freeze(fleet.world.now() + Duration::from_secs(5)),
        ..Case::of(Load::Counter)
    };
    let die =
        Case { fault: |fleet| fleet.daemons.kill(&fleet.daemons.living()[0]), ..Case::of(Load::Counter) };
    assert!(
        [hangs, die].map(|case| without_errors(&case).per_second).iter().all(|rate| *rate >= 30.0),
        "turns stall"
    );
}

#[test]
fn daemons_without_wake_ups_return_to_pauses() {
    let case = Case { hints_lost: 100, daemons: 8, ..Case::of(Load::Counter) };
    assert!(
        case.measure().per_second > 0.7 * with(Mutant::NoTurns, &case).per_second,
        "turns without wake-ups cost too much"
    );
}

#[test]
fn busy_daemons_leave_each_other_their_items() {
    let cases = Case { daemons: 8, round_trip_ms: 20, ..Case::of(Load::Queue) }.thrice();
    let rate: f64 = cases.iter().map(|case| without_errors(case).per_second).sum();
    let hasty: f64 = cases.iter().map(|case| with(Mutant::GraceIgnoresRoundTrips, case).per_second).sum();
    assert!(rate > 1.1 * hasty, "a grace that grows with the round trip gains little");
}
