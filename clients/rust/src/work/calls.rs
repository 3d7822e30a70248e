//! [`Calls`]: the calls that a worker makes beside its stream. They extend leases, settle items and
//! count ready items, also while there is no stream.
//!
//! At most one call of each kind is in flight, for all jobs together.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tonic::{Code, Response, Status};

use super::drain::DrainCheck;
use super::job::{Job, Key};
use super::options::Settlement;
use crate::attempts::repeat_if_broken;
use crate::call::{CALL_TIMEOUT, before, from_proto, item_error, request};
use crate::daemons::Daemons;
use crate::lease::{confirmation_timeout, extension_timeout};
use crate::proto::v1;
use crate::proto::v1::queue_service_extend_response::result::Outcome;
use crate::proto::v1::settle_result;
use crate::reclaim::Reclaim;
use crate::runtime::{Moment, Runtime};

pub(super) struct Calls {
    queue: String,
    runtime: Runtime,
    /// The calls have a current daemon of their own: the stream may be at a different one.
    daemons: Daemons,
    in_flight: FuturesUnordered<BoxFuture<'static, Answer>>,
    is_extending: bool,
    is_settling: bool,
    is_counting: bool,
}

/// The answer to a call.
pub(super) enum Answer {
    Extended(Vec<(Key, Extension)>),
    Settled(Vec<(Key, Result<LeaseEnd, Status>)>),
    /// Whether `more` items can come. `taken` counts the items of the worker at the time of the call.
    Counted {
        taken: u64,
        more: Result<bool, Status>,
    },
}

/// The answer to an ack or nack.
pub(super) struct LeaseEnd {
    pub outcome: v1::LeaseOutcome,
    /// The item is done without an ack.
    pub is_removed: bool,
}

impl LeaseEnd {
    pub(super) fn of(outcome: i32, ending: Option<i32>) -> Self {
        let is_removed = ending.is_some_and(|ending| ending != i32::from(v1::ItemEnding::Acked));
        Self { outcome: v1::LeaseOutcome::try_from(outcome).unwrap_or_default(), is_removed }
    }
}

/// The result of extending one lease.
pub(super) enum Extension {
    /// The lease is valid for `remaining`, counted from `sent`, when the call was made.
    Extended { sent: Moment, remaining: Duration },
    /// The lease has ended.
    Ended(v1::LeaseOutcome),
    /// The result is unknown.
    Failed(Status),
}

impl Calls {
    pub(super) fn new(queue: String, runtime: Runtime, daemons: Daemons) -> Self {
        let in_flight = FuturesUnordered::new();
        Self {
            queue,
            runtime,
            daemons,
            in_flight,
            is_extending: false,
            is_settling: false,
            is_counting: false,
        }
    }

    /// Waits for the next answer, and for the address of the daemon that gave it. Dropping the
    /// returned future loses nothing.
    pub(super) async fn next(&mut self) -> (Answer, String) {
        let Some(answer) = self.in_flight.next().await else { return pending().await };
        let address = self.daemons.address().to_owned();
        let failure = match &answer {
            Answer::Extended(results) => {
                self.is_extending = false;
                results.iter().find_map(|(_, extension)| match extension {
                    Extension::Failed(status) => Some(status),
                    Extension::Extended { .. } | Extension::Ended(_) => None,
                })
            }
            Answer::Settled(results) => {
                self.is_settling = false;
                results.iter().find_map(|(_, result)| result.as_ref().err())
            }
            Answer::Counted { more, .. } => {
                self.is_counting = false;
                more.as_ref().err()
            }
        };
        // Every daemon would give the same answer to these two.
        let is_final = |status: &Status| matches!(status.code(), Code::NotFound | Code::InvalidArgument);
        if let Some(status) = failure.filter(|status| !is_final(status)) {
            self.daemons.advance(status);
        }
        (answer, address)
    }

