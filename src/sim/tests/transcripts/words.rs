//! The words for the operations in a batch, and for their answers.

use majorityd_engine::consensus::members::{MemberList, MemberState};
use majorityd_engine::consensus::register::Kind;
use majorityd_engine::kv::change::KeyKind;
use majorityd_engine::lock::change::LockKind;
use majorityd_engine::node::keyspace::RECORD_PREFIX;
use majorityd_engine::node::operation::{Answer, Record};
use majorityd_engine::node::wire::{Batch, BatchReply, decode, decode_record};
use majorityd_engine::queue::GroupKind;
use majorityd_engine::queue::item::{ItemKind, StoredState};
use majorityd_engine::types::ids::ProposerId;
use majorityd_engine::types::token::Ballot;

use crate::tests::directed::cluster::{Exchange, Link};

/// Stands before and after each token, so that the transcript can replace it by a small number.
pub const BALLOT_MARK: char = '\0';

/// An operation as the script gets it. The key is empty unless it is about one register.
struct Request {
    code: u8,
    key: String,
    argument: Vec<u8>,
}

pub fn daemon(id: ProposerId) -> char {
    char::from(b'A' + id.0 as u8 - 1)
}

fn ballot(ballot: Ballot) -> String {
    format!("{BALLOT_MARK}{}{BALLOT_MARK}{}", ballot.token.get(), daemon(ballot.proposer))
}

/// The operations of a batch with their answers, without those that a daemon sends every second.
pub fn operations(exchange: &Exchange) -> Vec<(String, String)> {
    let (now_us, answers) = match exchange.reply.as_ref().map(|reply| decode(reply).expect("a reply")) {
        Some(BatchReply::Done { now_us, answers, .. }) => (now_us, answers),
        Some(other) => panic!("no scene leads to {other:?}"),
        None => (0, Vec::new()),
    };
    let describe = |(position, request): (usize, Request)| {
        let answer = match (exchange.link, answers.get(position)) {
            (Link::HoldRequest, _) => "under way".to_owned(),
            (_, None) => "unreachable".to_owned(),
            (_, Some(None)) => "refused by the gate".to_owned(),
            (Link::HoldReply, Some(Some(found))) => answer(&request.key, found) + " (delayed)",
            (Link::Open | Link::Cut, Some(Some(found))) => answer(&request.key, found),
        };
        Some((self::request(&request, now_us)?, answer))
    };
    requests(&exchange.batch).into_iter().enumerate().filter_map(describe).collect()
}

/// Undoes `wire::encode`.
fn requests(batch: &Batch) -> Vec<Request> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let codes = &batch.args[1];
    let arguments = &batch.args[2..];
    let first = codes.iter().zip(&batch.keys[1..]).zip(arguments).map(|((code, key), argument)| Request {
        code: *code,
        key: text(&key[RECORD_PREFIX.len()..]),
        argument: argument.to_vec(),
    });
    let others = arguments[codes.len()..].iter().map(|packed| {
        let code = packed[0];
        let mut rest = &packed[1..];
        let mut next = || {
            let length = rmp::decode::read_str_len(&mut rest).expect("a string") as usize;
            rest.split_off(..length).expect("it is that long")
        };
        let (key, argument) = if code < 40 { (text(next()), next().to_vec()) } else { Default::default() };
        Request { code, key, argument }
    });
    first.chain(others).collect()
}

