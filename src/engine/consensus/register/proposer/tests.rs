//! Tests of the proposer: replies in, exact actions out.
//!
//! A [`Bench`] holds a proposer and plays the three nodes. A test feeds it replies by hand:
//!
//! ```text
//! let mut bench = Bench::new(&[Append::One(7)]);            // a round with one change
//! prepare_of(&bench.start());                               // it begins with a prepare
//! let step = bench.two_reply(&promised(absent()));          // nodes 0 and 1 promise: a quorum
//! assert_eq!(accept_of(&step).ballot, ballot(100, ME));     // it sends the new value
//! let result = result_of(bench.two_reply(&accepted()));     // both accept it
//! assert_eq!(answers(&result), [Some(1)]);                  // the register now has one number
//! ```
//!
//! `bench.reply(node, reply)` is one node's reply, and `bench.wake()` ends a pause or a limited
//! wait.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;

use super::super::kind::{Attempt, Kind, Publish, Verdict};
use super::{Cancellation, ChangeOutcome, Proposer, RoundChange, RoundResult, WarmPromise};
use crate::consensus::machine::{Action, Context, FreeMemory, Machine, NodeReply};
use crate::node::admission::{MemoryNeed, Needs};
use crate::node::operation::{Accept, Answer, Operation, Record, RegisterKey, Stamp};
use crate::runtime::Moment;
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::quorum::ClusterSize;
use crate::types::token::{Ballot, Token};

/// A register that holds a list of numbers. Most changes append one. The answer is how many there
/// are.
#[derive(Debug)]
pub(in crate::consensus::register) struct Appending;

#[derive(Clone, Debug, PartialEq)]
pub(in crate::consensus::register) enum Append {
    One(u8),
    /// Appends the number only if the stamp of the last append is older than ten seconds.
    IfAged(u8),
    Nothing,
    /// Removes all numbers.
    Clear,
    /// Only reads.
    Read,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::consensus::register) struct Numbers {
    pub(in crate::consensus::register) numbers: Vec<u8>,
    pub(in crate::consensus::register) stamp: Option<Stamp>,
}

const TEN: Duration = Duration::from_secs(10);

impl Kind for Appending {
    const LETTER: char = 't';
    type Value = Numbers;
    type Change = Append;
    type Answer = usize;

    fn encode(value: &Numbers, _: Ballot) -> Bytes {
        let mut bytes = value.numbers.clone();
        bytes.extend(value.stamp.iter().flat_map(|stamp| stamp.to_bytes()));
        bytes.push(u8::from(value.stamp.is_some()));
        bytes.into()
    }

    fn decode(record: &Record) -> Result<Numbers, String> {
        let Some((stamped, rest)) = record.value.split_last() else { return Ok(Numbers::default()) };
        if *stamped == 0 {
            return Ok(Numbers { numbers: rest.to_vec(), stamp: None });
        }
        let (numbers, stamp) = rest.split_at(rest.len() - Stamp::BYTES);
        Ok(Numbers { numbers: numbers.to_vec(), stamp: Stamp::from_bytes(stamp) })
    }

    fn apply(change: &Append, old: &Numbers, attempt: &Attempt<'_>) -> Verdict<Numbers, usize> {
        let aged = || {
            old.stamp.is_none_or(|stamp| {
                attempt.ages.has_expired(crate::consensus::register::StampKind::Ttl, stamp, TEN)
            })
        };
        match change {
            Append::Nothing | Append::Read => Verdict::Unchanged(old.numbers.len()),
            Append::Clear => Verdict::Changed(Numbers::default(), 0),
            Append::IfAged(_) if !aged() => Verdict::Unchanged(old.numbers.len()),
            Append::One(number) | Append::IfAged(number) => {
                let mut numbers = old.numbers.clone();
                numbers.push(*number);
                let answer = numbers.len();
                Verdict::Changed(Numbers { numbers, stamp: Some(stamp(attempt.ballot)) }, answer)
            }
        }
    }

    fn is_soft(change: &Append) -> bool {
        matches!(change, Append::IfAged(_) | Append::Read)
    }

