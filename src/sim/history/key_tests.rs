//! Which histories the model of a key allows. Each case is a list of calls and whether an order
//! explains it:
//!
//! ```text
//! (vec![done(0, set("1"), 5), get(10, 15, Some(entry("1", 5, false)))], true),
//! ```
//!
//! A set of "1" at 0 ms created version 5, and a read from 10 to 15 ms returned it: allowed.

use super::*;
use crate::history::linearizable::{CheckResult, Timed, check};

fn at(ms: u64) -> Moment {
    Moment::from_start(Duration::from_millis(ms))
}

fn token(number: u64) -> Token {
    Token::new(number).unwrap()
}

fn set_if(data: &'static str, ttl_ms: Option<u64>, precondition: Precondition) -> Write {
    Write::Set { data: data.into(), ttl: ttl_ms.map(Duration::from_millis), precondition }
}

fn set(data: &'static str) -> Write {
    set_if(data, None, Precondition::None)
}

fn set_for(data: &'static str, ttl_ms: u64) -> Write {
    set_if(data, Some(ttl_ms), Precondition::None)
}

fn fenced(write: Write, number: u64) -> Mutation {
    let fence = Fence { lock: LockName::parse("f").unwrap(), token: token(number) };
    Mutation { fence: Some(fence), ..write.into() }
}

fn entry(data: &'static str, version: u64, expires: bool) -> Entry {
    Entry { data: data.into(), version: token(version), remaining: expires.then_some(Duration::ZERO) }
}

/// A call from `start` to `end`, in milliseconds. Without an answer its outcome is open.
fn call(start: u64, end: u64, asked: KeyRequest, reply: Option<KeyReply>) -> KeyOperation {
    KeyOperation { asked, start: at(start), end: Some(at(end)), reply }
}

fn get(start: u64, end: u64, reply: Option<Entry>) -> KeyOperation {
    call(start, end, KeyRequest::Get, Some(KeyReply::Seen(reply)))
}

fn write(start: u64, mutation: impl Into<Mutation>, result: WriteResult) -> KeyOperation {
    let reply = Written { result, previous: None, repeated: false };
    call(start, start + 5, KeyRequest::Write(mutation.into()), Some(KeyReply::Written(reply)))
}

/// A set that was answered.
fn done(start: u64, mutation: impl Into<Mutation>, version: u64) -> KeyOperation {
    let mutation = mutation.into();
    let Write::Set { ttl, .. } = mutation.write else { panic!("a set") };
    write(start, mutation, WriteResult::Set { version: token(version), ttl })
}

fn lost(start: u64, mutation: impl Into<Mutation>) -> KeyOperation {
    call(start, start + 5, KeyRequest::Write(mutation.into()), None)
}

fn refused(start: u64, mutation: impl Into<Mutation>, refused: WriteRefusal) -> KeyOperation {
    call(start, start + 5, KeyRequest::Write(mutation.into()), Some(KeyReply::Refused(refused)))
}

fn deleted(start: u64, version: Option<u64>) -> KeyOperation {
    write(start, Write::Delete { version: None }, WriteResult::Deleted { version: version.map(token) })
}

fn counted(start: u64, number: i64, version: u64) -> KeyOperation {
    let add = Write::Increment { delta: 1, initial: 10, ttl: None };
    write(start, add, WriteResult::Counted { number, version: token(version) })
}

fn touched(start: u64, ttl_ms: Option<u64>, version: Option<u64>) -> KeyOperation {
    let ttl = ttl_ms.map(Duration::from_millis);
    write(start, Write::Touch { ttl }, WriteResult::Touched { version: version.map(token), ttl })
}

fn is_explained(operations: &[KeyOperation]) -> bool {
    let place = |moment: Moment| moment.since(Moment::ZERO).as_millis() as u64;
    let timed: Vec<_> = operations
        .iter()
        .map(|call| Timed {
            call,
            began: place(call.start),
            ended: call.reply.as_ref().and(call.end).map(place),
        })
        .collect();
    matches!(check(&KeyModel, &timed, 10_000), CheckResult::Linearizable { .. })
}

fn judge(cases: Vec<(Vec<KeyOperation>, bool)>) {
    for (operations, expected) in cases {
        assert_eq!(is_explained(&operations), expected, "{operations:#?}");
    }
}

#[test]
fn reads_return_the_last_write() {
    let add = || Write::Increment { delta: 1, initial: 10, ttl: None };
    judge(vec![
        (vec![get(0, 5, None)], true),
        (vec![done(0, set("1"), 5), get(10, 15, Some(entry("1", 5, false)))], true),
        (vec![done(0, set("1"), 5), get(10, 15, Some(entry("1", 6, false)))], false),
        (vec![done(0, set("1"), 5), get(10, 15, Some(entry("2", 5, false)))], false),
        (vec![done(0, set("1"), 5), get(10, 15, Some(entry("1", 5, true)))], false),
        (vec![done(0, set("1"), 5), get(10, 15, None)], false),
        (vec![done(0, set("1"), 5), counted(10, 2, 6)], true),
        (vec![done(0, set("1"), 5), counted(10, 3, 6)], false),
        (vec![counted(0, 11, 5)], true),
        (vec![done(0, set("a"), 5), refused(10, add(), WriteRefusal::NotAnInteger)], true),
        (vec![done(0, set("1"), 5), refused(10, add(), WriteRefusal::NotAnInteger)], false),
        (vec![done(0, set("1"), 5), deleted(10, Some(6)), get(20, 25, None)], true),
        (vec![done(0, set("1"), 5), deleted(10, None)], false),
        (vec![deleted(10, None)], true),
        (vec![deleted(10, Some(6))], false),
        (vec![done(0, set("1"), 5), touched(10, None, Some(5))], true),
        (vec![done(0, set("1"), 5), touched(10, None, Some(6))], false),
        (vec![touched(10, None, None)], true),
    ]);
}

