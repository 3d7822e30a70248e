//! Corrects schedules whose next occurrence was computed with wrong clocks, or with other rules of their time
//! zone. See `docs/internals/design/workflows.md#schedules-after-wrong-clocks`.

use std::time::Duration;

use futures::future;

use super::value::ScheduleChange;
use crate::consensus::register::RegisterError;
use crate::node::operation::{Operation, RegisterKey};
use crate::runtime::{Moment, mutant};
use crate::types::ids::ScheduleName;
use crate::types::kind::KIND_SCHEDULE;
use crate::types::token::Token;
use crate::workflow::chore::Chore;
use crate::workflow::{Schedule, Schedules};

/// How often a daemon checks whether it has seen a clock go back.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of schedules that a daemon wakes at a time: few enough to leave room for calls in each batch.
const WAKE_AT_ONCE: usize = 32;

/// What became of the next occurrence of a schedule.
pub(super) enum Correction {
    Unneeded,
    /// The next occurrence is this one now.
    Made(u64),
    /// The schedule has changed meanwhile, or no quorum has confirmed that the clocks went back.
    Undecided,
}

impl Schedules {
    /// The time that the clocks of a quorum have reached.
    pub(super) fn unix_ms(&self) -> Result<u64, RegisterError> {
        let of_nodes = self.registers.cluster().connections.clocks.unix_ms(self.queues.items.now());
        mutant!(ScheduleByOwnClock, return Ok(self.queues.items.runtime().clock.wall_unix_ms()));
        of_nodes.ok_or_else(|| self.registers.no_quorum())
    }

    /// A time that the clocks of a quorum have not passed. [`Self::unix_ms`] may be far too early: after a
    /// late reply, or if one clock is behind and another node is silent.
    async fn unix_ms_at_most(&self) -> Option<u64> {
        let cluster = self.registers.cluster();
        let asked = self.queues.items.now();
        // Any reply has the node's time, and no schedule has this name.
        let read = Operation::Read { key: RegisterKey::new(KIND_SCHEDULE, "") };
        let view = cluster.views.current()?;
        let nodes: Vec<_> =
            cluster.ask_members(&view, &read).await.into_iter().map(|(node, _)| node).collect();
        cluster.connections.clocks.unix_ms_at_most(&nodes, asked, self.queues.items.now())
    }

    /// Corrects the next occurrence of a schedule that was read with this version.
    pub(super) async fn correct(
        &self,
        name: &ScheduleName,
        schedule: &Schedule,
        version: Token,
        now: u64,
        deadline: Moment,
    ) -> Result<Correction, RegisterError> {
        let recomputed = schedule.recomputed(now);
        let schedule = Schedule { next_unix_ms: recomputed.or(schedule.next_unix_ms), ..schedule.clone() };
        let (next, is_rewound) = match (schedule.rewound(now), recomputed) {
            (None, None) => return Ok(Correction::Unneeded),
            (None, Some(next)) => (next, false),
            (Some(_), _) => match self.unix_ms_at_most().await.and_then(|now| schedule.rewound(now)) {
                Some(next) => (next, true),
                None => return Ok(Correction::Undecided),
            },
        };
        let advance = ScheduleChange::Advance { version, next, commit: None };
        if self.registers.change(name.as_str(), advance, deadline).await?.answer.is_none() {
            return Ok(Correction::Undecided);
        }
        let time = schedule.spec.timing.local_time(next);
        if is_rewound {
            tracing::warn!(schedule = %name, next = time, "the clocks of the nodes went back; a schedule follows them");
        } else {
            tracing::info!(schedule = %name, next = time, "the next occurrence of a schedule was computed again");
        }
        Ok(Correction::Made(next))
    }

    /// Checks all schedules whenever the clock of a node has gone back, because their chores might sleep until it
    /// has caught up. Also at the start: a clock may have gone back before, and this daemon may have new rules of
    /// time zones. A daemon that is not on duty does this when it goes on duty.
    pub(crate) async fn watch_clocks(&self) {
        let mut handled = None;
        let mut asleep = Vec::new();
        mutant!(NoChores, return);
        while !self.queues.shutdown.has_begun() {
            self.queues.items.runtime().sleep(CHECK_INTERVAL).await;
            let links = self.registers.cluster().batchers();
            let setbacks = Some(links.iter().map(|link| link.steps_back()).sum::<u64>());
            if handled != setbacks
                && self.registers.cluster().duty.is_on()
                && let Ok(names) = self.schedule_names().await
            {
                (handled, asleep) = (setbacks, names);
            }
            asleep = self.wake_schedules(&asleep).await;
        }
    }

    async fn schedule_names(&self) -> Result<Vec<ScheduleName>, RegisterError> {
        let mut names = Vec::new();
        let mut after = String::new();
        loop {
            let deadline = self.queues.items.deadline();
            let page = self.registers.list("", &after, WAKE_AT_ONCE, deadline).await?;
            names.extend(page.names.iter().filter_map(|name| ScheduleName::parse(name).ok()));
            match page.next {
                Some(last) => after = last,
                None => return Ok(names),
            }
        }
    }

    /// Returns the schedules that need another try.
    async fn wake_schedules(&self, names: &[ScheduleName]) -> Vec<ScheduleName> {
        let mut asleep = Vec::new();
        for names in names.chunks(WAKE_AT_ONCE).take_while(|_| !self.queues.shutdown.has_begun()) {
            let results = future::join_all(names.iter().map(|name| self.wake_schedule(name))).await;
            for (name, result) in names.iter().zip(results) {
                match result {
                    Ok(()) | Err(RegisterError::Unreadable { .. }) => {}
                    Err(_) => asleep.push(name.clone()),
                }
            }
        }
        asleep
    }

    /// Writes nothing if the schedule is right, and its chore is due before its next occurrence.
    async fn wake_schedule(&self, name: &ScheduleName) -> Result<(), RegisterError> {
        let deadline = self.queues.items.now() + 2 * self.queues.items.patience;
        let value = self.read(name, deadline).await?;
        let Some(schedule) = value.schedule.filter(|schedule| schedule.next_unix_ms.is_some()) else {
            return Ok(());
        };
        let correction = self.correct(name, &schedule, value.version, self.unix_ms()?, deadline).await?;
        let chore = Chore::Schedule(name.clone());
        if let (Correction::Unneeded, Some(next)) = (correction, schedule.next_unix_ms)
            && let Some(wait) = self.chores.remaining(&chore, deadline).await?
            && wait <= Duration::from_millis(next.saturating_sub(self.unix_ms()?))
        {
            return Ok(());
        }
        self.chores.add(&chore, deadline).await
    }
}
