//! Each increment of a shared counter is applied at most once, and exactly once if it has succeeded.
//!
//! A search for an order can't handle hundreds of concurrent calls. So call `n` adds 2^32 + `n`. The gap between
//! two answers then shows how many other increments came between them, and a single one shows its call.

use std::collections::BTreeSet;
use std::fmt;

const UNIT: i64 = 1 << 32;

/// The calls for one counter.
#[derive(Default)]
pub struct CounterNotes(Vec<Increment>);

#[derive(Default)]
struct Increment {
    /// How many of its copies may have been applied.
    copies: u32,
    sum: Option<i64>,
}

impl CounterNotes {
    /// What this call adds.
    pub fn delta(call: usize) -> i64 {
        UNIT + call as i64
    }

    /// Returns the number of a new call.
    pub fn begin(&mut self) -> usize {
        self.0.push(Increment::default());
        self.0.len() - 1
    }

    /// The client sends a copy of the call.
    pub fn on_sent(&mut self, call: usize) {
        self.0[call].copies += 1;
    }

    /// A daemon says that one copy was not applied.
    pub fn on_not_applied(&mut self, call: usize) {
        self.0[call].copies -= 1;
    }

    /// Fails if another copy has had another answer.
    pub fn on_answer(&mut self, call: usize, sum: i64) -> Result<(), String> {
        match *self.0[call].sum.get_or_insert(sum) {
            first if first == sum => Ok(()),
            first => Err(format!("increment {call} was applied twice: its answers are {first} and {sum}")),
        }
    }

    /// Checks that calls with an unknown outcome explain all gaps between the answers, up to the final `total`.
    pub fn judge(&self, total: i64) -> Result<(), String> {
        let calls = self.0.iter().enumerate();
        let mut steps: Vec<_> = calls.filter_map(|(call, it)| Some((it.sum?, Self::delta(call)))).collect();
        steps.sort_unstable();
        let mut unknown = self.unknown();
        let mut before = 0;
        let mut spare = unknown.len() as i64;
        for (sum, delta) in steps.into_iter().chain([(total, 0)]) {
            let gap = sum - delta - before;
            if gap != 0 && gap < UNIT {
                return Err(format!("an increment was lost: {sum} does not build on {before}"));
            }
            if gap / UNIT == 1 && !unknown.remove(&((gap % UNIT) as usize)) {
                return Err(format!("increment {} was applied once too often, after {before}", gap % UNIT));
            }
            (before, spare) = (sum, spare - gap / UNIT);
        }
        if spare < 0 { Err(format!("the counter has {} increments too many", -spare)) } else { Ok(()) }
    }

    fn unknown(&self) -> BTreeSet<usize> {
        (0..self.0.len()).filter(|call| self.0[*call].sum.is_none() && self.0[*call].copies > 0).collect()
    }
}

impl fmt::Display for CounterNotes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answered = self.0.iter().filter(|call| call.sum.is_some()).count();
        write!(f, "{} increments, {answered} answered, {} unknown", self.0.len(), self.unknown().len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_calls_explain_a_gap() {
        let mut notes = CounterNotes::default();
        let [answered, unknown, refused] = [(); 3].map(|()| notes.begin());
        [answered, unknown, refused].into_iter().for_each(|call| notes.on_sent(call));
        notes.on_not_applied(refused);
        notes.on_answer(answered, CounterNotes::delta(answered)).unwrap();
        let passes =
            |applied: &[usize]| notes.judge(applied.iter().copied().map(CounterNotes::delta).sum()).is_ok();
        assert!(passes(&[answered]) && passes(&[answered, unknown]));
        for wrong in
            [&[][..], &[unknown], &[answered, answered], &[answered, refused], &[answered, unknown, unknown]]
        {
            assert!(!passes(wrong), "{wrong:?}");
        }
    }
}
