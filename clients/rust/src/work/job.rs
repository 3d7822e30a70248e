//! [`Job`]: one item in flight.

use std::time::Duration;

use futures::future::AbortHandle;
use tokio::sync::watch;

use super::options::{Refused, Settlement};
use crate::call::{from_proto, to_proto};
use crate::doubt::Doubt;
use crate::handled::{AckProgress, HandledItems, Registration};
use crate::lease::LeaseState;
use crate::proto::v1;
use crate::runtime::Moment;

/// The longest reason that a daemon accepts, in bytes.
const REASON_BYTES_MAX: usize = 1_024;
/// A little more than a daemon keeps, so that it marks the cut.
const DETAILS_BYTES_MAX: usize = 2_056;
/// The longest delay that a daemon accepts.
const DELAY_MAX: Duration = Duration::from_secs(7 * 86_400);

/// Identifies a lease: item id and lease id. The lease id is a secret, so never print a key.
pub(super) type Key = (String, String);

/// An item under a lease.
pub(super) struct Job {
    pub(super) id: String,
    pub(super) lease_id: String,
    /// Jobs are numbered in the order of their arrival.
    pub(super) number: u64,
    /// The number of the stream that delivered the item.
    pub(super) stream: u64,
    pub(super) lease: watch::Sender<LeaseState>,
    /// When to extend the lease.
    pub(super) extend_at: Moment,
    /// See [`LeaseState::confirm_by`]. While this is set, the handler does not start.
    pub(super) confirm_by: Option<Moment>,
    pub(super) stage: Stage,
    pub(super) handled: Registration,
    /// From the verdict of its handler.
    pub(super) is_dead: bool,
    pub(super) details: String,
}

/// The progress of a job.
pub(super) enum Stage {
    /// The item waits until a handler of an earlier item has ended, or for its first extension.
    Waiting(v1::ReservedItem),
    /// The handler is running.
    Running(AbortHandle),
    /// The handler has ended, and the daemon has not confirmed the ack or nack yet.
    Settling(Settling),
}

/// An ack or nack that is not confirmed yet.
pub(super) struct Settling {
    pub(super) settlement: Settlement,
    /// It was sent on the stream, and the stream has not answered.
    pub(super) is_on_stream: bool,
    /// It was sent in a call, and the call has not returned.
    pub(super) is_in_call: bool,
    /// There is nothing to report: the lease has expired, as far as the worker knows, or the handler has
    /// acked the item itself.
    pub(super) is_silent: bool,
    /// The number of calls that failed.
    pub(super) failures: u32,
    pub(super) doubt: Doubt,
    /// When to send the next call. While `is_on_stream`, the moment before it was sent there.
    pub(super) try_at: Moment,
}

impl Settling {
    /// Stops waiting for the answer of the stream. The daemon may have applied what was sent there.
    pub(super) fn leave_stream(&mut self) {
        self.doubt.raise_if(std::mem::take(&mut self.is_on_stream));
    }
}

impl Job {
    /// A job for an item that has just arrived. Its lease counts from `sent`; see [`lease`](crate::lease).
    pub(super) fn new(
        item: v1::ReservedItem,
        number: u64,
        stream: u64,
        handled: &HandledItems,
        sent: Moment,
        now: Moment,
    ) -> Self {
        let granted = LeaseState::granted(from_proto(item.ttl), from_proto(item.remaining), sent);
        let lease = watch::Sender::new(granted);
        Self {
            id: item.id.clone(),
            lease_id: item.lease_id.clone(),
            number,
            stream,
            handled: handled.add(item.lease_id.clone(), lease.subscribe()),
            lease,
            extend_at: now + granted.first_extension(now),
            confirm_by: granted.confirm_by(now),
            stage: Stage::Waiting(item),
            is_dead: false,
            details: String::new(),
        }
    }

    pub(super) fn key(&self) -> Key {
        (self.id.clone(), self.lease_id.clone())
    }

    pub(super) fn item_lease(&self) -> v1::ItemLease {
        v1::ItemLease { id: self.id.clone(), lease_id: self.lease_id.clone() }
    }

    pub(super) fn ttl(&self) -> Duration {
        self.lease.borrow().ttl
    }

    pub(super) fn is_lost(&self) -> bool {
        self.lease.borrow().loss.is_some()
    }

    /// Whether the lease is valid, or its first extension may still show that.
    pub(super) fn may_be_valid(&self, now: Moment) -> bool {
        !self.is_lost() && now < self.confirm_by.unwrap_or(self.lease.borrow().until)
    }

    /// The progress of an `ack_then` of the handler.
    pub(super) fn own_ack(&self) -> AckProgress {
        self.handled.item.ack()
    }

    /// Whether the item still needs its lease.
    pub(super) fn needs_lease(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_) | Stage::Running(_))
            && !self.is_lost()
            && !self.handled.item.is_acked()
    }

    pub(super) fn nack(&self, refused: &Refused, without_attempt: bool) -> v1::ItemNack {
        v1::ItemNack {
            without_attempt,
            id: self.id.clone(),
            lease_id: self.lease_id.clone(),
            delay: refused.delay.map(|delay| to_proto(delay.min(DELAY_MAX))),
            reason: shorten(&refused.reason, REASON_BYTES_MAX),
            dead: self.is_dead,
            details: end_of(&self.details, DETAILS_BYTES_MAX).to_owned(),
        }
    }
}

/// Cuts the middle out of a text that is too long. A traceback has its cause at the end.
pub(super) fn shorten(text: &str, bytes_max: usize) -> String {
    const MARK: &str = "…";
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let start = (0..=bytes_max / 2).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    format!("{start}{MARK}{}", end_of(text, bytes_max - start.len() - MARK.len()))
}

fn end_of(text: &str, bytes_max: usize) -> &str {
    (text.len().saturating_sub(bytes_max)..).find_map(|start| text.get(start..)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn long_text_keeps_both_ends() {
        assert_eq!(["short", "üüüüüüüü!"].map(|text| super::shorten(text, 11)), ["short", "üü…ü!"]);
    }
}
