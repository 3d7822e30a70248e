//! Tests of the changes of a schedule, and of missed occurrences. The form of the tables is explained in
//! [`crate::consensus::register::kind_tests`]. Times are seconds since 1970. Old values have version 5.
//!
//! ```text
//! 60x3>120    three occurrences have put an item, the last at 60; the next one is at 120
//! >120  60x3  none has put an item yet; the schedule is paused
//! /45  skip   it runs every 45 s instead of every 60 s; it skips missed occurrences
//! alone       it skips overlapping occurrences
//! o2  @a      it has skipped two of them; the item a was put by hand
//! ```

use std::time::Duration;

use super::overlap::is_unfinished;
use super::timing::Timing;
use super::value::{Schedule, ScheduleChange, ScheduleKind, ScheduleSpec, ScheduleValue};
use crate::consensus::register::Kind;
use crate::consensus::register::kind_tests::{
    NOW, Register, assert_stored, decoding, number, seconds, table, ticket, ticket_text, token,
};
use crate::queue::item::{ItemChange, ItemKind, ItemValue, NewLease, PutItem, StoredState};
use crate::queue::{ItemContent, NewItem};
use crate::types::ids::{GroupName, ItemId, LeaseId, ProposerId, QueueName};

fn time(text: &str) -> u64 {
    (text.parse::<f64>().expect("a time") * 1_000.0).round() as u64
}

fn spec(words: &[&str]) -> ScheduleSpec {
    let every = words.iter().find_map(|word| word.strip_prefix('/')).unwrap_or("60");
    ScheduleSpec {
        queue: QueueName::parse("q").expect("a name"),
        item: NewItem { id: None, content: ItemContent::default(), delay: Duration::ZERO },
        timing: Timing::Every(seconds(every)),
        skips_missed: words.contains(&"skip"),
        skips_overlapping: words.contains(&"alone"),
    }
}

fn schedule(words: &[&str]) -> Schedule {
    let (past, next) = words[0].split_once('>').map_or((words[0], None), |(past, next)| (past, Some(next)));
    let (last, runs) = past.split_once('x').unzip();
    let runs = runs.map_or(0, number);
    let after = |prefix| words.iter().find_map(|word| word.strip_prefix(prefix));
    let overlaps = after('o').map_or(0, number);
    let manual_id = after('@').map(id);
    let next_unix_ms = next.map(time);
    let last_unix_ms = last.map(time);
    Schedule { spec: spec(words), next_unix_ms, last_unix_ms, runs, overlaps, manual_id }
}

fn id(text: &str) -> ItemId {
    ItemId::parse(text).expect("an id")
}

fn register(text: &str) -> Register<ScheduleKind> {
    let words: Vec<_> = text.split(' ').collect();
    let mut register = match words[0] {
        "-" => Register::new(ScheduleValue::default()),
        _ => Register::<ScheduleKind>::after(&ScheduleChange::Restore {
            schedule: schedule(&words),
            overwrite: false,
        }),
    };
    register.value.tickets =
        words.iter().filter(|word| word.starts_with('c')).map(|word| ticket(word)).collect();
    register
}

fn words(value: &ScheduleValue) -> Vec<String> {
    let mut words = Vec::new();
    if let Some(Schedule { spec, next_unix_ms, last_unix_ms, runs, overlaps, manual_id }) = &value.schedule {
        let past = last_unix_ms.map(|last| format!("{}x{runs}", last / 1_000)).unwrap_or_default();
        words.push(past + &next_unix_ms.map(|next| format!(">{}", next / 1_000)).unwrap_or_default());
        let Timing::Every(every) = spec.timing else { panic!("{spec:?} has no interval") };
        words.extend((every.as_secs() != 60).then(|| format!("/{}", every.as_secs())));
        words.extend(spec.skips_missed.then(|| "skip".to_owned()));
        words.extend(spec.skips_overlapping.then(|| "alone".to_owned()));
        words.extend((*overlaps > 0).then(|| format!("o{overlaps}")));
        words.extend(manual_id.iter().map(|id| format!("@{id}")));
    }
    words.into_iter().chain(value.tickets.iter().map(ticket_text)).collect()
}

