//! The recorded calls for keys. [`judge`] checks that they can be put in one order.

use std::collections::BTreeMap;

use majorityd_engine::kv::Mutation;
use majorityd_engine::types::ids::RequestId;

use super::key::{KeyModel, KeyOperation, KeyReply, KeyRequest};
use super::linearizable::{CheckResult, Timed, check, first_unexplained};
use super::{CallHistory, JudgedCalls, Outcome, RecordedCall, RecordedCalls};

/// Recorded calls of a run, by key.
pub type KeyHistory = CallHistory<KeyRequest, KeyReply>;

/// A recorded call for a key.
pub type KeyCall = RecordedCall<KeyRequest, KeyReply>;

/// Checks that the calls of every key can be put in one order (see [`super::linearizable`]). For
/// each key the model is asked at most `steps_max` times.
///
/// # Errors
/// The calls of the first key without an order and the first answer that can't be explained, or
/// answers to one request that contradict each other.
pub fn judge(history: &KeyHistory, steps_max: u64) -> Result<JudgedCalls, String> {
    let mut judged = JudgedCalls::default();
    for (key, calls) in history.keys() {
        calls.0.iter().for_each(|call| judged.count(&call.outcome));
        let operations = operations(calls).map_err(|message| format!("{key}: {message}\n{calls}"))?;
        let timed = timed(&operations);
        match check(&KeyModel, &timed, steps_max) {
            CheckResult::Linearizable { steps, .. } => judged.steps += steps,
            CheckResult::Undecided { steps } => {
                judged.steps += steps;
                judged.undecided.push(key.to_owned());
            }
            CheckResult::Violated { order, state, .. } => {
                let order: Vec<usize> = order.into_iter().map(|at| operations[at].number).collect();
                let first = first_unexplained(&KeyModel, &timed, steps_max).map(|at| operations[at].number);
                return Err(calls.unexplained(&format!("the key {key}"), &order, &state, first));
            }
        }
    }
    Ok(judged)
}

/// An operation as the checker needs it.
#[derive(Clone, Debug)]
pub struct TimedOperation {
    /// Index of the call in the history; for repeated requests, of one of the calls.
    pub number: usize,
    /// The operation.
    pub operation: KeyOperation,
    began: u64,
    ended: Option<u64>,
}

/// Converts operations to the checker's form.
pub fn timed(operations: &[TimedOperation]) -> Vec<Timed<'_, KeyOperation>> {
    operations
        .iter()
        .map(|seen| Timed { call: &seen.operation, began: seen.began, ended: seen.ended })
        .collect()
}

/// Turns calls into operations. Calls without effect and reads without an answer are left out. All
/// repeats of one request are one operation. Each repeat that was refused is an operation of its
/// own, which must have found the request not done.
///
/// # Errors
/// Answers to one request that contradict each other.
pub fn operations(calls: &RecordedCalls<KeyRequest, KeyReply>) -> Result<Vec<TimedOperation>, String> {
    let mut operations = Vec::new();
    let mut requests: BTreeMap<RequestId, Vec<usize>> = BTreeMap::new();
    for (number, call) in calls.0.iter().enumerate() {
        match (&call.asked, &call.outcome) {
            (_, Outcome::NotApplied(_)) | (KeyRequest::Get, Outcome::UnderWay | Outcome::Unknown(_)) => {}
            (KeyRequest::Write(Mutation { request: Some(id), .. }), _) => {
                requests.entry(*id).or_default().push(number);
            }
            _ => operations.push(alone(calls, number)),
        }
    }
    for (id, sends) in requests {
        together(calls, &sends, &mut operations).map_err(|message| format!("request {id:?}: {message}"))?;
    }
    Ok(operations)
}

fn alone(calls: &RecordedCalls<KeyRequest, KeyReply>, number: usize) -> TimedOperation {
    let call = &calls.0[number];
    let reply = answer_of(&call.outcome).cloned();
    let ended = call.ended.filter(|_| reply.is_some());
    let operation = KeyOperation { asked: call.asked.clone(), start: call.start, end: call.end, reply };
    TimedOperation { number, operation, began: call.began, ended }
}

/// Combines the repeats of one request. At most one of them did the write; the others must report
/// the same effect.
fn together(
    calls: &RecordedCalls<KeyRequest, KeyReply>,
    sends: &[usize],
    operations: &mut Vec<TimedOperation>,
) -> Result<(), String> {
    let mut refused = Vec::new();
    let mut written = Vec::new();
    let mut open = Vec::new();
    for number in sends {
        match &calls.0[*number].outcome {
            Outcome::Answered(KeyReply::Written(reply)) => written.push((*number, reply)),
            Outcome::Answered(_) => refused.push(*number),
            Outcome::UnderWay | Outcome::Unknown(_) => open.push(*number),
            Outcome::NotApplied(_) => {}
        }
    }
    operations.extend(refused.iter().map(|number| alone(calls, *number)));
    let first_end = written.iter().filter_map(|(number, _)| calls.0[*number].ended).min();
    if let Some((number, reply)) = written.first() {
        if let Some((other, _)) = written.iter().find(|(_, other)| other.result != reply.result) {
            return Err(format!("calls {number} and {other} report different effects"));
        }
        let after_the_end = |other: &&usize| first_end.is_some_and(|end| calls.0[**other].began > end);
        if let Some(other) = refused.iter().find(after_the_end) {
            return Err(format!("call {other} was refused after the request had been done"));
        }
        let fresh = written.iter().filter(|(_, reply)| !reply.repeated).map(|(number, _)| number);
        if let Some(other) = fresh.clone().find(after_the_end) {
            return Err(format!("call {other} did the request after it had been done"));
        }
        if let [one, other, ..] = fresh.collect::<Vec<_>>()[..] {
            return Err(format!("calls {one} and {other} both did the request"));
        }
    }
    if let Some((number, _)) = written.iter().find(|(_, reply)| !reply.repeated) {
        operations.push(alone(calls, *number));
        return Ok(());
    }
    // No answer says "I did it". A repeat that was refused found the request not done, so the write
    // took effect after that call began.
    let until = first_end.unwrap_or(u64::MAX);
    let may_have = written.iter().map(|(number, _)| number).chain(&open);
    let earliest =
        may_have.filter(|number| calls.0[**number].began < until).min_by_key(|n| calls.0[**n].began);
    let Some(earliest) = earliest else { return Ok(()) };
    let after = refused.iter().filter(|number| calls.0[**number].began < until);
    let from = after.chain([earliest]).max_by_key(|number| calls.0[**number].began).expect("one at least");
    let last = written.iter().min_by_key(|(number, _)| calls.0[*number].ended);
    let reply = last.map(|(_, reply)| KeyReply::Written((*reply).clone()));
    let operation = KeyOperation {
        asked: calls.0[*earliest].asked.clone(),
        start: calls.0[*from].start,
        end: last.and_then(|(number, _)| calls.0[*number].end),
        reply,
    };
    let number = last.map_or(*earliest, |(number, _)| *number);
    operations.push(TimedOperation { number, operation, began: calls.0[*from].began, ended: first_end });
    Ok(())
}

/// The reply, if there was one.
pub fn answer_of(outcome: &Outcome<KeyReply>) -> Option<&KeyReply> {
    match outcome {
        Outcome::Answered(reply) => Some(reply),
        Outcome::UnderWay | Outcome::NotApplied(_) | Outcome::Unknown(_) => None,
    }
}

#[cfg(test)]
#[path = "key_history_tests.rs"]
mod tests;
