//! Tests of [`super::change`] and [`super::rules`]: tables of old values, writes and expected
//! results.

use std::time::Duration;

use bytes::Bytes;

use super::change::{KeyAnswer, KeyChange, KeyKind, KeyReading, WriteRefusal};
use super::value::{CompletedRequest, Expiry, KeyValue, Stored, StoredResult};
use super::{Entry, Fence, Mutation, Precondition, Write, WriteResult, Written};
use crate::consensus::register::stored::record_of;
use crate::consensus::register::{Ages, Attempt, Kind, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::types::ids::{LockName, NumberedId, ProposerId, RequestId};
use crate::types::limits;
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token};

/// The token of the attempt under test. The old values were written under lower ones.
const NOW: u64 = 100;

fn token(number: u64) -> Token {
    Token::new(number).expect("a small number")
}

fn ballot(number: u64) -> Ballot {
    Ballot { token: token(number), proposer: ProposerId(1) }
}

fn stamp(number: u64, ordinal: u8) -> Stamp {
    Stamp { ballot: ballot(number), ordinal }
}

/// A value that was written under token 5, as the third write.
fn held(data: &str) -> KeyValue {
    KeyValue {
        stored: Some(Stored { data: Bytes::copy_from_slice(data.as_bytes()), expiry: None }),
        version: token(5),
        writes: 3,
        ..KeyValue::default()
    }
}

/// The same with a TTL of ten seconds.
fn expiring(data: &str) -> KeyValue {
    let expiry = Some(Expiry { stamp: stamp(5, 0), ttl_ms: 10_000 });
    KeyValue { stored: Some(Stored { expiry, ..held(data).stored.expect("held") }), ..held(data) }
}

/// The record of such a key after it was removed under token 6.
fn removed() -> KeyValue {
    KeyValue { stored: None, version: token(6), writes: 4, ..KeyValue::default() }
}

fn request(number: u64) -> RequestId {
    RequestId(7, number)
}

fn fence(lock: &str, number: u64) -> Option<Fence> {
    Some(Fence { lock: LockName::parse(lock).expect("a name"), token: token(number) })
}

fn set(data: &str) -> Write {
    let data = Bytes::copy_from_slice(data.as_bytes());
    Write::Set { data, ttl: None, precondition: Precondition::None }
}

fn set_if(data: &str, precondition: Precondition) -> Write {
    Write::Set { data: Bytes::copy_from_slice(data.as_bytes()), ttl: None, precondition }
}

fn increment(delta: i64) -> Write {
    Write::Increment { delta, initial: 0, ttl: None }
}

/// Applies a change, at this place in its round, to a value whose stamps are `held_s` seconds old.
/// Also returns whether the value changed.
fn apply_at(place: u32, change: &KeyChange, old: &KeyValue, held_s: u64) -> (KeyValue, KeyAnswer, bool) {
    let age: Vec<_> = old.stamps().iter().map(|(stamp, _)| (*stamp, Duration::from_secs(held_s))).collect();
    let ages = Ages::of(ClusterSize::new(3).expect("a size"), vec![age.clone(), age], 0);
    let attempt = Attempt { place, ..Attempt::new(ballot(NOW), &ages) };
    match KeyKind::apply(change, old, &attempt) {
        Verdict::Changed(new, answer) => {
            assert_eq!(
                KeyKind::decode(&record_of::<KeyKind>(attempt.ballot, &new)).as_ref(),
                Ok(&new),
                "changed by encoding and decoding"
            );
            (new, answer, true)
        }
        Verdict::Unchanged(answer) => (old.clone(), answer, false),
    }
}

fn apply(change: impl Into<Mutation>, old: &KeyValue, held_s: u64) -> (KeyValue, KeyAnswer, bool) {
    apply_at(0, &KeyChange::Write(change.into()), old, held_s)
}

