//! [`Sweep`]: removes what has expired from registers that no client uses any more.
//!
//! Usually the next change of a register removes expired leases and values. If there is no next
//! change, the record would stay forever: the lock of a holder that died, or a key whose TTL has
//! ended. Maintenance finds such records without knowing what they mean, and passes their names to
//! the module that does.

use futures::future::BoxFuture;

/// Removes what has expired from the registers of one service.
pub trait Sweep: Send + Sync {
    /// The letters that begin the keys of its kinds ([`crate::types::kind`]).
    fn letters(&self) -> &'static [char];

    /// Whether a holder can still extend what has expired. Maintenance then leaves holders time after an outage.
    fn has_holders(&self) -> bool {
        false
    }

    /// Removes from a register what the next change would remove, and nothing else. Returns whether
    /// that changed anything. On failure it returns `false`, and maintenance finds the
    /// register again.
    fn sweep<'a>(&'a self, letter: char, name: &'a str) -> BoxFuture<'a, bool>;
}