fn change(words: &[&str]) -> ScheduleChange {
    match *words {
        ["put", now, ..] => ScheduleChange::Put { spec: spec(words), now: time(now) },
        ["pause"] => ScheduleChange::Pause,
        ["resume", now, ref queue @ ..] => ScheduleChange::Resume {
            now: time(now),
            queue: QueueName::parse(queue.first().unwrap_or(&"q")).expect("a name"),
        },
        ["delete"] => ScheduleChange::Delete,
        ["advance", version, next, ref commit @ ..] => ScheduleChange::Advance {
            version: token(number(&version[1..])),
            next: time(next),
            commit: commit.first().map(|word| ticket(word)),
        },
        ["overlap", version, next] => {
            ScheduleChange::Overlap { version: token(number(&version[1..])), next: time(next) }
        }
        ["ran", queue, item] => ScheduleChange::RanByHand(QueueName::parse(queue).expect("a name"), id(item)),
        ["discard", word] => ScheduleChange::Discard(ticket(word)),
        [verb @ ("import" | "overwrite"), ref rest @ ..] => {
            ScheduleChange::Restore { schedule: schedule(rest), overwrite: verb == "overwrite" }
        }
        _ => panic!("{words:?} is no change"),
    }
}

fn changing([old, changes]: [&str; 2]) -> String {
    let mut register = register(old);
    let old = register.value.clone();
    let (text, answer) = register.run(changes, change, words);
    let new = &register.value;
    let is_running = new.schedule.as_ref().is_some_and(|schedule| schedule.next_unix_ms.is_some());
    assert!(
        new.schedule == old.schedule || new.version >= token(NOW),
        "a changed schedule has its old version"
    );
    assert_eq!(ScheduleKind::is_guarded(new), is_running, "anti-entropy checks each running schedule");
    assert_eq!(ScheduleKind::is_listed(new), !words(new).is_empty(), "whether the record is kept");
    assert!(answer.is_none() || answer == new.schedule.clone().or(old.schedule), "the answer is out of date");
    format!("{text} | {}", if answer.is_some() { "ok" } else { "-" })
}

#[test]
fn put_neither_repeats_an_occurrence_nor_ends_a_pause() {
    let rows = "
        a new one starts at the next multiple | -        | put 70         | >120          | ok
        multiples count from 1970             | -        | put 86400 /7   | >86401 /7     | ok
        never at the time of the put          | -        | put 120        | >180          | ok
        the same again                        | 60x3>120 | put 70         | same          | ok
        an occurrence that is due stays       | 60x3>120 | put 500        | same          | ok
        also if something else changes        | 60x3>120 | put 500 skip   | 60x3>120 skip | ok
        new times start from now              | 60x3>120 | put 100 /45    | 60x3>135 /45  | ok
        but after the last occurrence         | 60x3>120 | put 50 /30     | 60x3>90 /30   | ok
        a pause stays                         | 60x3     | put 70         | same          | ok
        also with new times                   | 60x3     | put 70 /45     | 60x3 /45      | ok
        after a delete it is new              | 60x3     | delete, put 70 | >120          | ok
    ";
    table(changing, rows);
}

#[test]
fn pause_resume_and_delete_can_be_repeated() {
    let rows = "
        pause                    | 60x3>120 | pause      | 60x3     | ok
        pause again              | 60x3     | pause      | same     | ok
        the pause is not made up | 60x3     | resume 500 | 60x3>540 | ok
        resume repeats nothing   | 60x3     | resume 50  | 60x3>120 | ok
        resume again             | 60x3>120 | resume 500 | same     | ok
        it has another queue now | 60x3     | resume 70 p | same    | -
        delete                   | 60x3>120 | delete     | -        | ok
        delete again             | -        | delete     | same     | -
        nothing to resume        | -        | resume 70  | same     | -
    ";
    table(changing, rows);
}

