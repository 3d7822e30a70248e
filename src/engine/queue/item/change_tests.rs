//! Tests of [`super::change`] and [`super::rules`]: tables of old values, changes and expected
//! results.

use std::time::Duration;

use bytes::Bytes;

use super::change::{Delay, ItemAnswer, ItemChange, ItemKind};
use super::value::{Item, ItemBackup, ItemValue, StoredState, Timer};
use super::value::{NewLease, PutItem};
use crate::consensus::register::stored::record_of;
use crate::consensus::register::{Ages, Attempt, Kind, Verdict};
use crate::node::operation::Stamp;
use crate::queue::{Edited, Ending, ItemContent, ItemState, Settled};
use crate::types::ids::{ItemId, LeaseId, ProposerId};
use crate::types::index_set::IndexSet;
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token};

const KNOWN: ItemAnswer = ItemAnswer::Known(Ending::Unknown);
/// The token of the attempt under test. The old values were written under lower ones.
const NOW: u64 = 100;
/// The length of all timers, in seconds.
const LENGTH: u64 = 10;

fn ballot(number: u64) -> Ballot {
    Ballot { token: Token::new(number).expect("a small number"), proposer: ProposerId(1) }
}

fn timer() -> Timer {
    Timer { stamp: Stamp { ballot: ballot(5), ordinal: 0 }, length_ms: LENGTH * 1_000 }
}

fn lease(number: u8) -> LeaseId {
    LeaseId::from_bytes([number; 16])
}

/// An item that was put under token 3, and leased twice if it is not ready.
fn item(state: StoredState) -> Item {
    let leased = !matches!(state, StoredState::Ready);
    Item {
        state,
        content: ItemContent {
            payload: Bytes::from_static(b"work"),
            attributes: vec![("a".into(), "b".into())],
            priority: 7,
            ..ItemContent::default()
        },
        order: ballot(3).token,
        put_by: ProposerId(1),
        put_unix_ms: 1,
        attempts: if leased { 2 } else { 0 },
        token: if leased { ballot(5).token } else { Token::ZERO },
        reason: String::new(),
        expiry: None,
        kept: None,
        result: None,
        ending: Ending::Unknown,
        left_out: Default::default(),
        asked_ttl_ms: None,
        after: None,
        standing: Default::default(),
        trail: Default::default(),
    }
}

fn some(item: Item) -> ItemValue {
    ItemValue { item: Some(item), ..Default::default() }
}

fn ready() -> ItemValue {
    some(item(StoredState::Ready))
}

fn delayed() -> ItemValue {
    some(item(StoredState::Delayed(timer())))
}

fn leased() -> ItemValue {
    some(item(StoredState::Leased(lease(1), timer())))
}

fn dead() -> ItemValue {
    some(item(StoredState::Dead))
}

fn done() -> ItemValue {
    let done = item(StoredState::Done(Some(timer())));
    some(Item { content: ItemContent { priority: 7, ..ItemContent::default() }, ..done })
}

/// Applies a change to a value whose stamps are `held_s` seconds old. Also returns whether it
/// changed.
fn apply(change: &ItemChange, old: &ItemValue, held_s: u64) -> (ItemValue, ItemAnswer, bool) {
    let age: Vec<_> =
        ItemKind::stamps(old).iter().map(|(stamp, _)| (*stamp, Duration::from_secs(held_s))).collect();
    let ages = Ages::of(ClusterSize::new(3).expect("a size"), vec![age.clone(), age], 0);
    match ItemKind::apply(change, old, &Attempt::new(ballot(NOW), &ages)) {
        Verdict::Changed(new, answer) => {
            assert_ne!(new, *old, "the verdict is Changed, but the value is the same");
            assert_eq!(ItemKind::decode(&record_of::<ItemKind>(ballot(NOW), &new)).as_ref(), Ok(&new));
            (new, answer, true)
        }
        Verdict::Unchanged(answer) => (old.clone(), answer, false),
    }
}

