//! Tests of [`super::requests`]: copies of calls arrive at one key in any order, while its lists overflow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::change::{KeyAnswer, KeyChange, KeyKind, WriteNeeds, WriteProgress};
use super::value::{Generation, KeyValue};
use super::{Fence, Mutation, Precondition, Write, Written};
use crate::consensus::register::stored::record_of;
use crate::consensus::register::{Ages, Attempt, Kind, Verdict};
use crate::node::operation::Stamp;
use crate::runtime::mutant::{Mutant, switch_on};
use crate::runtime::tiny_limits::TinyLimits;
use crate::types::ids::{LockName, NumberedId, ProposerId, RequestId};
use crate::types::limits::{PINS_MAX, REQUESTS_KEPT, REQUESTS_MAX};
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Applied,
    Repeated,
    Refused,
    Unknown,
}

#[derive(Clone, Default)]
struct TestKey {
    value: KeyValue,
    token: Token,
    now: Duration,
    stamped: BTreeMap<Stamp, Duration>,
    archive: BTreeSet<RequestId>,
}

impl TestKey {
    /// Meets the key's needs at once.
    fn apply(&mut self, change: &KeyChange) -> Fate {
        match self.answer(change) {
            KeyAnswer::Written(Written { repeated: true, .. }) => Fate::Repeated,
            KeyAnswer::Written(_) | KeyAnswer::Read(_) => Fate::Applied,
            KeyAnswer::Refused(_) => Fate::Refused,
            KeyAnswer::Forgotten => Fate::Unknown,
            KeyAnswer::Needs(needs) => {
                self.meet(change, *needs).map_or(Fate::Repeated, |next| self.apply(&next))
            }
        }
    }

    /// Returns the next change; `None` if the archive has the request.
    fn meet(&mut self, change: &KeyChange, needs: WriteNeeds) -> Option<KeyChange> {
        let (mutation, first) = match change {
            KeyChange::Write(mutation) => (mutation, None),
            KeyChange::WriteAgain(mutation, progress) => (mutation, progress.first),
            other => unreachable!("{other:?} has no needs"),
        };
        self.archive.extend(needs.archive.iter().map(|(_, request)| request.id));
        let archived = needs.archive.last().map_or(0, |(serial, _)| *serial);
        let (looked_up, confirmed_at) = (needs.look_up.unwrap_or(0), needs.confirm.map(|floor| floor.writes));
        let progress = WriteProgress { first, archived, looked_up, confirmed_at, denied: None };
        let is_found = needs.look_up.is_some() && self.archive.contains(&mutation.request?);
        (!is_found).then(|| KeyChange::WriteAgain(mutation.clone(), progress))
    }

    fn answer(&mut self, change: &KeyChange) -> KeyAnswer {
        let age: Vec<_> =
            self.value.stamps().iter().map(|(stamp, _)| (*stamp, self.now - self.stamped[stamp])).collect();
        let ages = Ages::of(ClusterSize::new(1).unwrap(), vec![age], 0);
        self.token = self.token.plus(1);
        let attempt = Attempt::new(self.ballot(), &ages);
        let answer = match KeyKind::apply(change, &self.value, &attempt) {
            Verdict::Changed(new, answer) => {
                self.value = new;
                answer
            }
            Verdict::Unchanged(answer) => answer,
        };
        for (stamp, _) in self.value.stamps() {
            self.stamped.entry(stamp).or_insert(self.now);
        }
        answer
    }

    fn ballot(&self) -> Ballot {
        Ballot { token: self.token, proposer: ProposerId(1) }
    }

    fn send(&mut self, mutation: Mutation) -> Fate {
        self.apply(&KeyChange::Write(mutation))
    }

    fn wait(&mut self, length: Duration) {
        self.now += length;
        self.apply(&KeyChange::Tidy);
    }
}

fn set(precondition: Precondition) -> Write {
    Write::Set { data: "x".into(), ttl: None, precondition }
}

fn original(caller: u64, number: u64) -> Mutation {
    Mutation { request: Some(NumberedId { caller, number }.into()), ..set(Precondition::None).into() }
}

fn repeat(caller: u64, number: u64) -> Mutation {
    Mutation { is_repeat: true, ..original(caller, number) }
}