fn data_of(value: &KeyValue) -> Option<&str> {
    value.stored.as_ref().map(|stored| std::str::from_utf8(&stored.data).expect("text"))
}

fn result(answer: KeyAnswer) -> Result<WriteResult, WriteRefusal> {
    match answer {
        KeyAnswer::Written(written) => Ok(written.result),
        KeyAnswer::Refused(refused) => Err(refused),
        KeyAnswer::Read(reading) => panic!("a write was expected: {reading:?}"),
        KeyAnswer::Forgotten | KeyAnswer::Needs(_) => panic!("nothing is forgotten here"),
    }
}

#[test]
fn writes_apply_to_the_old_value() {
    let nothing = KeyValue::default();
    let version = Precondition::Version;
    let done = |number| Ok(WriteResult::Set { version: token(number), ttl: None });
    let counted = |number| Ok(WriteResult::Counted { number, version: token(NOW) });
    let deleted = |at: Option<u64>| Ok(WriteResult::Deleted { version: at.map(token) });
    let touched = |at: Option<u64>| Ok(WriteResult::Touched { version: at.map(token), ttl: None });
    let not = |at: Option<u64>| Err(WriteRefusal::Precondition(at.map(token)));
    let delete = |version: Option<u64>| Write::Delete { version: version.map(token) };
    let from = |initial| Write::Increment { delta: 2, initial, ttl: None };
    let max = i64::MAX.to_string();
    // The old value, the write, its result, and the data after it.
    for (old, write, expected, data) in [
        (&nothing, set("x"), done(NOW), Some("x")),
        (&held("a"), set("x"), done(NOW), Some("x")),
        (&held("a"), set("a"), done(NOW), Some("a")),
        (&nothing, set_if("x", Precondition::Absent), done(NOW), Some("x")),
        (&held("a"), set_if("x", Precondition::Absent), not(Some(5)), Some("a")),
        (&removed(), set_if("x", Precondition::Absent), done(NOW), Some("x")),
        (&nothing, set_if("x", Precondition::Present), not(None), None),
        (&removed(), set_if("x", Precondition::Present), not(None), None),
        (&held("a"), set_if("x", Precondition::Present), done(NOW), Some("x")),
        (&held("a"), set_if("x", version(token(5))), done(NOW), Some("x")),
        (&held("a"), set_if("x", version(token(4))), not(Some(5)), Some("a")),
        (&nothing, set_if("x", version(token(5))), not(None), None),
        // The version of a removal is not the version of a value.
        (&removed(), set_if("x", version(token(6))), not(None), None),
        (&held("a"), delete(None), deleted(Some(NOW)), None),
        (&held("a"), delete(Some(5)), deleted(Some(NOW)), None),
        (&held("a"), delete(Some(4)), not(Some(5)), Some("a")),
        (&nothing, delete(None), deleted(None), None),
        (&nothing, delete(Some(5)), not(None), None),
        (&held("40"), increment(2), counted(42), Some("42")),
        (&held("-1"), increment(-2), counted(-3), Some("-3")),
        (&nothing, from(40), counted(42), Some("42")),
        (&held("1"), from(40), counted(3), Some("3")),
        (&held("a"), increment(1), Err(WriteRefusal::NotAnInteger), Some("a")),
        (&held(""), increment(1), Err(WriteRefusal::NotAnInteger), Some("")),
        (&held("007"), increment(1), Err(WriteRefusal::NotAnInteger), Some("007")),
        (&held("+7"), increment(1), Err(WriteRefusal::NotAnInteger), Some("+7")),
        (&held("-0"), increment(1), Err(WriteRefusal::NotAnInteger), Some("-0")),
        (&held(&max), increment(1), Err(WriteRefusal::Overflow(i64::MAX)), Some(max.as_str())),
        (&held(&max), increment(-1), counted(i64::MAX - 1), Some("9223372036854775806")),
        (
            &nothing,
            Write::Increment { delta: -1, initial: i64::MIN, ttl: None },
            Err(WriteRefusal::Overflow(i64::MIN)),
            None,
        ),
        (&held("a"), Write::Touch { ttl: None }, touched(Some(5)), Some("a")),
        (&nothing, Write::Touch { ttl: None }, touched(None), None),
    ] {
        let (new, answer, changed) = apply(write.clone(), old, 0);
        let has_new_version = new.version != old.version;
        assert_eq!(result(answer), expected, "{write:?} of {old:?}");
        assert_eq!(data_of(&new), data, "{write:?} of {old:?}");
        let writes = !matches!(
            expected,
            Err(_) | Ok(WriteResult::Touched { .. } | WriteResult::Deleted { version: None })
        );
        assert_eq!(has_new_version, writes, "only writes get a new version: {write:?} of {old:?}");
        assert_eq!(new.writes, old.writes + u64::from(writes), "{write:?} of {old:?}");
        assert_eq!(changed, new != *old);
    }
}

