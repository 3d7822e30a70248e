//! Reaps orphans if this is the first process of a container.
//!
//! A process whose parent has ended becomes a child of the first process. If that does not wait for
//! it, it stays in the process table as a zombie after its end, until no process can start.

use std::collections::BTreeSet;
use std::time::Duration;

use majorityd_runtime::system;
use parking_lot::Mutex;
use rustix::process::{WaitOptions, waitpid};
use tokio::signal::unix::{SignalKind, signal};

/// How long to wait for the owner of an ended child, before the next look for orphans.
const OWNER_PAUSE: Duration = Duration::from_millis(100);

/// Process ids of the children that other parts of this program wait for.
static OWNED: Mutex<BTreeSet<i32>> = Mutex::new(BTreeSet::new());

/// Keeps the reaper away while a child is started, or waited for. `change` gets the process ids whose
/// exit status the reaper leaves to their owners.
pub fn hold_off<T>(change: impl FnOnce(&mut BTreeSet<i32>) -> T) -> T {
    change(&mut OWNED.lock())
}

/// Runs until the process ends, if this is the first one.
pub async fn run() {
    let Ok(mut child_ended) = signal(SignalKind::child()) else { return };
    let clock = system::runtime().clock;
    while rustix::process::getpid().is_init() {
        if reap() {
            child_ended.recv().await;
        } else {
            clock.sleep_until(clock.now() + OWNER_PAUSE).await;
        }
    }
}

/// Reaps orphans that have ended. Returns false if an owned child is in front of further ones.
fn reap() -> bool {
    let owned = OWNED.lock();
    while let Some(ended) = crate::os::any_ended_child() {
        if owned.contains(&ended.as_raw_pid()) {
            return false;
        }
        let _ = waitpid(Some(ended), WaitOptions::NOHANG);
    }
    true
}
