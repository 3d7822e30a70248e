//! Tests of the register of a chore. The form of the tables is explained in
//! [`crate::consensus::register::kind_tests`]. `chore!` is due, and `plan` is a chore with a plan.
//! `finish 100 60` comes from the daemon that took the chore under token 100, and wants it again in 60 s.

use super::value::{CHORES, Chore, ChoreChange, ChoreKind, PendingChore};
use crate::consensus::register::Kind;
use crate::consensus::register::kind_tests::{
    Register, assert_stored, number, seconds, stamp, started, table,
};
use crate::node::operation::QueuePosition;
use crate::types::ids::{QueueName, ScheduleName};

fn register(text: &str) -> Register<ChoreKind> {
    match text.trim_end_matches('!') {
        "-" => Register::new(None),
        kind => Register::after(&change(&["add", kind, "10"])).aged_as(text),
    }
}

fn words(value: &Option<PendingChore>) -> Vec<String> {
    let word = |chore: &PendingChore| {
        let kind = if chore.plan.is_some() { "plan" } else { "chore" };
        format!("{kind}{}", started(chore.timer.stamp, chore.timer.length()))
    };
    value.iter().map(word).collect()
}

fn change(words: &[&str]) -> ChoreChange {
    match *words {
        ["add", kind, delay] => ChoreChange::Add(seconds(delay), (kind == "plan").then(|| "p".into())),
        ["take"] => ChoreChange::Take,
        ["finish", taken, ref again @ ..] => ChoreChange::Finish {
            taken: stamp(number(taken)),
            again: again.first().map(|delay| seconds(delay)),
        },
        ["remove"] => ChoreChange::Remove,
        _ => panic!("{words:?} is no change"),
    }
}

fn changing([old, changes]: [&str; 2]) -> String {
    let mut chore = register(old);
    let (new, answer) = chore.run(changes, change, words);
    let due = chore.value.as_ref().map(|chore| chore.timer.length());
    assert_eq!(ChoreKind::place(&chore.value).map(|place| place.due), due, "when claims find it");
    assert_eq!(ChoreKind::is_listed(&chore.value), due.is_some(), "whether the record is kept");
    format!("{new} | {}", words(&answer).pop().unwrap_or("-".to_owned()))
}

#[test]
fn chore_stays_until_it_is_finished() {
    let rows = "
        added with its delay       | -      | add plan 5                       | plan*5      | plan*5
        due at once                | -      | add chore 0                      | chore*0.001 | chore*0.001
        added again, it is earlier | chore  | add chore 1                      | chore*1     | chore*1
        taking postpones it        | plan!  | take                             | plan*3      | plan*3
        only one daemon takes it   | chore! | take, take                       | chore*3     | -
        not before it is due       | chore  | take                             | same        | -
        not after its removal      | -      | take                             | same        | -
        finished for good          | chore! | take, finish 100                 | -           | -
        finished until next time   | plan!  | take, finish 100 60              | plan*60     | plan*60
        added during the work      | chore! | take, add chore 1, finish 100    | chore*1     | -
        nor is that postponed      | chore! | take, add chore 1, finish 100 60 | chore*1     | -
        another daemon took over   | chore! | take, finish 5                   | chore*3     | -
        removed during the work    | plan!  | take, remove, finish 100 60      | -           | -
        removed before it is due   | plan   | remove                           | -           | -
    ";
    table(changing, rows);
}

#[test]
fn chores_are_found_by_their_stored_names() {
    assert!(QueueName::parse(CHORES).is_err(), "a client could name the queue of chores");
    let order = ChoreKind::place(&register("chore").value).expect("it is in the index").order;
    for (chore, id) in [
        (Chore::Plan(0xab << 120), "pab000000000000000000000000000000"),
        (Chore::Plan(1), "p1"),
        (Chore::Schedule(ScheduleName::parse("früh/1").expect("a name")), "sfrüh/1"),
        (Chore::Expiry(QueueName::parse("p1").expect("a name")), "ep1"),
    ] {
        assert_eq!(chore.name(), format!("\u{1}{}{id}", QueuePosition::SEPARATOR));
        assert_eq!(Chore::parse(&order.member(id)).map(|found| found.name()), Some(chore.name()));
    }
    for id in ["", "p", "pxyz", "s", "e", "x1", "ü"] {
        assert!(Chore::parse(&order.member(id)).is_none(), "{id:?} is no chore");
    }
}

#[test]
fn stored_bytes_stay_the_same() {
    assert_stored::<ChoreKind>("a chore", &register("chore").value, "0303 08904e");
    assert_stored::<ChoreKind>("a plan", &register("plan").value, "0306 08904e 120170");
}