    fn is_read(change: &Append) -> bool {
        *change == Append::Read
    }

    fn stamps(value: &Numbers) -> Vec<(Stamp, Duration)> {
        value.stamp.iter().map(|stamp| (*stamp, TEN)).collect()
    }

    fn is_guarded(value: &Numbers) -> bool {
        value.stamp.is_some()
    }

    fn is_listed(_: &Numbers) -> bool {
        false
    }

    fn need(_: &str, _: &Append, old: &Numbers, new: &Numbers) -> MemoryNeed {
        MemoryNeed::Space.only_if(new.numbers.len() > old.numbers.len())
    }

    fn publish(_: &Numbers, _: &Numbers) -> Publish {
        Publish::default()
    }
}

fn short() -> FreeMemory {
    FreeMemory::Short(Needs::that(|need| need != MemoryNeed::Space))
}

const ME: ProposerId = ProposerId(1);
const OTHER: ProposerId = ProposerId(2);

pub(in crate::consensus::register) fn ballot(token: u64, proposer: ProposerId) -> Ballot {
    Ballot { token: Token::new(token).unwrap(), proposer }
}

pub(in crate::consensus::register) fn stamp(ballot: Ballot) -> Stamp {
    Stamp { ballot, ordinal: 0 }
}

/// A proposer in a cluster of three nodes. Its tokens are 100, 101, …
struct Bench {
    proposer: Proposer<Appending>,
    cancellations: Vec<std::sync::Arc<Cancellation>>,
    token: Cell<u64>,
    now: Moment,
    free_memory: FreeMemory,
}

type Step = Action<RoundResult<Appending>>;

impl Bench {
    fn new(changes: &[Append]) -> Self {
        Self::warm(changes, None)
    }

    fn warm(changes: &[Append], warm: Option<Box<WarmPromise<Numbers>>>) -> Self {
        let cancellations: Vec<_> =
            changes.iter().map(|_| std::sync::Arc::new(Cancellation::default())).collect();
        let queued = |(change, cancellation): (&Append, &std::sync::Arc<Cancellation>)| RoundChange {
            change: change.clone(),
            cancellation: cancellation.clone(),
        };
        let queued = changes.iter().zip(&cancellations).map(queued).collect();
        let size = ClusterSize::new(3).unwrap();
        let proposer = Proposer::new(RegisterKey::new('t', "x"), size, ME, queued, warm);
        let now = Moment::from_start(Duration::from_secs(1_000));
        Self { proposer, cancellations, token: Cell::new(99), now, free_memory: FreeMemory::Everywhere }
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut Proposer<Appending>, &Context<'_>) -> T) -> T {
        let token = &self.token;
        let tokens = |above: Token| {
            token.set(token.get().max(above.get()) + 1);
            Token::new(token.get()).unwrap()
        };
        call(
            &mut self.proposer,
            &Context {
                now: self.now,
                tokens: &tokens,
                jitter: &|most| most,
                free_memory: &|| self.free_memory,
                takes_additions: &|| true,
            },
        )
    }

    fn start(&mut self) -> Step {
        self.with(|proposer, context| proposer.start(context))
    }

    fn reply(&mut self, node: u8, reply: NodeReply) -> Step {
        self.with(|proposer, context| proposer.on_reply(NodeIndex(node), reply, context))
    }

    fn wake(&mut self) -> Step {
        self.with(|proposer, context| proposer.on_wake(context))
    }

    /// The same reply from nodes 0 and 1, which are a quorum.
    fn two_reply(&mut self, reply: &NodeReply) -> Step {
        assert!(matches!(self.reply(0, reply.clone()), Action::Wait(None)));
        self.reply(1, reply.clone())
    }
}

fn record(at: Ballot, vid: Ballot, recent: &[Ballot], value: &Numbers, age: Duration) -> Record {
    Record {
        promise: at,
        ballot: at,
        value: if at == Ballot::ZERO { Bytes::new() } else { Appending::encode(value, Ballot::ZERO) },
        vid,
        recent: recent.to_vec(),
        ages: value.stamp.iter().map(|stamp| (*stamp, age)).collect(),
        measure: Default::default(),
        copied: false,
        listed: true,
        guard: Duration::ZERO,
        place: None,
    }
}

