//! Puts items into queues.

use std::time::Duration;

use tonic::Status;

use super::call::{CALL_TIMEOUT, item_error, may_succeed_elsewhere, refusal};
use super::core::Client;
use super::daemons::{Daemons, QueueStub};
use super::doubt::Doubt;
use crate::proto::v1;
use crate::proto::v1::put_response::result::Outcome;
use crate::runtime::system;

/// How often an item is put if no daemon can say whether that has succeeded.
const ATTEMPTS: usize = 3;
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The result for each item, in their order.
pub type PutResults = Vec<Result<v1::put_response::Put, Status>>;

impl Client {
    /// Puts items into a queue. Items without an id get a random one, so an item whose outcome is
    /// unknown is put again, and still only once.
    ///
    /// Check the result of each item. It is `ITEM_REMOVED` if the id is that of an item that was cancelled or
    /// purged, or has expired: the new item would never run.
    ///
    /// # Errors
    /// The error of the last attempt, as [`Doubt::error`] reports it. If it has the reason `OUTCOME_UNKNOWN` or no
    /// reason, the items may have been put. To repeat the call safely, give them ids.
    pub async fn put(&self, queue: &str, items: Vec<v1::NewItem>) -> Result<PutResults, Status> {
        self.daemons().put(queue, items).await
    }
}

impl Daemons {
    /// Does what [`Client::put`] says. After an error, the current daemon is the one that returned it.
    ///
    /// # Errors
    /// The same as [`Client::put`].
    pub async fn put(&mut self, queue: &str, mut items: Vec<v1::NewItem>) -> Result<PutResults, Status> {
        let runtime = system::runtime();
        let has_own_id: Vec<_> = items.iter().map(|item| item.id.is_some()).collect();
        for item in items.iter_mut().filter(|item| item.id.is_none()) {
            item.id = Some(format!("{:032x}", runtime.entropy.next_u128()));
        }
        let mut results: Vec<Option<Result<_, Status>>> = vec![None; items.len()];
        let mut doubts = vec![Doubt::default(); items.len()];
        let mut of_calls = Doubt::default();
        for attempt in 1..=ATTEMPTS {
            let again = |result: &Option<Result<_, Status>>| match result {
                None => true,
                Some(Err(status)) => may_succeed_elsewhere(status),
                Some(Ok(_)) => false,
            };
            let left: Vec<usize> = (0..items.len()).filter(|&at| again(&results[at])).collect();
            if left.is_empty() {
                break;
            }
            if attempt > 1 {
                runtime.clock.sleep_until(runtime.clock.now() + PAUSE).await;
            }
            let message = v1::PutRequest {
                queue: queue.to_owned(),
                items: left.iter().map(|&at| items[at].clone()).collect(),
            };
            let call = |mut client: QueueStub, message| async move { client.put(message).await };
            let (answer, doubt) = self.ask_with_doubt(Self::queues, message, CALL_TIMEOUT, call).await;
            of_calls.raise_if(doubt.exists());
            left.iter().for_each(|&at| doubts[at].raise_if(doubt.exists()));
            let answer = match answer {
                Ok(answer) => answer,
                Err(status) if may_succeed_elsewhere(&status) && attempt < ATTEMPTS => {
                    self.advance(&status);
                    continue;
                }
                Err(status) if results.iter().all(Option::is_none) => return Err(of_calls.error(status)),
                Err(status) => {
                    left.into_iter().for_each(|at| results[at] = Some(Err(status.clone())));
                    break;
                }
            };
            for (at, result) in left.into_iter().zip(answer.results) {
                let result = match result.outcome {
                    // An earlier attempt may have stored the item that was removed.
                    Some(Outcome::Put(put)) if has_own_id[at] && !doubts[at].exists() => {
                        unless_removed(queue, put)
                    }
                    Some(Outcome::Put(put)) => Ok(put),
                    Some(Outcome::Error(error)) => Err(item_error(&error)),
                    None => Err(no_result()),
                };
                results[at] = Some(result.inspect_err(|status| doubts[at].note(status)));
            }
            let mut errors = results.iter().flatten().filter_map(|result| result.as_ref().err());
            if let Some(status) = errors.find(|status| may_succeed_elsewhere(status)) {
                self.advance(status);
            }
        }
        let results = results.into_iter().map(|result| result.unwrap_or_else(|| Err(no_result())));
        Ok(results.zip(doubts).map(|(result, doubt)| result.map_err(|last| doubt.error(last))).collect())
    }
}

fn unless_removed(queue: &str, put: v1::put_response::Put) -> Result<v1::put_response::Put, Status> {
    let how = match put.ending.map(|_| put.ending()) {
        None | Some(v1::ItemEnding::Acked) => return Ok(put),
        Some(v1::ItemEnding::Cancelled) => "was cancelled",
        Some(v1::ItemEnding::Purged) => "was purged",
        Some(v1::ItemEnding::Expired) => "has expired",
        Some(v1::ItemEnding::Removed | v1::ItemEnding::Unspecified) => "was removed",
    };
    let message =
        format!("nothing was put: the queue {queue:?} still knows the id {:?}, whose item {how}", put.id);
    Err(refusal("ITEM_REMOVED", message))
}

fn no_result() -> Status {
    Status::internal("the daemon's answer has no result for this item")
}