#[test]
fn any_change_removes_an_expired_value() {
    let reading = |entry: Option<(&str, u64)>, version, writes| {
        let entry = entry.map(|(data, left)| Entry {
            data: Bytes::copy_from_slice(data.as_bytes()),
            version: token(version),
            remaining: Some(Duration::from_secs(left)),
        });
        KeyAnswer::Read(KeyReading { entry, version: token(version), writes })
    };
    // The age of a value with a TTL of ten seconds, the answer to a read, and whether the read
    // removes the value.
    for (held_s, answer, changes) in [
        (0, reading(Some(("a", 10)), 5, 3), false),
        (9, reading(Some(("a", 1)), 5, 3), false),
        // It expires after more than ten seconds, not after exactly ten.
        (10, reading(Some(("a", 0)), 5, 3), false),
        (11, reading(None, NOW, 4), true),
    ] {
        let (new, found, changed) = apply_at(0, &KeyChange::Get, &expiring("a"), held_s);
        assert_eq!((found, changed), (answer, changes), "{held_s} s");
        assert_eq!(new.stored.is_none(), changes);
    }
    // Writes remove it, too, also if they are refused or have nothing to do.
    for (write, expected) in [
        (set_if("x", Precondition::Present), Err(WriteRefusal::Precondition(None))),
        (set_if("x", Precondition::Absent), Ok(WriteResult::Set { version: token(NOW), ttl: None })),
        (Write::Delete { version: None }, Ok(WriteResult::Deleted { version: None })),
        (increment(1), Ok(WriteResult::Counted { number: 1, version: token(NOW) })),
        (Write::Touch { ttl: None }, Ok(WriteResult::Touched { version: None, ttl: None })),
    ] {
        let (new, answer, changed) = apply(write.clone(), &expiring("7"), 11);
        assert_eq!(result(answer), expected, "{write:?}");
        assert!(changed, "{write:?}");
        assert!(new.stored.is_none_or(|stored| stored.expiry.is_none()), "{write:?}");
    }
}

#[test]
fn ttl_is_kept_or_replaced_as_each_write_says() {
    let ttl = Some(Duration::from_secs(20));
    let old_ttl = Some((stamp(5, 0), 10_000));
    let new_ttl = Some((stamp(NOW, 0), 20_000));
    for (write, expected) in [
        (Write::Set { data: Bytes::new(), ttl, precondition: Precondition::None }, new_ttl),
        (set("x"), None),
        (increment(1), old_ttl),
        (Write::Increment { delta: 1, initial: 0, ttl }, new_ttl),
        (Write::Touch { ttl }, new_ttl),
        (Write::Touch { ttl: None }, None),
    ] {
        let (new, ..) = apply(write.clone(), &expiring("7"), 3);
        let expiry = new.stored.expect("a value").expiry;
        assert_eq!(expiry.map(|expiry| (expiry.stamp, expiry.ttl_ms)), expected, "{write:?}");
    }
}

