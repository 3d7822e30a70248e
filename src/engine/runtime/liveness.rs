//! [`Liveness`]: checks that the client of a stream is still running.
//!
//! The daemon extends leases on behalf of streaming clients. A client that hangs must still lose
//! its lease, as if it had to extend the lease itself. So before each extension the daemon waits
//! for a sign of life.

use std::future;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::runtime::mutant;

/// The client of a stream.
pub trait Liveness: Send + Sync {
    /// Completes when the client has answered a question that was sent after this call.
    fn answer(&self) -> BoxFuture<'static, ()>;
}

/// The sign of life that every extension by the daemon has to wait for.
pub fn answer(client: &dyn Liveness) -> BoxFuture<'static, ()> {
    mutant!(ExtendsForTheSilent, return future::ready(()).boxed());
    client.answer()
}

/// A client inside the daemon's own process. It runs for as long as its stream is read.
#[derive(Clone, Copy, Debug)]
pub struct AlwaysAlive;

impl Liveness for AlwaysAlive {
    fn answer(&self) -> BoxFuture<'static, ()> {
        future::ready(()).boxed()
    }
}
