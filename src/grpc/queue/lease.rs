//! `Reserve`, `Extend`, `Ack` and `Nack`: the life of a leased item.

use std::time::Duration;

use futures::{FutureExt, TryFutureExt, future};
use tonic::Status;

use super::content::reserved_item;
use super::items::ending;
use crate::client::{item_error, recovery_id};
use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ValidationLimits, duration, timestamp};
use crate::grpc::status;
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::queue::{
    ConsumerName, Extended, Leased, Nack, QueueError, ReserveRequest, Reserved, Settled, Trail,
};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::limits;

/// Leases items, or waits for one.
// An `async fn` would keep the request in memory while the call waits.
pub fn reserve(
    call: Call<'_>,
    request: v1::ReserveRequest,
) -> impl Future<Output = Result<v1::ReserveResponse, Status>> {
    let start = || {
        let mut asked = call.parse(request, parse_reserve)?;
        let deadline = call.deadline_with(&mut asked.wait);
        // A retry is safe: at worst the first attempt leased an item that no client got, and its
        // lease expires.
        Ok(call.api.queues.reserve(asked, deadline).map_err(failed))
    };
    let answer = move |items: Vec<Reserved>| {
        let now = call.now();
        v1::ReserveResponse { items: items.into_iter().map(|item| reserved(item, now)).collect() }
    };
    match start() {
        Ok(reserving) => reserving.map_ok(answer).left_future(),
        Err(refusal) => future::ready(Err(refusal)).right_future(),
    }
}

/// Restarts leases.
pub async fn extend(
    call: Call<'_>,
    request: v1::QueueServiceExtendRequest,
) -> Result<v1::QueueServiceExtendResponse, Status> {
    let (queue, leases, ttl) = call.parse(request, parse_extend)?;
    let results = call.api.queues.extend(&queue, leases.clone(), ttl, call.recovery, call.deadline()).await;
    let now = call.now();
    let results = leases.iter().zip(results);
    let results = results.map(|(lease, result)| extend_result(&lease.id, result.map_err(failed), now));
    Ok(v1::QueueServiceExtendResponse { results: results.collect() })
}

/// The id of the recovery during whose wait an extension was refused.
pub fn recovery_in(answer: &v1::QueueServiceExtendResponse) -> Option<String> {
    use v1::queue_service_extend_response::result::Outcome;
    answer.results.iter().find_map(|result| match result.outcome.as_ref()? {
        Outcome::Error(error) => recovery_id(&item_error(error)),
        Outcome::Extended(_) | Outcome::Ended(_) => None,
    })
}

/// Marks items as done.
pub async fn ack(call: Call<'_>, request: v1::AckRequest) -> Result<v1::AckResponse, Status> {
    let (queue, leases) = call.parse(request, parse_ack)?;
    let results = call.api.queues.ack(&queue, leases.clone(), call.deadline()).await;
    Ok(v1::AckResponse { results: settle_results(&leases, results) })
}

/// Gives items back.
pub async fn nack(call: Call<'_>, request: v1::NackRequest) -> Result<v1::NackResponse, Status> {
    let (queue, nacks) = call.parse(request, parse_nack)?;
    let leases: Vec<Leased> = nacks.iter().map(|nack| nack.lease.clone()).collect();
    let results = call.api.queues.nack(&queue, nacks, call.deadline()).await;
    Ok(v1::NackResponse { results: settle_results(&leases, results) })
}

fn parse_reserve(request: v1::ReserveRequest, limits: &ValidationLimits) -> Result<ReserveRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let max_items = fields.items_max("max_items", request.max_items);
    let lease_ttl = fields.lease_ttl("lease_ttl", request.lease_ttl.as_ref());
    let wait = fields.wait(request.wait_timeout.as_ref());
    let consumer = fields.consumer("consumer", &request.consumer);
    let parsed = || {
        Some(ReserveRequest {
            queue: queue?,
            max_items: max_items?,
            lease_ttl: lease_ttl?,
            wait: wait?,
            consumer: consumer?,
        })
    };
    fields.finish(parsed())
}