fn state_of(value: &ItemValue) -> &'static str {
    match value.item.as_ref().map(|item| &item.state) {
        None => "none",
        Some(StoredState::Ready) => "ready",
        Some(StoredState::Delayed(_)) => "delayed",
        Some(StoredState::Leased(..)) => "leased",
        Some(StoredState::Dead) => "dead",
        Some(StoredState::Done(_)) => "done",
    }
}

fn put(order: u64, delay_s: u64) -> ItemChange {
    ItemChange::Put(PutItem {
        content: ItemContent { payload: Bytes::from_static(b"new"), ..ItemContent::default() },
        order: ballot(order).token,
        put_by: ProposerId(1),
        now_unix_ms: 2,
        delay: Duration::from_secs(delay_s),
        lease: None,
    })
}

fn put_leased(order: u64) -> ItemChange {
    let ItemChange::Put(put) = put(order, 0) else { unreachable!() };
    ItemChange::Put(PutItem {
        lease: Some(NewLease { id: lease(7), ttl: Duration::from_secs(30), consumer: None }),
        ..put
    })
}

fn lease_as(number: u8, max_attempts: u32) -> ItemChange {
    let ttl = Duration::from_secs(30);
    let retention = Duration::from_secs(60);
    ItemChange::Lease {
        lease_id: lease(number),
        ttl,
        max_attempts,
        retention,
        consumer: None,
        now_unix_ms: 2,
    }
}

#[test]
fn put_is_idempotent_while_id_is_remembered() {
    let forgotten = some(item(StoredState::Done(None)));
    for (old, held_s, answer, state) in [
        (ItemValue::default(), 0, ItemAnswer::Put, "ready"),
        (ready(), 99, KNOWN, "ready"),
        (delayed(), 99, KNOWN, "delayed"),
        (leased(), 99, KNOWN, "leased"),
        (dead(), 99, KNOWN, "dead"),
        (done(), LENGTH, KNOWN, "done"),
        (done(), LENGTH + 1, ItemAnswer::Put, "ready"),
        (forgotten, 0, ItemAnswer::Put, "ready"),
    ] {
        let (new, found, _) = apply(&put(NOW, 0), &old, held_s);
        assert_eq!((found, state_of(&new)), (answer, state), "{old:?} held for {held_s} s");
    }
    assert_eq!(state_of(&apply(&put(NOW, 5), &ItemValue::default(), 0).0), "delayed");
    // A repeat of the same put finds its own item, whatever its state.
    for old in [ready(), leased(), done(), dead()] {
        let (_, answer, changed) = apply(&put(3, 0), &old, 99);
        assert_eq!((answer, changed), (ItemAnswer::Put, false), "{old:?}");
    }
    // Another daemon may have drawn the same token.
    let ItemChange::Put(own) = put(3, 0) else { unreachable!() };
    let other = ItemChange::Put(PutItem { put_by: ProposerId(2), ..own });
    assert_eq!(apply(&other, &ready(), 0).1, KNOWN);
}

#[test]
fn put_with_lease_equals_put_then_lease() {
    for (old, held_s) in [(ItemValue::default(), 0), (done(), LENGTH + 1)] {
        let (ready, _, _) = apply(&put(NOW, 0), &old, held_s);
        let (expected, leased, _) = apply(&lease_as(7, 1), &ready, 0);
        let (new, answer, _) = apply(&put_leased(NOW), &old, held_s);
        assert_eq!((new, answer), (expected, leased));
    }
    for old in [ready(), delayed(), leased(), dead(), done()] {
        let (new, answer, _) = apply(&put_leased(NOW), &old, LENGTH);
        assert_eq!((new, answer), (old, KNOWN));
    }
}

#[test]
fn tokens_grow_when_id_is_reused() {
    let (again, _, _) = apply(&put(NOW, 0), &done(), LENGTH + 1);
    assert_eq!(again.item.map(|item| (item.token.get(), item.attempts)), Some((5, 0)));
}

