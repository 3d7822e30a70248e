//! [`MemoryBudget`]: divides a daemon's memory among everything that can grow large.

/// The memory that a daemon may use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget(usize);

impl MemoryBudget {
    /// Below this, the program and its fixed buffers leave too little.
    pub const MIN: usize = 32 << 20;
    /// More memory makes no limit higher.
    pub const MAX: Self = Self(2 << 30);

    /// The budget of a daemon with this memory.
    pub fn new(bytes: usize) -> Self {
        Self(bytes.clamp(Self::MIN, Self::MAX.0))
    }

    /// Whether freed memory must return to the system at once, although that is slower.
    pub fn is_tight(self) -> bool {
        self.0 < 192 << 20
    }

    /// The warm promises of all kinds of registers.
    pub fn cache(self) -> usize {
        (self.0 / 8).min(128 << 20)
    }

    /// The notes of the free locks and done items that the daemon will remove.
    pub fn garbage_notes(self) -> usize {
        self.0 / 32
    }

    /// The values that are being written, and likewise the payloads. Each is in memory several times. Slow
    /// servers take 32 MiB in less than a second, the default of `nodes.call_timeout`.
    pub fn writes(self) -> usize {
        (self.0 / 16).min(32 << 20)
    }

    /// The keys that watches of prefixes remember.
    pub fn watches(self) -> usize {
        self.0 / 4
    }

    /// Partly received requests, and likewise unread answers. One connection gets a quarter of it, which must
    /// hold the largest message four times: a compressed one is there in several forms.
    pub fn transfers(self, message_bytes_max: usize) -> usize {
        (self.0 / 4).max(16 * message_bytes_max)
    }
}
