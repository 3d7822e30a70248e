//! [`Sweep`]: removes what has expired from registers that no client uses any more.
//!
//! Usually the next change of a register removes expired leases and values. If there is no next
//! change, the record would stay forever: the lock of a holder that died, or a key whose TTL has
//! ended. Maintenance finds such records without knowing what they mean, and passes their names to
//! the module that does.

use futures::FutureExt;
use futures::future::{self, BoxFuture};

/// Removes what has expired from the registers of one service.
pub trait Sweep: Send + Sync {
    /// The letters that begin the keys of its kinds ([`crate::types::kind`]). [`Sweep::find_unused`] is
    /// about the first.
    fn letters(&self) -> &'static [char];

    /// Removes from a register what the next change would remove, and nothing else. Returns whether
    /// that changed anything. On failure it returns `false`, and a later comparison finds the
    /// register again.
    fn sweep<'a>(&'a self, letter: char, name: &'a str) -> BoxFuture<'a, bool>;

    /// Calls `found` with the names of registers that garbage collection can remove, if the nodes'
    /// indexes tell. A comparison finds all others, but may be slower than they come.
    fn find_unused<'a>(&'a self, _found: &'a (dyn Fn(&str) + Send + Sync)) -> BoxFuture<'a, ()> {
        future::ready(()).boxed()
    }
}
