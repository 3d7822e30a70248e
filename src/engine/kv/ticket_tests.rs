//! Tests of the changes of a key that carry effects. The form of the tables is explained in
//! [`crate::consensus::register::kind_tests`].
//!
//! ```text
//! 5 t1     the key has the value 5 and a ticket
//! 5~       the value has a TTL
//! max      the highest number
//! v100     in a new value: a change has given the key this version
//! ```

use super::change::{KeyAnswer, KeyChange, KeyKind};
use super::value::{Expiry, KeyValue, Stored};
use super::{Precondition, Write};
use crate::consensus::register::Kind;
use crate::consensus::register::kind_tests::{
    NOW, Register, assert_stored, seconds, stamp, started, table, ticket, ticket_text, token,
};

fn register(text: &str) -> Register<KeyKind> {
    let mut words = text.split(' ');
    let stored = words.next().filter(|word| *word != "-").map(|word| Stored {
        data: word.trim_end_matches(['~', '!']).replace("max", &i64::MAX.to_string()).into(),
        expiry: word.contains('~').then(|| Expiry { stamp: stamp(5), ttl_ms: 10_000 }),
    });
    let tickets: Vec<_> = words.map(ticket).collect();
    let tickets_stamp = tickets.first().map(|_| stamp(4));
    let value = KeyValue { stored, version: token(5), tickets, tickets_stamp, ..KeyValue::default() };
    Register::new(value).aged_as(text)
}

fn words(value: &KeyValue) -> Vec<String> {
    let data = value.stored.as_ref().map_or("-".to_owned(), |Stored { data, expiry }| {
        let ttl = expiry.map(|expiry| format!("~{}", started(expiry.stamp, expiry.ttl())));
        String::from_utf8_lossy(data).replace(&i64::MAX.to_string(), "max") + &ttl.unwrap_or_default()
    });
    let version = (value.version >= token(NOW)).then(|| format!("v{}", value.version));
    [data].into_iter().chain(version).chain(value.tickets.iter().map(ticket_text)).collect()
}

fn write(words: &[&str]) -> Write {
    let ttl = words.get(2).map(|ttl| seconds(ttl));
    match *words {
        ["set", data, ..] => {
            Write::Set { data: data.to_owned().into(), ttl, precondition: Precondition::None }
        }
        ["add", delta, ..] => Write::Increment { delta: delta.parse().expect("a number"), initial: 0, ttl },
        ["delete"] => Write::Delete { version: None },
        _ => panic!("{words:?} is no write"),
    }
}

fn change(words: &[&str]) -> KeyChange {
    match *words {
        ["stage", word, ref rest @ ..] => KeyChange::Stage(ticket(word), write(rest)),
        ["redeem", word, ref rest @ ..] => KeyChange::Redeem(ticket(word), write(rest)),
        ["discard", word] => KeyChange::Discard(ticket(word)),
        ["tidy"] => KeyChange::Tidy,
        _ => KeyChange::Write(write(words).into()),
    }
}

fn changing([old, changes]: [&str; 2]) -> String {
    let mut register = register(old);
    let (new, answer) = register.run(changes, change, words);
    let value = &register.value;
    let has_tickets = !value.tickets.is_empty();
    assert_eq!(
        KeyKind::is_listed(value),
        has_tickets || value.stored.is_some(),
        "whether the record is kept"
    );
    assert!(KeyKind::is_guarded(value) || !has_tickets, "anti-entropy would not find the tickets");
    match answer {
        KeyAnswer::Read(_) => format!("{new} | -"),
        KeyAnswer::Written(_) => format!("{new} | written"),
        KeyAnswer::Refused(refusal) => format!("{new} | {refusal:?}").replace(&i64::MAX.to_string(), "max"),
        KeyAnswer::Forgotten | KeyAnswer::Needs(_) => panic!("an effect has no request id"),
    }
}

#[test]
fn only_a_possible_effect_gets_a_ticket() {
    let rows = "
        a set writes nothing yet        | a      | stage t1 set b    | a t1      | -
        nor does an increment           | 5~     | stage t1 add 1 30 | 5~ t1     | -
        nor does a delete               | a      | stage t1 delete   | a t1      | -
        the key may be absent           | -      | stage t1 add 1    | - t1      | -
        tickets add up                  | 5 t1   | stage t2 add 1    | 5 t1 t2   | -
        the key has no number           | a      | stage t1 add 1    | same      | NotAnInteger
        the sum does not fit            | max t1 | stage t2 add 1    | same      | Overflow(max)
        an expired value is no obstacle | a~!    | stage t1 add 1    | - v100 t1 | -
    ";
    table(changing, rows);
}

#[test]
fn ticket_writes_once() {
    let rows = "
        set                    | a t1      | redeem t1 set b                  | b v100     | written
        set with a TTL         | - t1      | redeem t1 set b 30               | b~*30 v100 | written
        set ends the TTL       | a~ t1     | redeem t1 set b                  | b v100     | written
        a number starts at 0   | - t1      | redeem t1 add -2                 | -2 v100    | written
        so does an expired one | 5~! t1    | redeem t1 add 2                  | 2 v100     | written
        a number keeps its TTL | 5~ t1     | redeem t1 add 2                  | 7~ v100    | written
        or sets its own        | 5~ t1     | redeem t1 add 2 30               | 7~*30 v100 | written
        delete                 | a t1      | redeem t1 delete                 | - v100     | written
        nothing to delete      | - t1      | redeem t1 delete                 | -          | written
        a repeat does nothing  | 5 t1      | redeem t1 add 1, redeem t1 add 1 | 6 v100     | -
        each plan counts       | 5 t1 t2   | redeem t2 add 1, redeem t1 add 1 | 7 v101     | written
        no ticket, no write    | a t1.1 t2 | redeem t1 delete                 | same       | -
        after another write    | 5 t1      | set 8, redeem t1 add 1           | 9 v101     | written
        the number is gone     | 5 t1      | set a, redeem t1 add 1           | a v100 t1.128 | NotAnInteger
        the sum no longer fits | max t1    | redeem t1 add 1                  | max t1.128 | Overflow(max)
        left out once and for all | 5 t1.128 | redeem t1 add 1              | same       | Precondition(Some(5))
    ";
    table(changing, rows);
}

#[test]
fn ticket_stays_until_it_is_discarded() {
    let rows = "
        a delete keeps it         | a t1         | delete                      | - v100 t1 | written
        it outlasts the TTL       | a~! t1       | tidy                        | - v100 t1 | -
        discarding writes nothing | a t1         | discard t1, redeem t1 set b | a         | -
        discarding spares others  | a t1 t1.1 t2 | discard t1                  | a t1.1 t2 | -
    ";
    table(changing, rows);
}

#[test]
fn full_nodes_accept_the_write_of_an_effect() {
    let need = |[words]: [&str; 1]| {
        let change = change(&words.split(' ').collect::<Vec<_>>());
        format!("{:?}", KeyKind::need("key", &change, &Default::default(), &register("5~").value))
    };
    let rows = "
        its plan has paid for the ticket | stage t1 set a  | Admitted
        and for the write                | redeem t1 set a | Admitted
        another write needs memory       | set a           | Space
    ";
    table(need, rows);
}

#[test]
fn stored_bytes_stay_the_same() {
    let hex = "031e 0a0135 10904e 1801 20bd01 5211 00000000000000000000000000000001 02";
    assert_stored::<KeyKind>("a ticket and a TTL", &register("5~ t1.2").value, hex);
}