    /// Goes on at a daemon that has just answered, so that no item waits for a call to one that is down.
    pub(super) fn follow(&mut self, daemons: &Daemons) {
        if self.in_flight.is_empty() {
            self.daemons = daemons.clone();
        }
    }

    pub(super) fn can_extend(&self) -> bool {
        !self.is_extending
    }

    pub(super) fn can_settle(&self) -> bool {
        !self.is_settling
    }

    pub(super) fn can_count(&self) -> bool {
        !self.is_counting
    }

    /// Extends the leases of these jobs, at least one.
    pub(super) fn extend(&mut self, jobs: &[&Job], reclaim: Reclaim, has_no_work: bool) {
        let keys: Vec<Key> = jobs.iter().map(|job| job.key()).collect();
        let shortest = jobs.iter().map(|job| job.ttl()).min().unwrap_or_default();
        let timeout = if has_no_work { confirmation_timeout(shortest) } else { extension_timeout(shortest) };
        let leases = jobs.iter().map(|job| job.item_lease()).collect();
        let message = v1::QueueServiceExtendRequest { queue: self.queue.clone(), leases, ttl: None };
        let runtime = self.runtime.clone();
        let queues = self.daemons.queues();
        let sent = runtime.clock.now();
        self.is_extending = true;
        self.in_flight.push(
            async move {
                let call = || {
                    let mut queues = queues.clone();
                    let message = reclaim.request(message.clone(), timeout);
                    async move { queues.extend(message).await }
                };
                let answer = before(&runtime, sent + timeout, repeat_if_broken(call)).await;
                Answer::Extended(extensions(keys, answer.map(Response::into_inner), sent))
            }
            .boxed(),
        );
    }

    /// Sends the acks and nacks of these jobs, at least one.
    pub(super) fn settle<'a>(&mut self, jobs: impl Iterator<Item = (&'a Job, &'a Settlement)>) {
        let mut acked = Vec::new();
        let mut leases = Vec::new();
        let mut nacked = Vec::new();
        let mut items = Vec::new();
        for (job, settlement) in jobs {
            match settlement {
                Settlement::Ack => {
                    acked.push(job.key());
                    leases.push(job.item_lease());
                }
                Settlement::Nack(refused) => {
                    nacked.push(job.key());
                    items.push(job.nack(refused, false));
                }
                Settlement::Return(refused) => {
                    nacked.push(job.key());
                    items.push(job.nack(refused, true));
                }
                Settlement::Expire => {}
            }
        }
        let ack = v1::AckRequest { queue: self.queue.clone(), leases };
        let nack = v1::NackRequest { queue: self.queue.clone(), items };
        let runtime = self.runtime.clone();
        let mut queues = self.daemons.queues();
        self.is_settling = true;
        self.in_flight.push(
            async move {
                let limit = || runtime.clock.now() + CALL_TIMEOUT;
                let mut results = Vec::new();
                if !acked.is_empty() {
                    let answer = before(&runtime, limit(), queues.ack(request(ack, CALL_TIMEOUT))).await;
                    results.extend(outcomes(acked, answer.map(|answer| answer.into_inner().results)));
                }
                if !nacked.is_empty() {
                    let answer = before(&runtime, limit(), queues.nack(request(nack, CALL_TIMEOUT))).await;
                    results.extend(outcomes(nacked, answer.map(|answer| answer.into_inner().results)));
                }
                Answer::Settled(results)
            }
            .boxed(),
        );
    }

    /// Asks whether more items can come, when the worker has taken this many.
    pub(super) fn count(&mut self, taken: u64) {
        let runtime = self.runtime.clone();
        let queue = self.queue.clone();
        let check = DrainCheck { runtime, queues: self.daemons.queues(), queue };
        self.is_counting = true;
        self.in_flight.push(check.can_more_come().map(move |more| Answer::Counted { taken, more }).boxed());
    }
}

fn no_result() -> Status {
    Status::internal("the daemon's answer has no result for this item")
}

