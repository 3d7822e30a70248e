//! A load generator: a number of callers repeat one operation, and their throughput and latency are
//! measured.
//!
//! Without a rate, each caller starts its next call when the previous one has ended (a closed
//! loop), so a slow server gets less load. With a rate, calls are due at fixed times, and the
//! latency of each is measured from the time at which it was due. Otherwise the calls that were
//! delayed by a pause of the server would be missing from the slow ones (Gil Tene calls this
//! "coordinated omission").

pub mod jobs;
mod tally;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future;
use futures::{FutureExt, StreamExt, stream};
use majorityd_runtime::{Moment, Runtime};

use tally::Tally;
pub use tally::{LoadReport, Progress};

/// How often progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the test a call is given up that [needs other callers](Work::needs_others).
const GIVE_UP_AFTER: Duration = Duration::from_secs(1);

/// The operation of one caller.
pub trait Work: Send + 'static {
    /// Runs the operation once. Failures are counted by the returned text, so it should be short
    /// and without names.
    fn once(&mut self) -> impl Future<Output = Result<(), String>> + Send;

    /// Whether a call may never end once the other callers have stopped. It is given up soon after the test.
    fn needs_others(&self) -> bool {
        false
    }
}

/// The length and the rate of a load test.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Plan {
    /// How long callers run before anything is measured.
    pub warm_up: Duration,
    /// How long to measure.
    pub duration: Duration,
    /// Calls per second of all callers together; `None` for as many as possible.
    pub rate: Option<f64>,
}

/// The times at which the calls of one caller are due.
#[derive(Clone, Copy)]
struct Schedule {
    next: Moment,
    interval: Duration,
}

/// The time in which calls are measured.
#[derive(Clone, Copy)]
struct Window {
    from: Moment,
    until: Moment,
}

impl Window {
    fn contains(&self, moment: Moment) -> bool {
        self.from <= moment && moment < self.until
    }
}

/// Runs all callers concurrently, and calls `progress` every second.
pub async fn run<W: Work>(
    runtime: &Runtime,
    plan: &Plan,
    callers: Vec<W>,
    mut progress: impl FnMut(&Progress),
) -> LoadReport {
    let start = runtime.clock.now();
    let from = start + plan.warm_up;
    let window = Window { from, until: from + plan.duration };
    let tally = Arc::new(Tally::default());
    let count = callers.len();
    let ended: Vec<_> = callers
        .into_iter()
        .enumerate()
        .map(|(number, work)| {
            let schedule = plan.rate.map(|rate| Schedule {
                // Spread the first calls over one interval instead of starting them all at once.
                next: start + Duration::from_secs_f64(number as f64 / rate),
                interval: Duration::from_secs_f64(count as f64 / rate),
            });
            let caller = Caller { runtime: runtime.clone(), tally: tally.clone(), window, schedule };
            let (sender, ended) = oneshot::channel::<()>();
            let given_up = if work.needs_others() {
                runtime.clock.sleep_until(window.until + GIVE_UP_AFTER).boxed()
            } else {
                future::pending().boxed()
            };
            let task = async move {
                future::select(pin!(caller.run(work)), given_up).await;
                // This fails only if `run` was dropped.
                let _ = sender.send(());
            };
            runtime.spawner.spawn(task.boxed());
            ended
        })
        .collect();
    let all_ended = future::join_all(ended);
    let ticks = stream::unfold(from + PROGRESS_INTERVAL, |at| async move {
        runtime.clock.sleep_until(at).await;
        (at < window.until).then_some((at, at + PROGRESS_INTERVAL))
    });
    let reporting = ticks.for_each(|at| {
        progress(&tally.progress(at.since(from), PROGRESS_INTERVAL));
        future::ready(())
    });
    future::join(all_ended, reporting).await;
    tally.report(plan.duration)
}

/// One of the concurrent callers.
struct Caller {
    runtime: Runtime,
    tally: Arc<Tally>,
    window: Window,
    schedule: Option<Schedule>,
}

impl Caller {
    async fn run(mut self, mut work: impl Work) {
        let mut succeeded = self.window.from;
        while let Some(due) = self.wait_until_due().await {
            let result = work.once().await;
            let ended = self.runtime.clock.now();
            self.tally.gap(ended.min(self.window.until).since(succeeded));
            if result.is_ok() {
                succeeded = succeeded.max(ended);
            }
            // A closed loop counts a call at the time it ended: calls in flight at the start of the
            // window make up for those in flight at its end. No failure may hide behind the end.
            let counted_at = if self.schedule.is_some() { due } else { ended };
            if self.window.contains(counted_at) || result.is_err() && self.window.contains(due) {
                self.tally.count(ended.since(due), result);
            }
        }
    }

    /// Waits until the next call is due, and returns that time; `None` after the end of the test.
    async fn wait_until_due(&mut self) -> Option<Moment> {
        let clock = &self.runtime.clock;
        let Some(Schedule { next, interval }) = &mut self.schedule else {
            return Some(clock.now()).filter(|now| *now < self.window.until);
        };
        let due = *next;
        if due >= self.window.until {
            return None;
        }
        if clock.now() >= self.window.until {
            let missed =
                self.window.until.since(due.max(self.window.from)).as_secs_f64() / interval.as_secs_f64();
            self.tally.missed(missed.ceil() as u64);
            return None;
        }
        *next = due + *interval;
        clock.sleep_until(due).await;
        Some(due)
    }
}