/// An `Extend`: the queue, the leases and the new TTL, if the request has one.
fn parse_extend(
    request: v1::QueueServiceExtendRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<Leased>, Option<Duration>), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let leases = fields.leases(request.leases);
    let ttl = fields.lease_ttl("ttl", request.ttl.as_ref());
    let parsed = || Some((queue?, leases?, ttl?));
    fields.finish(parsed())
}

fn parse_ack(
    request: v1::AckRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<Leased>), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let leases = fields.leases(request.leases);
    fields.finish(queue.zip(leases))
}

fn parse_nack(
    request: v1::NackRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<Nack>), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let fits = fields.count("items", request.items.len());
    let nacks = fits
        .and_then(|()| fields.each("items", request.items, |fields, nack| fields.nack(nack, &NACK_IN_LIST)));
    fields.finish(queue.zip(nacks))
}

/// The names of the fields of a [`v1::ItemNack`], which can be an element of a list or a message of
/// a stream.
pub(super) struct NackFields {
    id: &'static str,
    lease_id: &'static str,
    delay: &'static str,
    reason: &'static str,
}

pub(super) const NACK_IN_LIST: NackFields =
    NackFields { id: "id", lease_id: "lease_id", delay: "delay", reason: "reason" };

pub(super) const NACK_OF_STREAM: NackFields =
    NackFields { id: "nack.id", lease_id: "nack.lease_id", delay: "nack.delay", reason: "nack.reason" };

impl Fields<'_> {
    pub(super) fn consumer(&mut self, field: &'static str, name: &str) -> Option<ConsumerName> {
        self.bytes_within(
            field,
            name.len(),
            limits::CONSUMER_BYTES_MAX,
            ["consumer_bytes", "consumer_bytes_max"],
        )?;
        Some((!name.is_empty()).then(|| name.into()))
    }

    pub(super) fn leased(
        &mut self,
        lease: &v1::ItemLease,
        [id, lease_id]: [&'static str; 2],
    ) -> Option<Leased> {
        let id = self.item_id(id, &lease.id);
        let lease_id = self.lease_id(lease_id, &lease.lease_id);
        Some(Leased { id: id?, lease_id: lease_id? })
    }

    pub(super) fn leases(&mut self, leases: Vec<v1::ItemLease>) -> Option<Vec<Leased>> {
        self.count("leases", leases.len())?;
        self.each("leases", leases, |fields, lease| fields.leased(&lease, ["id", "lease_id"]))
    }

    pub(super) fn nack(&mut self, nack: v1::ItemNack, names: &NackFields) -> Option<Nack> {
        let id = self.item_id(names.id, &nack.id);
        let lease_id = self.lease_id(names.lease_id, &nack.lease_id);
        let delay = self.delay_within(names.delay, nack.delay.as_ref(), limits::DELAY_MAX);
        let bytes = ["reason_bytes", "reason_bytes_max"];
        let reason = self.bytes_within(names.reason, nack.reason.len(), limits::NACK_REASON_BYTES_MAX, bytes);
        let lease = Leased { id: id?, lease_id: lease_id? };
        let without_attempt = nack.without_attempt;
        reason.and(Some(Nack {
            lease,
            delay: delay?,
            reason: nack.reason,
            without_attempt,
            is_dead: nack.dead,
            details: Trail::details_of(&nack.details),
        }))
    }
}

/// The results of an `Ack` or a `Nack`, in the order of the leases.
fn settle_results(leases: &[Leased], results: Vec<Result<Settled, QueueError>>) -> Vec<v1::SettleResult> {
    let results = leases.iter().zip(results);
    results.map(|(lease, result)| settle_result(&lease.id, result.map_err(failed))).collect()
}

/// An item with the time that remains of its lease `now`. Only here and in
/// [`consume`](super::consume) the lease id of an item leaves the daemon.
pub(super) fn reserved(item: Reserved, now: Moment) -> v1::ReservedItem {
    v1::ReservedItem {
        id: item.id.as_str().to_owned(),
        attempt: item.attempt,
        expired_leases: Some(item.expired_leases).filter(|count| *count > 0),
        put_time: Some(timestamp(item.put_unix_ms)),
        lease_id: item.lease_id.expose(),
        fencing_token: item.token.get(),
        ttl: Some(duration(item.ttl)),
        remaining: Some(duration(item.valid_until.since(now))),
        ..reserved_item(item.content)
    }
}

