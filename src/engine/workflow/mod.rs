//! Workflows: the effects of acks, schedules, and the chores that finish both.

pub(crate) mod chore;
pub(crate) mod effects;
pub(crate) mod schedule;
mod sweep;
mod switches;

pub use effects::kind::AckEffect;
pub(crate) use effects::pending::StuckPlans;
pub use schedule::timing::{InvalidTiming, Timing};
pub use schedule::value::{Schedule, ScheduleSpec};
