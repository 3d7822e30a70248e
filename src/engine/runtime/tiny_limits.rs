//! Lets tests shorten the history of registers and the lists of request ids and fences, so that they overflow all the
//! time. Like a mutant, this applies to one thread, and does nothing in builds without debug assertions.

#[cfg(any(test, debug_assertions))]
thread_local! {
    static ENTRIES_MAX: std::cell::Cell<usize> = const { std::cell::Cell::new(usize::MAX) };
}

/// The number of entries that a list with this limit may have.
pub fn capacity(limit: usize) -> usize {
    #[cfg(any(test, debug_assertions))]
    let limit = limit.min(ENTRIES_MAX.get());
    limit
}

/// Shortens the lists until it is dropped.
#[cfg(any(test, debug_assertions))]
#[must_use = "dropping it restores the limits"]
pub struct TinyLimits {
    before: usize,
}

#[cfg(any(test, debug_assertions))]
impl TinyLimits {
    /// Allows each list this many entries.
    pub fn new(entries: usize) -> Self {
        Self { before: ENTRIES_MAX.replace(entries) }
    }
}

#[cfg(any(test, debug_assertions))]
impl Drop for TinyLimits {
    fn drop(&mut self) {
        ENTRIES_MAX.set(self.before);
    }
}
