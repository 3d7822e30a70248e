//! Sizes of queues, with the name of the queue as a label.

use std::fmt;

use super::page::{Labels, Page, label, with};
use crate::console::samples::Sizes;
use crate::queue::QueueView;

pub(super) fn write(page: &mut Page<'_>, sizes: &Sizes) -> fmt::Result {
    let Some(queues) = sizes.queues.as_deref() else { return Ok(()) };
    let of = |queue: &QueueView| label("queue", &queue.queue);
    let items = queues.iter().flat_map(|queue| {
        let counts = queue.counts;
        [
            ("ready", counts.ready),
            ("delayed", counts.delayed),
            ("blocked", counts.blocked),
            ("leased", counts.leased),
            ("dead", counts.dead),
        ]
        .map(|(state, count)| (with(&of(queue), "state", state), count as f64))
    });
    let help = "Items in the queue, by state. All daemons report the same numbers, so don't add them up.";
    page.gauges("majorityd_queue_items", help, items)?;
    let oldest = queues.iter().filter_map(|queue| Some((of(queue), queue.oldest_ready_age?.as_secs_f64())));
    let help = "How long ago the oldest ready item of the queue was put. Absent if none is ready.";
    page.gauges("majorityd_queue_oldest_ready_seconds", help, oldest)?;
    let oldest = queues.iter().filter_map(|queue| Some((of(queue), queue.oldest_blocked_age?.as_secs_f64())));
    let help = "How long ago the oldest item that waits in its group was put. Absent if none is blocked.";
    page.gauges("majorityd_queue_oldest_blocked_seconds", help, oldest)?;
    let bytes = queues.iter().map(|queue| (of(queue), queue.bytes as f64));
    page.gauges(
        "majorityd_queue_estimated_bytes",
        "About the memory of the queue's items on each node.",
        bytes,
    )?;
    let paused = queues.iter().map(|queue| (of(queue), f64::from(queue.options.is_paused)));
    page.gauges("majorityd_queue_paused", "1 while the queue is paused.", paused)?;
    let help =
        "1 if some queues have no metrics: there are more than http.queue_metrics_max, or time ran out.";
    page.gauges("majorityd_queues_left_out", help, [(Labels::new(), f64::from(sizes.has_more))])
}

/// Without this, a scrape that lacks a permission would look like a cluster without queues.
pub(super) fn write_withheld(page: &mut Page<'_>, is_withheld: bool) -> fmt::Result {
    let help = "1 if this scrape may not read all queues, and therefore has no metrics of single queues.";
    page.gauges("majorityd_queues_withheld", help, [(Labels::new(), f64::from(is_withheld))])
}
