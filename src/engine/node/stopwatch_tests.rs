//! Tests of [`Stopwatch`].

use super::*;

const NOON: u64 = 1_790_000_000_000_000;
const SECOND: u64 = 1_000_000;

fn at_micros(micros: u64) -> LocalTime {
    LocalTime { fast: signed(micros), slow: signed(micros) }
}

fn at(seconds: u64) -> LocalTime {
    at_micros(seconds * SECOND)
}

/// A reply without delay at this second, from a clock that is `ahead` seconds ahead.
fn observe(watch: &mut Stopwatch, second: u64, ahead: u64, reading: &ClockReading) -> Measure {
    let node_us = NOON + (second + ahead) * SECOND - reading.setback;
    watch.observe(node_us, reading, at(second), at(second));
    watch.measure(node_us, at(second))
}

fn seconds(measure: &Measure, ages: [u64; 3]) -> [u64; 3] {
    ages.map(|age| measure.at_least(Duration::from_secs(age)).as_secs())
}

#[test]
fn step_forward_does_not_count() {
    let mut watch = Stopwatch::default();
    let reading = ClockReading::default();
    observe(&mut watch, 10, 0, &reading);
    assert_eq!(seconds(&observe(&mut watch, 50, 0, &reading), [5, 40, 90]), [5, 40, 40]);
    observe(&mut watch, 51, 22, &reading);
    assert_eq!(seconds(&observe(&mut watch, 55, 22, &reading), [3, 10, 30]), [3, 4, 8]);
}

#[test]
fn setback_between_two_replies_counts_as_a_gain() {
    let mut watch = Stopwatch::default();
    observe(&mut watch, 10, 0, &ClockReading::default());
    let undone = ClockReading { setback: 5 * SECOND, ..ClockReading::default() };
    assert_eq!(seconds(&observe(&mut watch, 50, 5, &undone), [3, 10, 90]), [0, 5, 40]);
}

#[test]
fn slow_reply_costs_only_the_allowance_for_drift() {
    let mut watch = Stopwatch::default();
    let reading = ClockReading::default();
    observe(&mut watch, 10, 0, &reading);
    watch.observe(NOON + 11 * SECOND, &reading, at(11), at(20));
    assert_eq!(seconds(&observe(&mut watch, 50, 0, &reading), [5, 35, 90]), [4, 34, 40]);
}

#[test]
fn setback_prolongs_the_wait_for_an_overdue_stamp() {
    let mut watch = Stopwatch::default();
    let reading = ClockReading::default();
    observe(&mut watch, 10, 0, &reading);
    observe(&mut watch, 26, 5, &reading).note_overdue(Duration::from_secs(11), Duration::from_secs(10));
    // The node's clock stands still for a second.
    let measure = observe(&mut watch, 27, 5, &ClockReading { setback: SECOND, ..reading });
    assert_eq!(measure.at_least(Duration::from_millis(11_500)).as_secs(), 6);
    assert_eq!(watch.overdue_for(at(27)).as_secs(), 4);
}

#[test]
fn doubt_prolongs_the_wait_for_an_overdue_stamp() {
    let mut watch = Stopwatch::default();
    let reading = ClockReading::default();
    let doubt = |number, second| ClockReading { doubt: [number, NOON + second * SECOND], ..reading.clone() };
    observe(&mut watch, 10, 0, &doubt(0, 10));
    // The stamp is from second 20, and the clock has stepped by 5 s since.
    let measure = observe(&mut watch, 26, 5, &doubt(0, 22));
    measure.note_overdue(Duration::from_secs(11), Duration::from_secs(10));
    assert_eq!(watch.overdue_for(at(27)).as_secs(), 3);
    observe(&mut watch, 27, 5, &ClockReading { old_doubt: 1, ..doubt(1, 32) });
    assert_eq!(watch.overdue_for(at(27)).as_secs(), 8);
    assert_eq!(watch.overdue_for(at(36)), Duration::ZERO);
    observe(&mut watch, 40, 0, &ClockReading { timeline: [1, 1], ..reading });
    assert_eq!(watch.overdue_for(at(40)), Duration::ZERO, "the wait was over before the clock went back");
}

