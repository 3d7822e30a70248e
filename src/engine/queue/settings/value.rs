//! The settings of a queue, and the value of their register. Pure.

use std::time::Duration;

use crate::node::operation::Stamp;
use crate::types::limits;

/// The settings of one queue. They are stored in the cluster, so they are the same for all daemons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueOptions {
    /// The length of a lease if the consumer does not ask for one.
    pub lease_ttl: Duration,
    /// After this many attempts an item is dead when it is given back or its lease expires; 0 for
    /// no limit.
    pub max_attempts: u32,
    /// The delay after a first nack that names none. It doubles with each further attempt.
    pub backoff_min: Duration,
    /// The longest such delay.
    pub backoff_max: Duration,
    /// The most items in the queue, not counting those that are done; 0 for no limit.
    pub max_items: u64,
    /// How long the ids of done items are remembered, so that a repeated put is recognised.
    pub done_retention: Duration,
    /// Whether items stay in the queue instead of going to consumers.
    pub is_paused: bool,
    /// The most items that consumers have at a time, over all daemons; 0 for no limit.
    pub max_in_flight: u32,
    /// The most deliveries in any `rate_period`, over all daemons; 0 for no limit.
    pub rate_limit: u32,
    /// The time that `rate_limit` is for.
    pub rate_period: Duration,
    /// The queue is deleted if it is empty and no client has used it for this long; zero for never.
    pub idle_expiry: Duration,
}

impl QueueOptions {
    /// Whether each delivery has to pass the limiter.
    pub(crate) fn is_limited(&self) -> bool {
        self.max_in_flight > 0 || self.rate_limit > 0
    }

    /// Whether items may go to consumers without the dispatcher.
    pub(crate) fn allows_shortcuts(&self) -> bool {
        !self.is_paused && !self.is_limited()
    }
}

impl Default for QueueOptions {
    fn default() -> Self {
        Self {
            lease_ttl: limits::TTL_DEFAULT,
            max_attempts: 10,
            backoff_min: Duration::from_secs(1),
            backoff_max: Duration::from_secs(300),
            max_items: 0,
            done_retention: Duration::from_secs(60),
            is_paused: false,
            max_in_flight: 0,
            rate_limit: 0,
            rate_period: Duration::from_secs(1),
            idle_expiry: Duration::ZERO,
        }
    }
}

/// A change of some [`QueueOptions`]. `None` leaves a setting as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueOptionsPatch {
    /// See [`QueueOptions::lease_ttl`].
    pub lease_ttl: Option<Duration>,
    /// See [`QueueOptions::max_attempts`].
    pub max_attempts: Option<u32>,
    /// See [`QueueOptions::backoff_min`].
    pub backoff_min: Option<Duration>,
    /// See [`QueueOptions::backoff_max`].
    pub backoff_max: Option<Duration>,
    /// See [`QueueOptions::max_items`].
    pub max_items: Option<u64>,
    /// See [`QueueOptions::done_retention`].
    pub done_retention: Option<Duration>,
    /// See [`QueueOptions::max_in_flight`].
    pub max_in_flight: Option<u32>,
    /// See [`QueueOptions::rate_limit`].
    pub rate_limit: Option<u32>,
    /// See [`QueueOptions::rate_period`].
    pub rate_period: Option<Duration>,
    /// See [`QueueOptions::idle_expiry`].
    pub idle_expiry: Option<Duration>,
}

/// The settings of a queue. The default is a queue that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueValue {
    /// `None` if the queue does not exist.
    pub options: Option<QueueOptions>,
    /// The last use of a queue that can expire.
    pub used: Option<Stamp>,
}