#[test]
fn repeated_request_is_answered_but_not_applied() {
    let mutation = |write: Write, number| Mutation { request: Some(request(number)), ..write.into() };
    for write in [set("x"), increment(2), Write::Delete { version: None }, Write::Touch { ttl: None }] {
        for old in [KeyValue::default(), held("7"), removed()] {
            let (once, first, _) = apply(mutation(write.clone(), 1), &old, 0);
            assert_eq!(
                once.requests.len(),
                1,
                "remembered even if it had nothing to do: {write:?} of {old:?}"
            );
            // Another client writes in between.
            let (between, ..) = apply(set("9"), &once, 0);
            let (after, second, changed) = apply(mutation(write.clone(), 1), &between, 0);
            assert!(!changed && after == between, "{write:?} of {old:?}");
            let (KeyAnswer::Written(first), KeyAnswer::Written(second)) = (first, second) else {
                panic!("both must be answered with Written: {write:?} of {old:?}")
            };
            assert_eq!(second, Written { repeated: true, previous: None, ..first });
            // The same id with a different write is refused.
            let (after, answer, _) = apply(mutation(set("other"), 1), &between, 0);
            assert_eq!((result(answer), after), (Err(WriteRefusal::RequestIdReused), between));
        }
    }
}

/// Two requests with the same fingerprint have to be forged.
#[test]
fn equal_fingerprints_do_not_mix_up_kinds_of_writes() {
    let mutation = |write: Write| Mutation { request: Some(request(1)), ..write.into() };
    let writes = [set("x"), increment(2), Write::Delete { version: None }, Write::Touch { ttl: None }];
    for (at, write) in writes.iter().enumerate() {
        let (once, ..) = apply(mutation(write.clone()), &held("7"), 0);
        for (other_at, other) in writes.iter().enumerate() {
            let (like, ..) = apply(mutation(other.clone()), &held("7"), 0);
            let mut forged = once.clone();
            forged.requests[0].fingerprint = like.requests[0].fingerprint;
            let (after, answer, _) = apply(mutation(other.clone()), &forged, 0);
            if at == other_at {
                assert!(result(answer).is_ok(), "{write:?}")
            } else {
                assert_eq!(result(answer), Err(WriteRefusal::RequestIdReused), "{write:?} {other:?}")
            }
            assert_eq!(after, forged);
        }
    }
}

#[test]
fn refused_requests_are_not_remembered() {
    let refused = Mutation { request: Some(request(1)), ..set_if("x", Precondition::Present).into() };
    let (after, answer, changed) = apply(refused.clone(), &KeyValue::default(), 0);
    assert_eq!(result(answer), Err(WriteRefusal::Precondition(None)));
    assert!(!changed && after.requests.is_empty());
    let (_, answer, _) = apply(refused, &held("a"), 0);
    assert_eq!(result(answer), Ok(WriteResult::Set { version: token(NOW), ttl: None }));
}

#[test]
fn last_requests_are_remembered_until_they_expire() {
    let request = |caller| RequestId::from(NumberedId { caller, number: 1 });
    let mutation = |number| Mutation { request: Some(request(number)), ..increment(1).into() };
    let mut value = KeyValue::default();
    for number in 0..=limits::REQUESTS_MAX as u64 {
        value = apply(mutation(number), &value, 0).0;
    }
    assert_eq!(value.requests.len(), limits::REQUESTS_MAX);
    assert_eq!(
        value.requests.first().map(|request| request.id),
        Some(request(1)),
        "the oldest request was not dropped"
    );
    let kept = limits::REQUESTS_KEPT.as_secs();
    assert_eq!(apply_at(0, &KeyChange::Tidy, &value, kept).0, value);
    let (tidy, ..) = apply_at(0, &KeyChange::Tidy, &value, kept + 1);
    assert_eq!((tidy.requests.len(), tidy.requests_stamp), (0, None));
    assert_eq!(tidy.stored, value.stored, "the value must stay");
}

