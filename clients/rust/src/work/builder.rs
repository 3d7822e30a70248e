//! [`WorkerBuilder`]: a worker whose handlers have a time limit, learn of a stop, and say how they have failed.

use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;

use super::options::{Refused, WorkEvent, WorkOptions};
use super::verdict::Verdict;
use crate::core::Client;
use crate::error::ClientError;
use crate::handled::AckProgress;
use crate::lease::LeaseState;
use crate::proto::v1;

/// The longest name that a daemon accepts, in bytes.
const CONSUMER_BYTES_MAX: usize = 128;
/// How often a handler that is over its time limit is checked while its ack is under way.
const ACK_POLL: Duration = Duration::from_millis(100);

/// A worker that has not started yet, from [`Client::worker`].
#[must_use = "`run` starts it"]
pub struct WorkerBuilder<'a> {
    client: &'a Client,
    queue: &'a str,
    options: WorkOptions,
    timeout: Option<Duration>,
}

/// The lease and the stop, for a handler to watch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WorkContext {
    /// The lease of its item.
    pub lease: watch::Receiver<LeaseState>,
    /// Turns true when the worker is stopped. A long job should save its progress then, and return
    /// [`Settlement::Return`](super::Settlement::Return), which uses no attempt.
    pub stopping: watch::Receiver<bool>,
}

impl Client {
    /// Prepares a worker like that of [`Client::work_with_events`], whose handlers return a [`Verdict`].
    pub fn worker<'a>(&'a self, queue: &'a str, options: WorkOptions) -> WorkerBuilder<'a> {
        WorkerBuilder { client: self, queue, options, timeout: None }
    }
}

impl WorkerBuilder<'_> {
    /// Drops the future of a handler after this time, and nacks its item. An ack that waits for room may take longer.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Works until `stop` completes, and then until the running handlers have ended.
    ///
    /// # Errors
    /// The same as [`Client::work_with_events`].
    pub async fn run<W: Future<Output: Into<Verdict>>>(
        self,
        handler: impl Fn(v1::ReservedItem, WorkContext) -> W,
        on_event: impl Fn(WorkEvent),
        stop: impl Future<Output = ()>,
    ) -> Result<(), ClientError> {
        let Self { client, queue, options, timeout } = self;
        let stopping = &watch::Sender::new(false);
        let limited = move |item: v1::ReservedItem, lease| {
            let handled = client.handled.get(&item.lease_id);
            let work = handler(item, WorkContext { lease, stopping: stopping.subscribe() });
            let limit = async move {
                let Some(timeout) = timeout else { return pending().await };
                client.runtime.sleep(timeout).await;
                while handled.as_ref().is_some_and(|item| item.ack() == AckProgress::Running) {
                    client.runtime.sleep(ACK_POLL).await;
                }
                Refused::from(format!("timed out after {} s", timeout.as_secs_f64()))
            };
            async move {
                tokio::select! {
                    biased;
                    verdict = work => verdict.into(),
                    refused = limit => Verdict::from(refused),
                }
            }
        };
        let stop = async {
            stop.await;
            stopping.send_replace(true);
        };
        client.run_worker(queue, options, limited, on_event, stop).await
    }
}

/// The name of this process as a consumer: the variable `MAJORITYD_CONSUMER`, or `host:pid`.
pub fn consumer_name() -> String {
    let own = || format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), std::process::id());
    let given = std::env::var("MAJORITYD_CONSUMER").ok().filter(|name| !name.is_empty());
    super::job::shorten(&given.unwrap_or_else(own), CONSUMER_BYTES_MAX)
}
