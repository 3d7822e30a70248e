//! Tests of the register of a group. The form of the tables is explained in
//! [`crate::consensus::register::kind_tests`]. `a@7` is the turn of item `a`, which entered the group under
//! token 7. `order=100` is the order that was drawn last.

use super::value::{GroupChange, GroupKind, GroupTurn, GroupValue};
use crate::consensus::register::Kind;
use crate::consensus::register::kind_tests::{Register, assert_stored, decoding, number, table, token};
use crate::types::ids::ItemId;
use crate::types::token::Token;

fn turn(word: &str) -> Option<GroupTurn> {
    let (id, entry) = word.trim_end_matches('!').split_once('@')?;
    Some(GroupTurn { id: ItemId::parse(id).expect("an id"), entry: token(number(entry)) })
}

fn register(text: &str) -> Register<GroupKind> {
    Register::after(&GroupChange::Pass { from: None, to: turn(text) }).aged_as(text)
}

fn words(value: &GroupValue) -> Vec<String> {
    let turn = value.turn.iter().map(|turn| format!("{}@{}", turn.id, turn.entry));
    turn.chain((value.last != Token::ZERO).then(|| format!("order={}", value.last))).collect()
}

fn change(words: &[&str]) -> GroupChange {
    match *words {
        ["get"] => GroupChange::Get,
        ["draw"] => GroupChange::Draw(None),
        ["draw", given] => GroupChange::Draw(turn(given)),
        ["pass", from, to] => GroupChange::Pass { from: turn(from), to: turn(to) },
        _ => panic!("{words:?} is no change"),
    }
}

fn changing([old, changes]: [&str; 2]) -> String {
    let mut group = register(old);
    let (new, answer) = group.run(changes, change, words);
    let has_turn = group.value.turn.is_some();
    assert_eq!(answer, group.value, "the answer is not the new value");
    assert_eq!(GroupKind::is_listed(&group.value), has_turn, "only an idle group may be removed");
    assert_eq!(GroupKind::is_guarded(&group.value), has_turn, "anti-entropy checks each turn");
    let need = GroupKind::need("g", &GroupChange::Draw(None), &register(old).value, &group.value);
    assert_eq!(need, crate::consensus::register::MemoryNeed::Nothing, "full nodes would stop the group");
    new
}

#[test]
fn turn_passes_only_from_the_expected_item() {
    let rows = "
        an idle group starts          | -    | pass - a@7                 | a@7
        the next item follows         | a@7  | pass a@7 b@8               | b@8
        the last item leaves it idle  | a@7  | pass a@7 -                 | -
        of two daemons the first wins | a@7  | pass a@7 b@8, pass a@7 c@9 | b@8
        a late start                  | a@7  | pass - b@8                 | same
        a late pass in an idle group  | -    | pass a@7 b@8               | same
        a late pass after a redrive   | a@9  | pass a@7 b@8               | same
        another item with that entry  | b@7  | pass a@7 -                 | same
        time ends no turn             | a@7! | get                        | same
    ";
    table(changing, rows);
}

#[test]
fn each_put_draws_a_higher_order() {
    let rows = "
        in an idle group | -   | draw               | order=100
        twice            | -   | draw, draw         | order=101
        the turn stays   | a@7 | draw               | a@7 order=100
        the order stays  | a@7 | draw, pass a@7 b@8 | b@8 order=100
        a turn in advance | -  | draw b@9           | b@9 order=100
        only if it is idle | a@7 | draw b@9         | a@7 order=100
    ";
    table(changing, rows);
}

#[test]
fn stored_bytes_stay_the_same() {
    let mut group = register("a@7");
    group.apply(&GroupChange::Draw(None));
    assert_stored::<GroupKind>("a turn and an order", &group.value, "0307 0a0161 1007 1864");
    let rows = "
        a turn         | 0305 0a0161 1007 | read
        an empty id    | 0304 0a00 1007   | refused
        cut off        | 0305 0a0161      | refused
        a later format | 0405 0a0161 1007 | refused
    ";
    table(decoding::<GroupKind>, rows);
}