pub(super) fn outcome(settled: Settled) -> v1::LeaseOutcome {
    match settled {
        Settled::Done => v1::LeaseOutcome::Ok,
        Settled::Buried => v1::LeaseOutcome::Buried,
        Settled::LeaseLost => v1::LeaseOutcome::LeaseLost,
        Settled::AlreadyDone(_) => v1::LeaseOutcome::AlreadyDone,
        Settled::NoSuchItem => v1::LeaseOutcome::NoSuchItem,
    }
}

/// How the item ended, if it was done before.
pub(super) fn ending_of(settled: Settled) -> Option<i32> {
    if let Settled::AlreadyDone(done) = settled { ending(done) } else { None }
}

/// The result for one lease of an `Extend`, with the time that remains `now`.
fn extend_result(
    id: &ItemId,
    extended: Result<Extended, Status>,
    now: Moment,
) -> v1::queue_service_extend_response::Result {
    use v1::queue_service_extend_response as sent;
    use v1::queue_service_extend_response::result::Outcome;
    let outcome = match extended {
        Ok(Extended::Until { ttl, valid_until }) => Outcome::Extended(sent::Extended {
            ttl: Some(duration(ttl)),
            remaining: Some(duration(valid_until.since(now))),
        }),
        Ok(Extended::Lost(why)) => Outcome::Ended(outcome(why).into()),
        Err(status) => Outcome::Error(status::as_message(&status)),
    };
    sent::Result { id: id.as_str().to_owned(), outcome: Some(outcome) }
}