/// Matches the results of an answer to the leases in the request. They have the same order.
pub(super) fn extensions(
    keys: Vec<Key>,
    answer: Result<v1::QueueServiceExtendResponse, Status>,
    sent: Moment,
) -> Vec<(Key, Extension)> {
    let mut results = match answer {
        Ok(answer) => answer.results.into_iter(),
        Err(status) => {
            return keys.into_iter().map(|key| (key, Extension::Failed(status.clone()))).collect();
        }
    };
    let extension = |key: Key| {
        let result = results.next().filter(|result| result.id == key.0);
        let extension = match result.and_then(|result| result.outcome) {
            Some(Outcome::Extended(extended)) => {
                Extension::Extended { sent, remaining: from_proto(extended.remaining) }
            }
            Some(Outcome::Ended(outcome)) => {
                Extension::Ended(v1::LeaseOutcome::try_from(outcome).unwrap_or_default())
            }
            Some(Outcome::Error(error)) => Extension::Failed(item_error(&error)),
            None => Extension::Failed(no_result()),
        };
        (key, extension)
    };
    keys.into_iter().map(extension).collect()
}

/// The same for acks and nacks.
fn outcomes(
    keys: Vec<Key>,
    answer: Result<Vec<v1::SettleResult>, Status>,
) -> Vec<(Key, Result<LeaseEnd, Status>)> {
    let mut results = match answer {
        Ok(results) => results.into_iter(),
        Err(status) => return keys.into_iter().map(|key| (key, Err(status.clone()))).collect(),
    };
    let outcome = |key: Key| {
        let result = results.next().filter(|result| result.id == key.0);
        let ending = result.as_ref().and_then(|result| result.ending);
        let outcome = match result.and_then(|result| result.result) {
            Some(settle_result::Result::Outcome(outcome)) => Ok(LeaseEnd::of(outcome, ending)),
            Some(settle_result::Result::Error(error)) => Err(item_error(&error)),
            None => Err(no_result()),
        };
        (key, outcome)
    };
    keys.into_iter().map(outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::to_proto;

    fn key(id: &str) -> Key {
        (id.to_owned(), "secret".to_owned())
    }

    #[test]
    fn result_for_another_item_is_ignored() {
        let result = |id: &str, outcome: v1::LeaseOutcome| v1::SettleResult {
            ending: None,
            id: id.to_owned(),
            result: Some(settle_result::Result::Outcome(outcome.into())),
        };
        let answer = vec![result("a", v1::LeaseOutcome::Ok), result("other", v1::LeaseOutcome::Ok)];
        let results = outcomes(vec![key("a"), key("b"), key("c")], Ok(answer));
        let results: Vec<_> =
            results.iter().map(|(_, outcome)| outcome.as_ref().ok().map(|end| end.outcome)).collect();
        assert_eq!(results, [Some(v1::LeaseOutcome::Ok), None, None]);
    }

    #[test]
    fn extensions_keep_the_order_of_the_request() {
        let sent = Moment::from_start(Duration::from_secs(100));
        let remaining = Some(to_proto(Duration::from_secs(30)));
        let extended = v1::queue_service_extend_response::Extended { ttl: remaining, remaining };
        let result = |id: &str, outcome| v1::queue_service_extend_response::Result {
            id: id.to_owned(),
            outcome: Some(outcome),
        };
        let answer = v1::QueueServiceExtendResponse {
            results: vec![
                result("a", Outcome::Extended(extended)),
                result("b", Outcome::Ended(v1::LeaseOutcome::LeaseLost.into())),
            ],
        };
        let results = extensions(vec![key("a"), key("b"), key("c")], Ok(answer), sent);
        let expected = Duration::from_secs(30);
        assert!(matches!(results[0].1, Extension::Extended { remaining, .. } if remaining == expected));
        assert!(matches!(results[1].1, Extension::Ended(v1::LeaseOutcome::LeaseLost)));
        assert!(matches!(results[2].1, Extension::Failed(_)));
    }
}
