//! [`Shutdown`]: says whether the daemon still serves, ends waits when it stops, and knows the tasks that must
//! end before the process does.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use event_listener::Event;
use futures::FutureExt as _;
use futures::future::{self, Either};

use super::{Runtime, mutant};

/// Begins once, and never ends.
#[derive(Debug, Default)]
pub struct Shutdown {
    has_begun: AtomicBool,
    begins: Event,
    /// Each task from [`Shutdown::spawn`] has a clone.
    tasks: Arc<()>,
}

impl Shutdown {
    /// Stops serving.
    pub fn begin(&self) {
        self.has_begun.store(true, Ordering::Release);
        self.begins.notify(usize::MAX);
    }

    /// Starts a task that may have a lease of which no client knows. A daemon that stops waits for it.
    pub fn spawn(&self, runtime: &Runtime, task: impl Future<Output = ()> + Send + 'static) {
        let running = self.tasks.clone();
        runtime.spawner.spawn(task.map(|()| drop(running)).boxed());
    }

    /// Whether such a task is running.
    pub fn has_tasks(&self) -> bool {
        mutant!(StopLeavesLeases, return false);
        Arc::strong_count(&self.tasks) > 1
    }

    /// Whether the daemon has stopped serving.
    pub fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Completes when the daemon stops serving; at once if it has.
    pub fn wait(&self) -> impl Future<Output = ()> + Send + Unpin + use<> {
        // Listen before checking, so that a shutdown in between is not missed.
        let begins = self.begins.listen();
        if self.has_begun() { Either::Left(future::ready(())) } else { Either::Right(begins) }
    }
}
