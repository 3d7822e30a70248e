//! Tests of plans: which change each effect makes, and how they are stored.

use std::time::Duration;

use super::kind::{AckEffect, EffectStep};
use super::plan::{EffectPlan, PlanCause};
use crate::consensus::register::kind_tests::{bytes, table, ticket, token};
use crate::kv::{Precondition, Write};
use crate::queue::{ItemContent, Leased, NewItem};
use crate::types::ids::{GroupName, ItemId, Key, LeaseId, QueueName, ScheduleName};

const TTL: Option<Duration> = Some(Duration::from_millis(9));

fn key() -> Key {
    Key::parse("k").expect("a key")
}

fn queue() -> QueueName {
    QueueName::parse("q").expect("a name")
}

fn id() -> ItemId {
    ItemId::parse("a").expect("an id")
}

fn put(id: Option<ItemId>, content: ItemContent, delay_ms: u64) -> AckEffect {
    AckEffect::Put(queue(), NewItem { id, content, delay: Duration::from_millis(delay_ms) })
}

#[test]
fn effects_on_keys_have_no_condition() {
    let set = Write::Set { data: "v".into(), ttl: TTL, precondition: Precondition::None };
    for (name, effect, expected) in [
        ("set", AckEffect::Set(key(), "v".into(), TTL), set),
        (
            "increment",
            AckEffect::Increment(key(), -2, TTL),
            Write::Increment { delta: -2, initial: 0, ttl: TTL },
        ),
        ("delete", AckEffect::Delete(key()), Write::Delete { version: None }),
    ] {
        let EffectStep::Write(target, write) = effect.step(ticket("t1")) else {
            panic!("{name} writes no key")
        };
        assert_eq!((target, write), (&key(), expected), "{name}");
    }
}

/// Daemons of different versions may work on one plan, so these ids must not change.
#[test]
fn all_daemons_put_an_item_under_the_same_id() {
    let chosen = |[own, word]: [&str; 2]| match put((own != "-").then(id), ItemContent::default(), 0)
        .step(ticket(word))
    {
        EffectStep::Put(_, id, _) => id.to_string(),
        EffectStep::Write(..) => "a key".to_owned(),
    };
    let rows = "
        its own id              | a | t16.1 | a
        an id from the plan     | - | t16   | 00000000000000000000000000000010
        another for each effect | - | t16.1 | 00000000000000000000000000000011
        another for each plan   | - | t32.1 | 00000000000000000000000000000021
    ";
    table(chosen, rows);
}

fn assert_plan(name: &str, cause: PlanCause, effects: Vec<AckEffect>, hex: &str) {
    let plan = EffectPlan { cause, effects };
    assert_eq!(plan.encode(), bytes(hex), "the bytes of {name}");
    assert_eq!(EffectPlan::decode(bytes(hex)).ok(), Some(plan), "{name}, decoded");
}

#[test]
fn stored_effects_stay_the_same() {
    let content = ItemContent {
        payload: "v".into(),
        attributes: vec![("x".into(), String::new())],
        priority: -2,
        expires_after: TTL,
        group: Some(GroupName::parse("g").expect("a name")),
    };
    // The fields of each effect, in protobuf's encoding.
    for (name, effect, fields) in [
        ("a plain put", put(None, ItemContent::default(), 0), "120171"),
        ("a full put", put(Some(id()), content, 5), "120171 1a0176 2003 2809 320161 3a0167 420178 4200 4805"),
        ("a set", AckEffect::Set(key(), "v".into(), TTL), "0801 12016b 1a0176 2809"),
        ("a set of no bytes", AckEffect::Set(key(), "".into(), None), "0801 12016b"),
        ("an increment", AckEffect::Increment(key(), 1, TTL), "0802 12016b 2002 2809"),
        ("the lowest", AckEffect::Increment(key(), i64::MIN, None), "0802 12016b 20ffffffffffffffffff01"),
        ("a delete", AckEffect::Delete(key()), "0803 12016b"),
    ] {
        let hex = format!("0a0173 2003 2a{:02x} {fields}", bytes(fields).len());
        let cause = PlanCause::Occurrence(ScheduleName::parse("s").expect("a name"), token(3));
        assert_plan(name, cause, vec![effect], &hex);
    }
}

#[test]
fn stored_plan_has_its_lease_and_the_order_of_its_effects() {
    let cause = PlanCause::Ack(queue(), Leased { id: id(), lease_id: LeaseId::from_bytes([7; 16]) });
    let effects = vec![AckEffect::Delete(key()), put(None, ItemContent::default(), 0)];
    let hex = "0a0171 120161 1a10 07070707070707070707070707070707 2a05 080312016b 2a03 120171";
    assert_plan("an ack", cause, effects, hex);
}

/// A daemon that left out an effect, or guessed at one, would break the promise of the ack.
#[test]
fn plan_is_read_whole_or_not_at_all() {
    let rows = "
        a delete                     | 0a0173 2a05 0803 12016b         | read
        an unknown kind of effect    | 0a0173 2a05 087f 12016b         | refused
        a delete without a key       | 0a0173 2a02 0803                | refused
        a put without a queue        | 0a0173 2a00                     | refused
        an attribute without a value | 0a0173 2a06 120171 420178       | refused
        a priority beyond 32 bits    | 0a0173 2a09 120171 208080808010 | refused
        an ack with a short lease id | 0a0171 120161 1a0107            | refused
        no cause                     | 2a05 0803 12016b                | refused
    ";
    table(|[hex]| EffectPlan::decode(bytes(hex)).map_or("refused", |_| "read").to_owned(), rows);
}
