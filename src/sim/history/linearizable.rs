//! [`check`]: whether calls that overlapped can be put in one order that explains every answer.
//!
//! Linearizability (Herlihy and Wing 1990): each call takes effect at one moment between its start
//! and its end. The check is the search of Wing and Gong (1993) with the cache of Lowe (2017): take
//! a call that may come next, see whether the model allows its answer, and go on from there. Never
//! search twice from a point where the same calls were done and left the same state. porcupine
//! (github.com/anishathalye/porcupine) has shown how well this works in practice.
//!
//! Unlike porcupine, this search supports *open* calls. An open call has no answer: it took effect
//! at some moment after its start, or never. Ten of them make a thousand possible sets, so the
//! search avoids them where it can:
//!
//! - Open calls are tried after those with an answer, and at first only a few in a row. Usually
//!   none or one late write lies between two answers. Only the last pass has no such limit, so only
//!   it can prove that there is no order.
//! - An open call that changes nothing is skipped.
//! - If the same answered calls have already led to the same state with a subset of these open
//!   calls, the search does not continue from here: the earlier way has more open calls left, and
//!   can do the same.
//! - Of two equal open calls, the earlier is used first.
//!
//! If the search runs out of steps, the result is [`CheckResult::Undecided`].

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

/// The sequential behaviour of the object that the calls use.
pub trait Model {
    /// State of the object.
    type State: Clone + Debug + Eq + Hash;
    /// A call with its answer.
    type Call;

    /// The state before the first call.
    fn initial(&self) -> Self::State;

    /// All states that the call can lead to if it takes effect in `state`; none if its answer
    /// contradicts `state`. The answer of an `open` call does not matter.
    fn step(&self, state: &Self::State, call: &Self::Call, open: bool) -> Vec<Self::State>;

    /// Whether two open calls have the same effect, whenever they take effect. `false` is always
    /// correct, but slower.
    fn are_alike(&self, one: &Self::Call, other: &Self::Call) -> bool;
}

/// A call with its start and end, as places in the order of all starts and ends. All places are
/// different.
#[derive(Debug)]
pub struct Timed<'a, C> {
    /// The call.
    pub call: &'a C,
    /// Place of its start.
    pub began: u64,
    /// Place of its end; `None` for an open call.
    pub ended: Option<u64>,
}

impl<C> Clone for Timed<'_, C> {
    fn clone(&self) -> Self {
        Self { call: self.call, began: self.began, ended: self.ended }
    }
}

/// Result of [`check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult<S> {
    /// There is an order.
    Linearizable {
        /// The order, as indexes of the calls. Open calls that are missing took no effect.
        order: Vec<usize>,
        /// How often the model was asked.
        steps: u64,
    },
    /// There is no order.
    Violated {
        /// The order that explains the most answers.
        order: Vec<usize>,
        /// The state after that order.
        state: S,
        /// How often the model was asked.
        steps: u64,
    },
    /// The search ran out of steps.
    Undecided {
        /// How often the model was asked.
        steps: u64,
    },
}

/// Limits on open calls in a row, one search pass for each. The last pass has no limit.
const OPEN_IN_A_ROW: [usize; 3] = [1, 3, usize::MAX];