#[test]
fn only_the_longest_waits_are_kept() {
    let mut watch = Stopwatch::default();
    let measure = observe(&mut watch, 10, 0, &ClockReading::default());
    for length in (1..=100).rev().map(Duration::from_secs) {
        measure.note_overdue(2 * length, length);
    }
    assert_eq!((watch.overdue_for(at(10)).as_secs(), watch.overdue.lock().len()), (100, OVERDUE_MAX));
}

#[test]
fn new_daemon_goes_on_from_the_last_report() {
    let mut first = Stopwatch::default();
    observe(&mut first, 10, 0, &ClockReading::default());
    let inherited = Some((NOON + 50 * SECOND, first.expectation(at(50), true).checkpoints));
    let mut next = Stopwatch::default();
    let reading = ClockReading { inherited, ..ClockReading::default() };
    // The node can't tell a pause of all daemons from a step.
    assert_eq!(seconds(&observe(&mut next, 150, 0, &reading), [50, 120, 900]), [0, 20, 40]);
    assert_eq!(seconds(&observe(&mut next, 157, 0, &reading), [57, 127, 907]), [7, 27, 47]);
}

#[test]
fn new_timeline_ends_all_checkpoints() {
    let mut watch = Stopwatch::default();
    observe(&mut watch, 10, 0, &ClockReading::default());
    let reading = ClockReading { timeline: [0, 1], ..ClockReading::default() };
    assert_eq!(seconds(&observe(&mut watch, 50, 0, &reading), [5, 40, 90]), [0, 0, 0]);
}

#[test]
fn doubts_cost_one_pause_between_replies_however_many_they_are() {
    let mut watch = Stopwatch::default();
    let doubted =
        |it| ClockReading { old_doubt: it, doubt: [it, NOON + it * SECOND], ..ClockReading::default() };
    let measures: Vec<_> = (0..=50).map(|second| observe(&mut watch, second, 0, &doubted(second))).collect();
    assert_eq!(measures[50].at_least(Duration::from_secs(40)), Duration::from_secs(39));
}

#[test]
fn own_doubt_costs_nothing() {
    let mut watch = Stopwatch::default();
    observe(&mut watch, 10, 0, &ClockReading::default());
    let own = ClockReading { doubt: [7, 0], ..ClockReading::default() };
    assert_eq!(seconds(&observe(&mut watch, 50, 0, &own), [5, 40, 90]), [5, 40, 40]);
}

#[test]
fn daemon_is_vague_after_a_slow_reply_a_long_pause_or_a_slew() {
    let after = |round_trip, now: LocalTime| {
        let mut watch = Stopwatch::default();
        watch.observe(NOON, &ClockReading::default(), at_micros(SECOND - round_trip), at(1));
        watch.expectation(now, false).is_vague
    };
    let slewed = LocalTime { slow: 7_500_000, ..at(8) };
    assert_eq!(
        [after(1_000, at(8)), after(200_000, at(1)), after(1_000, at(60)), after(1_000, slewed)],
        [false, true, true, true]
    );
}

#[test]
fn ages_follow_the_slow_clock() {
    let mut watch = Stopwatch::default();
    let slewed = |second| LocalTime { fast: signed(second * SECOND * 13 / 12), ..at(second) };
    let node_us = |second| NOON + second * SECOND * 13 / 12;
    (0..=12).for_each(|it| watch.observe(node_us(it), &ClockReading::default(), slewed(it), slewed(it)));
    assert_eq!(watch.measure(node_us(12), slewed(12)).at_least(Duration::from_secs(13)).as_secs(), 12);
}

#[test]
fn clock_that_counts_milliseconds_has_no_setbacks() {
    let mut watch = Stopwatch::default();
    for now in (0..100_000).step_by(130) {
        let node_us = NOON + now / 1_000 * 1_000;
        assert!(watch.expectation(at_micros(now), false).lowest <= node_us, "at {now} µs");
        watch.observe(node_us, &ClockReading::default(), at_micros(now), at_micros(now));
    }
}