#[test]
fn only_ready_and_expired_items_are_leased() {
    for (old, held_s, state) in [
        (ready(), 0, "leased"),
        (delayed(), LENGTH, "delayed"),
        (delayed(), LENGTH + 1, "leased"),
        (leased(), LENGTH, "not"),
        (leased(), LENGTH + 1, "leased"),
        (dead(), 99, "dead"),
        (done(), 99, "done"),
        (ItemValue::default(), 99, "none"),
    ] {
        let (new, answer, changed) = apply(&lease_as(2, 0), &old, held_s);
        let has_it = new.item.as_ref().is_some_and(|item| {
            matches!(&item.state, StoredState::Leased(id, timer)
                if *id == lease(2) && timer.length() == Duration::from_secs(30))
        });
        assert_eq!(has_it, state == "leased", "{old:?} held for {held_s} s");
        assert_eq!(changed, has_it);
        if !has_it {
            assert_eq!(answer, ItemAnswer::NotReady);
            continue;
        }
        let item = new.item.expect("leased");
        let before = old.item.expect("there");
        assert_eq!(item.token, ballot(NOW).token, "the token is that of the ballot");
        assert_eq!(item.attempts, before.attempts + 1);
        assert_eq!(answer, ItemAnswer::Leased(Box::new(item)));
    }
}

#[test]
fn lease_after_last_attempt_buries_with_reason() {
    let failed = |reason: &str| {
        let failed = item(StoredState::Leased(lease(1), timer()));
        some(Item { reason: reason.into(), ..failed })
    };
    for (old, max, buried) in [
        (failed(""), 0, None),
        (failed(""), 3, None),
        (failed(""), 2, Some("its lease expired 2 times")),
        (failed("exit 1"), 2, Some("2 attempts; the last nack said: exit 1")),
    ] {
        let (new, answer, _) = apply(&lease_as(2, max), &old, LENGTH + 1);
        let item = new.item.expect("the item stays");
        match buried {
            Some(reason) => {
                assert_eq!(
                    (answer, item.state, item.reason.as_str()),
                    (ItemAnswer::Buried, StoredState::Dead, reason)
                );
            }
            None => assert!(matches!(answer, ItemAnswer::Leased(_)), "{old:?} of {max}"),
        }
    }
}

#[test]
fn only_the_lease_id_acks_nacks_and_extends() {
    let nack = |number: u8| ItemChange::Nack {
        lease_id: lease(number),
        delay: Delay::Length(Duration::from_secs(1)),
        max_attempts: 3,
        reason: "no".into(),
        without_attempt: false,
        details: None,
        now_unix_ms: 0,
    };
    let ack = |number: u8| ItemChange::Ack { lease_id: lease(number), retention: Duration::from_secs(60) };
    let extend = |number: u8| ItemChange::Extend { lease_id: lease(number), ttl: None };
    let settled = ItemAnswer::Settled;
    let extended = ItemAnswer::Extended(Duration::from_secs(LENGTH));
    for (old, change, answer, state) in [
        (leased(), ack(1), settled(Settled::Done), "done"),
        (leased(), nack(1), settled(Settled::Done), "delayed"),
        (leased(), extend(1), extended, "leased"),
        (leased(), ack(2), settled(Settled::LeaseLost), "leased"),
        (leased(), nack(2), settled(Settled::LeaseLost), "leased"),
        (leased(), extend(2), settled(Settled::LeaseLost), "leased"),
        (ready(), ack(1), settled(Settled::LeaseLost), "ready"),
        (delayed(), nack(1), settled(Settled::LeaseLost), "delayed"),
        (dead(), extend(1), settled(Settled::LeaseLost), "dead"),
        (done(), ack(1), settled(Settled::AlreadyDone(Ending::Unknown)), "done"),
        (done(), nack(1), settled(Settled::AlreadyDone(Ending::Unknown)), "done"),
        (ItemValue::default(), ack(1), settled(Settled::NoSuchItem), "none"),
    ] {
        // An expired lease still counts, as long as no other consumer has leased the item since.
        for held_s in [0, LENGTH + 1] {
            let (new, found, _) = apply(&change, &old, held_s);
            assert_eq!((&found, state_of(&new)), (&answer, state), "{change:?} of {old:?}");
        }
    }
    let (extended, _, _) = apply(&extend(1), &leased(), 3);
    let stamp = ItemKind::stamps(&extended)[0].0;
    assert_eq!(stamp.ballot, ballot(NOW), "the lease restarts");
    let longer = ItemChange::Extend { lease_id: lease(1), ttl: Some(Duration::from_secs(99)) };
    assert_eq!(apply(&longer, &leased(), 3).1, ItemAnswer::Extended(Duration::from_secs(99)));
}

