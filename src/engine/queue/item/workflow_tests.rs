//! Tests of the changes of an item that serve effects, groups, limits and imports. The form of the tables is
//! explained in [`crate::consensus::register::kind_tests`].
//!
//! ```text
//! ready delayed dead   the state
//! leased               under lease 1
//! done  forgotten      done; its id is remembered, or it is not
//! new                  a change has put it, with the payload of that put
//! result  purged       it has a result; it was purged
//! blocked=7            it waits in its group, which it entered under token 7
//! turn=7@8             it has the turn, and place 8 in the queue
//! left                 it has left its group
//! after=p              it comes after the item p of its call
//! draft=7              a draft with this entry, order 40, after the item d, with the content of the put or `other` content
//! waits                it was stored as waiting for its group
//! ```
//!
//! After an answer, `pass 7` tells the caller that the turn with this entry has ended, and `advance` that the
//! group may have no item with the turn.

use std::time::Duration;

use bytes::Bytes;

use super::change::{Delay, ItemAnswer, ItemChange, ItemKind, TurnStep};
use super::put::GroupStep;
use super::value::{Draft, Item, ItemBackup, ItemValue, Link, PutItem, Standing, StoredState, Timer};
use crate::consensus::register::Kind;
use crate::consensus::register::kind_tests::{
    Register, assert_stored, number, seconds, stamp, started, table, ticket, ticket_text, token,
};
use crate::queue::{EffectSet, Ending, ItemContent, ItemState, ItemView};
use crate::types::ids::{GroupName, ItemId, LeaseId, ProposerId};

/// An item that was put under token 3, and leased twice.
fn item() -> Item {
    Item {
        state: StoredState::Ready,
        content: ItemContent { payload: "old".into(), priority: 7, ..ItemContent::default() },
        order: token(3),
        put_by: ProposerId(1),
        put_unix_ms: 1,
        attempts: 2,
        token: token(5),
        reason: String::new(),
        expiry: None,
        standing: Standing::Outside,
        after: None,
        kept: None,
        result: None,
        ending: Ending::Unknown,
        left_out: EffectSet::default(),
        asked_ttl_ms: None,
        trail: Default::default(),
    }
}

fn lease(text: &str) -> LeaseId {
    LeaseId::from_bytes([number(text) as u8; 16])
}

fn group(name: &str) -> Option<GroupName> {
    Some(GroupName::parse(name).expect("a name"))
}

fn register(text: &str) -> Register<ItemKind> {
    let mut item = item();
    let mut tickets = Vec::new();
    let mut draft = None;
    let timer = Timer { stamp: stamp(5), length_ms: 10_000 };
    for word in text.split(' ') {
        let mut stand = |standing| (item.content.group, item.standing) = (group("g"), standing);
        match word.trim_end_matches('!').split(['=', '@']).collect::<Vec<_>>()[..] {
            ["-" | "ready"] => {}
            ["delayed"] => item.state = StoredState::Delayed(timer),
            ["leased"] => item.state = StoredState::Leased(lease("1"), timer),
            ["dead"] => item.state = StoredState::Dead,
            ["done"] => item.state = StoredState::Done(Some(timer)),
            ["forgotten"] => item.state = StoredState::Done(None),
            ["result"] => item.result = Some("42".into()),
            ["purged"] => item.ending = Ending::Purged,
            ["expires"] => (item.expiry, item.content.expires_after) = (Some(timer), Some(timer.length())),
            ["waits" | "other"] => {}
            ["draft", entry] => {
                let mut put = PutItem { order: token(40), ..put(&["group"]) };
                put.content.priority = text.contains("other").into();
                draft = Some(Box::new(Draft {
                    put,
                    entry: token(number(entry)),
                    after: ItemId::parse("d").ok(),
                }));
            }
            ["left"] => stand(Standing::Outside),
            ["blocked", entry] => stand(Standing::Blocked { entry: token(number(entry)) }),
            ["turn", entry, place] => {
                stand(Standing::First { entry: token(number(entry)), place: token(number(place)) })
            }
            _ => tickets.push(ticket(word)),
        }
    }
    if matches!(item.state, StoredState::Done(_)) {
        item.content.payload = Bytes::new();
    }
    let mut value =
        ItemValue { item: (!text.starts_with('-')).then_some(item), tickets, draft, waits_since: None };
    value.waits_since = (value.waits() || text.contains("waits")).then(|| stamp(4));
    Register::new(value).aged_as(text)
}

