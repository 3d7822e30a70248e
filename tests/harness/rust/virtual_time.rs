//! A clock for tests whose subject is a deadline. A busy machine slows it down as much as the test.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use majorityd::runtime::{Clock, Moment, system};
use tokio::sync::watch;

use crate::waiting::{beside, pause};

const TICK: Duration = Duration::from_millis(2);

struct TickingClock {
    elapsed: watch::Receiver<Duration>,
    start: Moment,
    start_unix_ms: u64,
}

/// Advances by one tick each time the test's thread gets to it, however long that took.
pub fn clock() -> Arc<dyn Clock> {
    let (ticks, elapsed) = watch::channel(Duration::ZERO);
    beside(async move {
        while !ticks.is_closed() {
            pause(TICK / 2).await;
            ticks.send_modify(|elapsed| *elapsed += TICK);
        }
    });
    let real = system::clock();
    Arc::new(TickingClock { elapsed, start: real.now(), start_unix_ms: real.wall_unix_ms() })
}

impl Clock for TickingClock {
    fn now(&self) -> Moment {
        self.start + *self.elapsed.borrow()
    }

    fn wall_unix_ms(&self) -> u64 {
        self.start_unix_ms + self.elapsed.borrow().as_millis() as u64
    }

    fn sleep_until(&self, moment: Moment) -> BoxFuture<'static, ()> {
        let mut elapsed = self.elapsed.clone();
        let end = moment.since(self.start);
        async move { _ = elapsed.wait_for(|elapsed| *elapsed >= end).await }.boxed()
    }
}
