//! The real clock, random numbers and tasks. No other file may use them directly; `.clippy.toml`
//! checks that.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::os::Kernel;
use super::slew::SlewGuard;
pub use super::slew::timer_length;
use super::{Clock, Entropy, Moment, Runtime, Spawn};

/// The real runtime. Call it within a tokio runtime, which then runs the tasks.
pub fn runtime() -> Runtime {
    Runtime {
        clock: clock(),
        entropy: Arc::new(SystemEntropy::default()),
        spawner: Arc::new(TokioSpawn(tokio::runtime::Handle::current())),
    }
}

/// The real clock. To wait, it needs a tokio runtime; to read the time, it needs none.
pub fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock)
}

/// A [`Moment`] of the real clock for another process on this machine: a time of each of the kernel's two
/// clocks, in nanoseconds. The moment has come when either clock reaches its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedMoment(pub [u64; 2]);

impl SharedMoment {
    /// Converts a moment of this process.
    pub fn from_local(moment: Moment) -> Self {
        Self(CLOCKS.export(moment.nanos()))
    }

    /// Converts to a moment of this process.
    pub fn to_local(self) -> Moment {
        moment(CLOCKS.import(self.0))
    }
}

/// One for the process, so that the moments of all its runtimes can be compared.
static CLOCKS: SlewGuard<Kernel> = SlewGuard::new(Kernel);

fn moment(nanos: u64) -> Moment {
    Moment::from_start(Duration::from_nanos(nanos))
}

struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        moment(CLOCKS.fast())
    }

    fn slow_now(&self) -> Moment {
        moment(CLOCKS.slow())
    }

    #[expect(clippy::disallowed_methods, reason = "this is where the real clock is read")]
    fn wall_unix_ms(&self) -> u64 {
        let elapsed = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        elapsed.map_or(0, |elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }

    #[expect(clippy::disallowed_methods, reason = "this is where the real timer is set")]
    fn sleep_until(&self, moment: Moment) -> BoxFuture<'static, ()> {
        Box::pin(wait_until(moment, || SystemClock.now(), tokio::time::sleep))
    }
}

/// Waits with a timer that may run faster or slower than `now`.
async fn wait_until<F: Future<Output = ()>>(
    end: Moment,
    now: impl Fn() -> Moment,
    timer: impl Fn(Duration) -> F,
) {
    loop {
        let left = end.since(now());
        if left.is_zero() {
            return;
        }
        timer(timer_length(left)).await;
    }
}

/// Reads random bytes from the operating system in blocks of [`BLOCK_BYTES`]: one system call per
/// number would take 2 % of the daemon's time for a lock. Used bytes are erased.
#[derive(Default)]
struct SystemEntropy(Mutex<Vec<u8>>);

const BLOCK_BYTES: usize = 256;
const NUMBER_BYTES: usize = size_of::<u64>();

impl Entropy for SystemEntropy {
    #[expect(clippy::disallowed_methods, reason = "this is where real randomness is drawn")]
    fn next_u64(&self) -> u64 {
        let mut drawn = self.0.lock();
        if drawn.is_empty() {
            drawn.resize(BLOCK_BYTES, 0);
            getrandom::fill(&mut drawn).expect("the operating system gives random numbers");
        }
        let rest = drawn.len() - NUMBER_BYTES;
        let mut number = [0; NUMBER_BYTES];
        number.copy_from_slice(&drawn[rest..]);
        drawn[rest..].fill(0);
        drawn.truncate(rest);
        u64::from_le_bytes(number)
    }
}

struct TokioSpawn(tokio::runtime::Handle);

impl Spawn for TokioSpawn {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn(task);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::FutureExt as _;

    use super::*;
    use crate::slew::tests::{Machine, SECOND};

    #[test]
    fn slewed_timer_ends_wait_neither_early_nor_late() {
        for speed in [54, 55, 60, 65, 66] {
            for length in [0, SECOND / 100, SECOND / 10, SECOND, 300 * SECOND] {
                let machine = Machine::new(speed);
                let clocks = SlewGuard::new(&machine);
                let end = clocks.fast() + length;
                let timer = |length| {
                    machine.run_timer(length);
                    std::future::ready(())
                };
                wait_until(moment(end), || moment(clocks.fast()), timer).now_or_never().unwrap();
                let late = i128::from(clocks.fast()) - i128::from(end);
                assert!((0..2_500_000).contains(&late), "{late} ns late after {length} ns at speed {speed}");
            }
        }
    }

    #[test]
    fn real_clocks_never_go_back_between_threads() {
        let latest = Mutex::new((Moment::ZERO, Moment::ZERO));
        let check = || {
            for _ in 0..20_000 {
                let before = *latest.lock();
                let now = (SystemClock.now(), SystemClock.slow_now());
                assert!(now.0 >= before.0 && now.1 >= before.1, "{now:?} came after {before:?}");
                *latest.lock() = now;
            }
        };
        std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(check))));
    }

    #[test]
    fn no_number_is_drawn_twice() {
        let entropy = SystemEntropy::default();
        let drawn: BTreeSet<u64> = (0..5 * BLOCK_BYTES).map(|_| entropy.next_u64()).collect();
        assert_eq!(drawn.len(), 5 * BLOCK_BYTES);
        let kept = entropy.0.lock().len();
        assert!(kept < BLOCK_BYTES && kept.is_multiple_of(NUMBER_BYTES), "{kept}");
    }
}