#[test]
fn lower_fencing_token_is_refused() {
    let by = |lock, number| Mutation { fence: fence(lock, number), ..set("x").into() };
    let (value, ..) = apply(by("a", 7), &KeyValue::default(), 0);
    let done = Ok(WriteResult::Set { version: token(NOW), ttl: None });
    for (lock, number, expected) in [
        ("a", 6, Err(WriteRefusal::Fenced(token(7)))),
        ("a", 7, done.clone()),
        ("a", 8, done.clone()),
        // Tokens of different locks are independent.
        ("b", 1, done.clone()),
    ] {
        let (new, answer, changed) = apply(by(lock, number), &value, 0);
        assert_eq!(result(answer), expected, "{lock} {number}");
        assert_eq!(changed, expected.is_ok(), "a refused write must not change the value");
        let highest = new.fences.iter().find(|(name, _)| name == lock).map(|(_, highest)| highest.get());
        assert_eq!(highest, Some(if lock == "a" { number.max(7) } else { number }));
    }
    // A write without a fence is not checked.
    assert_eq!(result(apply(set("y"), &value, 0).1), done);
}

#[test]
fn fences_outlive_the_value_until_they_expire() {
    let by = |number, write: Write| Mutation { fence: fence("a", number), ..write.into() };
    let delete = || Write::Delete { version: None };
    let left = |value: &KeyValue| (value.fences.len(), value.fences_stamp, value.has_content());
    // Removed by the holder of the lock, by another client, and by its TTL; or there was no value
    // to remove.
    let (fenced, ..) = apply(by(7, set("x")), &KeyValue::default(), 0);
    let expiry = Some(Expiry { stamp: stamp(5, 0), ttl_ms: 10_000 });
    let short = KeyValue { stored: Some(Stored { data: Bytes::new(), expiry }), ..fenced.clone() };
    for (words, removed) in [
        ("by holder", apply(by(7, delete()), &fenced, 0).0),
        ("by another client", apply(delete(), &fenced, 0).0),
        ("by TTL", apply_at(0, &KeyChange::Tidy, &short, 11).0),
        ("no value", apply(by(7, delete()), &KeyValue::default(), 0).0),
    ] {
        assert_eq!(left(&removed), (1, Some(stamp(NOW, 2)), true), "{words}");
        let late = apply(by(6, set("late")), &removed, 0).1;
        assert_eq!(result(late), Err(WriteRefusal::Fenced(token(7))), "{words}");
        let kept = limits::FENCES_KEPT.as_secs();
        assert_eq!(apply_at(0, &KeyChange::Tidy, &removed, kept).0, removed, "{words}");
        assert_eq!(left(&apply_at(0, &KeyChange::Tidy, &removed, kept + 1).0), (0, None, false), "{words}");
        // A new value keeps the fences for as long as it exists.
        let (again, ..) = apply(set("y"), &removed, 0);
        assert_eq!((again.fences.len(), again.fences_stamp), (1, None), "{words}");
    }
}

#[test]
fn fences_of_the_latest_locks_are_kept() {
    let by = |lock: usize, number| Mutation { fence: fence(&format!("l{lock}"), number), ..set("x").into() };
    let mut value = KeyValue::default();
    // Lock 0 writes again before the last lock comes, so lock 1 has not written for longest.
    for lock in (0..limits::FENCES_MAX).chain([0, limits::FENCES_MAX]) {
        let (new, answer, _) = apply(by(lock, 7), &value, 0);
        assert!(result(answer).is_ok(), "lock {lock}");
        value = new;
    }
    assert_eq!(value.fences.len(), limits::FENCES_MAX);
    for lock in [0, 2, limits::FENCES_MAX] {
        assert_eq!(
            result(apply(by(lock, 6), &value, 0).1),
            Err(WriteRefusal::Fenced(token(7))),
            "lock {lock}"
        );
    }
    assert!(matches!(apply(by(1, 6), &value, 0).1, KeyAnswer::Needs(_)), "its fence is forgotten");
    assert!(result(apply(by(1, 8), &value, 0).1).is_ok(), "no forgotten token is that high");
    // Earlier versions stored no floor.
    let stored = record_of::<KeyKind>(ballot(NOW), &KeyValue { floor: None, ..value });
    assert!(matches!(apply(by(1, 6), &KeyKind::decode(&stored).unwrap(), 0).1, KeyAnswer::Needs(_)));
}