fn absent() -> Record {
    record(Ballot::ZERO, Ballot::ZERO, &[], &Numbers::default(), Duration::ZERO)
}

fn numbers(numbers: &[u8]) -> Numbers {
    Numbers { numbers: numbers.to_vec(), stamp: None }
}

fn promised(record: Record) -> NodeReply {
    NodeReply::Answer(Answer::Promised { record, floor: Ballot::ZERO })
}

fn accepted() -> NodeReply {
    NodeReply::Answer(Answer::Accepted)
}

fn conflict(token: u64) -> NodeReply {
    NodeReply::Answer(Answer::Conflict { promise: ballot(token, OTHER) })
}

fn prepare_of(step: &Step) -> (Ballot, bool) {
    match step {
        Action::Send(Operation::Prepare { ballot, soft, .. })
        | Action::Add(Operation::Prepare { ballot, soft, .. }) => (*ballot, *soft),
        other => panic!("a prepare was expected: {other:?}"),
    }
}

fn accept_of(step: &Step) -> std::sync::Arc<Accept> {
    match step {
        Action::Send(Operation::Accept(accept)) | Action::Add(Operation::Accept(accept)) => accept.clone(),
        other => panic!("an accept was expected: {other:?}"),
    }
}

fn result_of(step: Step) -> RoundResult<Appending> {
    match step {
        Action::Done(result) => result,
        other => panic!("the end was expected: {other:?}"),
    }
}

fn answers(result: &RoundResult<Appending>) -> Vec<Option<usize>> {
    let answer = |outcome: &ChangeOutcome<usize>| match outcome {
        ChangeOutcome::Done { answer, .. } => Some(*answer),
        _ => None,
    };
    result.outcomes.iter().map(answer).collect()
}

/// The warm promise that a first append leaves.
fn warm_after_one() -> Box<WarmPromise<Numbers>> {
    let mut bench = Bench::new(&[Append::One(1)]);
    bench.start();
    bench.two_reply(&promised(absent()));
    result_of(bench.two_reply(&accepted())).warm.expect("a committed accept leaves a warm promise")
}

#[test]
fn cold_change_takes_two_round_trips() {
    let mut bench = Bench::new(&[Append::One(1), Append::One(2)]);
    let (at, soft) = prepare_of(&bench.start());
    assert_eq!((at, soft), (ballot(100, ME), false));
    let accept = accept_of(&bench.two_reply(&promised(absent())));
    assert_eq!((accept.ballot, accept.vid), (ballot(100, ME), ballot(100, ME)));
    assert_eq!(accept.recent, [Ballot::ZERO], "absent is the value before it");
    assert_eq!(accept.next.get(), 102, "101 is the token of the changeset's second change");
    let expected = Numbers { numbers: vec![1, 2], stamp: Some(stamp(ballot(100, ME))) };
    assert_eq!(accept.value, Appending::encode(&expected, Ballot::ZERO));
    let end = result_of(bench.two_reply(&accepted()));
    assert_eq!(answers(&end), [Some(1), Some(2)]);
    assert!(end.warm.is_some());
}

#[test]
fn warm_change_takes_one_round_trip() {
    let mut bench = Bench::warm(&[Append::One(2)], Some(warm_after_one()));
    bench.token.set(101);
    let accept = accept_of(&bench.start());
    assert_eq!(accept.ballot, ballot(101, ME), "the ballot that the first accept has reserved");
    assert_eq!(accept.recent, [Ballot::ZERO], "the daemon itself made the value before it");
    assert_eq!(answers(&result_of(bench.two_reply(&accepted()))), [Some(2)]);
}

