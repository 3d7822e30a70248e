//! Acks with effects. In the handler of a worker, they wait until there is room for the effects.

use std::time::Duration;

use tonic::Status;
use tonic_types::StatusExt as _;

use super::call::{CALL_TIMEOUT, is_temporary, pause_after, refusal, retry_delay};
use super::core::Client;
use super::daemons::{Daemons, QueueStub};
use super::doubt::Doubt;
use super::handled::{AckProgress, HandledItem};
use super::then::Then;
use crate::proto::v1;
use crate::proto::v1::effect::Effect;

/// The longest pause between two attempts, unless the daemon names another one.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Client {
    /// Marks an item as done, with what follows. The effects have happened when this returns
    /// [`v1::LeaseOutcome::Ok`]. If one had to be left out, the item is done, but this fails with `PARTIAL_FAILURE`.
    ///
    /// In a handler of [`Client::work`], make this the last step, and fail if it fails: a handler that succeeds
    /// is acked, with or without effects. Use the worker's client or a clone. Then the call repeats the ack while
    /// another queue or the servers are full, and the worker keeps the lease. If the worker is stopped meanwhile,
    /// the call fails, and the item does not use up an attempt.
    ///
    /// ```no_run
    /// # use majorityd_client::{Client, Refused, Then, proto::v1};
    /// async fn charge(client: &Client, order: v1::ReservedItem) -> Result<(), Refused> {
    ///     let then = Then::default().increment("charged", 1).put("ship", order.payload.clone());
    ///     client.ack_then("charge", &order, then).await.map_err(|error| error.to_string())?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// That of the last daemon, as [`Doubt::error`] reports it. It is safe to repeat the call, or to nack the item.
    pub async fn ack_then(
        &self,
        queue: &str,
        item: &v1::ReservedItem,
        then: Then,
    ) -> Result<v1::LeaseOutcome, Status> {
        let id = &item.id;
        let request = then.request(queue, v1::ItemLease { id: id.clone(), lease_id: item.lease_id.clone() });
        let on_wait = |status: &Status| tracing::warn!(queue, id, "an ack waits: {}", status.message());
        let answer = self.ack_with_effects(&mut self.daemons(), request, on_wait).await?;
        let is_left_out =
            |position: &usize| answer.effects[*position] == i32::from(v1::EffectOutcome::LeftOut);
        let left_out: Vec<_> = (0..answer.effects.len()).filter(is_left_out).collect();
        if !left_out.is_empty() {
            let message = format!(
                "the item {id:?} is done, but its effects at the positions {left_out:?} were left out: another client \
                 has changed the key of an increment, or the id of a put is that of a removed item"
            );
            // A worker drops the error of a handler whose item is done.
            tracing::warn!(queue, "{message}");
            return Err(refusal("PARTIAL_FAILURE", message));
        }
        if answer.outcome() == v1::LeaseOutcome::Ok && has_pending(&answer) {
            return Err(Status::unavailable(format!(
                "the item {id:?} is done, but its effects are still to come"
            )));
        }
        Ok(answer.outcome())
    }

    /// Like [`Client::ack_then`], with the whole answer: it says what became of each effect, also after a
    /// repeated ack, and some may still be pending. Calls `on_wait` before it first repeats the ack.
    ///
    /// The client starts at the current one of `daemons`. After an error, that is the daemon which returned it.
    ///
    /// # Errors
    /// The same as [`Client::ack_then`].
    pub async fn ack_with_effects(
        &self,
        daemons: &mut Daemons,
        request: v1::AckThenRequest,
        on_wait: impl FnOnce(&Status),
    ) -> Result<v1::AckThenResponse, Status> {
        let handled = request.lease.as_ref().and_then(|lease| self.handled.get(&lease.lease_id));
        let mut doubt = Doubt::default();
        let Some(handled) = handled else {
            return send(daemons, &request, &mut doubt).await.map_err(|last| doubt.error(last));
        };
        let mut running = handled.begin_ack();
        let answer = self.repeat_ack(daemons, &request, &handled, &mut doubt, on_wait).await;
        running.end = match &answer {
            Ok(answer) => AckProgress::Answered(answer.outcome()),
            Err(status) if Obstacle::of(status, &request) == Obstacle::Lasting => AckProgress::None,
            Err(_) => AckProgress::Postponed,
        };
        answer.map_err(|last| doubt.error(last))
    }

    async fn repeat_ack(
        &self,
        daemons: &mut Daemons,
        request: &v1::AckThenRequest,
        handled: &HandledItem,
        doubt: &mut Doubt,
        on_wait: impl FnOnce(&Status),
    ) -> Result<v1::AckThenResponse, Status> {
        let clock = &self.runtime.clock;
        let mut on_wait = Some(on_wait);
        let mut failures = 0_u32;
        let mut give_up_at = None;
        loop {
            let status = match send(daemons, request, doubt).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            match Obstacle::of(&status, request) {
                Obstacle::NoRoom if !handled.is_stopping() => give_up_at = None,
                // For one lease, as with a plain ack: another worker may have more luck.
                Obstacle::Outage if clock.now() < *give_up_at.get_or_insert(handled.lease.borrow().until) => {
                    daemons.advance(&status);
                }
                Obstacle::NoRoom | Obstacle::Outage | Obstacle::OwnQueueFull | Obstacle::Lasting => {
                    return Err(status);
                }
            }
            if let Some(on_wait) = on_wait.take() {
                on_wait(&status);
            }
            let pause = pause_after(failures, &*self.runtime.entropy);
            clock.sleep_until(clock.now() + pause.min(retry_delay(&status).unwrap_or(PAUSE_MAX))).await;
            failures = failures.saturating_add(1);
        }
    }
}