#[test]
fn longest_backoff_is_spread_but_not_below_the_shortest() {
    for (first, longest, expected) in
        [(2, 100, [100, 80]), (90, 100, [100, 90]), (100, 100, [100, 100]), (1, 0, [0, 0])]
    {
        let delay = |random| Delay::Backoff(Duration::from_secs(first), Duration::from_secs(longest), random);
        assert_eq!([0, u16::MAX].map(|random| delay(random).length(40).unwrap().as_secs()), expected);
    }
}

#[test]
fn nack_backs_off_and_buries_after_last_attempt() {
    let nack = |max_attempts| ItemChange::Nack {
        lease_id: lease(1),
        delay: Delay::Backoff(Duration::from_secs(2), Duration::from_secs(30), 0),
        max_attempts,
        reason: "no".into(),
        without_attempt: false,
        details: None,
        now_unix_ms: 0,
    };
    let after = |attempts| {
        let old = some(Item { attempts, ..item(StoredState::Leased(lease(1), timer())) });
        let (new, answer, _) = apply(&nack(0), &old, 0);
        assert_eq!(answer, ItemAnswer::Settled(Settled::Done));
        ItemKind::stamps(&new).first().map_or(0, |(_, length)| length.as_secs())
    };
    assert_eq!([0, 1, 2, 3, 4, 5, 40].map(after), [2, 2, 4, 8, 16, 30, 30]);
    let (buried, answer, _) = apply(&nack(2), &leased(), 0);
    assert_eq!((answer, state_of(&buried)), (ItemAnswer::Settled(Settled::Buried), "dead"));
    assert_eq!(buried.item.map(|item| item.reason), Some("no".into()));
    let at_once = ItemChange::Nack {
        lease_id: lease(1),
        delay: Delay::Length(Duration::ZERO),
        max_attempts: 0,
        reason: String::new(),
        without_attempt: false,
        details: None,
        now_unix_ms: 0,
    };
    assert_eq!(state_of(&apply(&at_once, &leased(), 0).0), "ready");
}

#[test]
fn item_can_be_returned_without_an_attempt() {
    let change = ItemChange::Nack {
        lease_id: lease(1),
        delay: Delay::Length(Duration::ZERO),
        max_attempts: 1,
        reason: "stopping".into(),
        without_attempt: true,
        details: None,
        now_unix_ms: 0,
    };
    let old = some(Item { attempts: 1, ..item(StoredState::Leased(lease(1), timer())) });
    let (new, answer, _) = apply(&change, &old, 0);
    assert_eq!((answer, state_of(&new)), (ItemAnswer::Settled(Settled::Done), "ready"));
    assert_eq!(new.item.map(|item| item.attempts), Some(0));
}

#[test]
fn returned_lease_is_not_an_attempt() {
    let (back, answer, _) =
        apply(&ItemChange::Return { lease_id: lease(1), delay: Duration::ZERO }, &leased(), 0);
    assert_eq!((answer, state_of(&back)), (ItemAnswer::Settled(Settled::Done), "ready"));
    assert_eq!(back.item.map(|item| item.attempts), Some(1));
    for (old, number) in [(ready(), 1), (done(), 1), (ItemValue::default(), 1), (leased(), 2)] {
        let (_, answer, changed) =
            apply(&ItemChange::Return { lease_id: lease(number), delay: Duration::ZERO }, &old, 0);
        assert!(matches!(answer, ItemAnswer::Settled(_)) && !changed, "{old:?}");
    }
}

