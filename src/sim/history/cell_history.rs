//! The recorded calls for cells. [`judge`] checks that they can be put in one order.

use super::cell::{CellCall, CellModel, CellReply, CellRequest};
use super::linearizable::{CheckResult, Timed, check, first_unexplained};
use super::{CallHistory, JudgedCalls, Outcome, RecordedCalls};

/// Recorded calls of a run, by cell.
pub type CellHistory = CallHistory<CellRequest, CellReply>;

/// Checks that the calls of every cell can be put in one order (see [`super::linearizable`]). For
/// each cell the model is asked at most `steps_max` times.
///
/// # Errors
/// The calls of the first cell without an order, and the first answer that can't be explained.
pub fn judge(history: &CellHistory, steps_max: u64) -> Result<JudgedCalls, String> {
    let mut judged = JudgedCalls::default();
    for (key, calls) in history.keys() {
        calls.0.iter().for_each(|call| judged.count(&call.outcome));
        // `numbers` maps the checker's calls to indexes in the history.
        let (numbers, timed) = timed(calls);
        match check(&CellModel, &timed, steps_max) {
            CheckResult::Linearizable { steps, .. } => judged.steps += steps,
            CheckResult::Undecided { steps } => {
                judged.steps += steps;
                judged.undecided.push(key.to_owned());
            }
            CheckResult::Violated { order, state, .. } => {
                let order: Vec<usize> = order.into_iter().map(|at| numbers[at]).collect();
                let first = first_unexplained(&CellModel, &timed, steps_max).map(|at| numbers[at]);
                return Err(calls.unexplained(&format!("the cell {key}"), &order, &state, first));
            }
        }
    }
    Ok(judged)
}

/// Converts calls to the checker's form, and returns the index of each in the history. Calls
/// without effect and reads without an answer are left out.
pub fn timed(calls: &RecordedCalls<CellRequest, CellReply>) -> (Vec<usize>, Vec<Timed<'_, CellCall>>) {
    let seen = calls.0.iter().enumerate().filter_map(|(number, call)| {
        let ended = match &call.outcome {
            Outcome::NotApplied(_) => return None,
            Outcome::Answered(_) => call.ended,
            Outcome::UnderWay | Outcome::Unknown(_) if call.asked == CellRequest::Read => return None,
            Outcome::UnderWay | Outcome::Unknown(_) => None,
        };
        Some((number, Timed { call, began: call.began, ended }))
    });
    seen.unzip()
}
