//! [`CounterCheck`]: checks a counter to which many clients add 1. Each increment is sent once.
//!
//! 1. No two increments get the same number.
//! 2. An increment gets a higher number than any call that had ended before it was sent, and a read no lower one.
//! 3. The counter is no higher than the number of increments that were not refused.
//!
//! The clients work in rounds. Between two of them no call is under way, so rule 3 is exact there, and rule 2
//! takes over from rule 1 for all earlier numbers.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::verify::call::{Outcome, Seen, SeenCall};
use crate::verify::judge::{Guarantee, Judge};

/// The highest number that a call has found, with that call.
#[derive(Clone, Default)]
pub struct CounterFloor(i64, Option<Rc<SeenCall>>);

#[derive(Default)]
pub struct CounterCheck {
    name: String,
    floor: CounterFloor,
    /// The increments that have succeeded, or whose outcome is unknown.
    possible: i64,
    /// The answers of this round.
    numbers: BTreeMap<i64, Rc<SeenCall>>,
}

impl CounterCheck {
    pub fn new(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    /// Call this before an increment is sent.
    pub fn floor(&self) -> CounterFloor {
        self.floor.clone()
    }

    pub fn incremented(&mut self, judge: &Judge, floor: &CounterFloor, (outcome, call): Seen<i64>) {
        self.possible += i64::from(!matches!(outcome, Outcome::Refused(_)));
        let Outcome::Done(number) = outcome else { return };
        if let Some(other) = self.numbers.insert(number, call.clone()) {
            let text = format!("{} has given the number {number} to two increments", self.name);
            judge.fail(Guarantee::Keys, text, [&other, &call]);
        } else if number <= floor.0 {
            self.went_back(judge, floor, number.saturating_sub(1), &call);
        } else {
            judge.pass(Guarantee::Keys);
        }
        if number > self.floor.0 {
            self.floor = CounterFloor(number, Some(call));
        }
    }

    /// Call this when all increments have ended, with a read that was sent after that, if one was answered.
    ///
    /// Returns whether each increment is accounted for. Otherwise one may still be applied at any time. It would
    /// excuse a surplus for ever, so the next round needs a new counter.
    pub fn end_round(&mut self, judge: &Judge, read: Option<(i64, Rc<SeenCall>)>) -> bool {
        self.numbers.clear();
        let before = self.floor();
        if let Some((number, call)) = read {
            if number < before.0 {
                self.went_back(judge, &before, number, &call);
                return false;
            }
            self.floor = CounterFloor(number, Some(call));
        }
        let Self { name, floor: CounterFloor(number, call), possible, .. } = &*self;
        if number > possible {
            let text = format!("{name} has counted to {number}, but at most {possible} increments were made");
            judge.fail(Guarantee::Keys, text, before.1.iter().chain(call));
        }
        number == possible
    }

    fn went_back(&self, judge: &Judge, floor: &CounterFloor, number: i64, call: &Rc<SeenCall>) {
        let text = format!("{} went back from {} to {number}", self.name, floor.0);
        judge.fail(Guarantee::Keys, text, floor.1.iter().chain([call]));
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Done, Unknown};
    use super::*;

    fn refused() -> Outcome<i64> {
        Outcome::Refused(tonic::Status::unavailable(""))
    }

    #[test]
    fn each_rule_finds_its_violation() {
        // After a round that has counted to 1: increments that overlap, and the read.
        for (outcomes, read, expected) in [
            (vec![Done(2), Done(2)], Some(3), "to two increments"),
            (vec![Done(1)], Some(2), "went back from 1 to 0"),
            (vec![Done(3), Done(2)], Some(2), "went back from 3 to 2"),
            (vec![Done(2)], Some(3), "at most 2"),
            (vec![Done(2), Done(4)], None, "at most 3"),
            (vec![refused()], Some(2), "at most 1"),
            (vec![Unknown], Some(3), "at most 2"),
        ] {
            let mut check = CounterCheck::default();
            let judge = Judge::new(|_, _| {});
            check.incremented(&judge, &check.floor(), (Done(1), Rc::default()));
            assert!(check.end_round(&judge, None));
            let floor = check.floor();
            outcomes
                .into_iter()
                .for_each(|outcome| check.incremented(&judge, &floor, (outcome, Rc::default())));
            check.end_round(&judge, read.map(|number| (number, Rc::default())));
            let found = judge.violated();
            assert!(matches!(&found[..], [(_, text)] if text.contains(expected)), "{expected}: {found:?}");
        }
    }

    /// Answers come in any order. An increment whose outcome is unknown is applied at once, later, or never.
    #[test]
    fn correct_counter_is_never_blamed() {
        for seed in 0..100 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut check = CounterCheck::default();
            let judge = Judge::new(|_, _| {});
            let mut value = 0;
            let mut late = 0;
            for _ in 0..10 {
                let mut answers = Vec::new();
                for left in (0..40).rev() {
                    let (outcome, applied, delayed) = match random.u8(..10) {
                        0 => (refused(), 0, 0),
                        1 => (Unknown, 1, 0),
                        2 => (Unknown, 0, 1),
                        3 if late > 0 => (Done(value + 2), 2, -1),
                        _ => (Done(value + 1), 1, 0),
                    };
                    (value, late) = (value + applied, late + delayed);
                    answers.push((check.floor(), outcome));
                    while !answers.is_empty() && (left == 0 || random.bool()) {
                        let (floor, outcome) = answers.swap_remove(random.usize(..answers.len()));
                        check.incremented(&judge, &floor, (outcome, Rc::default()));
                    }
                }
                assert_eq!(check.end_round(&judge, Some((value, Rc::default()))), late == 0, "seed {seed}");
                assert!(check.numbers.is_empty());
            }
            assert_eq!(judge.violated(), [], "seed {seed}");
        }
    }
}