#[test]
fn warm_value_is_never_the_answer() {
    let mut bench = Bench::warm(&[Append::Nothing], Some(warm_after_one()));
    let step = bench.start();
    assert!(matches!(step, Action::Send(Operation::Read { .. })), "{step:?}");
    // Another daemon has appended since.
    let value = numbers(&[1, 9]);
    let held = record(ballot(150, OTHER), ballot(150, OTHER), &[ballot(100, ME)], &value, TEN);
    let read = NodeReply::Answer(Answer::Record(Some(held)));
    assert_eq!(answers(&result_of(bench.two_reply(&read))), [Some(2)]);
}

#[test]
fn old_stamp_closes_the_warm_path() {
    let mut bench = Bench::warm(&[Append::IfAged(2)], Some(warm_after_one()));
    bench.now = bench.now + TEN;
    prepare_of(&bench.start());
}

#[test]
fn value_on_fewer_than_q_nodes_is_written_again() {
    let value = numbers(&[1]);
    let held = record(ballot(50, OTHER), ballot(50, OTHER), &[], &value, TEN);
    let mut bench = Bench::new(&[Append::Nothing]);
    bench.start();
    assert_eq!(answers(&result_of(bench.two_reply(&promised(held.clone())))), [Some(1)]);

    let mut bench = Bench::new(&[Append::Nothing]);
    bench.start();
    bench.reply(0, promised(held.clone()));
    let accept = accept_of(&bench.reply(1, promised(absent())));
    assert_eq!(
        (accept.ballot, accept.vid),
        (ballot(100, ME), ballot(50, OTHER)),
        "a write-back keeps the vid"
    );
    assert_eq!(answers(&result_of(bench.two_reply(&accepted()))), [Some(1)]);

    let copied = Record { copied: true, ..held };
    let mut bench = Bench::new(&[Append::Nothing]);
    bench.start();
    bench.reply(0, promised(copied.clone()));
    accept_of(&bench.reply(1, promised(copied)));
}

#[test]
fn conflict_is_retried_with_a_higher_ballot() {
    let mut bench = Bench::new(&[Append::One(1)]);
    bench.start();
    bench.reply(0, conflict(500));
    let Action::Pause(length) = bench.reply(1, conflict(500)) else { panic!("a pause was expected") };
    assert!(length > Duration::ZERO);
    let (at, _) = prepare_of(&bench.wake());
    assert!(at > ballot(100, ME));
}

#[test]
fn conflict_pause_grows_with_round_duration() {
    // How long each round takes, and the longest pause after it.
    for (round_ms, pauses_us) in
        [(0, [500, 1_000, 2_000]), (10, [20_000, 40_000, 80_000]), (200, [250_000; 3])]
    {
        let mut bench = Bench::new(&[Append::One(1)]);
        let mut step = bench.start();
        for pause in pauses_us {
            prepare_of(&step);
            bench.now = bench.now + Duration::from_millis(round_ms);
            step = bench.two_reply(&conflict(50));
            assert!(matches!(step, Action::Pause(most) if most == Duration::from_micros(pause)), "{step:?}");
            step = bench.wake();
        }
    }
}

#[test]
fn retry_finds_its_own_attempt() {
    for recent_has_it in [false, true] {
        let mut bench = Bench::new(&[Append::One(7)]);
        bench.start();
        let first = accept_of(&bench.two_reply(&promised(absent())));
        bench.reply(0, NodeReply::Lost);
        assert!(matches!(bench.reply(1, NodeReply::Lost), Action::Pause(_)));
        prepare_of(&bench.wake());
        // The attempt made the current value, or another daemon has changed the value since.
        let own = Numbers { numbers: vec![7], stamp: Some(stamp(first.ballot)) };
        let found = if recent_has_it {
            record(
                ballot(300, OTHER),
                ballot(300, OTHER),
                &[first.ballot, Ballot::ZERO],
                &numbers(&[7, 8]),
                TEN,
            )
        } else {
            record(first.ballot, first.vid, &[Ballot::ZERO], &own, TEN)
        };
        let accept = accept_of(&bench.two_reply(&promised(found.clone())));
        assert_eq!(accept.value, found.value, "the current value is written again");
        assert_eq!(accept.vid, found.vid);
        let end = result_of(bench.two_reply(&accepted()));
        assert_eq!(answers(&end), [Some(1)], "the answer of the first attempt");
        assert!(matches!(end.outcomes[0], ChangeOutcome::Done { ballot, .. } if ballot == first.ballot));
    }
}