fn plain(id: u64) -> Mutation {
    Mutation { request: Some(RequestId(0, id)), ..original(0, 0) }
}

/// A daemon's own repeat.
fn again(mutation: Mutation, first: Token) -> KeyChange {
    KeyChange::WriteAgain(mutation, WriteProgress { first: Some(first), ..Default::default() })
}

fn holds_only_without(mutant: Mutant, holds: impl Fn() -> bool) {
    assert!(holds());
    let _on = switch_on(mutant);
    assert!(!holds(), "{mutant} is not found");
}

#[test]
fn numbered_ids_have_the_documented_form() {
    let numbered = |text| RequestId::parse(text).unwrap().numbered();
    let id = NumberedId { caller: 0xfe_dcba_9876, number: 0x1_2345_6789_abcd };
    assert_eq!(numbered("12345678-9abc-8d6d-a10c-e1fedcba9876"), Some(id));
    assert_eq!(numbered("12345678-9abc-4d6d-a10c-e1fedcba9876"), None);
    assert_eq!(numbered("12345678-9abc-8d6d-a10c-e0fedcba9876"), None);
}

#[test]
fn repeat_gets_its_answer_until_128_other_callers_have_written() {
    let mut key = TestKey::default();
    key.send(original(1_000, 1));
    for number in 2..500 {
        assert_eq!(key.send(original(number % (REQUESTS_MAX as u64 - 1), number)), Fate::Applied);
    }
    assert_eq!(key.send(repeat(1_000, 1)), Fate::Repeated);
    key.send(plain(1));
    assert_eq!(key.send(repeat(1_000, 1)), Fate::Unknown);
    assert_eq!(key.send(original(1_001, 1)), Fate::Applied, "a slow clock turns no original away");
}

#[test]
fn pins_have_a_limit_and_an_end() {
    holds_only_without(Mutant::GenerationsNeverExpire, || {
        let mut key = TestKey::default();
        let refused = |caller| Mutation { write: set(Precondition::Present), ..repeat(caller, 1) };
        (0..PINS_MAX as u64).for_each(|caller| assert_eq!(key.send(refused(caller)), Fate::Refused));
        assert_eq!(key.send(refused(1_000)), Fate::Unknown);
        assert!(key.value.has_content(), "garbage collection would remove the pins");
        assert_eq!(KeyKind::decode(&record_of::<KeyKind>(key.ballot(), &key.value)).as_ref(), Ok(&key.value));
        (0..2).for_each(|_| key.wait(REQUESTS_KEPT + SECOND));
        key.value == KeyValue::default()
    });
}

#[test]
fn id_from_the_future_spoils_a_busy_key_for_a_limited_time() {
    let _limits = TinyLimits::new(2);
    let mut key = TestKey::default();
    key.send(original(0, 1 << 51));
    for minute in 1..=25 {
        (1..=3).for_each(|caller| assert_eq!(key.send(original(caller, minute)), Fate::Applied));
        key.value = KeyKind::decode(&record_of::<KeyKind>(key.ballot(), &key.value)).unwrap();
        let expected = if minute <= 11 { Fate::Unknown } else { Fate::Applied };
        assert_eq!(key.clone().send(repeat(9, 100)), expected, "minute {minute}");
        key.wait(60 * SECOND);
    }
}

/// A stored list may have several entries of one caller.
#[test]
fn list_that_has_overflowed_stays_full() {
    holds_only_without(Mutant::RequestsShrink, || {
        let _limits = TinyLimits::new(2);
        let mut key = TestKey::default();
        key.send(original(9, 9));
        let first = key.token;
        (1..=2).for_each(|caller| _ = key.send(original(caller, caller)));
        key.value.requests[1].id = NumberedId { caller: 1, number: 2 }.into();
        key.send(original(1, 3));
        key.apply(&again(original(9, 9), first)) == Fate::Unknown
    });
}

#[test]
fn plain_id_is_remembered_however_busy_its_key_is() {
    holds_only_without(Mutant::PlainIdsUnarchived, || {
        let mut key = TestKey::default();
        for id in 0..500 {
            assert_eq!(key.send(if id % 3 == 2 { original(id, id) } else { plain(id) }), Fate::Applied);
            key.now += SECOND;
        }
        assert_eq!(KeyKind::decode(&record_of::<KeyKind>(key.ballot(), &key.value)).as_ref(), Ok(&key.value));
        (0..500).filter(|id| id % 3 != 2).all(|id| key.send(plain(id)) == Fate::Repeated)
    });
}