#[test]
fn each_occurrence_is_committed_once() {
    let rows = "
        it is committed          | 60x3>120    | advance v5 180 c1                    | 120x4>180 c1    | ok
        a skipped one is no run  | 60x3>120    | advance v5 540                       | 60x3>540        | ok
        a second daemon is late  | 60x3>120    | advance v5 180 c1, advance v5 180 c2 | 120x4>180 c1    | -
        the next need not wait   | 60x3>120 c1 | advance v5 180 c2                    | 120x4>180 c1 c2 | ok
        not after a pause        | 60x3>120    | pause, advance v5 180 c1             | 60x3            | -
        nor when that has ended  | 60x3>120    | pause, resume 70, advance v5 180 c1  | 60x3>120        | -
        not after a change       | 60x3>120    | put 70 skip, advance v5 180 c1       | 60x3>120 skip   | -
        not in a new schedule    | >120        | delete, put 70, advance v5 180 c1    | >120            | -
        after the same put       | 60x3>120    | put 70, advance v5 180 c1            | 120x4>180 c1    | ok
        after the last one's end | 60x3>120 c1 | discard c1, advance v5 180 c2        | 120x4>180 c2    | ok
        a delete keeps commits   | 60x3>120 c1 | delete                               | c1              | ok
        so does a put            | - c1        | put 70                               | >120 c1         | ok
        each ends by itself      | - c1 c2     | discard c1                           | c2              | -
    ";
    table(changing, rows);
}

#[test]
fn overlapping_occurrence_is_skipped_once() {
    let rows = "
        the last run stays           | 60x3>120 alone       | overlap v5 180                    | 60x3>180 alone o1    | ok
        and so does its commit       | 60x3>120 alone c1    | overlap v5 180                    | 60x3>180 alone o1 c1 | ok
        a second daemon is late      | 60x3>120 alone       | overlap v5 180, overlap v5 180    | 60x3>180 alone o1    | -
        even if the item is done now | 60x3>120 alone       | overlap v5 180, advance v5 180 c1 | 60x3>180 alone o1    | -
        a late skip undoes no run    | 60x3>120 alone       | advance v5 180 c1, overlap v5 180 | 120x4>180 alone c1   | -
        not without the option       | 60x3>120 alone       | put 70, overlap v5 180            | 60x3>120             | -
        a put forgets nothing        | 60x3>120 alone o2 @a | put 70 alone                      | same                 | ok
        the option knows the last    | 60x3>120             | put 70 alone                      | 60x3>120 alone       | ok
        an import keeps all          | -                    | import 60x3>120 alone o2 @a       | 60x3>120 alone o2 @a | ok
    ";
    table(changing, rows);
}

#[test]
fn item_that_was_put_by_hand_is_remembered() {
    let rows = "
        the last one                  | 60x3>120 alone @a | ran q b                    | 60x3>120 alone @b     | ok
        during a pause                | 60x3 alone        | ran q a                    | 60x3 alone @a         | ok
        after the next occurrence     | 60x3>120 alone @a | advance v5 180 c1          | 120x4>180 alone @a c1 | ok
        an occurrence has to check it | 60x3>120 alone    | ran q a, advance v5 180 c1 | 60x3>120 alone @a     | -
        not without the option        | 60x3>120          | ran q a                    | same                  | -
        not in another queue          | 60x3>120 alone    | ran other a                | same                  | -
        not after a delete            | -                 | ran q a                    | same                  | -
    ";
    table(changing, rows);
}

/// The inputs are the last item with its tickets, and whether the schedule has a commit.
#[test]
fn last_item_is_unfinished_until_it_is_done_or_dead() {
    let unfinished = |[item, commit]: [&str; 2]| {
        let words: Vec<_> = item.split(' ').collect();
        let mut value = item_value(words[0]);
        value.tickets = words[1..].iter().map(|word| ticket(word)).collect();
        if is_unfinished(&value, commit != "-") { "skip" } else { "put" }.to_owned()
    };
    let rows = "
        its put is pending             | - t1    | c1 | skip
        it waits for a consumer        | ready   | -  | skip
        or for its time                | delayed | -  | skip
        or for its turn                | blocked | -  | skip
        a consumer has it              | leased  | -  | skip
        effects of its ack are pending | done c2 | -  | skip
        it is done                     | done    | -  | put
        before the commit is forgotten | done    | c1 | put
        it is dead                     | dead    | -  | put
        its id is forgotten            | -       | -  | put
        a late daemon left a ticket    | - t2    | -  | put
    ";
    table(unfinished, rows);
}

