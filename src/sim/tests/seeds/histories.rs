//! Compares the linearizability checker with an independent one, on histories of the simulation.

use super::plain_run;
use crate::history::cell::{CellCall, CellModel, CellReply, CellState};
use crate::history::cell_history::{judge, timed};
use crate::history::key::KeyReply;
use crate::history::key_history;
use crate::history::linearizable::{CheckResult, Model, Timed, check};
use crate::history::{JudgedCalls, Outcome, RecordedCalls};
use crate::judge::CELL_STEPS_MAX as STEPS_MAX;
use crate::random::Random;
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History as Actions};
use todc_utils::specifications::Specification;

/// Size of the part of a history that the other checker gets.
const WGL_CALLS: usize = 40;
const WGL_OPEN: usize = 6;

#[test]
fn cell_histories_are_decided_and_cover_all_outcomes() {
    let mut answered = 0;
    let mut unknown = 0;
    let mut not_applied = 0;
    let mut undecided = 0;
    for seed in 1..=10 {
        let judged = judge(&plain_run(seed).cells, STEPS_MAX).expect("an order");
        answered += judged.answered;
        unknown += judged.unknown;
        not_applied += judged.not_applied;
        undecided += judged.undecided.len();
    }
    println!("{answered} answered, {not_applied} not applied, {unknown} unknown, {undecided} undecided");
    assert!(answered > 500 && unknown > 10 && not_applied > 10);
    // An undecided history proves nothing, so there may be few.
    assert!(undecided <= 1);
}

#[test]
fn key_histories_are_decided_and_include_repeats() {
    let mut all = JudgedCalls::default();
    let mut undecided = 0;
    let mut repeated = 0;
    let mut refused = 0;
    for seed in 1..=20 {
        let report = plain_run(seed);
        let history = &report.keys;
        let judged = key_history::judge(history, STEPS_MAX).expect("an order");
        all.answered += judged.answered;
        all.unknown += judged.unknown;
        all.not_applied += judged.not_applied;
        undecided += judged.undecided.len();
        for call in history.keys().flat_map(|(_, calls)| &calls.0) {
            match &call.outcome {
                Outcome::Answered(KeyReply::Written(written)) => repeated += usize::from(written.repeated),
                Outcome::Answered(KeyReply::Refused(_)) => refused += 1,
                _ => {}
            }
        }
    }
    let JudgedCalls { answered, unknown, not_applied, .. } = all;
    println!("{answered} answered, {not_applied} not applied, {unknown} unknown, {undecided} undecided");
    println!("{repeated} repeated, {refused} refused");
    assert!(answered > 500 && unknown > 10 && not_applied > 10 && repeated > 50 && refused > 50);
    assert!(undecided <= 1);
}

/// A cell for the other checker. That checker needs a single result for each call, so its state is
/// the set of all possible states.
struct WglCell;

#[derive(Clone, Debug)]
struct WglCall {
    call: CellCall,
    open: bool,
}

impl Specification for WglCell {
    type State = Vec<CellState>;
    type Operation = WglCall;

    fn init() -> Vec<CellState> {
        vec![CellModel.initial()]
    }

    fn apply(wgl_call: &WglCall, states: &Vec<CellState>) -> (bool, Vec<CellState>) {
        let mut after: Vec<CellState> = Vec::new();
        for state in states.iter().flat_map(|state| CellModel.step(state, &wgl_call.call, wgl_call.open)) {
            if !after.contains(&state) {
                after.push(state);
            }
        }
        (!after.is_empty(), after)
    }
}

/// The other checker has no open calls. Here each change is possible in every state, so an open
/// call that never took effect can as well have been the last of all. So it ends at the very end,
/// with any answer.
fn has_order_by_wgl_checker(calls: &[Timed<'_, CellCall>]) -> bool {
    let mut events = Vec::new();
    for (number, timed) in calls.iter().enumerate() {
        let wgl_call = WglCall { call: timed.call.clone(), open: timed.ended.is_none() };
        events.push((timed.began, number, Action::Call(wgl_call.clone())));
        events.push((timed.ended.unwrap_or(u64::MAX), number, Action::Response(wgl_call)));
    }
    events.sort_by_key(|(place, number, _)| (*place, *number));
    let actions = events.into_iter().map(|(_, number, action)| (number, action)).collect();
    WGLChecker::<WglCell>::is_linearizable(Actions::from_actions(actions))
}

#[test]
fn checker_agrees_with_wgl_checker() {
    let mut compared = 0;
    let mut refused = 0;
    let mut random = Random::new(1);
    // Only about half of the runs have cells.
    for seed in 1..=40 {
        let history = &plain_run(seed).cells;
        for (_, calls) in history.keys() {
            // The other checker is slower, so it gets only the start of each history. Calls that
            // end later are open there.
            let until = calls.0.get(WGL_CALLS).map_or(u64::MAX, |call| call.began);
            let begins = |call: &&CellCall| call.began < until;
            let mut calls = RecordedCalls(calls.0.iter().filter(begins).cloned().collect::<Vec<_>>());
            for spoilt in [false, true] {
                let at = random.below(calls.0.len() as u64) as usize;
                if spoilt && let Outcome::Answered(CellReply::Change(answer)) = &mut calls.0[at].outcome {
                    answer.old = answer.old.map(|number| number + 1);
                }
                let (_, mut timed) = timed(&calls);
                timed.iter_mut().for_each(|timed| timed.ended = timed.ended.filter(|end| *end < until));
                if timed.iter().filter(|timed| timed.ended.is_none()).count() > WGL_OPEN {
                    continue;
                }
                let ours = match check(&CellModel, &timed, STEPS_MAX) {
                    CheckResult::Linearizable { .. } => true,
                    CheckResult::Violated { .. } => false,
                    CheckResult::Undecided { .. } => panic!("seed {seed}: undecided"),
                };
                assert_eq!(ours, has_order_by_wgl_checker(&timed), "seed {seed}\n{calls}");
                compared += 1;
                refused += usize::from(!ours);
            }
        }
    }
    println!("{compared} histories, {refused} of them without an order");
    assert!(compared > 20 && refused > 5, "{compared} histories, {refused} of them without an order");
}