/// Random bytes, because some systems would compress a repeated letter.
pub fn payload(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::executor::block_on;
    use futures::future::BoxFuture;
    use majorityd_runtime::{Clock, Entropy, Spawn};

    use super::*;

    /// A runtime for one caller: a sleep returns at once and advances the clock.
    #[derive(Default)]
    struct Alone(AtomicU64);

    impl Clock for Alone {
        fn now(&self) -> Moment {
            Moment::from_start(Duration::from_millis(self.0.load(Ordering::Relaxed)))
        }

        fn wall_unix_ms(&self) -> u64 {
            0
        }

        fn sleep_until(&self, moment: Moment) -> BoxFuture<'static, ()> {
            let millis = moment.since(Moment::ZERO).as_millis() as u64;
            self.0.fetch_max(millis, Ordering::Relaxed);
            future::ready(()).boxed()
        }
    }

    impl Entropy for Alone {
        fn next_u64(&self) -> u64 {
            0
        }
    }

    impl Spawn for Alone {
        fn spawn(&self, task: BoxFuture<'static, ()>) {
            task.now_or_never().expect("no task waits for anything but the clock");
        }
    }

    /// Takes these numbers of milliseconds in turn, and repeats the last one. Every tenth call
    /// fails.
    struct Takes(Runtime, Vec<u64>, usize);

    impl Work for Takes {
        async fn once(&mut self) -> Result<(), String> {
            let Self(runtime, times, turn) = self;
            let millis = times[(*turn).min(times.len() - 1)];
            *turn += 1;
            runtime.clock.sleep_until(runtime.clock.now() + Duration::from_millis(millis)).await;
            if turn.is_multiple_of(10) { Err("tenth".to_owned()) } else { Ok(()) }
        }
    }

    fn outcome(times: &[u64], warm_up: u64, duration: u64, rate: Option<f64>) -> LoadReport {
        let alone = Arc::new(Alone::default());
        let runtime = Runtime { clock: alone.clone(), entropy: alone.clone(), spawner: alone };
        let work = Takes(runtime.clone(), times.to_vec(), 0);
        let [warm_up, duration] = [warm_up, duration].map(Duration::from_millis);
        block_on(run(&runtime, &Plan { warm_up, duration, rate }, vec![work], |_| ()))
    }

    #[test]
    fn calls_are_counted_only_after_the_warm_up() {
        let outcome = outcome(&[10], 100, 1_000, None);
        // 109 calls end before 1,100 ms, 9 of them before 100 ms; every tenth fails, and so does the one in flight.
        assert_eq!((outcome.done, outcome.failures(), outcome.missed), (90, 11, 0));
        assert_eq!(outcome.failed["tenth"], 11);
        assert_eq!(outcome.per_second(), 90.0);
        // The histogram keeps three significant digits.
        assert_eq!(outcome.quantile(0.5).as_millis(), 10);
    }

    #[test]
    fn a_pause_delays_all_calls_that_were_due_in_it() {
        // One call takes 500 ms. At 100 calls per second, fifty more are due in that time.
        let paused = outcome(&[1, 500, 1], 0, 1_000, Some(100.0));
        assert_eq!((paused.done + paused.failures(), paused.missed), (100, 0));
        assert!(paused.quantile(0.6) > Duration::from_millis(100), "{:?}", paused.quantile(0.6));
        let closed = outcome(&[1, 500, 1], 0, 1_000, None);
        assert!(closed.quantile(0.99) < Duration::from_millis(2), "a closed loop hides it");
    }

    #[test]
    fn longest_gap_spans_failed_calls_within_the_test() {
        let gap = |times: &[u64]| outcome(times, 100, 1_000, None).longest_gap.as_millis();
        assert_eq!(gap(&[10]), 20, "every tenth call fails");
        assert_eq!(gap(&[400, 10]), 300, "the warm-up does not count");
        assert_eq!(gap(&[200, 5_000]), 900, "a call that outlasts the test counts until its end");
    }

    #[test]
    fn calls_not_sent_in_time_are_counted_as_missed() {
        let late = outcome(&[50], 0, 1_000, Some(100.0));
        assert_eq!((late.done + late.failures(), late.missed), (20, 80));
    }

    #[test]
    fn progress_is_reported_every_second() {
        let alone = Arc::new(Alone::default());
        let runtime = Runtime { clock: alone.clone(), entropy: alone.clone(), spawner: alone };
        let mut seconds = Vec::new();
        let plan = Plan { warm_up: Duration::ZERO, duration: Duration::from_millis(3_500), rate: None };
        block_on(run(&runtime, &plan, Vec::<Takes>::new(), |progress| {
            seconds.push(progress.elapsed.as_secs())
        }));
        assert_eq!(seconds, [1, 2, 3]);
    }
}