fn item_value(state: &str) -> ItemValue {
    let group = (state == "blocked").then(|| GroupName::parse("g").expect("a name"));
    let put = PutItem {
        content: ItemContent { group, ..ItemContent::default() },
        order: token(1),
        put_by: ProposerId(1),
        now_unix_ms: 0,
        delay: seconds(if state == "delayed" { "5" } else { "0" }),
        lease: (state == "leased").then(|| NewLease {
            id: LeaseId::from_bytes([1; 16]),
            ttl: seconds("5"),
            consumer: None,
        }),
    };
    let mut value = Register::<ItemKind>::after(&ItemChange::Put(put)).value;
    match (state, &mut value.item) {
        ("-", item) => *item = None,
        ("done", Some(item)) => item.state = StoredState::Done(None),
        ("dead", Some(item)) => item.state = StoredState::Dead,
        _ => {}
    }
    value
}

#[test]
fn import_repeats_no_occurrence() {
    let rows = "
        it has its exported state    | -             | import 60x3>120         | 60x3>120       | ok
        and its pause                | -             | import 60x3             | 60x3           | ok
        the cluster has it           | 60x3          | import >120 /30         | same           | -
        it is replaced on request    | 60x3          | overwrite 60x3>90 /30   | 60x3>90 /30    | ok
        its next occurrence has run  | 120x4>180     | overwrite 60x3>120 skip | 120x4>180 skip | ok
        several have, at other times | 450x9>495 /45 | overwrite 60x3>120      | 450x9>480      | ok
    ";
    table(changing, rows);
}

/// The inputs are the schedule and the time now. The occurrence at 3600 is due.
#[test]
fn late_occurrences_are_missed() {
    let following = |[words, now]: [&str; 2]| {
        let schedule = schedule(&[">3600"].into_iter().chain(words.split(' ')).collect::<Vec<_>>());
        let (next, is_missed) = schedule.following(time("3600"), time(now)).expect("there is a next one");
        format!("{} | {}", if is_missed { "missed" } else { "on time" }, next / 1_000)
    };
    let rows = "
        at its time                              | /3600      | 3600     | on time | 7200
        a minute late                            | /3600      | 3660     | on time | 7200
        over a minute late                       | /3600      | 3660.001 | missed  | 7200
        late by a shorter interval               | /30        | 3630     | on time | 3630
        late by more than that                   | /30        | 3645     | missed  | 3660
        10 s are always allowed                  | /2         | 3610     | on time | 3602
        but no more                              | /2 skip    | 3610.001 | missed  | 3602
        one item for all that were missed        | /3600      | 15000    | missed  | 18000
        or none                                  | /3600 skip | 15000    | missed  | 18000
        while it catches up, 9 s late is on time | /3600 skip | 14409    | missed  | 14400
        and 11 s late is missed                  | /3600 skip | 14411    | missed  | 18000
    ";
    table(following, rows);
}

#[test]
fn stored_bytes_stay_the_same() {
    let mut value = register("1x3>2 /1 skip c1").value;
    let hex = "0327 0a03120171 10e807 2801 30d00f 38e807 4003 4805 5211 00000000000000000000000000000001ff";
    assert_stored::<ScheduleKind>("an interval and a commit", &value, hex);
    value = register(">2 /1 alone o3 @a").value;
    let hex = "0314 0a03120171 10e807 30d00f 4805 5801 6003 6a0161";
    assert_stored::<ScheduleKind>("overlapping occurrences", &value, hex);
    let spec = ScheduleSpec { timing: Timing::cron("@daily", "UTC").expect("a timing"), ..spec(&[]) };
    value = Register::<ScheduleKind>::after(&ScheduleChange::Put { spec, now: 0 }).value;
    assert_stored::<ScheduleKind>(
        "cron",
        &value,
        "0319 0a03120171 1a06406461696c79 2203555443 3080b89929 4805",
    );
    let rows = "
        a put                    | 0307 0a03 120171 1001      | read
        another effect           | 0309 0a05 0803 12016b 1001 | refused
        a ticket that is cut off | 0303 520100                | refused
    ";
    table(decoding::<ScheduleKind>, rows);
}
