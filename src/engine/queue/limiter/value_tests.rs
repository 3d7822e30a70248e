//! Tests of the limiter's arithmetic. Each row has steps, and the answers to those that have one:
//!
//! ```text
//! flight=2 rate=3   from now on: 2 items in flight, 3 deliveries in any period
//! period=10         from now on: a period of 10 s; at first it is 60 s
//! a  a2             deliver item a, under lease 1 or 2: yes or no
//! 40x               try to deliver 40 items: how many passed
//! -a                free the permit of that lease
//! +60               60 s pass
//! ?                 the room, and after a `/` the seconds until the rate has room again
//! permits           the items that have a permit
//! ```

use std::time::Duration;

use proptest::prelude::*;

use super::value::{LimiterChange, LimiterKind};
use crate::consensus::register::Kind;
use crate::consensus::register::kind_tests::{Register, assert_stored, decoding, number, seconds, table};
use crate::queue::{Leased, QueueOptions};
use crate::types::ids::{ItemId, LeaseId};

const PERIOD: Duration = Duration::from_secs(60);

fn lease(word: &str) -> Leased {
    let number = word[1..].parse().unwrap_or(1);
    Leased { id: ItemId::parse(&word[..1]).expect("an id"), lease_id: LeaseId::from_bytes([number; 16]) }
}

fn deliver(limiter: &mut Register<LimiterKind>, options: &QueueOptions, item: &str) -> bool {
    limiter.apply(&LimiterChange::Take(options.clone(), lease(item))).items > 0
}

fn run(steps: &str) -> (Register<LimiterKind>, Vec<String>) {
    let mut limiter = Register::<LimiterKind>::new(Default::default());
    let mut answers = Vec::new();
    let mut options = QueueOptions { rate_period: PERIOD, ..QueueOptions::default() };
    for step in steps.split(' ') {
        let old = limiter.value.clone();
        let get = LimiterChange::Get(options.clone());
        match step.split_once(['=', '+', '-', 'x']).unwrap_or((step, "")) {
            ("flight", limit) => options.max_in_flight = number(limit) as u32,
            ("rate", limit) => options.rate_limit = number(limit) as u32,
            ("period", length) => options.rate_period = seconds(length),
            ("", time) if step.starts_with('+') => {
                limiter.wait(Duration::from_secs_f64(time.parse().expect("seconds")))
            }
            ("", item) => drop(limiter.apply(&LimiterChange::Free(vec![lease(item)]))),
            ("?", _) => {
                let room = limiter.apply(&get);
                let wait = room.wait.map(|wait| format!("/{}", wait.as_secs())).unwrap_or_default();
                answers.push(format!("{}{wait}", room.items));
            }
            ("permits", _) => {
                answers.push(limiter.apply(&get).permits.iter().map(|permit| permit.id.as_str()).collect())
            }
            (count, _) if step.ends_with('x') => answers.push(
                (0..number(count)).filter(|_| deliver(&mut limiter, &options, "z")).count().to_string(),
            ),
            (item, _) => {
                answers.push(if deliver(&mut limiter, &options, item) { "yes" } else { "no" }.to_owned())
            }
        }
        let need = LimiterKind::need("q", &get, &old, &limiter.value);
        assert_eq!(
            need,
            crate::consensus::register::MemoryNeed::Nothing,
            "full nodes would stop the consumers"
        );
    }
    (limiter, answers)
}

fn answers([steps]: [&str; 1]) -> String {
    run(steps).1.join(" ")
}

#[test]
fn permits_limit_the_items_in_flight() {
    let rows = "
        each delivery takes a permit | flight=2 ? a ? b ? c permits           | 2 yes 1 yes 0 no ab
        a freed permit is used again | flight=2 a b -a c permits              | yes yes yes bc
        a permit has no timer        | flight=1 a +86400 b                    | yes no
        freeing twice frees one      | flight=2 a b -a -a ?                   | yes yes 1
        a permit names its lease     | flight=1 a2 -a1 ? -a2 ?                | yes 0 1
        two leases of one item       | flight=2 a1 a2 -a1 ?                   | yes yes 1
        a lower limit                | flight=3 a b c flight=1 ? -a -b ? -c ? | yes yes yes 0 0 1
        a higher limit               | flight=1 a flight=3 ?                  | yes 2
        earlier items don't count    | rate=9 a b flight=1 c                  | yes yes yes
        the highest limit            | flight=1000 1001x                      | 1000
    ";
    table(answers, rows);
}

