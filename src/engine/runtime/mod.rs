//! Time, randomness and tasks as three traits, so that the simulation can run the same code with
//! its own. The traits and their real versions are in the crate `majorityd-runtime`.
//!
//! Protocol code gets the current [`Moment`] as an argument; async code holds a [`Runtime`]. Imports
//! nothing from other modules.

pub mod inbox;
pub mod lag;
pub mod liveness;
pub mod mutant;
pub mod shutdown;
pub mod tiny_limits;

pub use majorityd_runtime::{Clock, Entropy, Moment, Runtime, Spawn, system};

pub(crate) use self::mutant::point as mutant;

/// Lets all tasks run that are ready now.
pub async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            std::task::Poll::Ready(())
        } else {
            context.waker().wake_by_ref();
            std::task::Poll::Pending
        }
    })
    .await;
}

/// The target of the audit log.
pub const AUDIT: &str = "majorityd::audit";