#[test]
fn restore_replaces_only_items_that_were_discarded_or_forgotten() {
    let restore = |value: ItemValue| {
        let item = value.item.expect("an item");
        let ages = Ages::unknown(ClusterSize::new(3).expect("a size"));
        let view = item.view(ItemId::parse("i").expect("a good id"), &ages);
        ItemChange::Restore(Box::new(ItemBackup { view, order: item.order }))
    };
    let purge = ItemChange::Purge {
        states: vec![ItemState::Dead],
        retention: Duration::from_secs(LENGTH),
        ending: Ending::Purged,
    };
    let purged = apply(&purge, &dead(), 0).0;
    let purged_by_earlier_version =
        some(Item { ending: Ending::Removed, ..item(StoredState::Done(Some(timer()))) });
    for (old, held_s, backup, answer) in [
        (purged.clone(), 0, ready(), ItemAnswer::Put),
        (purged_by_earlier_version, 0, ready(), ItemAnswer::Put),
        (purged, 0, done(), ItemAnswer::Known(Ending::Purged)),
        (done(), 0, ready(), ItemAnswer::Settled(Settled::AlreadyDone(Ending::Unknown))),
        (done(), 0, done(), KNOWN),
        (done(), LENGTH + 1, ready(), ItemAnswer::Put),
        (dead(), 0, ready(), KNOWN),
    ] {
        let (new, found, is_changed) = apply(&restore(backup), &old, held_s);
        assert_eq!((&found, is_changed), (&answer, answer == ItemAnswer::Put), "{old:?}");
        assert!(!is_changed || new.item.is_some_and(|item| !item.is_discarded()));
    }
}

#[test]
fn redrive_makes_ready_and_purge_removes() {
    let (redriven, answer, _) = apply(&ItemChange::Redrive, &dead(), 0);
    assert_eq!((answer, state_of(&redriven)), (edited(true, ItemState::Ready), "ready"));
    assert_eq!(redriven.item.map(|item| (item.attempts, item.order.get())), Some((0, 3)));
    assert!(!apply(&ItemChange::Redrive, &leased(), 99).2);

    let purge = |states: &[ItemState]| ItemChange::Purge {
        states: states.to_vec(),
        retention: Duration::ZERO,
        ending: Ending::Purged,
    };
    let none = &[][..];
    let open = &[ItemState::Ready][..];
    let all =
        &[ItemState::Ready, ItemState::Delayed, ItemState::Leased, ItemState::Dead, ItemState::Blocked][..];
    assert_eq!(apply(&purge(all), &ItemValue::default(), 0).1, ItemAnswer::Edited(None));
    for (old, states, held_s, removed) in [
        (ready(), none, 0, false),
        (ready(), open, 0, true),
        (delayed(), open, LENGTH, false),
        // Its delay has expired, so it is ready.
        (delayed(), open, LENGTH + 1, true),
        (leased(), open, 0, false),
        (leased(), open, LENGTH + 1, true),
        (leased(), all, 0, true),
        (dead(), open, 0, false),
        (dead(), all, 0, true),
        (done(), all, 0, false),
    ] {
        let (new, answer, _) = apply(&purge(states), &old, held_s);
        let ItemAnswer::Edited(Some(edited)) = answer else { panic!("{answer:?}") };
        assert_eq!(edited.is_changed, removed, "{old:?} {states:?} {held_s}");
        assert_eq!(state_of(&new) == "done", removed || state_of(&old) == "done");
    }
}

fn edited(is_changed: bool, state: ItemState) -> ItemAnswer {
    ItemAnswer::Edited(Some(Edited { is_changed, state }))
}

