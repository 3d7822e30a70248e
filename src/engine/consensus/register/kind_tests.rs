//! Runs the tables of cases that test a [`Kind`].
//!
//! A row has a name, its inputs and the expected results, with `|` between them. Usually these are the old
//! value, one or more changes, the new value and the last answer. Each file explains its own words. All
//! tables share these:
//!
//! ```text
//! -          no value, or no answer
//! same       the changes left the value as it was
//! !          in an old value: its timers have expired
//! *5         in a new value: a change has started this timer, for 5 s
//! t1  t1.2   a ticket of plan 1: for its first effect, and for effect number 2
//! c1         the ticket that commits plan 1
//! ```
//!
//! Old values were written under low tokens. The first change has token 100, the next one 101.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use bytes::Bytes;

use super::stored::record_of;
use super::{Ages, Attempt, Kind, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::types::ids::ProposerId;
use crate::types::quorum::ClusterSize;
use crate::types::ticket::Ticket;
use crate::types::token::{Ballot, Token};

/// The token of the first change.
pub const NOW: u64 = 100;

/// Runs all rows, and fails with the names of those that are wrong. `run` gets the `N` inputs of a row.
#[track_caller]
pub fn table<const N: usize>(run: impl Fn([&str; N]) -> String, rows: &str) {
    let mut failures = Vec::new();
    for row in rows.trim().lines() {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let (inputs, expected) = cells[1..].split_first_chunk().expect("a row has all inputs");
        let found = catch_unwind(AssertUnwindSafe(|| run(*inputs))).unwrap_or("the panic above".to_owned());
        let name = cells[0];
        let expected = expected.join(" | ");
        if found != expected {
            failures.push(format!("{name}: {inputs:?}\n  expected: {expected}\n  found:    {found}"));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// One register on three nodes whose clocks agree.
pub struct Register<K: Kind> {
    pub value: K::Value,
    ages: BTreeMap<Stamp, Duration>,
    next_token: u64,
}

impl<K: Kind> Register<K> {
    pub fn new(value: K::Value) -> Self {
        Self { value, ages: BTreeMap::new(), next_token: NOW }
    }

    /// The register with the value that a change made under token 5.
    pub fn after(change: &K::Change) -> Self {
        let mut register = Self { next_token: 5, ..Self::new(K::Value::default()) };
        register.apply(change);
        Self::new(register.value)
    }

    /// The register a day later if the text of its value has a `!`.
    pub fn aged_as(mut self, text: &str) -> Self {
        self.wait(Duration::from_secs(if text.contains('!') { 86_400 } else { 0 }));
        self
    }

    pub fn wait(&mut self, time: Duration) {
        let age = |stamp| self.ages.get(&stamp).copied().unwrap_or_default() + time;
        self.ages = K::stamps(&self.value).into_iter().map(|(stamp, _)| (stamp, age(stamp))).collect();
    }

    pub fn ages(&self) -> Ages {
        let answer: Vec<_> = self.ages.clone().into_iter().collect();
        Ages::of(ClusterSize::new(3).expect("a size"), vec![answer.clone(), answer], 0)
    }

    /// Also checks that the nodes would give the new value back as it is.
    pub fn apply(&mut self, change: &K::Change) -> K::Answer {
        let ballot = ballot(self.next_token);
        self.next_token += 1;
        match K::apply(change, &self.value, &Attempt::new(ballot, &self.ages())) {
            Verdict::Unchanged(answer) => answer,
            Verdict::Changed(new, answer) => {
                assert_ne!(new, self.value, "the verdict is Changed, but the value is the same");
                let decoded = K::decode(&record_of::<K>(ballot, &new));
                assert_eq!(decoded.as_ref(), Ok(&new), "changed by encoding and decoding");
                self.value = new;
                self.wait(Duration::ZERO);
                answer
            }
        }
    }

    /// Applies the changes of a row. Returns the new value as text, and the last answer.
    pub fn run(
        &mut self,
        changes: &str,
        parse: impl Fn(&[&str]) -> K::Change,
        show: impl Fn(&K::Value) -> Vec<String>,
    ) -> (String, K::Answer) {
        let old = self.value.clone();
        let changes = changes.split(',').map(|change| parse(&change.split_whitespace().collect::<Vec<_>>()));
        let answer = changes.map(|change| self.apply(&change)).collect::<Vec<_>>().pop().expect("a change");
        let text = match show(&self.value) {
            _ if self.value == old => "same".to_owned(),
            words if words.is_empty() => "-".to_owned(),
            words => words.join(" "),
        };
        (text, answer)
    }
}

/// Checks the bytes of a value, in both directions. Clusters have stored them, so they must not change.
#[track_caller]
pub fn assert_stored<K: Kind>(name: &str, value: &K::Value, hex: &str) {
    let record = record_of::<K>(ballot(NOW), value);
    let found: String = record.value.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(found, hex.replace(' ', ""), "the bytes of {name}");
    assert_eq!(K::decode(&record).as_ref(), Ok(value), "{name}, decoded");
}

/// Says whether a record with one stamp and these bytes is `read` or `refused`.
pub fn decoding<K: Kind>([hex]: [&str; 1]) -> String {
    let record = Record {
        value: bytes(hex),
        ages: vec![(stamp(5), Duration::ZERO)],
        ..record_of::<K>(ballot(NOW), &K::Value::default())
    };
    if K::decode(&record).is_ok() { "read" } else { "refused" }.to_owned()
}

pub fn bytes(hex: &str) -> Bytes {
    let hex = hex.replace(' ', "");
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
    (0..hex.len()).step_by(2).map(byte).collect()
}

pub fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is no number"))
}

pub fn seconds(text: &str) -> Duration {
    Duration::from_secs(number(text))
}

pub fn token(number: u64) -> Token {
    Token::new(number).expect("a small number")
}

fn ballot(number: u64) -> Ballot {
    Ballot { token: token(number), proposer: ProposerId(1) }
}

pub fn stamp(number: u64) -> Stamp {
    Stamp { ballot: ballot(number), ordinal: 0 }
}

/// `*5` for a timer of 5 s that a change of the row has started; nothing for an older one.
pub fn started(stamp: Stamp, length: Duration) -> String {
    if stamp.ballot.token >= token(NOW) { format!("*{}", length.as_secs_f64()) } else { String::new() }
}

pub fn ticket(word: &str) -> Ticket {
    let (plan, step) = word[1..].split_once('.').unwrap_or((&word[1..], "0"));
    match &word[..1] {
        "t" => Ticket { plan: number(plan).into(), step: number(step) as u8 },
        "c" => Ticket::commit(number(plan).into()),
        _ => panic!("{word:?} is no ticket"),
    }
}

pub fn ticket_text(ticket: &Ticket) -> String {
    match ticket.step {
        _ if ticket.is_commit() => format!("c{}", ticket.plan),
        0 => format!("t{}", ticket.plan),
        step => format!("t{}.{step}", ticket.plan),
    }
}
