//! Workflows: the effects of acks, and schedules. They build on queues and keys.
//!
//! Each part uses only those before it:
//!
//! * `chore`: work that any daemon does when it is due.
//! * `effects`: stages the effects of a plan, and applies them.
//! * `schedule`: says when an item is due.
//! * `plans`: finishes a plan as its cause has decided, an ack or a schedule.
//! * `calls`, `worker`, `sweep` and `backup`: for clients, for chores, for garbage and for exports.

mod backup;
mod calls;
mod chore;
mod effects;
mod error;
mod plans;
mod schedule;
mod sweep;
mod worker;

use std::sync::Arc;

use self::chore::Chores;
use self::effects::Effects;
use crate::consensus::register::Registers;
use crate::kv::Keys;
use crate::queue::Queues;

pub(crate) use backup::ExportPlans;
pub use calls::Acked;
pub use effects::kind::{AckEffect, EffectOutcome};
pub use error::WorkflowError;
pub use schedule::Schedules;
pub use schedule::timing::{InvalidTiming, Timing};
pub use schedule::value::{Schedule, ScheduleSpec};

/// The workflows of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Workflows {
    /// The calls about schedules.
    pub schedules: Schedules,
    queues: Arc<Queues>,
    chores: Arc<Chores>,
    effects: Effects,
}

impl Workflows {
    /// The workflows over these queues and keys. They stop when the queues shut down.
    pub fn new(queues: Queues, keys: Keys) -> Self {
        let cluster = queues.items.registers.cluster().clone();
        let patience = queues.items.patience;
        let queues = Arc::new(queues);
        let chores = Arc::new(Chores::new(Registers::new(cluster.clone(), patience)));
        let effects = Effects { queues: queues.clone(), keys, chores: chores.clone() };
        let schedules = Schedules::new(Registers::new(cluster, patience), queues.clone(), chores.clone());
        Self { schedules, queues, chores, effects }
    }
}