fn words(value: &ItemValue) -> Vec<String> {
    let draft = value.draft.iter().map(|draft| format!("draft={}@{}", draft.entry, draft.put.order));
    let rest = draft.chain(value.tickets.iter().map(ticket_text));
    let Some(item) = &value.item else { return rest.collect() };
    let after = item.after.iter().map(|link| format!("after={} order={}", link.id, item.order));
    let timed = |state: &str, timer: &Timer| format!("{state}{}", started(timer.stamp, timer.length()));
    let state = match &item.state {
        StoredState::Ready => "ready".to_owned(),
        StoredState::Delayed(timer) => timed("delayed", timer),
        StoredState::Leased(_, timer) => timed("leased", timer),
        StoredState::Dead => "dead".to_owned(),
        StoredState::Done(Some(timer)) => timed("done", timer),
        StoredState::Done(None) => "forgotten".to_owned(),
    };
    let standing = match item.standing {
        Standing::Outside => item.content.group.as_ref().map(|_| "left".to_owned()),
        Standing::Blocked { entry } => Some(format!("blocked={entry}")),
        Standing::First { entry, place } => Some(format!("turn={entry}@{place}")),
    };
    let flags = [
        ("new", item.content.payload == "new"),
        ("result", item.result.is_some()),
        ("purged", item.ending == Ending::Purged),
        ("expired", item.ending == Ending::Expired),
        ("without2", item.left_out == EffectSet(4)),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned());
    [state].into_iter().chain(flags).chain(standing).chain(after).chain(rest).collect()
}

fn backup(state: &str, options: &[&str]) -> ItemBackup {
    use ItemState::{Blocked, Dead, Delayed, Done, Leased, Ready};
    let is_named = |other: &ItemState| state.starts_with(&format!("{other:?}").to_lowercase());
    let view = ItemView {
        id: ItemId::parse("a").expect("an id"),
        state: [Ready, Delayed, Blocked, Leased, Dead, Done].into_iter().find(is_named).expect("a state"),
        content: put(options).content,
        attempts: 4,
        put_unix_ms: 9,
        remaining: state.split_once('=').map(|(_, time)| seconds(time)),
        token: token(6),
        reason: "why".to_owned(),
        expires_in: None,
        result: options.contains(&"result").then(|| "42".into()),
        ending: Ending::Unknown,
        has_pending_effects: false,
        left_out: EffectSet::default(),
        trail: Default::default(),
    };
    ItemBackup { view, order: token(2) }
}

fn put(options: &[&str]) -> PutItem {
    let group = group("g").filter(|_| options.contains(&"group"));
    PutItem {
        content: ItemContent { payload: "new".into(), group, ..ItemContent::default() },
        order: token(50),
        put_by: ProposerId(2),
        now_unix_ms: 2,
        delay: Duration::from_secs(if options.contains(&"delay") { 5 } else { 0 }),
        lease: None,
    }
}