#[test]
fn retry_applies_again_only_with_complete_history() {
    let base = record(ballot(50, OTHER), ballot(50, OTHER), &[ballot(40, OTHER)], &numbers(&[1]), TEN);
    let complete = record(ballot(60, OTHER), ballot(60, OTHER), &[ballot(50, OTHER)], &numbers(&[1, 2]), TEN);
    // The attempt has token 100.
    let back_to = |oldest| {
        record(ballot(150, OTHER), ballot(150, OTHER), &[ballot(oldest, OTHER)], &numbers(&[3]), TEN)
    };
    for (found, again) in [
        (base.clone(), true),
        (complete, true),
        (back_to(40), true),
        (back_to(120), false),
        (absent(), false),
    ] {
        let mut bench = Bench::new(&[Append::One(7)]);
        bench.start();
        accept_of(&bench.two_reply(&promised(base.clone())));
        bench.reply(0, NodeReply::Lost);
        bench.reply(1, NodeReply::Lost);
        bench.token.set(200);
        bench.wake();
        let step = bench.two_reply(&NodeReply::Answer(Answer::Promised {
            record: found.clone(),
            floor: ballot(160, OTHER),
        }));
        if again {
            let accept = accept_of(&step);
            assert_eq!(accept.vid, accept.ballot, "a new attempt: {found:?}");
        } else {
            assert_eq!(result_of(step).outcomes, [ChangeOutcome::Unknown], "{found:?}");
        }
    }
}

#[test]
fn retry_on_absent_needs_a_low_floor() {
    for (floor, again) in
        [(ballot(99, OTHER), true), (ballot(100, OTHER), false), (ballot(5_000, OTHER), false)]
    {
        let mut bench = Bench::new(&[Append::One(7)]);
        bench.start();
        accept_of(&bench.two_reply(&promised(absent())));
        bench.reply(0, NodeReply::Lost);
        bench.reply(1, NodeReply::Lost);
        bench.wake();
        bench.reply(0, promised(absent()));
        let step = bench.reply(1, NodeReply::Answer(Answer::Promised { record: absent(), floor }));
        match step {
            Action::Send(_) => assert!(again, "floor {floor}"),
            step => {
                assert!(!again, "floor {floor}");
                assert_eq!(result_of(step).outcomes, [ChangeOutcome::Unknown]);
            }
        }
    }
}

#[test]
fn retry_never_answers_without_an_accept() {
    let aged = stamp(ballot(50, OTHER));
    let value = Numbers { numbers: vec![1], stamp: Some(aged) };
    let base = record(ballot(50, OTHER), ballot(50, OTHER), &[], &value, TEN * 2);
    let mut bench = Bench::new(&[Append::IfAged(7)]);
    bench.start();
    accept_of(&bench.two_reply(&promised(base)));
    bench.reply(0, NodeReply::Lost);
    bench.reply(1, NodeReply::Lost);
    bench.wake();
    // Another daemon was first, so the change has nothing to do. But a node may still hold the old
    // accept, which another accept must outdate.
    let newer = Numbers { numbers: vec![1, 2], stamp: Some(stamp(ballot(60, OTHER))) };
    let found = record(ballot(60, OTHER), ballot(60, OTHER), &[ballot(50, OTHER)], &newer, Duration::ZERO);
    let accept = accept_of(&bench.two_reply(&promised(found)));
    assert_eq!(accept.vid, ballot(60, OTHER));
    assert_eq!(answers(&result_of(bench.two_reply(&accepted()))), [Some(2)]);
}

#[test]
fn give_up_tells_not_applied_from_unknown() {
    let mut bench = Bench::new(&[Append::One(7)]);
    bench.start();
    assert_eq!(bench.proposer.give_up().outcomes, [ChangeOutcome::NotApplied]);

    let mut bench = Bench::new(&[Append::One(7)]);
    bench.start();
    bench.two_reply(&promised(absent()));
    bench.reply(0, accepted());
    assert_eq!(bench.proposer.give_up().outcomes, [ChangeOutcome::Unknown]);
}

