//! Tests of shares. Each row has steps, and the answers to those that have one. In the queue's limiter:
//!
//! ```text
//! flight=8 rate=9   the limits from now on
//! A3  A3:2          holder A renews its share: it needs 3, and has used 0 or 2. The answer is its allowance,
//!                   with `!` if that is short
//! A3?               the same, but the answer gets lost
//! -A                A closes its share
//! A>2               trim the last version that A knows of, because its limiter has counted 2
//! 3x                try to deliver 3 items without a share: how many passed
//! +3                3 s pass
//! ?                 the room
//! sizes             number and size of each share, with `c` if it is closed
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;

use super::own_share::{HeldShare, OwnShare};
use super::shares::{Allowance, SHARES_MAX, ShareRequest, limits_of, mark_lease, share_of_lease};
use super::value::{LimiterChange, LimiterKind, LimiterRoom};
use crate::consensus::register::Kind;
use crate::consensus::register::kind_tests::{Register, assert_stored, decoding, number, table, token};
use crate::queue::{Leased, QueueOptions};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, LeaseId};

struct Run {
    limiter: Register<LimiterKind>,
    options: QueueOptions,
    held: BTreeMap<u64, Allowance>,
    is_announced: bool,
}

fn lease(lease_id: LeaseId) -> Leased {
    Leased { id: ItemId::parse("a").expect("an id"), lease_id }
}

fn random() -> LeaseId {
    LeaseId::from_bytes([1; 16])
}

impl Run {
    fn new() -> Self {
        let options = QueueOptions { rate_period: Duration::from_secs(60), ..QueueOptions::default() };
        Self {
            limiter: Register::new(Default::default()),
            options,
            held: BTreeMap::new(),
            is_announced: false,
        }
    }

    fn of(steps: &str) -> (Self, String) {
        let mut run = Self::new();
        let answers: Vec<_> = steps.split(' ').filter_map(|step| run.step(step)).collect();
        (run, answers.join(" "))
    }

    fn apply(&mut self, change: LimiterChange) -> LimiterRoom {
        let old = self.limiter.value.clone();
        let answer = self.limiter.apply(&change);
        self.is_announced = LimiterKind::publish(&old, &self.limiter.value).announce;
        answer
    }

    fn get(&mut self) -> LimiterRoom {
        self.apply(LimiterChange::Get(self.options.clone()))
    }

    fn take(&mut self) -> bool {
        self.apply(LimiterChange::Take(self.options.clone(), lease(random()))).items > 0
    }

    fn renew(&mut self, holder: u64, need: u32, used: u32) -> Option<Allowance> {
        let kept =
            self.held.get(&holder).map(|held| (held.version, held.amount.map(|amount| amount.max(used))));
        let limits = limits_of(&self.options);
        let request = ShareRequest { holder, need: [need; 2], limits, is_busy: true, kept };
        self.apply(LimiterChange::Renew(self.options.clone(), request)).allowance
    }

    fn step(&mut self, step: &str) -> Option<String> {
        let holder = |name: &str| u64::from(name.as_bytes()[0]);
        match step.split_once(['=', '+', '-', '>', 'x']).unwrap_or((step, "")) {
            ("flight", limit) => self.options.max_in_flight = number(limit) as u32,
            ("rate", limit) => self.options.rate_limit = number(limit) as u32,
            ("", time) if step.starts_with('+') => {
                self.limiter.wait(Duration::from_secs_f64(time.parse().expect("seconds")))
            }
            ("", name) => drop(self.apply(LimiterChange::Close { holder: holder(name) })),
            ("?", _) => return Some(self.get().items.to_string()),
            ("sizes", _) => {
                let shares = self.get().shares.0.into_iter().map(|share| {
                    let size = share.size[0].max(share.size[1]);
                    format!("{}:{size}{}", share.number, if share.is_open() { "" } else { "c" })
                });
                return Some(format!("[{}]", shares.collect::<Vec<_>>().join(",")));
            }
            (count, _) if step.ends_with('x') => {
                return Some((0..number(count)).filter(|_| self.take()).count().to_string());
            }
            (name, used) if step.contains('>') => {
                let version = self.held[&holder(name)].version;
                let used = [number(used) as u32; 2];
                self.apply(LimiterChange::Trim { version, used });
            }
            (_, _) => {
                let numbers = step[1..].trim_end_matches('?');
                let (need, used) = numbers.split_once(':').unwrap_or((numbers, "0"));
                let allowance = self.renew(holder(step), number(need) as u32, number(used) as u32);
                let allowance = allowance.filter(|_| !step.ends_with('?'))?;
                self.held.insert(holder(step), allowance);
                let amount = allowance.amount[0].max(allowance.amount[1]);
                return Some(format!("{amount}{}", if allowance.is_short { "!" } else { "" }));
            }
        }
        None
    }
}