/// The codes are those of `src/engine/node/constants.rs`.
fn request(Request { code, key, argument }: &Request, now_us: u64) -> Option<String> {
    let name = if key == "m:" { "member list".to_owned() } else { key.replace('\x1f', "/") };
    Some(match code {
        // Reads of the member list, reports, and reads of reports and of missed writes.
        1 if key == "m:" => return None,
        48 | 49 | 57 => return None,
        1 => format!("read {name}"),
        2 | 3 => {
            let promise = ballot(Ballot::from_bytes(argument).expect("a ballot"));
            format!("{}prepare({promise}) {name}", if *code == 3 { "soft " } else { "" })
        }
        16..40 => {
            // A node appends the time of each stamp.
            let with_times = |stamps| [argument.clone(), now_us.to_be_bytes().repeat(stamps)].concat();
            let record =
                (0..8).find_map(|stamps| decode_record(&with_times(stamps), now_us).ok()).expect("a record");
            let is_warm = record.promise > record.ballot;
            let next = if is_warm { format!(", next {}", ballot(record.promise)) } else { String::new() };
            format!("accept({}{next}) {name} = {}", ballot(record.ballot), value(key, &record))
        }
        42 => "begin_join".to_owned(),
        43 => "merge".to_owned(),
        44 => "end_join".to_owned(),
        45 => "read a page of records".to_owned(),
        51 => "count the items".to_owned(),
        52 => "count the records".to_owned(),
        54 => "set the ages of stamps".to_owned(),
        55 => "find the first blocked item".to_owned(),
        56 => "remove reminders".to_owned(),
        61 => "ask which records are missing".to_owned(),
        other => panic!("operation {other} needs words"),
    })
}

fn answer(key: &str, answer: &Answer) -> String {
    match answer {
        Answer::Accepted => "ok".to_owned(),
        Answer::Record(None) => "no record".to_owned(),
        Answer::Record(Some(record)) => shown(key, record),
        Answer::Promised { record, .. } => format!("promised; {}", shown(key, record)),
        Answer::Held { record } => format!("no promise; {}", shown(key, record)),
        Answer::Conflict { promise } => format!("CONFLICT: has promised {}", ballot(*promise)),
        Answer::Page(page) => format!(
            "[{}]",
            Vec::from_iter(
                page.rows
                    .iter()
                    .filter_map(|(key, _)| key.parts())
                    .map(|(kind, name)| format!("{kind}:{name}"))
            )
            .join(", ")
        ),
        Answer::Wiping => "still removing its old data".to_owned(),
        Answer::NotServing | Answer::Damaged { .. } | Answer::Failed { .. } => {
            panic!("no scene leads to {answer:?}")
        }
        _ => "ok".to_owned(),
    }
}

/// A record that a node has shown.
fn shown(key: &str, record: &Record) -> String {
    if record.ballot == Ballot::ZERO {
        return "no value".to_owned();
    }
    let mut text = format!("{} under {}", value(key, record), ballot(record.ballot));
    if let Some((_, age)) = record.ages.first().filter(|(_, age)| key.starts_with("l:") && age.as_secs() > 0)
    {
        text += &format!(", {} s old", age.as_secs());
    }
    let history =
        Vec::from_iter(record.recent.iter().filter(|vid| **vid != Ballot::ZERO).map(|vid| ballot(*vid)));
    if key.starts_with("k:") && !history.is_empty() {
        text += &format!(", after {}", history.join(" and "));
    }
    text
}

fn value(key: &str, record: &Record) -> String {
    let described = match &key[..1] {
        "l" => LockKind::decode(record).map(|lock| match lock.holders.first() {
            Some(holder) => format!("held by {}", holder.owner),
            None => "free".to_owned(),
        }),
        "k" => KeyKind::decode(record).map(|key| match key.stored {
            Some(stored) => String::from_utf8_lossy(&stored.data).into_owned(),
            None => "deleted".to_owned(),
        }),
        "q" => ItemKind::decode(record).map(|value| match value.item {
            Some(item) if item.is_blocked() => "blocked".to_owned(),
            Some(item) if item.state == StoredState::Ready => "ready".to_owned(),
            other => panic!("{other:?} needs words"),
        }),
        "g" => GroupKind::decode(record).map(|group| match group.turn {
            Some(turn) => format!("turn of {}", turn.id),
            None => "no turn".to_owned(),
        }),
        "m" => Ok(members(&MemberList::decode(&record.value).expect("a member list"))),
        _ => Ok("settings".to_owned()),
    };
    described.expect("a value of its kind")
}

fn members(list: &MemberList) -> String {
    let states = list.entries.iter().map(|entry| match entry.state {
        MemberState::Member => "member",
        MemberState::Joining => "joining",
        MemberState::Out => "out",
    });
    let recovery = match (list.is_recovering(), list.recovery) {
        (true, _) => ", recovering",
        (false, Some(_)) => ", recovered",
        (false, None) => "",
    };
    format!("[{}]{recovery}", Vec::from_iter(states).join(" "))
}