#[test]
fn reschedule_sets_the_delay_unless_a_consumer_has_the_item() {
    let now = Duration::ZERO;
    let later = Duration::from_secs(60);
    for (old, held_s, delay, answer) in [
        (ready(), 0, later, edited(true, ItemState::Delayed)),
        (delayed(), 0, now, edited(true, ItemState::Ready)),
        (dead(), 0, later, edited(true, ItemState::Delayed)),
        (leased(), 0, now, edited(false, ItemState::Leased)),
        // Its lease has expired.
        (leased(), LENGTH + 1, later, edited(true, ItemState::Delayed)),
        (done(), 0, now, edited(false, ItemState::Done)),
        (ItemValue::default(), 0, now, ItemAnswer::Edited(None)),
    ] {
        assert_eq!(apply(&ItemChange::Reschedule { delay }, &old, held_s).1, answer, "{old:?}");
    }
    let attempts = |old: &ItemValue| {
        let (new, ..) = apply(&ItemChange::Reschedule { delay: now }, old, 0);
        new.item.map(|item| item.attempts)
    };
    assert_eq!((attempts(&dead()), attempts(&delayed())), (Some(0), Some(2)));
}

/// The value with an expiry `after_s` seconds after the stamp of its timers.
fn expiring(value: ItemValue, after_s: u64) -> ItemValue {
    let item = value.item.expect("an item");
    let content = ItemContent { expires_after: Some(Duration::from_secs(after_s)), ..item.content };
    some(Item { content, expiry: Some(Timer { length_ms: after_s * 1_000, ..timer() }), ..item })
}

#[test]
fn expired_items_are_removed_instead_of_delivered() {
    let tidy = ItemChange::Tidy { retention: Duration::from_secs(60), max_attempts: 0, now_unix_ms: 0 };
    for (old, held_s, lease, tidied) in [
        (expiring(ready(), 20), 20, "leased", "ready"),
        (expiring(ready(), 20), 21, "done", "done"),
        (expiring(delayed(), 20), 21, "done", "done"),
        // Its lease has expired, and it has expired since.
        (expiring(leased(), 20), 15, "leased", "leased"),
        (expiring(leased(), 20), 21, "done", "done"),
        // A consumer has it, or an operator has to see it.
        (expiring(leased(), 5), 6, "leased", "leased"),
        (expiring(dead(), 20), 21, "dead", "dead"),
        (ready(), 99, "leased", "ready"),
    ] {
        assert_eq!(state_of(&apply(&lease_as(2, 0), &old, held_s).0), lease, "{old:?} {held_s}");
        assert_eq!(state_of(&apply(&tidy, &old, held_s).0), tidied, "{old:?} {held_s}");
    }
    let (removed, answer, _) = apply(&lease_as(2, 0), &expiring(ready(), 20), 21);
    assert_eq!(answer, ItemAnswer::Expired);
    assert_eq!(removed.retention(), Duration::from_secs(60), "its id is remembered");
}

#[test]
fn expiry_counts_from_readiness_and_starts_anew() {
    let expiry_s = |value: &ItemValue| {
        let expiry = value.expiry().expect("it expires");
        (expiry.stamp.ballot.token.get(), expiry.length().as_secs())
    };
    let ItemChange::Put(mut delayed_put) = put(9, 5) else { unreachable!() };
    delayed_put.content.expires_after = Some(Duration::from_secs(20));
    let change = ItemChange::Put(delayed_put);
    let (new, ..) = apply(&change, &ItemValue::default(), 0);
    assert_eq!(expiry_s(&new), (NOW, 25));
    assert_eq!(ItemKind::stamps(&new).len(), 1, "delay and expiry share a stamp");
    let reschedule = ItemChange::Reschedule { delay: Duration::from_secs(7) };
    assert_eq!(expiry_s(&apply(&reschedule, &expiring(ready(), 20), 0).0), (NOW, 27));
    assert_eq!(expiry_s(&apply(&ItemChange::Redrive, &expiring(dead(), 20), 99).0), (NOW, 20));
    let nack = ItemChange::Nack {
        lease_id: lease(1),
        delay: Delay::Length(Duration::ZERO),
        max_attempts: 0,
        reason: String::new(),
        without_attempt: false,
        details: None,
        now_unix_ms: 0,
    };
    assert_eq!(expiry_s(&apply(&nack, &expiring(leased(), 20), 0).0), (5, 20), "a nack keeps the time");
}