fn answers([steps]: [&str; 1]) -> String {
    Run::of(steps).1
}

#[test]
fn holders_divide_the_limits() {
    let rows = "
        twice the need if there is plenty | flight=100 A5 B8 ?            | 10 16 74
        half of the surplus stays         | flight=20 A10 ?               | 15 5
        one holder may have all           | flight=8 A9 ? 1x              | 8! 0 0
        permits without a share count     | flight=8 3x A9                | 3 5!
        deliveries without a share count  | rate=8 3x A9 +61 A9           | 3 5! 8!
        a second holder gets half         | flight=8 A9 B9 A9 B9 A9 B9    | 8! 0! 4! 0! 4! 4!
        or what it needs                  | flight=8 A9 B2 A9 A9 B2       | 8! 0! 6! 6! 2
        the remainder stays where it is   | flight=5 A9 B9 A9 A9 B9 A9 B9 | 5! 0! 3! 3! 2! 3! 2!
        more holders than room            | flight=2 A1 B1 C1 A1 A1 ?     | 1 1 0! 0! 0! 1
        a limit of one is not divided     | flight=1 A1 ?                 | 0! 1
        of both limits or of none         | flight=8 rate=2 2x A1 sizes   | 2 0! [0:0]
    ";
    table(answers, rows);
}

#[test]
fn share_keeps_what_its_holder_may_use() {
    let rows = "
        it shrinks at the second renewal | flight=8 A8 A1 ? A1 ?             | 8 2 0 2 6
        not below what is used           | flight=8 A8 A1:7 A1:7 ?           | 8 2 2 1
        late changes don't make it grow  | flight=8 A1 A1:7 ?                | 2 2 6
        not after a lost answer          | flight=8 A1 A8? A1 ? A1 ?         | 2 2 0 2 6
        it expires after two seconds     | flight=8 A8 +2 sizes +0.001 sizes | 8 [0:8] [0:8c]
        a renewal starts them again      | flight=8 A8 +2 A8 +2 sizes        | 8 8 [0:8]
        a closed share still counts      | flight=8 A8 -A ?                  | 8 0
        it is trimmed to what is used    | flight=8 A8 -A A>3 ? A>5 ?        | 8 5 5
        an unused one is removed         | flight=8 A8 -A A>0 sizes          | 8 []
        an open one is not trimmed       | flight=8 A8 A>0 ?                 | 8 0
        nor a later version              | flight=8 A8 -A B8? -B A>0 ?       | 8 0
        a new holder takes it as it is   | flight=8 A8 -A A>6 B1 sizes       | 8 2 [0:6]
        a holder keeps its number        | flight=8 A1 B1 -A B1 sizes        | 2 2 2 [0:2c,1:2]
    ";
    table(answers, rows);
}

#[test]
fn lowest_limit_of_the_holders_counts() {
    let rows = "
        a lower limit                 | flight=8 A8 flight=4 B1 A8 A8 ?   | 8 0! 3! 3! 1
        for daemons without a share   | flight=4 A1 flight=8 ?            | 2 2
        for other holders             | flight=4 A1 flight=8 B9           | 2 2!
        until the holder renews       | flight=4 A1 flight=8 A1 ?         | 2 2 6
        or its share is closed        | flight=4 A1 flight=8 -A ?         | 2 6
        no limit is not a lower limit | rate=9 A1 flight=3 ?              | 2 3
        without limits all pass       | flight=4 A4 flight=0 9x           | 4 9
    ";
    table(answers, rows);
}

#[test]
fn number_of_shares_is_bounded() {
    let mut run = Run::of("flight=1000").0;
    let numbers: Vec<_> = (0..100).filter_map(|holder| Some(run.renew(holder, 1, 0)?.number)).collect();
    assert_eq!(numbers, Vec::from_iter(0..SHARES_MAX));
}

#[test]
fn room_from_a_share_is_announced() {
    let rows = "
        a new share     | flight=8 A8        | false
        a smaller share | flight=8 A8 A1 A1  | true
        a trimmed share | rate=8 A8 -A A>3   | true
    ";
    table(|[steps]: [&str; 1]| Run::of(steps).0.is_announced.to_string(), rows);

    let mut run = Run::of("flight=1").0;
    let in_share = lease(mark_lease(random(), 7));
    assert_eq!([share_of_lease(random()), share_of_lease(in_share.lease_id)], [None, Some(7)]);
    run.apply(LimiterChange::Take(run.options.clone(), in_share.clone()));
    run.apply(LimiterChange::Free(vec![in_share]));
    assert!(!run.is_announced, "a permit of a share is of no use to other daemons");
}

