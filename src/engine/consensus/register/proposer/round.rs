//! What goes into a round of changes, and what comes out of it.

use std::sync::Arc;
use std::time::Duration;

use super::super::Ages;
use super::super::cancellation::Cancellation;
use super::super::kind::{Kind, LeaseEvent};
use crate::node::operation::Stamp;
use crate::runtime::Moment;
use crate::runtime::tiny_limits::capacity;
use crate::types::ids::NodeIndex;
use crate::types::token::Ballot;

/// One change of a changeset.
#[derive(Debug)]
pub struct RoundChange<K: Kind> {
    /// The change.
    pub change: K::Change,
    /// Whether the change can still be withdrawn.
    pub cancellation: Arc<Cancellation>,
}

/// So many bytes of a stored value are assumed to be small fields.
const FIELDS_BYTES: usize = 256;

/// A promise from q nodes for this daemon's next ballot, left by its last accept. With it the next
/// change takes one round trip. It is used once, and forgotten before the change is sent.
#[derive(Clone, Debug, PartialEq)]
pub struct WarmPromise<V> {
    /// The value that this daemon wrote last.
    pub(super) value: V,
    /// Its length as it is stored.
    pub(super) stored_bytes: usize,
    pub(super) vid: Ballot,
    pub(super) recent: Vec<Ballot>,
    /// The ballot that was promised.
    pub(super) next: Ballot,
    /// When each stamp may be old enough.
    pub(super) aged_from: Vec<AgedFrom>,
}

/// When a stamp may be old enough, by this daemon's clock.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AgedFrom {
    pub(super) stamp: Stamp,
    /// The age at which it ends what it stands for.
    pub(super) length: Duration,
    /// The earliest moment at which it may have this age.
    pub(super) at: Moment,
}

impl<V: Default> WarmPromise<V> {
    /// For a register whose random name no other daemon can know. It is certainly absent, so it
    /// needs no prepare.
    pub fn absent(next: Ballot) -> Self {
        let aged_from = Vec::new();
        Self { value: V::default(), stored_bytes: 0, vid: Ballot::ZERO, recent: Vec::new(), next, aged_from }
    }
}

impl<V> WarmPromise<V> {
    /// About how much memory it takes, in bytes. Small fields take several times their stored length, and
    /// payloads just that.
    pub fn memory(&self) -> usize {
        let lists = size_of_val(&self.recent[..]) + size_of_val(&self.aged_from[..]);
        2 * (size_of::<Self>() + lists) + self.stored_bytes + 3 * self.stored_bytes.min(FIELDS_BYTES)
    }

    /// Whether the nodes' record may count as large. Its header and stamps are taken to have a kilobyte.
    pub fn is_large(&self) -> bool {
        self.stored_bytes + 1_024 > crate::types::limits::OPERATION_LARGE_BYTES
    }

    /// The value that this daemon wrote last. Another daemon may have changed it since.
    pub fn value(&self) -> &V {
        &self.value
    }

    /// Whether more daemons may be writing the register than its history has places.
    pub fn has_full_history(&self) -> bool {
        self.recent.len() >= capacity(crate::types::limits::RECENT_MAX)
    }

    /// Whether a stamp may be old enough by now. Then a change must know the ages.
    pub(super) fn may_be_aged(&self, now: Moment) -> bool {
        self.aged_from.iter().any(|aged| aged.at <= now)
    }

    /// About how old each stamp is.
    pub(super) fn estimated_ages(&self, now: Moment) -> Vec<(Stamp, Duration)> {
        let age = |aged: &AgedFrom| (aged.stamp, aged.length.saturating_sub(aged.at.since(now)));
        self.aged_from.iter().map(age).collect()
    }
}

/// The outcome of one change.
#[derive(Clone, Debug, PartialEq)]
pub enum ChangeOutcome<A> {
    /// The change was agreed on, or it changed nothing and the value that it saw is agreed on.
    Done {
        /// The change's answer.
        answer: A,
        /// The ballot that the change was applied under. Has a meaning only if the change made a
        /// new value.
        ballot: Ballot,
        /// A moment before the accept was first sent; `None` if the change made no new value.
        first_sent: Option<Moment>,
        /// For the audit log; empty unless the log has the level `debug`.
        events: Vec<LeaseEvent>,
    },
    /// The change was withdrawn and not applied.
    Withdrawn,
    /// The change was not applied, and never will be.
    NotApplied,
    /// The change may have been applied, or may still be.
    Unknown,
    /// The change was not applied, because the value can't be decoded.
    Unreadable(String),
    /// The change was not applied, because it needs memory and too few nodes have any left.
    OutOfMemory,
    /// The change was not applied, because it adds data and too few nodes sync each write.
    NotDurable,
    /// The change was not applied, because it has failed [`Kind::check`].
    Violation(&'static str),
}

impl<A> ChangeOutcome<A> {
    /// For a mutant.
    pub(super) fn as_if_sent_at(mut outcomes: Vec<Self>, moment: Moment) -> Vec<Self> {
        for outcome in &mut outcomes {
            if let Self::Done { first_sent: Some(first_sent), .. } = outcome {
                *first_sent = moment;
            }
        }
        outcomes
    }
}

/// The result of a round.
#[derive(Debug)]
pub struct RoundResult<K: Kind> {
    /// The outcomes of the changes, in order.
    pub outcomes: Vec<ChangeOutcome<K::Answer>>,
    /// For the next round, if it may take the warm path.
    pub warm: Option<Box<WarmPromise<K::Value>>>,
    /// The agreed value, for a round without changes.
    pub agreed: Option<Box<AgreedValue<K::Value>>>,
    /// Why there is no agreed value, if the value can't be decoded.
    pub unreadable: Option<String>,
}

/// A value that the nodes have agreed on.
#[derive(Debug)]
pub struct AgreedValue<V> {
    /// The value.
    pub value: V,
    /// The ballot of the attempt that made the value.
    pub vid: Ballot,
    /// The ages of the value's stamps.
    pub ages: Ages,
    /// The nodes that showed the value.
    pub nodes: Vec<NodeIndex>,
}
