//! Chores: stored timers that any daemon may serve. A chore may be done early, twice, or by two daemons at once.
//! See `docs/internals/design/workflows.md#chores`.

pub mod backlog;
pub mod value;

#[cfg(test)]
mod value_tests;

use std::time::Duration;

use bytes::Bytes;
use event_listener::Event;
use parking_lot::Mutex;

use self::backlog::DueChores;
use self::value::{CHORES, ChoreKind, PendingChore};
use crate::consensus::register::registers::ChangeOptions;
use crate::consensus::register::{RegisterError, Registers, StampKind};
use crate::node::operation::{ClaimRequest, IdleTerms};
use crate::queue::item::persist;
use crate::runtime::{Moment, mutant};
use crate::types::limits;

pub use value::{Chore, ChoreChange, RETRY_AFTER};

/// How long a node hides a claimed chore from other daemons.
const MARK_TTL: Duration = Duration::from_millis(500);
/// The same for chores that go into a backlog. Each is claimed again after this time.
const BACKLOG_MARK_TTL: Duration = RETRY_AFTER;
/// The most chores in a backlog: about 3 MB, or 20 MB with the longest names. Further ones wait on the nodes.
const BACKLOG_MAX: usize = 16_384;
/// The number of chores that a daemon claims, and does, at a time.
pub const PASS: usize = limits::BATCH_OPERATIONS_MAX;

pub struct Chores {
    registers: Registers<ChoreKind>,
    /// Notified when this daemon has added a chore that is due at once.
    pub added: Event,
    /// The prefixes of names that take turns.
    pub prefixes: Mutex<Vec<String>>,
}

impl Chores {
    pub fn new(registers: Registers<ChoreKind>) -> Self {
        Self { registers, added: Event::new(), prefixes: Mutex::default() }
    }

    /// Makes a chore due now.
    pub async fn add(&self, chore: &Chore, deadline: Moment) -> Result<(), RegisterError> {
        let add = || self.change(chore, ChoreChange::Add(Duration::ZERO, None), deadline);
        persist(&self.registers.cluster().runtime, deadline, add).await?;
        self.added.notify(1);
        Ok(())
    }

    /// Stores a plan under a new id; on nodes that are full or don't sync only if it `is_admitted`.
    pub async fn add_plan(
        &self,
        id: u128,
        plan: Bytes,
        is_admitted: bool,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let add =
            if is_admitted { ChoreChange::Grant(plan) } else { ChoreChange::Add(RETRY_AFTER, Some(plan)) };
        let fresh = ChangeOptions::fresh(self.registers.cluster().next_ballot());
        let pending = self.registers.enqueue_with(&Chore::Plan(id).name(), add, fresh, deadline)?;
        self.registers.wait(pending, deadline).await.map(drop)
    }

    pub async fn change(
        &self,
        chore: &Chore,
        change: ChoreChange,
        deadline: Moment,
    ) -> Result<Option<PendingChore>, RegisterError> {
        Ok(self.registers.change(&chore.name(), change, deadline).await?.answer)
    }

    pub async fn read(&self, chore: &Chore, deadline: Moment) -> Result<Option<PendingChore>, RegisterError> {
        Ok(self.registers.read(&chore.name(), deadline).await?.value)
    }

    /// About how long it takes until a chore is due; `None` if it does not exist.
    pub async fn remaining(
        &self,
        chore: &Chore,
        deadline: Moment,
    ) -> Result<Option<Duration>, RegisterError> {
        let read = self.registers.read(&chore.name(), deadline).await?;
        Ok(read.value.map(|chore| chore.timer.remaining(StampKind::Delay, &read.ages)))
    }

    /// Adds the chores that seem due to the backlog. Returns the time until the next one is, if the nodes can tell.
    pub async fn claim_all(&self, backlog: &mut DueChores, deadline: Moment) -> Option<Duration> {
        for _ in 0..BACKLOG_MAX.saturating_sub(backlog.count()).div_ceil(PASS) {
            let mark = if backlog.count() == 0 { MARK_TTL } else { BACKLOG_MARK_TTL };
            let (chores, next_due) = self.claim(mark, deadline).await?;
            let is_all = chores.len() < PASS;
            let prefixes = self.prefixes.lock();
            chores.into_iter().for_each(|chore| backlog.add(chore, &prefixes));
            mutant!(ChoresInOneOrder, return next_due);
            if is_all {
                return next_due;
            }
        }
        None
    }

    async fn claim(&self, mark: Duration, deadline: Moment) -> Option<(Vec<Chore>, Option<Duration>)> {
        self.registers.cluster().views.current()?;
        let request = ClaimRequest {
            queue: CHORES.to_owned(),
            count: PASS,
            bytes: limits::BATCH_BYTES_MAX,
            mark,
            ends_marks_except: None,
            caller: self.registers.cluster().next_ballot(),
            before: None,
            idle: IdleTerms::default(),
        };
        let claimed = self.registers.claim_at_all(request, deadline).await.ok()?;
        Some((claimed.items.iter().filter_map(|item| Chore::parse(&item.member)).collect(), claimed.next_due))
    }
}
