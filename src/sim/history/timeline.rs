//! [`ItemTimeline`]: the recorded calls of one queue item, sorted by kind. The rules for items are
//! checked on it.

use std::time::Duration;

use majorityd_engine::queue::{ItemState, Put, Settled};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::token::Token;

use super::item::{DeliveredItem, ItemReply, ItemRequest, ItemToPut, QueueNotes, QueueOperation};
use super::{Outcome, RecordedCall, RecordedCalls};

/// Clocks of nodes may run 0.1 % fast. A duration that such clocks measure may therefore be shorter
/// by this fraction.
const DRIFT: u32 = 500;

/// The shortest time that a duration may take when a clock that only drifts measures it.
fn at_least(length: Duration) -> Duration {
    length - length / DRIFT
}

/// Whether a call took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// It did.
    Yes,
    /// The client can't know.
    Unknown,
    /// It did not.
    No,
}

/// When a call took effect, if it did. `end` is [`Moment::FAR`] if the outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Earliest moment.
    pub start: Moment,
    /// Latest moment.
    pub end: Moment,
}

/// A put.
#[derive(Clone, Copy, Debug)]
pub struct PutCall<'a> {
    /// When the call took effect.
    pub span: Span,
    /// The item to put.
    pub request: &'a ItemToPut,
    /// Whether this call put the item.
    pub applied: Applied,
    /// The answer.
    pub reply: Option<&'a Put>,
}

/// A reservation that a client got an answer for.
#[derive(Clone, Copy, Debug)]
pub struct LeaseCall<'a> {
    /// When the item was leased.
    pub span: Span,
    /// The delivered item.
    pub delivery: &'a DeliveredItem,
}

/// An ack, a nack or an extension.
#[derive(Clone, Copy, Debug)]
pub struct LeaseUse<'a> {
    /// When the call took effect.
    pub span: Span,
    /// Fencing token of the lease.
    pub token: Token,
    /// The request.
    pub asked: &'a ItemRequest,
    /// Whether the call did what it asked for.
    pub applied: Applied,
    /// The answer.
    pub reply: Option<&'a ItemReply>,
}

/// A read of the item's state that was answered.
#[derive(Clone, Copy, Debug)]
pub struct ReadCall {
    /// When the state was read.
    pub span: Span,
    /// The state; `None` if there is no such item.
    pub state: Option<ItemState>,
}

/// All calls that concern one item.
#[derive(Debug)]
pub struct ItemTimeline<'a> {
    /// Puts, by start.
    pub puts: Vec<PutCall<'a>>,
    /// Leases, by fencing token.
    pub leases: Vec<LeaseCall<'a>>,
    /// Acks, nacks and extensions, by start.
    pub uses: Vec<LeaseUse<'a>>,
    /// Reads of the item's state, by start.
    pub reads: Vec<ReadCall>,
    /// Purges and redrives that may have changed the item.
    pub operations: Vec<&'a QueueOperation>,
    /// Shortest time that the id of a done item is remembered.
    retention: Duration,
    has_wrong_clocks: bool,
}

impl<'a> ItemTimeline<'a> {
    /// Sorts the calls of an item. `item` is its name in the history.
    pub fn new(
        item: &str,
        calls: &'a RecordedCalls<ItemRequest, ItemReply>,
        notes: &'a QueueNotes,
        retention: Duration,
    ) -> Self {
        let of_queue = |operation: &&QueueOperation| {
            operation.end.is_some() && item.starts_with(&format!("{}/", operation.queue))
        };
        let operations = notes.operations.iter().filter(of_queue).collect();
        let puts = Vec::new();
        let leases = Vec::new();
        let uses = Vec::new();
        let reads = Vec::new();
        let retention = at_least(retention);
        let has_wrong_clocks = notes.has_wrong_clocks;
        let mut timeline = Self { puts, leases, uses, reads, operations, retention, has_wrong_clocks };
        calls.0.iter().for_each(|call| timeline.add(call));
        timeline.puts.sort_by_key(|put| put.span.start);
        timeline.leases.sort_by_key(|lease| lease.delivery.token);
        timeline.uses.sort_by_key(|one| one.span.start);
        timeline
    }

    fn add(&mut self, call: &'a RecordedCall<ItemRequest, ItemReply>) {
        let (reply, open) = match &call.outcome {
            Outcome::Answered(reply) => (Some(reply), false),
            Outcome::NotApplied(_) => (None, false),
            Outcome::Unknown(_) | Outcome::UnderWay => (None, true),
        };
        let end = call.end.filter(|_| !open).unwrap_or(Moment::FAR);
        let span = Span { start: call.start, end };
        let applied = match reply {
            None if open => Applied::Unknown,
            Some(reply) if is_applied(reply) => Applied::Yes,
            None | Some(_) => Applied::No,
        };
        match (&call.asked, reply) {
            (ItemRequest::Put(request), reply) => {
                let reply =
                    reply.and_then(|reply| if let ItemReply::Put(put) = reply { Some(put) } else { None });
                self.puts.push(PutCall { span, request, applied, reply });
            }
            (ItemRequest::Lease, Some(ItemReply::Leased(delivery))) => {
                self.leases.push(LeaseCall { span, delivery });
            }
            (
                asked @ (ItemRequest::Ack(token)
                | ItemRequest::Nack(token, _)
                | ItemRequest::Extend(token, _)),
                reply,
            ) => {
                self.uses.push(LeaseUse { span, token: *token, asked, applied, reply });
            }
            (ItemRequest::Read, Some(ItemReply::Seen(state))) => {
                self.reads.push(ReadCall { span, state: *state })
            }
            (ItemRequest::Read | ItemRequest::Lease, _) => {}
        }
    }