/// Sends an ack, and waits a while for effects that are still to come.
async fn send(
    daemons: &mut Daemons,
    request: &v1::AckThenRequest,
    doubt: &mut Doubt,
) -> Result<v1::AckThenResponse, Status> {
    let message = v1::AckThenRequest { allow_pending: true, ..request.clone() };
    let call = |mut client: QueueStub, message| async move { client.ack_then(message).await };
    let (answer, new_doubt) = daemons.ask_with_doubt(Daemons::queues, message, CALL_TIMEOUT, call).await;
    doubt.raise_if(new_doubt.exists());
    let mut answer = answer?;
    // The answer to a repeated ack says nothing about effects.
    let is_repeated = answer.ending() == v1::ItemEnding::Acked && !request.effects.is_empty();
    if is_repeated || has_pending(&answer) {
        let id = request.lease.as_ref().map_or("", |lease| &lease.id);
        // The item is done, so a failure here must not fail the ack.
        if let Ok(item) = daemons.wait_for_item(&request.queue, id, CALL_TIMEOUT).await {
            answer.effects.resize(request.effects.len(), v1::EffectOutcome::Pending.into());
            update(&mut answer.effects, &item);
        }
    }
    Ok(answer)
}

fn has_pending(answer: &v1::AckThenResponse) -> bool {
    answer.effects.contains(&v1::EffectOutcome::Pending.into())
}

/// Replaces the outcomes that were pending by what the item says now.
fn update(outcomes: &mut [i32], item: &v1::Item) {
    for (position, outcome) in (0..).zip(outcomes) {
        if item.left_out_effects.contains(&position) {
            *outcome = v1::EffectOutcome::LeftOut.into();
        } else if *outcome == i32::from(v1::EffectOutcome::Pending) && !item.effects_pending() {
            *outcome = v1::EffectOutcome::Applied.into();
        }
    }
}

/// Why an ack has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    /// Another queue or the servers are full.
    NoRoom,
    /// Only workers of this queue can make room in it, so they must not wait for that.
    OwnQueueFull,
    /// Daemons or nodes fail, or are overloaded.
    Outage,
    /// The same ack would be refused again.
    Lasting,
}

impl Obstacle {
    fn of(status: &Status, request: &v1::AckThenRequest) -> Self {
        match status.get_details_error_info() {
            Some(info) if info.reason == "OUT_OF_MEMORY" => Self::NoRoom,
            Some(info) if info.reason == "QUEUE_FULL" => {
                let full = info.metadata.get("queue");
                let is_own = full == Some(&request.queue);
                let is_put_there = |effect: &&v1::Effect| matches!(&effect.effect, Some(Effect::Put(put)) if full == Some(&put.queue));
                let puts = request.effects.iter().filter(is_put_there).count().saturating_sub(is_own.into());
                let max = info.metadata.get("items_max").and_then(|max| max.parse().ok());
                if max.is_some_and(|max: usize| puts > max) {
                    Self::Lasting
                } else if is_own {
                    Self::OwnQueueFull
                } else {
                    Self::NoRoom
                }
            }
            _ if is_temporary(status) => Self::Outage,
            _ => Self::Lasting,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tonic::Code;
    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn item_says_what_became_of_pending_effects() {
        use v1::EffectOutcome::{Applied, Duplicate, LeftOut, Pending};
        for (effects_pending, last) in [(None, Applied), (Some(true), Pending)] {
            let mut outcomes = [Duplicate, Pending, Pending].map(i32::from);
            update(
                &mut outcomes,
                &v1::Item { effects_pending, left_out_effects: vec![1], ..Default::default() },
            );
            assert_eq!(outcomes, [Duplicate, LeftOut, last].map(i32::from));
        }
    }

    #[test]
    fn ack_waits_only_for_room_that_others_can_make() {
        let then = Then::default().put("next", "").put("next", "").put("own", "").put("own", "");
        let request = then.request("own", v1::ItemLease::default());
        for (code, reason, queue, max, expected) in [
            (Code::ResourceExhausted, "QUEUE_FULL", "next", "2", Obstacle::NoRoom),
            (Code::ResourceExhausted, "QUEUE_FULL", "next", "1", Obstacle::Lasting),
            (Code::ResourceExhausted, "QUEUE_FULL", "own", "1", Obstacle::OwnQueueFull),
            (Code::ResourceExhausted, "OUT_OF_MEMORY", "", "", Obstacle::NoRoom),
            (Code::ResourceExhausted, "OVERLOADED", "", "", Obstacle::Outage),
            (Code::ResourceExhausted, "TOO_LARGE", "", "", Obstacle::Lasting),
            (Code::Unavailable, "NO_QUORUM", "", "", Obstacle::Outage),
            (Code::FailedPrecondition, "NOT_AN_INTEGER", "", "", Obstacle::Lasting),
        ] {
            let metadata =
                [("queue", queue), ("items_max", max)].map(|(key, value)| (key.into(), value.into()));
            let details = ErrorDetails::with_error_info(reason, "majorityd", HashMap::from(metadata));
            let status = Status::with_error_details(code, "", details);
            assert_eq!(Obstacle::of(&status, &request), expected, "{reason} {queue} {max}");
        }
    }
}