#[test]
fn guard_covers_the_expiry() {
    let guard = |value: &ItemValue| {
        let first = ItemKind::stamps(value).first().map(|(_, length)| *length)?;
        ItemKind::is_guarded(value).then(|| ItemKind::guard(value, first).as_secs())
    };
    for (value, seconds) in [
        (expiring(ready(), 20), Some(20)),
        (expiring(delayed(), 20), Some(20)),
        (expiring(leased(), 5), Some(LENGTH)),
        (expiring(dead(), 20), None),
        (delayed(), None),
        (done(), Some(LENGTH)),
    ] {
        assert_eq!(guard(&value), seconds, "{value:?}");
    }
}

#[test]
fn done_items_are_kept_without_payload() {
    let ack = |seconds| ItemChange::Ack { lease_id: lease(1), retention: Duration::from_secs(seconds) };
    let (kept, _, _) = apply(&ack(60), &leased(), 0);
    assert_eq!(kept.retention(), Duration::from_secs(60));
    assert!(ItemKind::is_guarded(&kept) && !ItemKind::is_listed(&kept));
    let (gone, _, _) = apply(&ack(0), &leased(), 0);
    assert!(!ItemKind::is_guarded(&gone) && ItemKind::stamps(&gone).is_empty());
    for done in [kept, gone] {
        let item = done.item.expect("remembered");
        assert!(item.content.payload.is_empty() && item.content.attributes.is_empty());
    }
    for alive in [ready(), delayed(), leased(), dead()] {
        assert!(ItemKind::is_listed(&alive) && !ItemKind::is_guarded(&alive));
    }
}

#[test]
fn index_position_follows_state() {
    for (value, set, due_s) in [
        (ready(), IndexSet::Ready, 0),
        (delayed(), IndexSet::Delayed, LENGTH),
        (leased(), IndexSet::Leased, LENGTH),
        (dead(), IndexSet::Dead, 0),
        (done(), IndexSet::Done, LENGTH),
    ] {
        let position = ItemKind::place(&value).expect("an item");
        assert_eq!((position.set, position.due), (set, Duration::from_secs(due_s)));
        assert_eq!(position.order.member("id"), "8000000700000000000003id");
    }
    assert_eq!(ItemKind::place(&ItemValue::default()), None);
}

#[test]
fn announces_items_that_are_ready_now_or_later() {
    let nothing = ItemValue::default();
    for (old, new, announced) in [
        (&nothing, &ready(), true),
        (&nothing, &delayed(), true),
        (&leased(), &ready(), true),
        (&leased(), &delayed(), true),
        (&dead(), &ready(), true),
        (&ready(), &leased(), false),
        (&leased(), &done(), false),
        (&leased(), &dead(), false),
        (&ready(), &ready(), false),
    ] {
        assert_eq!(ItemKind::publish(old, new).announce, announced, "{old:?} to {new:?}");
    }
}

#[test]
fn state_depends_on_ages() {
    let ages = |held_s| {
        let age = vec![(timer().stamp, Duration::from_secs(held_s))];
        Ages::of(ClusterSize::new(3).expect("a size"), vec![age.clone(), age], 0)
    };
    for (value, held_s, state) in [
        (ready(), 0, ItemState::Ready),
        (delayed(), LENGTH, ItemState::Delayed),
        (delayed(), LENGTH + 1, ItemState::Ready),
        (leased(), LENGTH, ItemState::Leased),
        (leased(), LENGTH + 1, ItemState::Ready),
        (dead(), 99, ItemState::Dead),
        (done(), 99, ItemState::Done),
    ] {
        assert_eq!(value.item.expect("there").state(&ages(held_s)), state);
    }
}