#[test]
fn accept_refused_by_all_was_not_applied() {
    let mut bench = Bench::new(&[Append::One(7)]);
    bench.start();
    bench.two_reply(&promised(absent()));
    bench.reply(2, NodeReply::Refused);
    bench.reply(0, NodeReply::Refused);
    bench.reply(1, NodeReply::Refused);
    assert_eq!(bench.proposer.give_up().outcomes, [ChangeOutcome::NotApplied]);
    assert!(bench.cancellations[0].withdraw(), "it may be withdrawn again");
}

#[test]
fn change_can_be_withdrawn_until_it_is_sent() {
    let mut bench = Bench::new(&[Append::One(1), Append::One(2)]);
    bench.start();
    assert!(bench.cancellations[0].withdraw());
    let accept = accept_of(&bench.two_reply(&promised(absent())));
    let expected = Numbers { numbers: vec![2], stamp: Some(stamp(ballot(100, ME))) };
    assert_eq!(accept.value, Appending::encode(&expected, Ballot::ZERO));
    assert!(!bench.cancellations[1].withdraw(), "it was sent already");
    let end = result_of(bench.two_reply(&accepted()));
    assert_eq!(end.outcomes[0], ChangeOutcome::Withdrawn);
    assert_eq!(answers(&end)[1], Some(1));
}

#[test]
fn soft_prepare_answers_without_promises() {
    let value = Numbers { numbers: vec![1], stamp: Some(stamp(ballot(50, OTHER))) };
    let guarded = record(ballot(50, OTHER), ballot(50, OTHER), &[], &value, Duration::from_secs(1));
    let held = NodeReply::Answer(Answer::Held { record: guarded.clone() });
    let mut bench = Bench::new(&[Append::IfAged(2)]);
    assert!(prepare_of(&bench.start()).1, "soft");
    assert_eq!(answers(&result_of(bench.two_reply(&held))), [Some(1)]);

    // One node only shows its record, and one promises. That is enough for an answer, but not for a
    // change.
    let old = record(ballot(50, OTHER), ballot(50, OTHER), &[], &value, TEN * 2);
    let mut bench = Bench::new(&[Append::IfAged(2)]);
    bench.start();
    bench.reply(0, NodeReply::Answer(Answer::Held { record: old.clone() }));
    let step = bench.reply(1, promised(old));
    assert!(!prepare_of(&step).1, "a change needs promises: {step:?}");
}

#[test]
fn differing_clocks_make_it_wait_for_more_answers() {
    let value = Numbers { numbers: vec![1], stamp: Some(stamp(ballot(50, OTHER))) };
    let held =
        |seconds| record(ballot(50, OTHER), ballot(50, OTHER), &[], &value, Duration::from_secs(seconds));
    let mut bench = Bench::new(&[Append::IfAged(2)]);
    bench.start();
    bench.reply(0, promised(held(0)));
    let step = bench.reply(1, promised(held(11)));
    assert!(
        matches!(step, Action::Wait(Some(_))),
        "one node says yes, one says no, and one has not answered: {step:?}"
    );
    accept_of(&bench.reply(2, promised(held(11))));

    let mut bench = Bench::new(&[Append::IfAged(2)]);
    bench.start();
    bench.reply(0, promised(held(0)));
    bench.reply(1, promised(held(11)));
    assert_eq!(answers(&result_of(bench.wake())), [Some(1)], "the third node did not answer in time");
}

#[test]
fn answers_under_two_lists_do_not_add_up() {
    let mut bench = Bench::new(&[Append::One(1)]);
    bench.start();
    bench.reply(0, promised(absent()));
    bench.proposer.on_resend();
    assert!(
        matches!(bench.reply(1, promised(absent())), Action::Wait(None)),
        "one answer under each list is no quorum"
    );
    accept_of(&bench.reply(0, promised(absent())));
    bench.reply(0, accepted());
    bench.proposer.on_resend();
    for node in 0..3 {
        bench.reply(node, NodeReply::Refused);
    }
    assert_eq!(
        bench.proposer.give_up().outcomes,
        [ChangeOutcome::Unknown],
        "a node has accepted it under the other list"
    );
}