#[test]
fn versions_grow_over_unanswered_writes() {
    judge(vec![
        (vec![done(0, set("1"), 5), done(10, set("2"), 6)], true),
        (vec![done(0, set("1"), 5), done(10, set("2"), 5)], false),
        (vec![done(0, set("1"), 5), done(10, set("2"), 4)], false),
        (vec![done(0, set("1"), 5), deleted(10, Some(6)), done(20, set("2"), 6)], false),
        (vec![done(0, set("1"), 5), lost(10, set("2")), get(20, 25, Some(entry("2", 6, false)))], true),
        (vec![done(0, set("1"), 5), lost(10, set("2")), get(20, 25, Some(entry("2", 5, false)))], false),
        (
            vec![
                lost(10, set("2")),
                get(20, 25, Some(entry("2", 6, false))),
                get(30, 35, Some(entry("2", 7, false))),
            ],
            false,
        ),
        (
            vec![
                done(0, set("1"), 5),
                lost(10, set("2")),
                refused(
                    20,
                    set_if("3", None, Precondition::Absent),
                    WriteRefusal::Precondition(Some(token(7))),
                ),
                get(30, 35, Some(entry("2", 7, false))),
            ],
            true,
        ),
    ]);
}

#[test]
fn preconditions_are_checked() {
    use Precondition::{Absent, Present, Version};
    let refuses = |precondition, version: Option<u64>| {
        refused(10, set_if("2", None, precondition), WriteRefusal::Precondition(version.map(token)))
    };
    let does = |precondition| done(10, set_if("2", None, precondition), 6);
    let one = || done(0, set("1"), 5);
    judge(vec![
        (vec![one(), refuses(Absent, Some(5))], true),
        (vec![one(), refuses(Absent, Some(4))], false),
        (vec![one(), refuses(Absent, None)], false),
        (vec![refuses(Absent, None)], false),
        (vec![does(Absent)], true),
        (vec![one(), does(Absent)], false),
        (vec![does(Present)], false),
        (vec![refuses(Present, None)], true),
        (vec![one(), does(Present)], true),
        (vec![one(), does(Version(token(5)))], true),
        (vec![one(), does(Version(token(4)))], false),
        (vec![one(), refuses(Version(token(4)), Some(5))], true),
    ]);
}

#[test]
fn values_expire_after_their_ttl_and_stay_gone() {
    let seven = || done(0, set_for("7", 100), 5);
    let shown = || Some(entry("7", 5, true));
    judge(vec![
        (vec![seven(), get(90, 95, shown())], true),
        (vec![seven(), get(200, 205, shown())], true),
        (vec![seven(), get(90, 95, None)], false),
        (vec![seven(), get(90, 101, None)], true),
        (vec![seven(), get(200, 205, None), get(210, 215, shown())], false),
        (vec![seven(), get(200, 205, Some(entry("7", 5, false)))], false),
        // An increment keeps the time of a value that has not expired. After expiry it starts from
        // `initial`.
        (vec![seven(), counted(50, 8, 6), get(60, 65, Some(entry("8", 6, true)))], true),
        (vec![seven(), counted(50, 11, 6)], false),
        (vec![seven(), counted(150, 11, 6), get(160, 165, Some(entry("11", 6, false)))], true),
        (vec![seven(), touched(50, Some(100), Some(5)), get(120, 125, None)], false),
        (vec![seven(), touched(50, Some(100), Some(5)), get(160, 165, None)], true),
        (vec![seven(), touched(50, None, Some(5)), get(160, 165, None)], false),
        (vec![seven(), lost(50, Write::Touch { ttl: None }), get(160, 165, None)], true),
        (
            vec![seven(), lost(50, Write::Touch { ttl: None }), get(160, 165, Some(entry("7", 5, false)))],
            true,
        ),
    ]);
}

#[test]
fn only_lower_fencing_tokens_are_refused() {
    let refuses = |start, number, highest| {
        refused(start, fenced(set("2"), number), WriteRefusal::Fenced(token(highest)))
    };
    judge(vec![
        (vec![done(0, fenced(set("1"), 6), 5), refuses(10, 5, 6)], true),
        (vec![done(0, fenced(set("1"), 6), 5), refuses(10, 5, 7)], false),
        (vec![done(0, fenced(set("1"), 6), 5), done(10, fenced(set("2"), 5), 6)], false),
        (vec![done(0, fenced(set("1"), 6), 5), done(10, fenced(set("2"), 6), 6)], true),
        (vec![done(0, fenced(set("1"), 6), 5), refuses(10, 6, 6)], false),
        (vec![done(0, fenced(set("1"), 6), 5), done(10, set("2"), 6)], true),
        (vec![done(0, fenced(set("1"), 6), 5), deleted(10, Some(6)), refuses(20, 5, 6)], true),
        (vec![lost(0, fenced(set("1"), 6)), refuses(10, 5, 6)], true),
        (vec![refuses(10, 5, 6)], false),
    ]);
}

#[test]
fn previous_value_is_returned_on_request() {
    let asked = Mutation { previous: true, ..set("2").into() };
    let reply = |previous| {
        let result = WriteResult::Set { version: token(6), ttl: None };
        let reply = KeyReply::Written(Written { result, previous, repeated: false });
        call(10, 15, KeyRequest::Write(asked.clone()), Some(reply))
    };
    judge(vec![
        (vec![done(0, set("1"), 5), reply(Some(entry("1", 5, false)))], true),
        (vec![done(0, set("1"), 5), reply(Some(entry("1", 4, false)))], false),
        (vec![done(0, set("1"), 5), reply(None)], false),
        (vec![reply(None)], true),
    ]);
}