fn change(words: &[&str]) -> ItemChange {
    let ttl = Duration::from_secs(30);
    let retention = Duration::from_secs(60);
    let nack = |max_attempts| ItemChange::Nack {
        lease_id: lease("1"),
        delay: Delay::Length(Duration::from_secs(5)),
        max_attempts,
        reason: String::new(),
        without_attempt: false,
        details: None,
        now_unix_ms: 0,
    };
    let all =
        vec![ItemState::Ready, ItemState::Blocked, ItemState::Delayed, ItemState::Leased, ItemState::Dead];
    let enter = |step| ItemChange::Enter(Box::new((put(&["group"]), step)));
    let before = ItemId::parse("p").expect("an id");
    match *words {
        ["put", ref options @ ..] => ItemChange::Put(put(options)),
        ["stage", word] => ItemChange::Stage(ticket(word)),
        ["redeem", word, ref options @ ..] => ItemChange::Redeem(ticket(word), Box::new(put(options))),
        ["discard", word] => ItemChange::Discard(ticket(word)),
        ["conclude", word] => ItemChange::Conclude(ticket(word), EffectSet::default()),
        ["conclude", word, "without2"] => ItemChange::Conclude(ticket(word), EffectSet(4)),
        ["then", id, ref options @ ..] => ItemChange::AckThen {
            lease_id: lease(id),
            retention: if options.contains(&"forget") { Duration::ZERO } else { retention },
            result: options.contains(&"result").then(|| "42".into()),
            commit: options.iter().find(|word| word.starts_with('c')).map(|word| ticket(word)),
        },
        ["begin", entry] => ItemChange::Turn(TurnStep::Begin(token(90)), token(number(entry))),
        ["yield", entry] => ItemChange::Turn(TurnStep::Yield, token(number(entry))),
        ["first"] => enter(GroupStep::First { turn: None, has_more: false }),
        ["first", "more"] => enter(GroupStep::First { turn: None, has_more: true }),
        ["first", turn] => enter(GroupStep::First { turn: Some(token(number(turn))), has_more: false }),
        ["draft"] => enter(GroupStep::Draft(before.clone())),
        ["confirm", entry] => enter(GroupStep::Confirm {
            entry: token(number(entry)),
            after: Some(Link { id: before, entry: None }),
        }),
        ["touch"] => ItemChange::Touch,
        ["revoke", id] => ItemChange::Revoke { lease_id: lease(id) },
        ["restore", state, ref options @ ..] => ItemChange::Restore(Box::new(backup(state, options))),
        ["lease"] => ItemChange::Lease {
            lease_id: lease("2"),
            ttl,
            max_attempts: 0,
            retention,
            consumer: None,
            now_unix_ms: 0,
        },
        ["lease", "last"] => ItemChange::Lease {
            lease_id: lease("2"),
            ttl,
            max_attempts: 2,
            retention,
            consumer: None,
            now_unix_ms: 0,
        },
        ["extend"] => ItemChange::Extend { lease_id: lease("1"), ttl: None },
        ["ack"] => ItemChange::Ack { lease_id: lease("1"), retention },
        ["nack"] => nack(0),
        ["nack", "last"] => nack(2),
        ["redrive"] => ItemChange::Redrive,
        ["purge"] => ItemChange::Purge { states: all, retention, ending: Ending::Purged },
        ["tidy"] => ItemChange::Tidy { retention, max_attempts: 0, now_unix_ms: 0 },
        ["tidy", "last"] => ItemChange::Tidy { retention, max_attempts: 2, now_unix_ms: 0 },
        _ => panic!("{words:?} is no change"),
    }
}

fn answer_text(answer: &ItemAnswer, after: &ItemValue) -> String {
    match answer {
        ItemAnswer::InGroup { answer, group, ended, .. } => {
            assert_eq!(group.as_str(), "g");
            let next = ended.map_or("advance".to_owned(), |entry| format!("pass {entry}"));
            format!("{}, {next}", answer_text(answer, after))
        }
        ItemAnswer::Value(value) => {
            assert_eq!((&value.item, &value.tickets), (&after.item, &after.tickets), "an old answer");
            "-".to_owned()
        }
        ItemAnswer::Settled(settled) => format!("{settled:?}"),
        ItemAnswer::Edited(Some(edited)) => format!("{:?}", edited.state),
        ItemAnswer::Entered(is_own, _) => if *is_own { "own" } else { "not own" }.to_owned(),
        ItemAnswer::Leased(_) => "Leased".to_owned(),
        other => format!("{other:?}"),
    }
}

