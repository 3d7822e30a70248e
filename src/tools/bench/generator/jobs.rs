//! A load of jobs: producers put them, and workers of their own wait for them. A job is timed from its put to its
//! delivery. So a job that stays behind shows, which it does not if each caller takes any item after its put.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{self, Either};
use majorityd_runtime::Runtime;
use parking_lot::Mutex;

use super::{LoadReport, Plan, Progress, Work};

/// A job that is not delivered within this time has failed.
const DELIVERY_MAX: Duration = Duration::from_secs(30);
/// A worker's pause after a failure.
const FAILED_PAUSE: Duration = Duration::from_millis(100);

/// A client of one queue. Failures are as for [`Work::once`].
pub trait QueueClient: Send + 'static {
    /// Puts an item.
    fn put(&mut self, payload: Vec<u8>) -> impl Future<Output = Result<(), String>> + Send;

    /// Waits for an item, calls `delivered` with its payload, and acks it. Returns `false` if none came in time.
    fn work(
        &mut self,
        delivered: impl FnOnce(&[u8]) + Send,
    ) -> impl Future<Output = Result<bool, String>> + Send;
}

#[derive(Default)]
struct Jobs {
    count: u64,
    /// By the number that the payload begins with.
    undelivered: BTreeMap<u64, oneshot::Sender<()>>,
    /// The latest failure of a worker. The next job that ends reports it.
    failure: Option<String>,
}

struct Producer<C> {
    client: C,
    runtime: Runtime,
    jobs: Arc<Mutex<Jobs>>,
    payload: Arc<[u8]>,
}

/// Runs pairs of a producer and a worker. A payload has at least the 8 bytes of its job's number.
pub async fn run<C: QueueClient>(
    runtime: &Runtime,
    plan: &Plan,
    payload: &[u8],
    pairs: Vec<[C; 2]>,
    progress: impl FnMut(&Progress),
) -> LoadReport {
    let jobs = Arc::<Mutex<Jobs>>::default();
    let payload: Arc<[u8]> = payload.get(size_of::<u64>()..).unwrap_or_default().into();
    let mut producers = Vec::new();
    let mut workers = Vec::new();
    for [client, worker] in pairs {
        producers.push(Producer {
            client,
            runtime: runtime.clone(),
            jobs: jobs.clone(),
            payload: payload.clone(),
        });
        let (task, handle) = work(worker, runtime.clone(), jobs.clone()).remote_handle();
        runtime.spawner.spawn(task.boxed());
        // Dropping it stops the worker.
        workers.push(handle);
    }
    super::run(runtime, plan, producers, progress).await
}

async fn work(mut client: impl QueueClient, runtime: Runtime, jobs: Arc<Mutex<Jobs>>) {
    let delivered = |payload: &[u8]| {
        let number = payload.first_chunk().copied().map(u64::from_be_bytes);
        if let Some(producer) = number.and_then(|number| jobs.lock().undelivered.remove(&number)) {
            // This fails if the producer has given up.
            let _ = producer.send(());
        }
    };
    loop {
        if let Err(why) = client.work(delivered).await {
            jobs.lock().failure = Some(why);
            runtime.sleep(FAILED_PAUSE).await;
        }
    }
}

impl<C: QueueClient> Work for Producer<C> {
    async fn once(&mut self) -> Result<(), String> {
        let (sender, delivered) = oneshot::channel();
        let number = {
            let jobs = &mut *self.jobs.lock();
            jobs.count += 1;
            jobs.undelivered.insert(jobs.count, sender);
            jobs.count
        };
        let job = pin!(async {
            self.client.put([&number.to_be_bytes()[..], &self.payload].concat()).await?;
            delivered.await.map_err(|_| "the workers have stopped".to_owned())
        });
        let result = match future::select(job, self.runtime.sleep(DELIVERY_MAX)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err("the job was not delivered".to_owned()),
        };
        let mut jobs = self.jobs.lock();
        jobs.undelivered.remove(&number);
        result.and_then(|()| jobs.failure.take().map_or(Ok(()), Err))
    }
}