/// The result for one lease of an `Ack` or a `Nack`.
fn settle_result(id: &ItemId, settled: Result<Settled, Status>) -> v1::SettleResult {
    use v1::settle_result::Result as Sent;
    let ending = settled.as_ref().ok().copied().and_then(ending_of);
    let result = match settled {
        Ok(settled) => Sent::Outcome(outcome(settled).into()),
        Err(status) => Sent::Error(status::as_message(&status)),
    };
    v1::SettleResult { id: id.as_str().to_owned(), result: Some(result), ending }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::reason::Reason;
    use crate::grpc::fields::testing::{named, paths, refused, wire};
    use crate::types::ids::LeaseId;

    const LEASE_ID: &str = "0123456789abcdef0123456789abcdef";

    fn lease_of(id: &str) -> v1::ItemLease {
        v1::ItemLease { id: id.to_owned(), lease_id: LEASE_ID.to_owned() }
    }

    fn nack_of(id: &str) -> v1::ItemNack {
        v1::ItemNack { id: id.to_owned(), lease_id: LEASE_ID.to_owned(), ..Default::default() }
    }

    fn leased_as(id: &str) -> Leased {
        Leased { id: ItemId::parse(id).unwrap(), lease_id: LeaseId::parse(LEASE_ID).unwrap() }
    }

    #[test]
    fn reserve_requests_are_parsed() {
        let bare = v1::ReserveRequest { queue: "mail".to_owned(), ..Default::default() };
        let parsed = parse_reserve(bare.clone(), &ValidationLimits::default()).unwrap();
        let queue = QueueName::parse("mail").unwrap();
        let expected =
            ReserveRequest { queue, max_items: 1, lease_ttl: None, wait: Duration::ZERO, consumer: None };
        assert_eq!(parsed, expected);
        let asked = v1::ReserveRequest {
            max_items: Some(1_000),
            lease_ttl: wire(300, 0),
            wait_timeout: wire(90_000, 0),
            ..bare.clone()
        };
        let parsed = parse_reserve(asked, &ValidationLimits::default()).unwrap();
        assert_eq!((parsed.max_items, parsed.lease_ttl), (1_000, Some(Duration::from_secs(300))));
        assert_eq!(parsed.wait, ValidationLimits::default().wait_max);
        for count in [i32::MIN, -1, 0, 1_001, i32::MAX] {
            let asked = v1::ReserveRequest { max_items: Some(count), ..bare.clone() };
            assert_eq!(
                refused(parse_reserve(asked, &ValidationLimits::default())),
                [("max_items", Reason::InvalidCount)]
            );
        }
        let wrong = v1::ReserveRequest {
            queue: "\0".to_owned(),
            max_items: Some(0),
            lease_ttl: wire(300, 1),
            wait_timeout: wire(-1, 0),
            ..Default::default()
        };
        let expected = [
            ("queue", Reason::InvalidName),
            ("max_items", Reason::InvalidCount),
            ("lease_ttl", Reason::InvalidTtl),
            ("wait_timeout", Reason::InvalidWaitTimeout),
        ];
        assert_eq!(refused(parse_reserve(wrong, &ValidationLimits::default())), expected);
    }

    #[test]
    fn batches_of_leases_are_validated() {
        let limits = ValidationLimits { batch_items_max: 3, ..ValidationLimits::default() };
        let queue = || "mail".to_owned();
        let wrong = || vec![lease_of("a"), v1::ItemLease { lease_id: "x".to_owned(), ..lease_of("") }];
        let expected = [
            named("leases[1].id", Reason::InvalidItemId),
            named("leases[1].lease_id", Reason::InvalidLeaseId),
        ];
        assert_eq!(paths(parse_ack(v1::AckRequest { queue: queue(), leases: wrong() }, &limits)), expected);
        let request = v1::QueueServiceExtendRequest { queue: queue(), leases: wrong(), ttl: wire(0, 1) };
        let expected = [&expected[..], &[named("ttl", Reason::InvalidTtl)]].concat();
        assert_eq!(paths(parse_extend(request, &limits)), expected);
        let many = v1::AckRequest { queue: queue(), leases: vec![lease_of("a"); 4] };
        assert_eq!(paths(parse_ack(many, &limits)), [named("leases", Reason::TooLarge)]);
        let nacking = |items| parse_nack(v1::NackRequest { queue: queue(), items }, &limits);
        assert_eq!(paths(nacking(vec![nack_of("a"); 4])), [named("items", Reason::TooLarge)]);
        let long = v1::ItemNack { reason: "x".repeat(1_025), delay: wire(-1, 0), ..nack_of("a") };
        let expected =
            [named("items[1].delay", Reason::InvalidDelay), named("items[1].reason", Reason::TooLarge)];
        assert_eq!(paths(nacking(vec![nack_of("a"), long])), expected);
        // A lease may be in a batch twice.
        let twice = v1::AckRequest { queue: queue(), leases: vec![lease_of("a"); 2] };
        assert_eq!(parse_ack(twice, &limits).unwrap().1, [leased_as("a"), leased_as("a")]);
        let (_, nacks) = nacking(vec![nack_of("a")]).unwrap();
        assert_eq!(
            nacks,
            [Nack {
                lease: leased_as("a"),
                delay: None,
                reason: String::new(),
                without_attempt: false,
                is_dead: false,
                details: None
            }]
        );
    }

    #[test]
    fn every_outcome_of_a_lease_is_converted() {
        use v1::settle_result::Result as Sent;
        let outcomes = [
            (Settled::Done, v1::LeaseOutcome::Ok),
            (Settled::Buried, v1::LeaseOutcome::Buried),
            (Settled::LeaseLost, v1::LeaseOutcome::LeaseLost),
            (Settled::AlreadyDone(Default::default()), v1::LeaseOutcome::AlreadyDone),
            (Settled::NoSuchItem, v1::LeaseOutcome::NoSuchItem),
        ];
        let id = ItemId::parse("i").unwrap();
        for (settled, expected) in outcomes {
            let sent = settle_result(&id, Ok(settled));
            assert_eq!((sent.id.as_str(), sent.result), ("i", Some(Sent::Outcome(expected.into()))));
        }
        let now = Moment::from_start(Duration::from_secs(9));
        let until = Extended::Until {
            ttl: Duration::from_secs(30),
            valid_until: Moment::from_start(Duration::from_secs(34)),
        };
        use v1::queue_service_extend_response::result::Outcome;
        let Some(Outcome::Extended(extended)) = extend_result(&id, Ok(until), now).outcome else {
            panic!("it goes on")
        };
        assert_eq!((extended.ttl, extended.remaining), (wire(30, 0), wire(25, 0)));
        let lost =
            extend_result(&id, Ok(Extended::Lost(Settled::AlreadyDone(Default::default()))), now).outcome;
        assert_eq!(lost, Some(Outcome::Ended(v1::LeaseOutcome::AlreadyDone.into())));
    }
}