#[test]
fn each_write_of_a_round_has_its_own_version() {
    let (one, ..) = apply_at(0, &KeyChange::Write(set("a").into()), &held("x"), 0);
    let (two, ..) = apply_at(1, &KeyChange::Write(set("b").into()), &one, 0);
    assert_eq!((one.version, two.version), (token(NOW), token(NOW + 1)));
}

#[test]
fn previous_value_is_returned_on_request() {
    let asked = |write: Write| Mutation { previous: true, ..write.into() };
    let previous = |answer| match answer {
        KeyAnswer::Written(written) => written.previous.map(|entry| (entry.data, entry.version.get())),
        other => panic!("a write was expected: {other:?}"),
    };
    let delete = Write::Delete { version: None };
    assert_eq!(previous(apply(asked(set("x")), &held("a"), 0).1), Some((Bytes::from("a"), 5)));
    assert_eq!(previous(apply(asked(delete), &held("a"), 0).1), Some((Bytes::from("a"), 5)));
    assert_eq!(previous(apply(asked(set("x")), &KeyValue::default(), 0).1), None);
    assert_eq!(previous(apply(asked(set("x")), &expiring("a"), 11).1), None, "it had expired");
    assert_eq!(previous(apply(set("x"), &held("a"), 0).1), None);
}

#[test]
fn announces_writes_and_new_ttls_only() {
    let announces =
        |old: &KeyValue, (new, ..): (KeyValue, KeyAnswer, bool)| KeyKind::publish(old, &new).announce;
    let old = expiring("7");
    let ttl = Some(Duration::from_secs(20));
    assert!(announces(&old, apply(set("7"), &old, 0)));
    assert!(announces(&old, apply(Write::Delete { version: None }, &old, 0)));
    assert!(announces(&old, apply_at(0, &KeyChange::Get, &old, 11)));
    assert!(announces(&old, apply(Write::Touch { ttl }, &old, 0)));
    assert!(!announces(&held("7"), apply(Write::Touch { ttl: None }, &held("7"), 0)));
    assert!(!announces(&old, apply_at(0, &KeyChange::Get, &old, 0)));
}

#[test]
fn keys_without_content_are_not_listed() {
    let result = StoredResult::Deleted(None);
    let remembered = CompletedRequest { id: request(1), fingerprint: 0, result };
    for (words, value, listed) in [
        ("never written", KeyValue::default(), false),
        ("removed", removed(), false),
        ("held", held("a"), true),
        ("a request", KeyValue { requests: vec![remembered], ..removed() }, true),
        ("a fence", KeyValue { fences: vec![("a".into(), token(7))], ..removed() }, true),
    ] {
        assert_eq!(KeyKind::is_listed(&value), listed, "{words}");
    }
}

#[test]
fn unknown_version_and_damaged_values_are_refused() {
    let record = record_of::<KeyKind>(ballot(1), &held("a"));
    let decode =
        |value: &[u8]| KeyValue::decode(&Record { value: Bytes::copy_from_slice(value), ..record.clone() });
    assert_eq!(decode(b""), Ok(KeyValue::default()));
    assert_eq!(decode(b"\x09x"), Err("unknown version 9 of a key".to_owned()));
    for end in 1..record.value.len() {
        assert!(decode(&record.value[..end]).is_err(), "cut at {end}");
    }
}
