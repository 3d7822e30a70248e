//! Time, randomness and tasks as three traits, so that tests can run the same code with their own.
//! Only [`system`] uses the real clock, entropy and tokio.

pub mod clock;
pub mod entropy;
mod os;
mod slew;
pub mod spawn;
pub mod system;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

pub use clock::{Clock, Moment};
pub use entropy::Entropy;
pub use spawn::Spawn;

/// Clock, entropy and tasks. Cheap to clone.
#[derive(Clone)]
pub struct Runtime {
    /// Reads the time and waits.
    pub clock: Arc<dyn Clock>,
    /// Draws random numbers.
    pub entropy: Arc<dyn Entropy>,
    /// Starts background tasks.
    pub spawner: Arc<dyn Spawn>,
}

impl Runtime {
    /// Completes after this time, counted from the call.
    pub fn sleep(&self, length: Duration) -> BoxFuture<'static, ()> {
        self.clock.sleep_until(self.clock.now() + length)
    }

    /// Waits between two attempts, and returns whether to make the next one. If it would begin after
    /// the deadline, returns `false` at once. The wait is between half of `pause` and one and a half
    /// times as long, so that daemons that got in each other's way don't meet again.
    pub async fn may_retry(&self, pause: Duration, deadline: Moment) -> bool {
        let next = self.clock.now() + pause / 2 + self.entropy.jitter(pause);
        if next < deadline {
            self.clock.sleep_until(next).await;
        }
        next < deadline
    }
}