fn read(record: &Record) -> NodeReply {
    NodeReply::Answer(Answer::Record(Some(record.clone())))
}

fn is_read(step: &Step) -> bool {
    matches!(step, Action::Send(Operation::Read { .. }))
}

#[test]
fn reads_share_one_read_and_need_no_prepare() {
    let held = record(ballot(50, OTHER), ballot(50, OTHER), &[], &numbers(&[1, 2]), TEN);
    let mut bench = Bench::new(&[Append::Read, Append::Read]);
    assert!(is_read(&bench.start()));
    assert_eq!(answers(&result_of(bench.two_reply(&read(&held)))), [Some(2), Some(2)]);

    let mut bench = Bench::new(&[Append::Read, Append::One(3)]);
    prepare_of(&bench.start());
}

#[test]
fn read_lets_a_writer_finish_first() {
    let old = record(ballot(50, OTHER), ballot(50, OTHER), &[], &numbers(&[1]), TEN);
    let new = record(ballot(60, OTHER), ballot(60, OTHER), &[ballot(50, OTHER)], &numbers(&[1, 2]), TEN);
    let mut bench = Bench::new(&[Append::Read]);
    bench.start();
    let meet = |bench: &mut Bench| {
        bench.reply(0, read(&new));
        assert!(matches!(bench.reply(1, read(&old)), Action::Wait(Some(_))), "the third node may decide it");
        bench.reply(2, read(&old))
    };
    for _ in 0..3 {
        assert!(matches!(meet(&mut bench), Action::Pause(_)));
        assert!(is_read(&bench.wake()));
    }
    assert!(
        prepare_of(&meet(&mut bench)).1,
        "the writer seems to have stopped, so the proposer finishes the write"
    );
    bench.reply(0, promised(new.clone()));
    let accept = accept_of(&bench.reply(1, promised(old)));
    assert_eq!(accept.vid, new.vid, "the value keeps its vid");
    assert_eq!(answers(&result_of(bench.two_reply(&accepted()))), [Some(2)]);

    let mut bench = Bench::new(&[Append::Read]);
    bench.start();
    bench.reply(0, read(&new));
    assert_eq!(answers(&result_of(bench.reply(1, read(&new)))), [Some(2)], "the writer has finished");
}

#[test]
fn fresh_register_is_written_in_one_round_trip() {
    let first = ballot(100, ME);
    let mut bench = Bench::warm(&[Append::One(1)], Some(Box::new(WarmPromise::absent(first))));
    bench.token.set(100);
    let accept = accept_of(&bench.start());
    assert_eq!((accept.ballot, accept.recent.as_slice()), (first, &[Ballot::ZERO][..]));
    assert_eq!(answers(&result_of(bench.two_reply(&accepted()))), [Some(1)]);
}

#[test]
fn fresh_register_retries_above_the_floor() {
    let mut bench = Bench::warm(&[Append::One(1)], Some(Box::new(WarmPromise::absent(ballot(100, ME)))));
    bench.token.set(100);
    accept_of(&bench.start());
    assert!(matches!(bench.reply(0, conflict(500)), Action::Wait(None)));
    assert!(matches!(bench.reply(1, conflict(500)), Action::Wait(_)));
    assert!(matches!(bench.reply(2, conflict(500)), Action::Pause(_)));
    bench.token.set(500);
    prepare_of(&bench.wake());
    let accept = accept_of(&bench.two_reply(&promised(absent())));
    assert!(accept.ballot > ballot(500, OTHER));
}