#[test]
fn look_into_the_archive_is_repeated_if_a_copy_may_have_passed_the_list() {
    holds_only_without(Mutant::LookupsNeverExpire, || {
        let _limits = TinyLimits::new(2);
        let mut key = TestKey::default();
        (1..=3).for_each(|id| _ = key.send(plain(id)));
        let late = KeyChange::Write(plain(0));
        let KeyAnswer::Needs(needs) = key.answer(&late) else { panic!("the key has pushed out an id") };
        let late = key.meet(&late, *needs).expect("it is new");
        // Numbered ids push it out, and leave the archive nothing more to ask for.
        [plain(0), original(1, 1), original(2, 2)].into_iter().for_each(|copy| _ = key.send(copy));
        key.apply(&late) == Fate::Repeated
    });
}

fn under(lock: u64, token: u64) -> Mutation {
    let fence =
        Fence { lock: LockName::parse(&lock.to_string()).unwrap(), token: Token::new(token).unwrap() };
    Mutation { fence: Some(fence), ..set(Precondition::None).into() }
}

/// Writes under more ids and locks than the key remembers.
fn overtake(key: &mut TestKey) {
    for _ in 0..5 {
        let number = 100 + key.token.get();
        assert_eq!(key.send(Mutation { fence: under(number, number).fence, ..plain(number) }), Fate::Applied);
    }
}

/// Sends a write twice, and lets others overtake each of its checks. Returns its third attempt.
fn overtaken_twice(key: &mut TestKey, mutation: Mutation) -> KeyChange {
    overtake(key);
    (0..2).fold(KeyChange::Write(mutation), |change, _| {
        let KeyAnswer::Needs(needs) = key.answer(&change) else { panic!("the key can't decide yet") };
        let next = key.meet(&change, *needs).expect("it is new");
        overtake(key);
        key.value = KeyKind::decode(&record_of::<KeyKind>(key.ballot(), &key.value)).unwrap();
        next
    })
}

#[test]
fn slow_write_passes_with_its_bookmark_unless_a_rival_has_written() {
    for (slow, rival) in [(plain(0), plain(0)), (under(0, 1), under(0, 2))] {
        holds_only_without(Mutant::BookmarksOutlastWrites, || {
            let _limits = TinyLimits::new(2);
            let mut key = TestKey::default();
            let third = overtaken_twice(&mut key, slow.clone());
            let is_held_up = |mut key: TestKey| match key.answer(&third) {
                // It may be the one that has to make room in the list.
                KeyAnswer::Needs(needs) => {
                    key.value.plain.archived = needs.archive.last().map_or(0, |(serial, _)| *serial);
                    matches!(key.answer(&third), KeyAnswer::Needs(_))
                }
                _ => false,
            };
            assert!(!is_held_up(key.clone()), "a slow write starves");
            assert_eq!(key.send(rival.clone()), Fate::Applied);
            overtake(&mut key);
            is_held_up(key)
        });
    }
}

#[test]
fn bookmarks_of_abandoned_writes_have_a_limit() {
    let _limits = TinyLimits::new(2);
    let mut key = TestKey::default();
    (0..5).for_each(|id| _ = overtaken_twice(&mut key, plain(id)));
    assert_eq!(key.value.bookmarks.len(), 2);
}

#[test]
fn only_a_busy_key_uses_the_archive() {
    let mut key = TestKey::default();
    let write_slowly = |key: &mut TestKey, id| {
        key.now += 30 * SECOND;
        matches!(key.answer(&KeyChange::Write(plain(id))), KeyAnswer::Written(_))
    };
    assert!((0..500).all(|id| write_slowly(&mut key, id)));
    (500..900).for_each(|id| _ = key.send(plain(id)));
    assert!(!write_slowly(&mut key, 900));
    (0..45).for_each(|_| key.wait(30 * SECOND));
    assert!((900..1_200).all(|id| write_slowly(&mut key, id)), "the key is quiet again");
    key.send(Write::Delete { version: None }.into());
    (0..2).for_each(|_| key.wait(REQUESTS_KEPT + SECOND));
    assert!(!key.value.has_content());
}