fn changing([old, changes]: [&str; 2]) -> String {
    let mut register = register(old);
    let (new, answer) = register.run(changes, change, words);
    let value = &register.value;
    if value.waits_since.is_some() {
        assert!(ItemKind::is_listed(value), "garbage collection would remove a value that waits");
        assert!(ItemKind::is_guarded(value), "anti-entropy would not find a value that waits");
    } else {
        assert_eq!(ItemKind::is_listed(value), value.alive().is_some(), "only a done item may be removed");
        let is_swept = ItemKind::is_guarded(value) && value.alive().is_some_and(|item| item.expiry.is_none());
        assert!(!is_swept, "anti-entropy would read an item that only waits for its turn");
    }
    format!("{new} | {}", answer_text(&answer, value))
}

#[test]
fn ticket_puts_its_item_once() {
    let rows = "
        a ticket needs no item | -                | stage t1              | t1                    | -
        a ticket is no item    | - t1             | lease                 | same                  | NotReady
        tickets add up         | leased t1        | stage t2              | leased t1 t2          | -
        redeeming puts         | - t1             | redeem t1             | ready new             | Put
        with its delay         | - t1             | redeem t1 delay       | delayed*5 new         | Put
        into its group         | - t1             | redeem t1 group       | ready new blocked=100 | Put, advance
        other tickets stay     | - t1 t1.1 t2     | redeem t1.1           | ready new t1 t2       | Put
        no ticket, no put      | -                | redeem t1             | same                  | NotReady
        nor with other tickets | - t1.1 t2 c1     | redeem t1             | same                  | NotReady
        a repeat does nothing  | - t1             | redeem t1, redeem t1  | ready new             | NotReady
        nor to a forgotten id  | forgotten        | redeem t1             | same                  | NotReady
        a known id is not put  | leased t1        | redeem t1             | leased                | Known(Unknown)
        nor is the acked id    | done t1 c1       | redeem t1             | done c1               | Known(Unknown)
        an expired id is put   | done! result t1  | redeem t1             | ready new             | Put
        a discard puts nothing | - t1             | discard t1, redeem t1 | -                     | NotReady
        and spares the others  | ready t1 t1.1 t2 | discard t1            | ready t1.1 t2         | -
        a put keeps tickets    | - t1             | put                   | ready new t1          | Put
        a purge keeps tickets  | ready t1         | purge                 | done*60 purged t1     | Done
        time removes no ticket | done! t1 c2      | tidy                  | same                  | Done
    ";
    table(changing, rows);
}

#[test]
fn only_the_ack_that_ends_the_item_commits() {
    let rows = "
        one change does all            | leased         | then 1 result c1 | done*60 result c1 | Done
        a result alone                 | leased         | then 1 result    | done*60 result    | Done
        the commit needs no retention  | leased         | then 1 forget c1 | forgotten c1      | Done
        an expired lease still acks    | leased!        | then 1 c1        | done*60 c1        | Done
        other tickets stay             | leased t1 t2   | then 1 c1        | done*60 t1 t2 c1  | Done
        another lease                  | leased         | then 2 result c1 | same              | LeaseLost
        another consumer came first    | leased!        | lease, then 1 c1 | leased*30         | LeaseLost
        dead                           | dead           | then 1 result c1 | same              | LeaseLost
        a repeat has no effects        | done c1        | then 1 result c2 | same              | AlreadyDone(Unknown)
        cancelled                      | done purged    | then 1 result c1 | same              | AlreadyDone(Purged)
        absent                         | -              | then 1 result c1 | same              | NoSuchItem
        the result outlasts the commit | done result c1 | conclude c1      | done result       | -
    ";
    table(changing, rows);
}