#[test]
fn stored_shares_stay_the_same() {
    let hex = "0332 2215 114100000000000000 1864 2a06020001010800 3001 \
               2219 0801 114200000000000000 1865 2001 2a06020001010800 3001";
    assert_stored::<LimiterKind>(
        "a closed and an open share",
        &Run::of("flight=8 A1 B1 -A").0.limiter.value,
        hex,
    );
    let rows = "
        a closed share               | 030a 2208 2a06020001010800     | read
        an open one without a stamp  | 030c 220a 2001 2a06020001010800 | refused
        a share without its limits   | 0308 2206 2a0402000101         | refused
    ";
    table(decoding::<LimiterKind>, rows);
}

/// The steps of one daemon:
///
/// ```text
/// 16x  16y    it leases 16 items, with or without others at the limiter: is a share worthwhile?
/// 3x30        it leases 3 items beside others, and counting each takes 30 ms
/// want=3      consumers want 3 items
/// ask  ask!   the permits and deliveries that it needs, or `leave`. With `!`, other daemons are busy
/// hold=4      it gets 4 permits for two seconds
/// use=3       may it deliver an item if the share has counted 3 before?
/// ```
fn own_answers([steps]: [&str; 1]) -> String {
    let mut own = OwnShare::default();
    let mut now = Moment::ZERO;
    let mut options = QueueOptions { max_in_flight: 8, ..QueueOptions::default() };
    let yes = |is_true| Some(if is_true { "yes" } else { "no" }.to_owned());
    let answers = steps.split(' ').filter_map(|step| {
        match step.split_once(['=', '+', 'x', 'y']).unwrap_or((step, "")) {
            ("", time) => now = now + Duration::from_secs_f64(time.parse().expect("seconds")),
            ("flight", limit) => options.max_in_flight = number(limit) as u32,
            ("period", time) => options.rate_period = Duration::from_secs(number(time)),
            ("want", items) => own.note_demand(number(items) as u32),
            ("hold", permits) => {
                let amount = [number(permits) as u32, 0];
                let allowance = Allowance { number: 0, version: token(1), amount, is_short: false };
                let options = options.clone();
                let until = now + Duration::from_secs(2);
                own.hold(Some(HeldShare { allowance, options, until }));
            }
            ("use", used) => return yes(own.covers(0, [number(used) as u32, 0], &options, now)),
            ("ask" | "ask!", _) => {
                let request = own.request(1, [0, 0], step == "ask!", now);
                return Some(request.map_or("leave".to_owned(), |request| format!("{:?}", request.need)));
            }
            (count, ms) => {
                let contended = step.contains('x').then(|| Duration::from_millis(ms.parse().unwrap_or(0)));
                return yes((0..number(count)).fold(false, |_, _| own.note_delivery(contended, now)));
            }
        }
        None
    });
    answers.collect::<Vec<_>>().join(" ")
}

#[test]
fn only_busy_daemons_beside_others_want_a_share() {
    let rows = "
        many deliveries beside others | 15x 1x                      | no yes
        many deliveries alone         | 99y                         | no
        one meeting is enough         | 1x 15y +0.5 99y             | no yes no
        old deliveries count less     | 15x +0.5 8x 1x              | no no yes
        slow deliveries count more    | 3x30 1x30                   | no yes
        but one is never enough       | 1x9000 1x9000               | no yes
        it asks for what it needs     | 16x want=3 ask              | yes [3, 19]
        it leaves without consumers   | 16x want=3 ask ask!         | yes [3, 19] leave
        it leaves when it is not busy | 16x +1.5 want=3 ask         | yes leave
        unless others leave no room   | want=3 ask!                 | [3, 3]
    ";
    table(own_answers, rows);
}

#[test]
fn share_covers_a_delivery_only_while_it_is_valid() {
    let rows = "
        without a share    | use=0                         | no
        up to its amount   | hold=4 use=3 use=4            | yes no
        an empty share     | hold=0 use=0                  | no
        it has shrunk      | hold=4 hold=2 use=3           | no
        it has expired     | hold=4 +1.9 use=0 +0.1 use=0  | yes no
        a limit has changed | hold=4 flight=9 use=0        | no
        the period has     | hold=4 period=7 use=0         | no
    ";
    table(own_answers, rows);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Holders use all that they may, and learn of some renewals only.
    #[test]
    fn holders_never_have_more_than_the_limit(
        limit in 1..30u32,
        steps in prop::collection::vec((0..5u64, 1..20u32, 0..8u8), 1..60),
    ) {
        let mut run = Run::of(&format!("flight={limit}")).0;
        let mut taken = 0;
        for (holder, need, luck) in steps {
            match luck {
                0 => taken += u32::from(run.take()),
                1 => drop(run.renew(holder, need, 0)),
                _ => {
                    let allowance = run.renew(holder, need, 0).expect("a number is free");
                    run.held.insert(holder, allowance);
                }
            }
            let allowed: u32 = run.held.values().map(|held| held.amount[0]).sum();
            prop_assert!(taken + allowed <= limit, "{taken} permits, and shares of {allowed}");
        }
    }
}
