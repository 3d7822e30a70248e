//! Signs of life on streams that have nothing to send. Proxies cut silent streams, and pings of HTTP/2 don't
//! count: they end at the proxy.
//!
//! A client has to ask for them, because it may not expect a message without an event.

use std::task::Poll;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use tonic::Status;

use super::call::Api;
use super::fields::Fields;
use super::handler::Events;
use crate::client::reason::Reason;

/// Heartbeats are cheap, but a daemon can have 100,000 streams.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The interval that a request asks for; `None` for no heartbeats.
///
/// # Errors
/// The answer to a request with an invalid interval.
pub(super) fn interval(
    api: &Api,
    field: &'static str,
    value: Option<prost_types::Duration>,
) -> Result<Option<Duration>, Status> {
    let interval = api.parse(value, |value, limits| {
        let mut fields = Fields::new(limits);
        let parsed = fields.duration(field, Reason::InvalidInterval, value.as_ref());
        fields.finish(parsed)
    })?;
    Ok(interval.filter(|interval| !interval.is_zero()).map(|interval| interval.max(INTERVAL_MIN)))
}

/// The same events, and a `heartbeat` whenever they have been silent for the interval.
pub(super) fn add<R: Send + 'static>(
    api: &Api,
    mut events: Events<R>,
    interval: Option<Duration>,
    heartbeat: fn() -> R,
) -> Events<R> {
    let Some(interval) = interval else { return events };
    let clock = api.clock.clone();
    let mut due = clock.now() + interval;
    // An event only moves `due`, so a busy stream needs one timer per interval, not one per event.
    let mut timer = clock.sleep_until(due);
    let next = stream::poll_fn(move |context| {
        if let Poll::Ready(event) = events.poll_next_unpin(context) {
            due = clock.now() + interval;
            return Poll::Ready(event);
        }
        while timer.poll_unpin(context).is_ready() {
            let is_due = clock.now() >= due;
            if is_due {
                due = clock.now() + interval;
            }
            timer = clock.sleep_until(due);
            if is_due {
                return Poll::Ready(Some(Ok(heartbeat())));
            }
        }
        Poll::Pending
    });
    next.boxed()
}