#[test]
fn item_tells_how_it_ended() {
    let rows = "
        a repeat meets its own ack | leased         | ack, ack                          | done*60         | AlreadyDone(Acked)
        or a purge                 | leased         | purge, ack                        | done*60 purged  | AlreadyDone(Purged)
        or the expiry              | ready expires! | tidy, ack                         | done*60 expired | AlreadyDone(Expired)
        an effect was left out     | done c1        | conclude c1 without2              | done without2   | -
        only the first daemon says | done c1        | conclude c1 without2, conclude c1 | done without2   | -
    ";
    table(changing, rows);
}

#[test]
fn only_the_item_with_the_turn_is_delivered() {
    let rows = "
        a put is blocked       | -                  | put group        | ready new blocked=100     | Put
        its delay runs         | -                  | put group delay  | delayed*5 new blocked=100 | Put
        it is not leased       | ready blocked=7    | lease            | same                      | NotReady, advance
        nor after its delay    | delayed! blocked=7 | lease            | same                      | NotReady, advance
        it gets a new place    | ready blocked=7    | begin 7          | ready turn=7@90           | -
        then it is leased      | ready blocked=7    | begin 7, lease   | leased*30 turn=7@90       | Leased
        not during its delay   | delayed blocked=7  | begin 7, lease   | delayed turn=7@90         | NotReady
        a repeat is harmless   | ready turn=7@8     | begin 7          | same                      | -
        another entry's turn   | ready blocked=9    | begin 7          | same                      | -
        a turn that has ended  | dead left          | begin 7          | same                      | -
        it yields the turn     | ready turn=7@8     | yield 7          | ready blocked=100         | -
        also during a delay    | delayed turn=7@8   | yield 7, begin 7 | delayed blocked=100       | -
        not while it is leased | leased turn=7@8    | yield 7          | same                      | -
        not when it is done    | done turn=7@8      | yield 7          | same                      | -
        nor for another entry  | ready turn=9@8     | yield 7          | same                      | -
    ";
    table(changing, rows);
}

#[test]
fn turn_ends_when_the_item_is_done_or_dead() {
    let rows = "
        ack            | leased turn=7@8         | ack           | done*60 turn=7@8        | Done, pass 7
        last nack      | leased turn=7@8         | nack last     | dead turn=7@3           | Buried, pass 7
        last lease     | leased! turn=7@8        | lease last    | dead turn=7@3           | Buried, pass 7
        item expired   | ready expires! turn=7@8 | lease         | done*60 expired turn=7@8 | Expired, pass 7
        purge          | leased turn=7@8         | purge         | done*60 purged turn=7@8 | Done, pass 7
        a later claim  | done turn=7@8           | lease         | same                    | NotReady, pass 7
        with a result  | leased turn=7@8         | then 1 result | done*60 result turn=7@8 | Done, pass 7
        not at a nack  | leased turn=7@8         | nack          | delayed*5 turn=7@8      | Done
        not at a lease | leased! turn=7@8        | lease         | leased*30 turn=7@8      | Leased
        open effects   | leased turn=7@8         | then 1 c1     | done*60 turn=7@8 c1     | Done, advance
        a claim then   | done turn=7@8 c1        | lease         | same                    | NotReady, advance
        effects done   | done turn=7@8 c1        | conclude c1   | done turn=7@8           | -, pass 7
    ";
    table(changing, rows);
}

#[test]
fn items_leave_their_group_and_enter_it_again() {
    let rows = "
        purged early    | ready blocked=7          | purge            | done*60 purged left | Done
        expired early   | ready expires! blocked=7 | tidy             | done*60 expired left | Done
        a redrive waits | dead left                | redrive          | ready blocked=100   | Blocked, advance
        for a new turn  | dead turn=7@8            | redrive, begin 7 | ready blocked=100   | -
    ";
    table(changing, rows);
}

