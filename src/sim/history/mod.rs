//! [`CallHistory`]: the calls that clients made for each key, with their times and outcomes.
//!
//! The submodules describe the calls of cells, keys and items, and check that calls have an order.

pub mod cell;
pub mod cell_history;
pub mod item;
pub mod key;
pub mod key_history;
pub mod linearizable;
pub mod timeline;

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use majorityd_engine::runtime::Moment;

/// Outcome of a call, as far as its client can tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<A> {
    /// The call is still running. At the end of a run that counts as an unknown outcome.
    UnderWay,
    /// The call took effect once, and this is its answer.
    Answered(A),
    /// The call took no effect and never will. The text says why.
    NotApplied(String),
    /// The call may have taken effect, may still do so at any later time, or never. The text says
    /// why.
    Unknown(String),
}

/// A call of a client.
#[derive(Clone, Debug)]
pub struct RecordedCall<Q, A> {
    /// Number of the client.
    pub client: u32,
    /// The request.
    pub asked: Q,
    /// Start of the call.
    pub start: Moment,
    /// When the outcome was known; `None` while the call is running.
    pub end: Option<Moment>,
    /// Place of the start in the order of all starts and ends of the history. Two moments can be
    /// equal; two places can't.
    pub began: u64,
    /// Place of the end.
    pub ended: Option<u64>,
    /// Outcome of the call.
    pub outcome: Outcome<A>,
}

/// Identifies a call in a history.
#[derive(Clone, Debug)]
pub struct CallId {
    key: String,
    number: usize,
}

/// The calls for one key, by start.
#[derive(Clone, Debug)]
pub struct RecordedCalls<Q, A>(pub Vec<RecordedCall<Q, A>>);

/// The calls for all keys.
#[derive(Clone, Debug)]
pub struct CallHistory<Q, A> {
    keys: BTreeMap<String, RecordedCalls<Q, A>>,
    events: u64,
}

impl<Q, A> Default for CallHistory<Q, A> {
    fn default() -> Self {
        Self { keys: BTreeMap::new(), events: 0 }
    }
}

impl<Q, A> CallHistory<Q, A> {
    /// Records the start of a call.
    pub fn begin(&mut self, key: &str, client: u32, asked: Q, now: Moment) -> CallId {
        let began = self.event();
        let calls = self.keys.entry(key.to_owned()).or_insert_with(|| RecordedCalls(Vec::new()));
        let number = calls.0.len();
        let outcome = Outcome::UnderWay;
        calls.0.push(RecordedCall { client, asked, start: now, end: None, began, ended: None, outcome });
        CallId { key: key.to_owned(), number }
    }

    /// Records the outcome of a call.
    pub fn end(&mut self, call: CallId, outcome: Outcome<A>, now: Moment) {
        let ended = self.event();
        let calls = self.keys.get_mut(&call.key).expect("the call was begun in this history");
        let call = &mut calls.0[call.number];
        assert!(call.ended.is_none(), "a call ends once");
        (call.end, call.ended, call.outcome) = (Some(now), Some(ended), outcome);
    }

    /// The keys and their calls.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &RecordedCalls<Q, A>)> {
        self.keys.iter().map(|(key, calls)| (key.as_str(), calls))
    }

    /// Counts the calls for a key that match.
    pub fn count(&self, key: &str, such: impl Fn(&RecordedCall<Q, A>) -> bool) -> usize {
        self.keys.get(key).map_or(0, |calls| calls.0.iter().filter(|call| such(call)).count())
    }

    /// Number of calls.
    pub fn len(&self) -> usize {
        self.keys.values().map(|calls| calls.0.len()).sum()
    }

    /// Whether there are no calls.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    fn event(&mut self) -> u64 {
        self.events += 1;
        self.events
    }
}

/// Summary of checked calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JudgedCalls {
    /// Calls with an answer.
    pub answered: usize,
    /// Calls that took no effect.
    pub not_applied: usize,
    /// Calls with an unknown outcome.
    pub unknown: usize,
    /// How often the model was asked, over all keys.
    pub steps: u64,
    /// Keys for which the steps were not enough: nothing is known about them.
    pub undecided: Vec<String>,
}