#[test]
fn fast_clock_delays_no_lease_by_much() {
    let mut watch = Stopwatch::default();
    let reading = ClockReading::default();
    let node_us = |second| NOON + second * (SECOND + 1_000);
    (0..=100_000).for_each(|second| watch.observe(node_us(second), &reading, at(second), at(second)));
    assert_eq!(watch.checkpoints.len(), CHECKPOINTS_MAX);
    let measure = watch.measure(node_us(100_000), at(100_000));
    for length in [1, 30, 300, 43_200].map(Duration::from_secs) {
        assert!(measure.at_least(length + length / 100) >= length, "{length:?}");
    }
}

/// The reported steps in tenths of a second, for a clock that is ahead by these milliseconds in each second.
fn reported(ahead_ms: impl IntoIterator<Item = u64>) -> Vec<i64> {
    let mut watch = Stopwatch::default();
    let report = |(second, ahead_ms): (u64, u64)| {
        watch.observe(second * SECOND + ahead_ms * 1_000, &ClockReading::default(), at(second), at(second));
        watch.take_step(at(second)).map(|step_ms| (step_ms + 50).div_euclid(100))
    };
    (0..).zip(ahead_ms).filter_map(report).collect()
}

#[test]
fn steps_are_reported_and_drift_is_not() {
    assert_eq!(reported([0, 0, 22_000, 22_000]), [220]);
    assert_eq!(reported([9_000, 0]), [-90]);
    assert_eq!(reported([0, 200, 400, 600]), [6]);
    assert_eq!(reported((0..10_000).map(|second| 2 * second)), [0; 0]);
    assert_eq!(reported((0..30).map(|second| second % 2 * 5_000)).len(), 3);
}

#[test]
fn late_reply_is_no_step_back() {
    let mut watch = Stopwatch::default();
    let reading = ClockReading::default();
    watch.observe(NOON, &reading, at(5), at(5));
    watch.observe(NOON + SECOND, &reading, at(6), at(64));
    assert_eq!(watch.steps_back(), 0);
    watch.observe(NOON, &reading, at(65), at(65));
    assert_eq!(watch.steps_back(), 1);
}

proptest::proptest! {
    /// Each entry is the time to the next reply, its delay, and a step forward before it. Also whether the clock
    /// stood still in the pause, while a new daemon stored a stamp at its end.
    #[test]
    fn no_age_is_too_high(
        replies in proptest::collection::vec((1..5_000_000u64, 0..50_000u64, 0..3_000_000u64, proptest::bool::ANY), 1..60)
    ) {
        let mut watch = Stopwatch::default();
        let mut stamps = Vec::new();
        let mut now = 0;
        let mut ahead = 0;
        let mut doubt = 0;
        for (pause, delay, step, has_newcomer) in replies {
            stamps.push((now + if has_newcomer { pause } else { 0 }, NOON + now + ahead));
            (now, ahead, doubt) = (now + pause + delay, ahead + step, doubt + u64::from(has_newcomer));
            let node_us = NOON + now - delay + ahead;
            let reading = ClockReading { old_doubt: doubt, doubt: [doubt, node_us], ..ClockReading::default() };
            watch.observe(node_us, &reading, at_micros(now - delay), at_micros(now));
            let measure = watch.measure(node_us, at_micros(now));
            for (stored, since) in &stamps {
                let age = measure.at_least(Duration::from_micros(node_us - since));
                assert!(age <= Duration::from_micros(now - stored));
            }
        }
    }

    #[test]
    fn damaged_numbers_do_not_panic(numbers: Vec<[u64; 6]>) {
        let mut watch = Stopwatch::default();
        for [node_us, setback, reported, age, reached, doubt] in numbers {
            let inherited = Some((reported, vec![[age, reached]]));
            let reading = ClockReading { setback, inherited, doubt: [doubt; 2], ..ClockReading::default() };
            watch.observe(node_us, &reading, at(1), at(2));
            watch.measure(node_us, at(2)).note_overdue(Duration::from_millis(age), Duration::from_millis(reached));
            watch.overdue_for(at(3));
            watch.expectation(at(3), true);
        }
    }
}
