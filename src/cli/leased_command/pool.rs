//! [`WatchdogPool`]: a worker's idle watchdogs. Starting one takes longer than a short command.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use majorityd_command::watchdog::Watchdog;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::DetachFlag;
use crate::runtime::Runtime;

/// A command that is starting needs twice the files of one that runs.
const STARTS_MAX: usize = 8;
/// How often all idle watchdogs end.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);

/// It has at most one watchdog for each slot of the worker.
pub struct WatchdogPool {
    detach: DetachFlag,
    idle: RefCell<Vec<Watchdog>>,
    starts: Semaphore,
}

impl WatchdogPool {
    /// An empty pool.
    pub fn new(detach: DetachFlag) -> Self {
        Self { detach, idle: RefCell::default(), starts: Semaphore::new(STARTS_MAX) }
    }

    /// Keep the permit until the command has started.
    ///
    /// # Errors
    /// No watchdog is idle, and none can be started.
    pub async fn take(&self) -> io::Result<(Watchdog, SemaphorePermit<'_>)> {
        let permit = self.starts.acquire().await.map_err(io::Error::other)?;
        let idle = self.idle.borrow_mut().pop().and_then(Watchdog::if_alive);
        Ok((idle.map_or_else(|| self.detach.start_watchdog(), Ok)?, permit))
    }

    /// Takes back a watchdog that has no processes left.
    pub fn keep(&self, watchdog: Option<Watchdog>) {
        self.idle.borrow_mut().extend(watchdog);
    }

    /// Frees the memory of watchdogs that only a burst of items has needed.
    pub async fn trim(&self, runtime: &Runtime) -> Infallible {
        loop {
            runtime.sleep(TRIM_INTERVAL).await;
            for watchdog in self.idle.take() {
                drop(watchdog);
                tokio::task::yield_now().await;
            }
        }
    }
}