impl JudgedCalls {
    /// Counts a call.
    pub fn count<A>(&mut self, outcome: &Outcome<A>) {
        match outcome {
            Outcome::Answered(_) => self.answered += 1,
            Outcome::NotApplied(_) => self.not_applied += 1,
            Outcome::UnderWay | Outcome::Unknown(_) => self.unknown += 1,
        }
    }
}

impl<A: fmt::Display> fmt::Display for Outcome<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnderWay => write!(f, "? still under way"),
            Self::Answered(answer) => write!(f, "= {answer}"),
            Self::NotApplied(why) => write!(f, "x {why}"),
            Self::Unknown(why) => write!(f, "? {why}"),
        }
    }
}

impl<Q: fmt::Display, A: fmt::Display> RecordedCalls<Q, A> {
    /// One line for each call, by start, with a mark in front.
    pub fn table(&self, mark: impl Fn(usize) -> String) -> String {
        let seconds = |moment: Moment| format!("{:.6}", moment.since(Moment::ZERO).as_secs_f64());
        let rows = self.0.iter().enumerate().map(|(number, call)| {
            let end = call.end.map_or_else(|| "-".to_owned(), seconds);
            let client = format!("c{}", call.client);
            let asked = call.asked.to_string();
            [
                mark(number),
                number.to_string(),
                client,
                seconds(call.start),
                end,
                asked,
                call.outcome.to_string(),
            ]
        });
        let head =
            ["", "call", "client", "start", "end", "asked", "outcome: = answer, x not applied, ? unknown"];
        let rows: Vec<[String; 7]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: [usize; 7] = std::array::from_fn(width);
        let line = |row: &[String; 7]| {
            let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
        };
        rows.iter().map(line).collect()
    }

    /// Explains a failed check: the table of calls, the order that explains the most answers and
    /// its final `state`, and the first call whose answer can't be explained, if that was found.
    pub fn unexplained(
        &self,
        whose: &str,
        order: &[usize],
        state: &dyn fmt::Display,
        first: Option<usize>,
    ) -> String {
        let mut message = format!("no order explains the answers for {whose}.\n");
        match first {
            Some(number) => {
                let _ = writeln!(
                    message,
                    "The answers before that of call {number} (marked !!) have an order. With it they have none."
                );
            }
            None => message
                .push_str("The first answer that can't be explained was not found within the step limit.\n"),
        }
        let _ = writeln!(
            message,
            "The first column is the order that explains the most answers; it ends with {state}.\n"
        );
        let mark = |number: usize| {
            let place =
                order.iter().position(|at| *at == number).map_or_else(String::new, |at| at.to_string());
            if Some(number) == first { format!("!! {place}") } else { place }
        };
        message.push_str(&self.table(mark));
        message
    }
}

impl<Q: fmt::Display, A: fmt::Display> fmt::Display for RecordedCalls<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.table(|_| String::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn history_prints_as_a_table_by_start() {
        let at = |ms| Moment::from_start(Duration::from_millis(ms));
        let mut history: CallHistory<&str, u8> = CallHistory::default();
        let one = history.begin("k", 1, "add 2", at(1_000));
        let two = history.begin("k", 12, "read", at(1_500));
        let three = history.begin("k", 3, "add 3", at(1_500));
        history.end(two, Outcome::Answered(2), at(1_501));
        history.end(three, Outcome::NotApplied("no quorum".into()), at(1_600));
        history.end(one, Outcome::Unknown("dropped".into()), at(2_000));
        history.begin("k", 4, "read", at(9_000));
        let (_, calls) = history.keys().next().unwrap();
        let expected = "
  call  client  start     end       asked  outcome: = answer, x not applied, ? unknown
  0     c1      1.000000  2.000000  add 2  ? dropped
  1     c12     1.500000  1.501000  read   = 2
  2     c3      1.500000  1.600000  add 3  x no quorum
  3     c4      9.000000  -         read   ? still under way
";
        assert_eq!(format!("\n{calls}"), expected);
        assert!(calls.0[1].ended < calls.0[2].ended && calls.0[1].began < calls.0[2].began);
    }
}