    /// The shortest time that a delay, a back-off or an expiry may take. These follow the wall clock.
    pub fn by_wall_clock(&self, length: Duration) -> Duration {
        if self.has_wrong_clocks { Duration::ZERO } else { at_least(length) }
    }

    /// Puts that put the item, or may have.
    pub fn may_have_put(&self) -> impl Iterator<Item = &PutCall<'a>> {
        self.puts.iter().filter(|put| put.applied != Applied::No)
    }

    /// Acks with this effect.
    pub fn acks(&self, applied: Applied) -> impl Iterator<Item = &LeaseUse<'a>> {
        let is_such =
            move |one: &&LeaseUse<'_>| one.applied == applied && matches!(one.asked, ItemRequest::Ack(_));
        self.uses.iter().filter(is_such)
    }

    /// When the item was removed, or may have been, by acks and purges.
    pub fn removals(&self) -> impl Iterator<Item = Span> {
        let acks = self.acks(Applied::Yes).chain(self.acks(Applied::Unknown)).map(|ack| ack.span);
        acks.chain(self.purges())
    }

    /// When purges may have removed the item, and when it may have expired.
    pub fn purges(&self) -> impl Iterator<Item = Span> {
        self.spans(true).chain(self.expiries())
    }

    fn expiries(&self) -> impl Iterator<Item = Span> {
        self.may_have_put().filter_map(|put| {
            let after = put.request.delay + put.request.expires_after?;
            Some(Span { start: put.span.start + self.by_wall_clock(after), end: Moment::FAR })
        })
    }

    /// When redrives may have made the item ready again.
    pub fn redrives(&self) -> impl Iterator<Item = Span> {
        self.spans(false)
    }

    fn spans(&self, removes: bool) -> impl Iterator<Item = Span> {
        let such = self.operations.iter().filter(move |operation| operation.removes == removes);
        such.map(|operation| Span { start: operation.start, end: operation.end.unwrap_or(Moment::FAR) })
    }

    /// How many items with this id were certainly done and forgotten before this moment. With a retention that
    /// is none: its timer starts again on a node that joins or gets the ack late, so it has no upper bound.
    pub fn forgotten_before(&self, moment: Moment) -> usize {
        self.acks(Applied::Yes).filter(|ack| self.retention.is_zero() && ack.span.end < moment).count()
    }

    /// Whether, by the moment `by`, another put may have created the item again after `removal`.
    pub fn may_be_anew(&self, removal: Span, by: Moment) -> bool {
        let forgotten = removal.start + self.retention;
        let may = |put: &&PutCall<'_>| put.span.start <= by && put.span.end >= forgotten;
        // One put created the item before the removal. Each put creates an item at most once, so
        // this takes a second one.
        forgotten <= by && self.may_have_put().count() > 1 && self.may_have_put().any(|put| may(&put))
    }

    /// Whether the item may have been removed and put again between two leases, so that they may
    /// belong to different puts.
    pub fn may_differ(&self, one: &LeaseCall<'_>, later: &LeaseCall<'_>) -> bool {
        self.removals()
            .any(|removal| self.may_be_anew(removal, later.span.end) && removal.end >= one.span.start)
    }
}