#[test]
fn unknown_change_on_absent_needs_a_low_floor() {
    let floor = |token| NodeReply::Answer(Answer::Promised { record: absent(), floor: ballot(token, OTHER) });
    let held = record(ballot(7, OTHER), ballot(7, OTHER), &[], &numbers(&[1]), Duration::ZERO);
    let there = NodeReply::Answer(Answer::Promised { record: held, floor: ballot(95, OTHER) });
    // The replies of a quorum, and whether the change is applied. The attempt with the unknown
    // outcome had ballot 90.
    for (reply, applied) in [(floor(89), true), (floor(90), false), (floor(95), false), (there, true)] {
        let bench = Bench::new(&[Append::One(2)]);
        let mut bench = Bench { proposer: bench.proposer.after_unknown(ballot(90, ME)), ..bench };
        prepare_of(&bench.start());
        let step = bench.two_reply(&reply);
        if applied {
            drop(accept_of(&step))
        } else {
            assert_eq!(result_of(step).outcomes, [ChangeOutcome::Unknown], "{reply:?}")
        }
    }
}

#[test]
fn full_nodes_refuse_additions_but_not_removals() {
    let held = record(ballot(50, OTHER), ballot(50, OTHER), &[], &numbers(&[7]), TEN);
    let mut bench =
        Bench { free_memory: short(), ..Bench::new(&[Append::One(1), Append::Clear, Append::One(2)]) };
    assert!(is_read(&bench.start()), "a prepare would store a record");
    let step = bench.two_reply(&read(&held));
    assert!(matches!(step, Action::Send(Operation::Prepare { .. })), "{step:?}");
    let step = bench.two_reply(&promised(held));
    assert!(matches!(step, Action::Send(_)), "{step:?}");
    assert_eq!(accept_of(&step).value, Appending::encode(&Numbers::default(), Ballot::ZERO));
    let outcomes = result_of(bench.two_reply(&accepted())).outcomes;
    assert!(
        matches!(
            outcomes[..],
            [ChangeOutcome::OutOfMemory, ChangeOutcome::Done { answer: 0, .. }, ChangeOutcome::OutOfMemory]
        ),
        "{outcomes:?}"
    );
}

#[test]
fn refused_addition_writes_nothing() {
    let mut bench = Bench { free_memory: short(), ..Bench::warm(&[Append::One(2)], Some(warm_after_one())) };
    assert!(is_read(&bench.start()), "another daemon may have changed the value since");
    let none = NodeReply::Answer(Answer::Record(None));
    assert_eq!(result_of(bench.two_reply(&none)).outcomes, [ChangeOutcome::OutOfMemory]);
}

#[test]
fn additions_skip_full_nodes_until_sent() {
    let mut bench = Bench { free_memory: FreeMemory::Quorum, ..Bench::new(&[Append::One(1)]) };
    assert!(is_read(&bench.start()));
    let step = bench.two_reply(&NodeReply::Answer(Answer::Record(None)));
    assert!(matches!(step, Action::Add(Operation::Prepare { .. })), "{step:?}");
    let step = bench.two_reply(&promised(absent()));
    assert!(matches!(step, Action::Add(Operation::Accept(_))), "{step:?}");
    // One node accepts it, and then the others run out of memory. The change must be finished all
    // the same.
    let sent = accept_of(&step);
    bench.reply(0, accepted());
    bench.reply(1, NodeReply::Refused);
    assert!(matches!(bench.reply(2, NodeReply::Refused), Action::Pause(_)));
    bench.free_memory = short();
    assert!(matches!(bench.wake(), Action::Send(Operation::Prepare { .. })));
    let taken = record(sent.ballot, sent.vid, &sent.recent, &Numbers::default(), TEN);
    let taken = Record { value: sent.value.clone(), ..taken };
    bench.reply(0, promised(taken));
    let step = bench.reply(1, promised(absent()));
    assert!(matches!(step, Action::Send(Operation::Accept(_))), "{step:?}");
    assert_eq!(answers(&result_of(bench.two_reply(&accepted()))), [Some(1)]);
}

#[test]
fn round_asks_full_nodes_once_its_quorum_has_filled_up() {
    let mut bench = Bench { free_memory: short(), ..Bench::new(&[Append::One(1)]) };
    bench.proposer.adds = true;
    assert!(matches!(bench.wake(), Action::Send(Operation::Prepare { .. })));
}
