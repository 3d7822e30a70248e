//! Makes mimalloc return freed memory to the system. By itself it does that only while the program allocates, so
//! an idle daemon would keep its peak.

use std::time::Duration;

use futures::FutureExt;
use mimalloc::sys::mi_option_purge_delay;

use crate::runtime::Runtime;
use crate::types::memory::MemoryBudget;

const COLLECT_EVERY: Duration = Duration::from_secs(5);

/// Call it before the daemon starts any other task.
pub(super) fn return_freed_memory(budget: MemoryBudget, runtime: &Runtime) {
    if budget.is_tight() {
        mimalloc::option_set(mi_option_purge_delay, 0);
    }
    let clock = runtime.clone();
    let collect = async move {
        loop {
            clock.sleep(COLLECT_EVERY).await;
            mimalloc::collect(true);
        }
    };
    runtime.spawner.spawn(collect.boxed());
}
