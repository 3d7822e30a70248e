//! Whether full nodes take an ack with a result or with effects (`docs/internals/design/full-servers.md#acks`).

use super::{EffectPlan, EffectStep, Effects, PlanCause, steps};
use crate::consensus::register::{MemoryNeed, RECORD_BYTES, RegisterError};
use crate::runtime::Moment;

/// The effects of an ack that is let through may be this much larger than the payload that it frees.
const SPARE_BYTES: usize = 4 << 10;
/// An ack is let through while the earlier ones of its kind take less memory than this.
const ALLOWANCE_BYTES: usize = 256 << 10;

impl Effects {
    /// Refuses an ack that has to wait for memory. `result` is the length of its result.
    pub async fn admit(
        &self,
        plan: &EffectPlan,
        result: usize,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let items = &self.queues.items;
        let Err(full) = items.registers.admit(MemoryNeed::Margin) else { return Ok(()) };
        let began = items.now();
        match Box::pin(self.fits_beyond_margin(plan, result, deadline)).await {
            Ok(fits) => fits.then_some(()).ok_or(full),
            Err(error) => Err(items.harmless_since(began, error)),
        }
    }

    async fn fits_beyond_margin(
        &self,
        plan: &EffectPlan,
        result: usize,
        deadline: Moment,
    ) -> Result<bool, RegisterError> {
        let PlanCause::Ack(queue, lease) = &plan.cause else { return Ok(false) };
        let value = self.queues.items.inspect(queue, &lease.id, deadline).await?;
        let freed = value.alive().map_or(0, |item| item.content.bytes());
        let mut targets = Vec::new();
        let mut puts = 0;
        let mut contents = 0;
        let mut keys = 0;
        for (_, step) in steps(0, plan) {
            match step {
                EffectStep::Put(target, id, item) => {
                    targets.push(target);
                    puts += RECORD_BYTES + 2 * (target.as_str().len() + id.as_str().len());
                    contents += item.content.bytes();
                }
                EffectStep::Write(key, write) => keys += self.keys.growth(key, &write, deadline).await?,
            }
        }
        let excess = (result + puts + contents + keys).saturating_sub(freed);
        if excess == 0 {
            return Ok(true);
        }
        // Only an ack that multiplies its item may wait without an end.
        let replaces_item = targets.is_empty() || targets.len() == 1 && keys == 0;
        if !replaces_item || plan.encode().len() > freed + SPARE_BYTES {
            return Ok(false);
        }
        let index = &self.queues.index;
        let few = ALLOWANCE_BYTES / (excess + RECORD_BYTES);
        if let [target] = targets[..]
            && result + contents <= freed
            && index.alive(target, few as u64, deadline).await? <= few as u64
        {
            return Ok(true);
        }
        index.has_few_done(queue, few, deadline).await
    }
}