/// Searches for an order of the calls. Asks the model at most `steps_max` times.
pub fn check<M: Model>(model: &M, calls: &[Timed<'_, M::Call>], steps_max: u64) -> CheckResult<M::State> {
    let mut search = Search::new(model, calls, steps_max);
    for open_in_a_row in OPEN_IN_A_ROW {
        match search.pass(open_in_a_row) {
            PassResult::Found(order) => return CheckResult::Linearizable { order, steps: search.steps },
            PassResult::OutOfSteps => return CheckResult::Undecided { steps: search.steps },
            PassResult::Exhausted if open_in_a_row >= search.open.len() => break,
            PassResult::Exhausted => {}
        }
    }
    let (order, state) = search.best;
    CheckResult::Violated { order, state, steps: search.steps }
}

/// For a history without an order, returns the first call, by end, whose answer can't be explained:
/// the calls that ended before it have an order, and with it they have none. Returns `None` if the
/// steps were not enough.
pub fn first_unexplained<M: Model>(model: &M, calls: &[Timed<'_, M::Call>], steps_max: u64) -> Option<usize> {
    let mut ends: Vec<(u64, usize)> =
        calls.iter().enumerate().filter_map(|(at, timed)| Some((timed.ended?, at))).collect();
    ends.sort_unstable();
    // If a history has an order, so has each of its beginnings. So a binary search finds the first
    // call.
    let is_explained = |last: u64| {
        let until = calls.iter().filter(|timed| timed.began < last).map(|timed| {
            let ended = timed.ended.filter(|end| *end <= last);
            Timed { ended, ..timed.clone() }
        });
        match check(model, &until.collect::<Vec<_>>(), steps_max) {
            CheckResult::Linearizable { .. } => Some(true),
            CheckResult::Violated { .. } => Some(false),
            CheckResult::Undecided { .. } => None,
        }
    };
    let (mut low, mut high) = (0, ends.len());
    while low < high {
        let middle = low + (high - low) / 2;
        if is_explained(ends[middle].0)? { low = middle + 1 } else { high = middle }
    }
    ends.get(low).map(|(_, at)| *at)
}

/// A set of small numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct BitSet(Vec<u64>);

impl BitSet {
    fn new(end: usize) -> Self {
        Self(vec![0; end.div_ceil(64)])
    }

    fn has(&self, number: usize) -> bool {
        self.0[number / 64] & (1 << (number % 64)) != 0
    }

    fn flip(&mut self, number: usize) {
        self.0[number / 64] ^= 1 << (number % 64);
    }

    fn is_within(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(one, other)| one & !other == 0)
    }
}

/// A call that may come next: an index into [`Search::closed`] or [`Search::open`].
#[derive(Clone, Copy, Debug)]
enum Choice {
    Closed(usize),
    Open(usize),
}

enum PassResult {
    Found(Vec<usize>),
    Exhausted,
    OutOfSteps,
}

/// A node of the search tree.
struct SearchNode<S> {
    state: S,
    /// The call that led here; `None` for the root.
    by: Option<Choice>,
    /// All closed calls before this one are done.
    first: usize,
    /// Number of open calls directly before this node.
    open_in_a_row: usize,
    choices: Vec<Choice>,
    tried: usize,
    /// States that the last tried choice leads to and that have not been searched yet.
    successors: Vec<S>,
}

struct Search<'a, M: Model> {
    model: &'a M,
    calls: &'a [Timed<'a, M::Call>],
    /// Indexes into `calls` of those with an answer, by start.
    closed: Vec<usize>,
    /// Indexes into `calls` of those without an answer, by start.
    open: Vec<usize>,
    /// For each open call, the latest equal open call before it.
    alike: Vec<Option<usize>>,
    steps: u64,
    steps_max: u64,
    best: (Vec<usize>, M::State),
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, calls: &'a [Timed<'a, M::Call>], steps_max: u64) -> Self {
        let mut by_start: Vec<usize> = (0..calls.len()).collect();
        by_start.sort_unstable_by_key(|at| calls[*at].began);
        let (closed, open): (Vec<_>, Vec<_>) =
            by_start.into_iter().partition(|at| calls[*at].ended.is_some());
        let are_alike = |one: usize, other: usize| model.are_alike(calls[one].call, calls[other].call);
        let alike = (0..open.len()).map(|n| (0..n).rev().find(|earlier| are_alike(open[*earlier], open[n])));
        let alike = alike.collect();
        let best = (Vec::new(), model.initial());
        Self { model, calls, closed, open, alike, steps: 0, steps_max, best }
    }

    fn pass(&mut self, open_in_a_row_max: usize) -> PassResult {
        let mut done = BitSet::new(self.closed.len());
        let mut used = BitSet::new(self.open.len());
        // For the closed calls done and the state, the sets of open calls used on the way. Only
        // used for lookups, so the order of the map has no influence.
        let mut seen: HashMap<(BitSet, M::State), Vec<BitSet>> = HashMap::new();
        let mut count = 0;
        let mut best_count = 0;
        let root = self.frame(self.model.initial(), None, 0, 0, open_in_a_row_max, (&done, &used));
        let mut stack = vec![root];
        while let Some(frame) = stack.last_mut() {
            if frame.first == self.closed.len() {
                return PassResult::Found(self.order(&stack));
            }
            let Some((choice, state)) = self.next(frame) else {
                if self.steps >= self.steps_max {
                    return PassResult::OutOfSteps;
                }
                match frame.by {
                    Some(Choice::Closed(number)) => {
                        done.flip(number);
                        count -= 1;
                    }
                    Some(Choice::Open(number)) => used.flip(number),
                    None => {}
                }
                stack.pop();
                continue;
            };
            let mut first = frame.first;
            let mut open_in_a_row = 0;
            match choice {
                Choice::Closed(number) => {
                    done.flip(number);
                    count += 1;
                    while first < self.closed.len() && done.has(first) {
                        first += 1;
                    }
                }
                Choice::Open(number) => {
                    used.flip(number);
                    open_in_a_row = frame.open_in_a_row + 1;
                }
            }
            let ways = seen.entry((done.clone(), state.clone())).or_default();
            if ways.iter().any(|way| way.is_within(&used)) {
                match choice {
                    Choice::Closed(number) => {
                        done.flip(number);
                        count -= 1;
                    }
                    Choice::Open(number) => used.flip(number),
                }
                continue;
            }
            ways.retain(|way| !used.is_within(way));
            ways.push(used.clone());
            let sets = (&done, &used);
            let next = self.frame(state, Some(choice), first, open_in_a_row, open_in_a_row_max, sets);
            stack.push(next);
            if count > best_count {
                best_count = count;
                let state = stack.last().expect("it was pushed a moment ago").state.clone();
                self.best = (self.order(&stack), state);
            }
        }
        PassResult::Exhausted
    }

    /// Creates a node with the calls that may come next: those that began before any call that is
    /// not yet done has ended.
    fn frame(
        &self,
        state: M::State,
        by: Option<Choice>,
        first: usize,
        open_in_a_row: usize,
        open_in_a_row_max: usize,
        (done, used): (&BitSet, &BitSet),
    ) -> SearchNode<M::State> {
        let mut until = u64::MAX;
        let mut next: Vec<(u64, usize)> = Vec::new();
        for number in first..self.closed.len() {
            let timed = &self.calls[self.closed[number]];
            // The calls are sorted by start, so all calls that ended before this start have been
            // seen.
            if timed.began > until {
                break;
            }
            if !done.has(number) {
                let end = timed.ended.expect("closed calls have ended");
                until = until.min(end);
                next.push((end, number));
            }
        }
        next.sort_unstable();
        let mut choices: Vec<Choice> = next.into_iter().map(|(_, number)| Choice::Closed(number)).collect();
        if open_in_a_row < open_in_a_row_max {
            let may_come = |number: &usize| {
                !used.has(*number)
                    && self.calls[self.open[*number]].began < until
                    && self.alike[*number].is_none_or(|earlier| used.has(earlier))
            };
            choices.extend((0..self.open.len()).filter(may_come).map(Choice::Open));
        }
        SearchNode { state, by, first, open_in_a_row, choices, tried: 0, successors: Vec::new() }
    }

    /// The next child of a node; `None` if there is none or no step is left.
    fn next(&mut self, frame: &mut SearchNode<M::State>) -> Option<(Choice, M::State)> {
        loop {
            if let Some(state) = frame.successors.pop() {
                return Some((frame.choices[frame.tried - 1], state));
            }
            let choice = *frame.choices.get(frame.tried)?;
            if self.steps >= self.steps_max {
                return None;
            }
            self.steps += 1;
            frame.tried += 1;
            let call = self.calls[self.place(choice)].call;
            frame.successors = match choice {
                Choice::Closed(_) => self.model.step(&frame.state, call, false),
                Choice::Open(_) => {
                    let mut successors = self.model.step(&frame.state, call, true);
                    successors.retain(|state| *state != frame.state);
                    successors
                }
            };
        }
    }

    fn place(&self, choice: Choice) -> usize {
        match choice {
            Choice::Closed(number) => self.closed[number],
            Choice::Open(number) => self.open[number],
        }
    }

    fn order(&self, stack: &[SearchNode<M::State>]) -> Vec<usize> {
        stack.iter().filter_map(|frame| frame.by).map(|choice| self.place(choice)).collect()
    }
}

#[cfg(test)]
#[path = "linearizable_tests.rs"]
mod tests;
