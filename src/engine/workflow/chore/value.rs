//! The register of a chore. The nodes index it like a delayed item, in a queue that no client can name. Pure.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use crate::consensus::register::stored::{self, StoredForm};
use crate::consensus::register::{Attempt, Kind, MemoryNeed, StampKind, Verdict};
use crate::node::operation::{ItemOrder, QueuePosition, Record, Stamp};
use crate::queue::item::Timer;
use crate::types::duration::millis;
use crate::types::ids::{QueueName, ScheduleName};
use crate::types::index_set::IndexSet;
use crate::types::kind::KIND_ITEM;
use crate::types::token::Ballot;

/// The name of that queue.
pub const CHORES: &str = "\u{1}";

/// If a daemon has not finished a chore after this time, any daemon does it again.
pub const RETRY_AFTER: Duration = Duration::from_secs(3);

/// Work that must be done even if the daemon that began it dies.
#[derive(Clone, Debug)]
pub enum Chore {
    /// Carry out or drop the plan with this id.
    Plan(u128),
    /// Put the item of a schedule.
    Schedule(ScheduleName),
    /// Delete a queue if it is unused.
    Expiry(QueueName),
}

impl Chore {
    /// The name of its register.
    pub fn name(&self) -> String {
        let separator = QueuePosition::SEPARATOR;
        match self {
            Self::Plan(id) => format!("{CHORES}{separator}p{id:x}"),
            Self::Schedule(name) => format!("{CHORES}{separator}s{name}"),
            Self::Expiry(queue) => format!("{CHORES}{separator}e{queue}"),
        }
    }

    /// From its name in the index.
    pub fn parse(member: &str) -> Option<Self> {
        match member.get(ItemOrder::TEXT_LENGTH..)?.split_at_checked(1)? {
            ("p", id) => u128::from_str_radix(id, 16).ok().map(Self::Plan),
            ("s", name) => ScheduleName::parse(name).ok().map(Self::Schedule),
            ("e", queue) => QueueName::parse(queue).ok().map(Self::Expiry),
            _ => None,
        }
    }
}

pub struct ChoreKind;

#[derive(Clone, Debug, PartialEq)]
pub struct PendingChore {
    /// The chore is due when this has expired.
    pub timer: Timer,
    /// The stored form of a plan.
    pub plan: Option<Bytes>,
}

/// Each answers with the chore after it, or with `None` if it does not apply.
#[derive(Clone, Debug)]
pub enum ChoreChange {
    Add(Duration, Option<Bytes>),
    /// Add a plan, even on full nodes.
    Grant(Bytes),
    /// If the chore is due, postpone it: the caller does it now.
    Take,
    /// Set when the chore is due again, unless it was added or taken again since the caller took it.
    Finish {
        taken: Stamp,
        again: Option<Duration>,
    },
    Remove,
}

#[derive(Clone, PartialEq, Message)]
struct StoredChore {
    #[prost(uint64, tag = "1")]
    length_ms: u64,
    #[prost(bytes = "bytes", optional, tag = "2")]
    plan: Option<Bytes>,
}

impl StoredChore {
    fn load(self, record: &Record) -> Option<PendingChore> {
        let timer = Timer { stamp: StoredForm::of(record).stamp(0)?, length_ms: self.length_ms };
        Some(PendingChore { timer, plan: self.plan })
    }
}

impl Kind for ChoreKind {
    const LETTER: char = KIND_ITEM;
    // Claims divide the items of a queue among the daemons.
    const TAKES_TURNS: bool = false;
    type Value = Option<PendingChore>;
    type Change = ChoreChange;
    type Answer = Option<PendingChore>;

    fn apply(
        change: &ChoreChange,
        old: &Self::Value,
        attempt: &Attempt<'_>,
    ) -> Verdict<Self::Value, Self::Answer> {
        // To the nodes a length of zero means that there is no timer.
        let due_in = |length, plan: &Option<_>| PendingChore {
            timer: Timer { stamp: attempt.stamp(), length_ms: millis(length).max(1) },
            plan: plan.clone(),
        };
        let new = match (change, old) {
            (ChoreChange::Add(delay, plan), _) => Some(due_in(*delay, plan)),
            (ChoreChange::Grant(plan), _) => Some(due_in(RETRY_AFTER, &Some(plan.clone()))),
            (ChoreChange::Take, Some(old)) if old.timer.has_expired(StampKind::Delay, attempt.ages) => {
                Some(due_in(RETRY_AFTER, &old.plan))
            }
            (ChoreChange::Finish { taken, again }, Some(old)) if old.timer.stamp == *taken => {
                again.map(|delay| due_in(delay, &old.plan))
            }
            (ChoreChange::Remove, _) => None,
            (ChoreChange::Take | ChoreChange::Finish { .. }, _) => return Verdict::Unchanged(None),
        };
        Verdict::of(old, new.clone(), new)
    }

    fn encode(value: &Self::Value, _: Ballot) -> Bytes {
        let Some(chore) = value else { return Bytes::new() };
        stored::write(&StoredChore { length_ms: chore.timer.length_ms, plan: chore.plan.clone() })
    }

    fn decode(record: &Record) -> Result<Self::Value, String> {
        let what = "a chore";
        stored::read::<StoredChore>(record, what)?
            .map(|chore| chore.load(record).ok_or_else(|| stored::damaged(what)))
            .transpose()
    }

    fn stamps(value: &Self::Value) -> Vec<(Stamp, Duration)> {
        value.iter().map(|chore| (chore.timer.stamp, chore.timer.length())).collect()
    }

    fn is_guarded(_: &Self::Value) -> bool {
        false
    }

    fn is_listed(value: &Self::Value) -> bool {
        value.is_some()
    }

    fn need(_: &str, change: &ChoreChange, old: &Self::Value, new: &Self::Value) -> MemoryNeed {
        let need =
            if matches!(change, ChoreChange::Grant(_)) { MemoryNeed::Admitted } else { MemoryNeed::Space };
        need.only_if(old.is_none() && new.is_some())
    }

    /// Only the plan of a schedule's occurrence. Other chores belong to a change that was admitted.
    fn is_addition(_: &str, change: &ChoreChange, _: &Self::Value, _: &Self::Value) -> bool {
        matches!(change, ChoreChange::Add(_, Some(_)))
    }

    fn is_final(value: &Self::Value) -> bool {
        value.is_none()
    }

    /// Among the chores that are due, one that keeps failing goes behind the others.
    fn place(value: &Self::Value) -> Option<QueuePosition> {
        let timer = value.as_ref()?.timer;
        Some(QueuePosition {
            set: IndexSet::Delayed,
            order: ItemOrder::new(0, timer.stamp.ballot.token),
            due: timer.length(),
        })
    }
}