#[test]
fn first_item_takes_a_turn_that_was_given_in_time() {
    let rows = "
        without a turn              | -               | first      | ready new blocked=100                  | own
        in time                     | -               | first 101  | ready new turn=101@100                 | own
        too late                    | -               | first 100  | ready new blocked=100                  | own
        a known id                  | leased          | first 101  | same                                   | not own
        a repeat of the step        | -               | first, first | ready new blocked=100                | own
        a draft keeps link and entry | - draft=7      | first 101  | ready new blocked=7 after=d order=50   | own
        with more items, its order  | - draft=7       | first more | ready new blocked=7 after=d order=40   | own
        unless it is another put    | - draft=7 other | first more | ready new blocked=7                    | own
    ";
    table(changing, rows);
}

#[test]
fn draft_is_no_item_until_it_is_confirmed() {
    let rows = "
        it is stored              | -               | draft              | draft=100@50                         | own
        a repeat keeps its place  | - draft=7       | draft              | draft=7@40                           | own
        other content does not    | - draft=7 other | draft              | draft=7@50                           | own
        a known id gets none      | done            | draft              | same                                 | not own
        it can't be leased        | - draft=7       | lease              | same                                 | NotReady
        nor purged                | - draft=7       | purge              | same                                 | Edited(None)
        a plain put replaces it   | - draft=7       | put, confirm 7     | ready new                            | own
        confirmed                 | - draft=7       | confirm 7          | ready new blocked=7 after=p order=50 | own
        not by another entry      | - draft=7       | confirm 9          | same                                 | not own
        nor when it is gone       | -               | confirm 7          | same                                 | not own
        it outlasts its call      | - draft=7       | tidy               | same                                 | Edited(None)
        but not for ever          | - draft=7!      | tidy               | -                                    | Edited(None)
    ";
    table(changing, rows);
}

#[test]
fn last_lease_ends_without_a_consumer() {
    let rows = "
        it has expired       | leased!          | tidy last | dead          | Dead
        it ends the turn     | leased! turn=7@8 | tidy last | dead turn=7@3 | Dead, pass 7
        it is valid          | leased           | tidy last | same          | Leased
        attempts are left    | leased!          | tidy      | same          | Ready
    ";
    table(changing, rows);
}

#[test]
fn nodes_remind_of_items_that_may_stop_their_group() {
    let reminder = |[value]: [&str; 1]| ItemKind::reminder(&register(value).value).unwrap_or("-").to_owned();
    let rows = "
        blocked                 | ready blocked=7  | g
        done with the turn      | done turn=7@8    | g
        before its effects, too | done turn=7@8 c1 | g
        dead with the turn      | dead turn=7@8    | g
        it keeps the turn       | leased turn=7@8  | -
        removed before its turn | done left        | -
        without a group         | done             | -
    ";
    table(reminder, rows);
}

#[test]
fn items_that_version_0_4_left_waiting_go_on() {
    for (old, step) in
        [("ready blocked=7 waits", "tidy"), ("done turn=7@8 waits", "lease"), ("dead turn=7@8 waits", "tidy")]
    {
        let mut register = register(old);
        let (_, answer) = register.run(step, change, words);
        assert!(
            matches!(answer, ItemAnswer::InGroup { .. }) && register.value.waits_since.is_none(),
            "{old}"
        );
    }
}

#[test]
fn only_an_expired_lease_is_revoked() {
    let rows = "
        expired                   | leased!          | revoke 1             | ready          | -
        it can't be extended then | leased!          | revoke 1, extend     | ready          | LeaseLost
        its attempt counts        | leased!          | revoke 1, lease last | dead           | Buried
        the item keeps its turn   | leased! turn=7@8 | revoke 1             | ready turn=7@8 | -
        valid                     | leased           | revoke 1             | same           | -
        another lease             | leased!          | revoke 2             | same           | -
        an expired delay          | delayed!         | revoke 1             | same           | -
        done                      | done!            | revoke 1             | same           | -
        absent                    | -                | revoke 1             | same           | -
    ";
    table(changing, rows);
}