/// One of the calls of [`deliver_at_random`].
struct TestCall {
    mutation: Mutation,
    has_original_arrived: bool,
    /// Copies whose daemons don't know their outcome.
    in_doubt: Vec<KeyChange>,
    fate: Option<Fate>,
}

/// Delivers originals, clients' repeats and daemons' own repeats within ten minutes. Fails with the steps if a
/// call is applied twice, or is both applied and refused.
fn deliver_at_random(seed: u64) -> Result<(), String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let _limits = TinyLimits::new(random.usize(1..=3));
    let mut key = TestKey::default();
    // A generation that expires during the calls.
    key.send(repeat(9, 1));
    key.wait(random.u32(..600) * SECOND);
    let calls = [original(1, 5), original(1, 7), original(2, random.u64(4..9)), original(3, 6), plain(1)];
    let mut calls = calls.map(|mutation| {
        let write = if random.u8(..4) == 0 { Write::Touch { ttl: None } } else { set(Precondition::Present) };
        let mutation = Mutation { write, ..mutation };
        TestCall { mutation, has_original_arrived: false, in_doubt: Vec::new(), fate: None }
    });
    let mut steps = Vec::new();
    for _ in 0..20 {
        key.now += 29 * SECOND;
        let other =
            if random.u8(..4) == 0 { Write::Delete { version: None } } else { set(Precondition::None) };
        key.send(Mutation {
            request: (random.u8(..4) == 0).then(|| RequestId(1, random.u64(..))),
            ..other.into()
        });
        let call = &mut calls[random.usize(..5)];
        let is_repeat = call.has_original_arrived || random.bool();
        let copy = Mutation { is_repeat, ..call.mutation.clone() };
        let change = match call.in_doubt.pop_if(|_| random.bool()) {
            Some(own_repeat) => own_repeat,
            None if is_repeat && copy.request == plain(1).request => continue,
            None => {
                call.has_original_arrived |= !is_repeat;
                if random.bool() {
                    call.in_doubt.push(again(copy.clone(), key.token.plus(1)));
                    if random.bool() {
                        continue;
                    }
                }
                KeyChange::Write(copy)
            }
        };
        let (KeyChange::Write(copy) | KeyChange::WriteAgain(copy, _)) = &change else { unreachable!() };
        let fate = key.apply(&change);
        steps.push((change.clone(), fate));
        // A client that has heard the refusal of its original sends no repeat.
        let is_binding = fate == Fate::Applied || fate == Fate::Refused && copy.is_repeat;
        let is_denied = fate == Fate::Refused && call.fate == Some(Fate::Applied);
        if is_denied || fate == Fate::Applied && call.fate.is_some() {
            return Err(format!("seed {seed}: {steps:#?}"));
        }
        call.fate = call.fate.or(is_binding.then_some(fate));
    }
    Ok(())
}

#[test]
fn no_order_of_copies_applies_a_call_twice() {
    let check = || (0..5_000).try_for_each(deliver_at_random);
    check().unwrap_or_else(|steps| panic!("{steps}"));
    for mutant in [
        Mutant::RepeatTrustsFullList,
        Mutant::MarkFalls,
        Mutant::MarkAdmitsEqual,
        Mutant::PinsIgnored,
        Mutant::FullPinsAdmit,
        Mutant::CallerOrderIgnored,
        Mutant::RefusalBeforeAdmission,
        Mutant::GenerationsExpireTogether,
    ] {
        let _on = switch_on(mutant);
        assert!(check().is_err(), "{mutant} is not found");
    }
}

#[test]
fn stored_form_of_marks_and_pins_stays() {
    let closed = Generation { mark: 0, pins: vec![RequestId(1, 2)], ..Default::default() };
    let closed = Some((closed, Stamp { ballot: Ballot::ZERO, ordinal: 4 }));
    let value =
        KeyValue { open: Generation { mark: 5, ..Default::default() }, closed, ..KeyValue::default() };
    assert_eq!(
        &value.encode(Ballot::ZERO)[..],
        b"\x03\x18\x5a\x02\x08\x05\x5a\x12\x12\x10\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0"
    );
}