fn is_applied(reply: &ItemReply) -> bool {
    match reply {
        ItemReply::Put(put) => !put.duplicate,
        ItemReply::Settled(settled) => matches!(settled, Settled::Done | Settled::Buried),
        ItemReply::Leased(_) | ItemReply::Until(_) => true,
        ItemReply::Seen(_) => false,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use majorityd_engine::queue::QueueOptions;
    use majorityd_engine::types::ids::{ItemId, QueueName};

    /// `done_retention` of the tests, in seconds.
    pub(crate) const RETENTION: u64 = 10;

    /// Builds the recorded calls of one item. All times are in seconds; fencing tokens and requests
    /// are plain numbers. Put by request 1 between seconds 0 and 1, leased under token 5 as attempt
    /// 1 until second 9, and acked:
    ///
    /// ```text
    /// Script::default().put((0, 1), 1, false).lease((2, 3), (5, 1), 9, 1).ack((4, 5), 5, Settled::Done)
    /// ```
    #[derive(Clone, Default)]
    pub(crate) struct Script(QueueNotes);

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    fn token(token: u64) -> Token {
        Token::new(token).unwrap()
    }

    /// A request for the test's item.
    fn request(number: u64) -> ItemToPut {
        let queue = QueueName::parse("q").unwrap();
        let id = Some(ItemId::parse("i").unwrap());
        ItemToPut { number, queue, id, priority: 0, delay: Duration::ZERO, expires_after: None }
    }

    impl Script {
        fn call(mut self, span: (u64, u64), asked: ItemRequest, outcome: Outcome<ItemReply>) -> Self {
            let call = self.0.items.begin("q/i", 1, asked, at(span.0));
            self.0.items.end(call, outcome, at(span.1));
            self
        }

        pub(crate) fn put(self, span: (u64, u64), number: u64, duplicate: bool) -> Self {
            self.put_delayed(span, number, duplicate, 0)
        }

        pub(crate) fn put_delayed(self, span: (u64, u64), number: u64, duplicate: bool, delay: u64) -> Self {
            let reply = ItemReply::Put(Put {
                id: ItemId::parse("i").unwrap(),
                duplicate,
                ending: Default::default(),
            });
            let request = ItemToPut { delay: Duration::from_secs(delay), ..request(number) };
            self.call(span, ItemRequest::Put(request), Outcome::Answered(reply))
        }

        pub(crate) fn put_unknown(self, span: (u64, u64), number: u64) -> Self {
            self.call(span, ItemRequest::Put(request(number)), Outcome::Unknown("".into()))
        }

        pub(crate) fn not_put(self, span: (u64, u64), number: u64) -> Self {
            self.call(span, ItemRequest::Put(request(number)), Outcome::NotApplied("".into()))
        }

        /// A lease with the fencing token and attempt `of`, until `until`, of the item that request
        /// `number` put.
        pub(crate) fn lease(self, span: (u64, u64), of: (u64, u32), until: u64, number: u64) -> Self {
            let delivery = DeliveredItem {
                id: ItemId::parse("i").unwrap(),
                request: number,
                priority: 0,
                attempt: of.1,
                token: token(of.0),
                until: at(until),
            };
            self.call(span, ItemRequest::Lease, Outcome::Answered(ItemReply::Leased(delivery)))
        }

        pub(crate) fn ack(self, span: (u64, u64), of: u64, settled: Settled) -> Self {
            self.call(span, ItemRequest::Ack(token(of)), Outcome::Answered(ItemReply::Settled(settled)))
        }

        pub(crate) fn ack_unknown(self, span: (u64, u64), of: u64) -> Self {
            self.call(span, ItemRequest::Ack(token(of)), Outcome::Unknown("".into()))
        }

        pub(crate) fn not_acked(self, span: (u64, u64), of: u64) -> Self {
            self.call(span, ItemRequest::Ack(token(of)), Outcome::NotApplied("".into()))
        }

        pub(crate) fn nack(self, span: (u64, u64), of: u64, delay: u64, settled: Settled) -> Self {
            let asked = ItemRequest::Nack(token(of), Some(Duration::from_secs(delay)));
            self.call(span, asked, Outcome::Answered(ItemReply::Settled(settled)))
        }

        pub(crate) fn extend(self, span: (u64, u64), of: u64, until: u64) -> Self {
            self.call(
                span,
                ItemRequest::Extend(token(of), None),
                Outcome::Answered(ItemReply::Until(at(until))),
            )
        }

        pub(crate) fn read(self, span: (u64, u64), state: Option<ItemState>) -> Self {
            self.call(span, ItemRequest::Read, Outcome::Answered(ItemReply::Seen(state)))
        }

        pub(crate) fn operate(mut self, span: (u64, u64), removes: bool) -> Self {
            let queue = QueueName::parse("q").unwrap();
            self.0.operations.push(QueueOperation {
                queue,
                removes,
                start: at(span.0),
                end: Some(at(span.1)),
            });
            self
        }

        /// Applies a rule to the calls.
        pub(crate) fn judge(
            &self,
            rule: impl Fn(&ItemTimeline<'_>, &QueueOptions) -> Result<(), String>,
        ) -> Result<(), String> {
            self.judge_with_retention(RETENTION, rule)
        }

        pub(crate) fn judge_with_retention(
            &self,
            seconds: u64,
            rule: impl Fn(&ItemTimeline<'_>, &QueueOptions) -> Result<(), String>,
        ) -> Result<(), String> {
            let options =
                QueueOptions { done_retention: Duration::from_secs(seconds), ..QueueOptions::default() };
            let (item, calls) = self.0.items.keys().next().expect("something was called");
            rule(&ItemTimeline::new(item, calls, &self.0, options.done_retention), &options)
        }
    }

    #[test]
    fn item_can_be_put_again_after_retention() {
        // Times of the second put, and whether it may have created the item again.
        for (span, anew) in [((5, 6), false), ((5, 12), true), ((13, 14), true)] {
            let script = Script::default().put((0, 1), 1, false).put(span, 2, false);
            let judged = script.judge(|timeline, _| {
                let removal = Span { start: at(2), end: at(3) };
                if timeline.may_be_anew(removal, at(15)) { Ok(()) } else { Err("no".to_owned()) }
            });
            assert_eq!(judged.is_ok(), anew, "{span:?}");
        }
    }
}