#[test]
fn import_stores_what_the_cluster_lacks() {
    let rows = "
        ready               | -           | restore ready           | ready new                 | Put
        leased is ready     | -           | restore leased=5        | ready new                 | Put
        delayed             | -           | restore delayed=5       | delayed*5 new             | Put
        dead                | -           | restore dead            | dead new                  | Put
        done                | -           | restore done=5 result   | done*5 result             | Put
        blocked             | -           | restore blocked group   | ready new blocked=100     | Put, advance
        and delayed         | -           | restore blocked=5 group | delayed*5 new blocked=100 | Put, advance
        it had the turn     | -           | restore leased=5 group  | ready new blocked=100     | Put, advance
        dead is not blocked | -           | restore dead group      | dead new left             | Put
        tickets stay        | - t1        | restore ready           | ready new t1              | Put
        the cluster has it  | leased      | restore ready           | same                      | Known(Unknown)
        acked since         | done        | restore ready           | same                      | AlreadyDone(Unknown)
        purged since        | done purged | restore ready           | ready new                 | Put
    ";
    table(changing, rows);
}

#[test]
fn imported_item_has_its_content_order_attempts_and_expiry() {
    let mut exported = backup("delayed=5", &[]);
    exported.view.content.expires_after = Some(Duration::from_secs(60));
    exported.view.expires_in = Some(Duration::from_secs(20));
    let mut register = register("-");
    register.apply(&ItemChange::Restore(Box::new(exported.clone())));
    let item = register.value.item.as_ref().expect("it is stored");
    let view = item.view(exported.view.id.clone(), &register.ages());
    assert_eq!(ItemBackup { view, order: item.order }, exported);
}

/// The set, the priority and token by which it is sorted, and the milliseconds until it is due. A blocked
/// item has bits of the SHA-256 of `g` in place of priority and time.
#[test]
fn index_shows_what_an_item_waits_for() {
    let position = |[value]: [&str; 1]| {
        let position = ItemKind::place(&register(value).value).expect("it is in the index");
        let member = position.order.member("");
        let due = position.due.as_millis();
        format!("{:?} {} {} {due}", position.set, &member[..8], member[8..].trim_start_matches('0'))
    };
    let rows = "
        blocked, by its group and order          | ready blocked=7   | Blocked 7ee5da20 3 880647177569
        also during a delay                      | delayed blocked=7 | Blocked 7ee5da20 3 880647177569
        with the turn, by priority and new place | ready turn=7@8    | Ready 80000007 8 0
        no claim, count or list finds a draft    | - draft=7         | Hidden 00000000  0
        claims don't find it before its effects  | done turn=7@8 c1  | Hidden 80000007 8 0
        after its turn, by its order again       | dead left         | Dead 80000007 3 0
        a ticket does not hide an item           | ready t1          | Ready 80000007 3 0
    ";
    table(position, rows);
}

#[test]
fn full_nodes_accept_the_put_of_an_effect() {
    use crate::consensus::register::MemoryNeed;
    let need = |words| ItemKind::need("q", &change(words), &register("-").value, &register("ready").value);
    assert_eq!([need(&["redeem", "t1"][..]), need(&["stage", "t1"])], [MemoryNeed::Admitted; 2]);
    assert_eq!(need(&["put"]), MemoryNeed::Space);
}

#[test]
fn stored_bytes_stay_the_same() {
    let put = "310100000000000000 38fdcf8fa59863 4002 48bd01";
    let plan = "00000000000000000000000000000001";
    for (value, hex) in [
        ("- t1.2", format!("0318 0805 7a11{plan}02 800100")),
        ("ready blocked=7 waits", format!("0328 22036f6c64 {put} 6a09 0a0167100e18032007 800100")),
        ("forgotten purged left", format!("0323 0804 {put} 6a07 0a0167100e1803 900103")),
        (
            "done result turn=7@8 c1",
            format!("0343 0804 120310904e {put} 6a0b 0a0167100e180320072801 72023432 7a11{plan}ff 800101"),
        ),
    ] {
        assert_stored::<ItemKind>(value, &register(value).value, &hex);
    }
}
