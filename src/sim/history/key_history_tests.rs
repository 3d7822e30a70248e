//! How the repeats of one request become one operation.

use std::time::Duration;

use majorityd_engine::kv::change::WriteRefusal;
use majorityd_engine::kv::{Write, WriteResult};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::token::Token;

use super::*;

fn token(number: u64) -> Token {
    Token::new(number).unwrap()
}

/// A call that began and ended at these places in the order of events.
fn send(began: u64, ended: u64, outcome: Outcome<KeyReply>) -> KeyCall {
    let write = Write::Increment { delta: 1, initial: 0, ttl: None };
    let asked = KeyRequest::Write(Mutation { request: Some(RequestId(1, 1)), ..write.into() });
    let at = |place| Moment::from_start(Duration::from_millis(place));
    let (start, end) = (at(began), Some(at(ended)));
    RecordedCall { client: 1, asked, start, end, began, ended: Some(ended), outcome }
}

fn reply(number: i64, repeated: bool) -> Outcome<KeyReply> {
    let result = WriteResult::Counted { number, version: token(5) };
    Outcome::Answered(KeyReply::Written(majorityd_engine::kv::Written { result, previous: None, repeated }))
}

fn lost() -> Outcome<KeyReply> {
    Outcome::Unknown(String::new())
}

fn refused() -> Outcome<KeyReply> {
    Outcome::Answered(KeyReply::Refused(WriteRefusal::NotAnInteger))
}

fn nothing() -> Outcome<KeyReply> {
    Outcome::NotApplied(String::new())
}

#[test]
fn repeats_of_a_request_are_one_operation() {
    // Calls, and the expected operations: index, start and end.
    for (sends, expected) in [
        (vec![send(1, 2, lost()), send(3, 4, reply(1, false))], vec![(1, 3, Some(4))]),
        (vec![send(1, 2, lost()), send(3, 4, reply(1, true))], vec![(1, 1, Some(4))]),
        (vec![send(1, 2, reply(1, false)), send(3, 4, reply(1, true))], vec![(0, 1, Some(2))]),
        (vec![send(1, 9, reply(1, true)), send(2, 4, reply(1, true))], vec![(1, 1, Some(4))]),
        (vec![send(1, 2, lost()), send(3, 4, lost())], vec![(0, 1, None)]),
        (vec![send(1, 2, lost()), send(3, 4, nothing())], vec![(0, 1, None)]),
        (vec![send(1, 2, nothing()), send(3, 4, nothing())], vec![]),
        // The second call was refused, so the request was not yet done at that time.
        (vec![send(1, 2, lost()), send(3, 4, refused())], vec![(1, 3, Some(4)), (0, 3, None)]),
        (
            vec![send(1, 2, lost()), send(3, 4, refused()), send(5, 6, reply(1, true))],
            vec![(1, 3, Some(4)), (2, 3, Some(6))],
        ),
    ] {
        let found = operations(&RecordedCalls(sends.clone())).expect("nothing contradicts");
        let found: Vec<_> = found.iter().map(|seen| (seen.number, seen.began, seen.ended)).collect();
        assert_eq!(found, expected, "{}", RecordedCalls(sends));
    }
}

#[test]
fn contradicting_answers_are_found() {
    for sends in [
        vec![send(1, 2, reply(1, false)), send(3, 4, reply(2, true))],
        vec![send(1, 3, reply(1, false)), send(2, 4, reply(1, false))],
        vec![send(1, 2, reply(1, true)), send(3, 4, reply(1, false))],
        vec![send(1, 2, reply(1, false)), send(3, 4, refused())],
    ] {
        assert!(operations(&RecordedCalls(sends.clone())).is_err(), "{}", RecordedCalls(sends));
    }
}
