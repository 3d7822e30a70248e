//! Tests of batch reads: replies in, actions and answers out.

use bytes::Bytes;

use super::batch_read::{BatchRead, BatchReadResult};
use super::kind::Kind;
use super::proposer::tests::{Append, Appending, Numbers, ballot, stamp};
use crate::consensus::machine::{Action, Context, FreeMemory, Machine, NodeReply};
use crate::node::operation::{Accept, Answer, RecordBatch, RegisterKey, Stamp, StoredRecord};
use crate::node::wire;
use crate::runtime::Moment;
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token};

const SECOND_US: u64 = 1_000_000;

fn three() -> ClusterSize {
    ClusterSize::new(3).unwrap()
}

/// A record as a node stores it. It has held the stamps since its clock was 0.
fn record(token: u64, value: &[u8], stamps: &[Stamp], copied: bool) -> Option<StoredRecord> {
    let ballot = ballot(token, ProposerId(1));
    let accept = Accept {
        key: RegisterKey::new('t', "x"),
        ballot,
        value: Bytes::copy_from_slice(value),
        vid: ballot,
        recent: Vec::new(),
        stamps: stamps.to_vec(),
        guard: Default::default(),
        listed: true,
        next: Token::ZERO,
        announce: false,
        reminder: None,
        wake: Vec::new(),
        place: None,
    };
    let raw = wire::record::stored_record(&accept, &vec![0; stamps.len()]);
    Some(StoredRecord { copied, ..wire::show(&raw) })
}

/// A record with `count` numbers, with or without a stamp.
fn numbers(token: u64, count: u8, stamped: bool) -> Option<StoredRecord> {
    let stamp = stamped.then(|| stamp(ballot(token, ProposerId(1))));
    let value = Appending::encode(&Numbers { numbers: (0..count).collect(), stamp }, Ballot::ZERO);
    record(token, &value, stamp.as_slice(), false)
}

/// The answer to a change if two of three nodes show these records at this second. `None` if the
/// register needs a round of its own.
fn answer(change: &Append, rows: [Option<StoredRecord>; 2], second: u64) -> Option<usize> {
    let now_us = second * SECOND_US;
    let answers = rows
        .into_iter()
        .map(|row| RecordBatch { now_us, measure: Default::default(), rows: vec![None, row] })
        .collect();
    BatchReadResult { size: three(), answers, outstanding: 1 }.committed::<Appending>(1)?.answer(change)
}

#[test]
fn read_is_answered_if_the_value_is_committed() {
    let read = |rows| answer(&Append::Read, rows, 0);
    let two = || numbers(5, 2, false);
    assert_eq!(read([two(), two()]), Some(2));
    assert_eq!(read([None, None]), Some(0), "absent");
    assert_eq!(read([two(), numbers(6, 3, false)]), None, "a write is half way");
    assert_eq!(read([two(), None]), None, "the first write is half way");
    let copied = two().map(|shown| StoredRecord { copied: true, ..shown });
    assert_eq!(read([two(), copied]), None, "a copied record does not count");
}

#[test]
fn changes_need_a_round_of_their_own() {
    let stamped = || numbers(5, 2, true);
    let read = Append::Read;
    let change = Append::IfAged(9);
    assert_eq!(
        answer(&change, [stamped(), stamped()], 10),
        Some(2),
        "the stamp is not older than ten seconds"
    );
    assert_eq!(answer(&change, [stamped(), stamped()], 11), None);
    assert_eq!(answer(&read, [stamped(), stamped()], 11), Some(2));
    assert_eq!(answer(&Append::One(9), [stamped(), stamped()], 0), None);
}

#[test]
fn batch_read_needs_quorum_under_one_list() {
    // The number of a node with its reply: an answer (+), an answer with the wrong number of
    // records (*), or none (-). R: the read is sent again under another list.
    for (replies, expected) in [
        ("0+", "waits"),
        ("0+ 0+", "waits"),
        ("0+ 2+", "done"),
        ("0- 2+", "waits"),
        ("0- 2+ 1+", "done"),
        ("0+ 1- 2-", "no quorum"),
        ("0* 1+", "waits"),
        ("0* 1+ 2*", "no quorum"),
        ("0+ R 1+", "waits"),
        ("0+ R 1+ 0+", "done"),
    ] {
        let context = Context {
            takes_additions: &|| true,
            now: Moment::ZERO,
            tokens: &|_| Token::ZERO,
            jitter: &|length| length,
            free_memory: &|| FreeMemory::Everywhere,
        };
        let mut machine = BatchRead::new([RegisterKey::new('t', "a")].into(), false, three());
        assert!(matches!(machine.start(&context), Action::BatchRead(keys) if keys.len() == 1));
        let mut end = "waits";
        for reply in replies.split(' ') {
            let (node, rows) = match reply.split_at(1) {
                ("R", _) => {
                    machine.on_resend();
                    continue;
                }
                (node, "+") => (node, Some(1)),
                (node, "*") => (node, Some(2)),
                (node, _) => (node, None),
            };
            let answered = |rows| {
                NodeReply::Answer(Answer::Records(RecordBatch {
                    now_us: 0,
                    measure: Default::default(),
                    rows: vec![None; rows],
                }))
            };
            let reply = rows.map_or(NodeReply::Lost, answered);
            end = match machine.on_reply(NodeIndex(node.parse().unwrap()), reply, &context) {
                Action::Wait(None) => "waits",
                Action::Done(Some(result)) if result.answers.len() == 2 => "done",
                Action::Done(None) => "no quorum",
                other => panic!("{replies}: {other:?}"),
            };
        }
        assert_eq!(end, expected, "{replies}");
    }
}