#[test]
fn rate_limits_the_deliveries_of_any_period() {
    let rows = "
        all may come at once              | rate=600 601x                 | 600
        each counts for a whole period    | rate=1 a +60 b +0.001 c       | yes no yes
        the window slides                 | rate=2 a +40 b +21 c d +40 e  | yes yes yes no yes
        the wait is for the oldest        | rate=2 a +10 ? b +15 ?        | yes 1 yes 0/35
        an ack gives nothing back         | rate=1 a -a b                 | yes no
        each attempt counts               | rate=2 a1 a2 a3               | yes yes no
        a refusal does not count          | rate=1 a +59 b +2 c           | yes no yes
        idle time is not saved up         | rate=3 a +600 5x              | yes 3
        a lower limit                     | rate=5 4x rate=2 ? +61 ?      | 4 0/60 2
        a higher limit                    | rate=2 3x rate=5 ?            | 2 3
        a shorter period                  | rate=1 a +11 period=10 b      | yes yes
        a longer period                   | rate=1 a +30 period=100 +40 ? | yes 0/30
        a rate of 32 has parts of one     | rate=32 a +30 b +31 ?         | yes yes 31
        a part counts until its last ends | rate=64 a +30 b c +31 ? +30 ? | yes yes yes 61 64
        a full part is not prolonged      | rate=64 a b +30 c +31 ?       | yes yes yes 63
        the highest limit                 | rate=1000000000 3x ?          | 3 999999997
    ";
    table(answers, rows);
}

#[test]
fn growing_limit_adds_no_parts() {
    let (limiter, answers) = run("rate=32 32x +30 rate=64 32x rate=128 64x ? +61 ?");
    assert_eq!(answers, ["32", "32", "64", "0/30", "128"]);
    assert!(LimiterKind::stamps(&limiter.value).is_empty());
    assert_eq!(LimiterKind::stamps(&run("rate=32 32x rate=64 32x rate=128 64x").0.value).len(), 32);
}

#[test]
fn delivery_needs_room_under_both_limits() {
    let rows = "
        the lower room counts           | flight=2 rate=3 ? rate=1 ?           | 2 1
        no permit: the rate is not used | flight=1 rate=2 a b ? -a c           | yes no 0 yes
        no rate: no permit is taken     | flight=2 rate=1 a b permits          | yes no a
        without limits all pass         | flight=1 rate=1 a flight=0 rate=0 9x | yes 9
    ";
    table(answers, rows);
}

#[test]
fn limiter_is_kept_only_while_it_counts() {
    let keeping = |[steps]: [&str; 1]| {
        let value = run(steps).0.value;
        assert_eq!(LimiterKind::is_guarded(&value), LimiterKind::is_listed(&value), "anti-entropy checks it");
        LimiterKind::is_listed(&value).to_string()
    };
    let rows = "
        a permit          | flight=1 a +86400 ? | true
        a freed permit    | flight=1 a -a       | false
        a recent delivery | rate=1 a +60 ?      | true
        an old delivery   | rate=1 a +61 ?      | false
    ";
    table(keeping, rows);
}

#[test]
fn only_a_freed_permit_is_announced() {
    let (one, two) = (run("flight=2 a").0.value, run("flight=2 a b").0.value);
    let announces = |old, new| LimiterKind::publish(old, new).announce;
    assert_eq!([announces(&two, &one), announces(&one, &two), announces(&one, &one)], [true, false, false]);
}

#[test]
fn stored_bytes_stay_the_same() {
    let hex = "031b 0a11 01010101010101010101010101010101 61 1202 0201 18e0d403";
    assert_stored::<LimiterKind>("a permit and two parts", &run("rate=64 2x flight=1 a").0.value, hex);
    let rows = "
        a part                      | 0303 120101   | read
        a part without its stamp    | 0304 12020101 | refused
        a permit without a lease id | 0303 0a0161   | refused
    ";
    table(decoding::<LimiterKind>, rows);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn rate_is_kept_and_at_most_one_part_goes_unused(
        rate in 1..150usize,
        bursts in prop::collection::vec((0..40u64, 1..60), 1..20),
    ) {
        let limits = QueueOptions { rate_limit: rate as u32, rate_period: PERIOD, ..QueueOptions::default() };
        let mut limiter = Register::new(Default::default());
        let mut now = 0;
        let mut delivered = Vec::new();
        for (pause, count) in bursts {
            limiter.wait(Duration::from_secs(pause));
            now += pause;
            delivered.retain(|time| now - time <= PERIOD.as_secs());
            for _ in 0..count {
                if deliver(&mut limiter, &limits, "a") {
                    delivered.push(now);
                } else {
                    prop_assert!(delivered.len() + rate.div_ceil(32) > rate, "refused too early");
                }
                prop_assert!(delivered.len() <= rate, "{} deliveries in one period", delivered.len());
                prop_assert!(LimiterKind::stamps(&limiter.value).len() <= 32, "more than 32 parts");
            }
        }
    }
}
