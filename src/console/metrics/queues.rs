//! Sizes of queues, with the name of the queue as a label.

use std::fmt;

use super::page::{Labels, Page, label, with};
use crate::console::samples::Sizes;
use crate::queue::QueueView;

/// Writes the first `most` queues.
pub(super) fn write(page: &mut Page<'_>, sizes: &Sizes, most: usize) -> fmt::Result {
    let Some(all) = sizes.queues.as_deref().filter(|_| most > 0) else { return Ok(()) };
    let queues = &all[..all.len().min(most)];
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
    let help = "How long ago the next ready item of the queue was put. Absent if none is ready.";
    page.gauges("majorityd_queue_oldest_ready_seconds", help, oldest)?;
    let oldest = queues.iter().filter_map(|queue| Some((of(queue), queue.oldest_blocked_age?.as_secs_f64())));
    let help = "How long ago the oldest item that waits in its group was put. Absent if none is blocked.";
    page.gauges("majorityd_queue_oldest_blocked_seconds", help, oldest)?;
    let paused = queues.iter().map(|queue| (of(queue), f64::from(queue.options.is_paused)));
    page.gauges("majorityd_queue_paused", "1 while the queue is paused.", paused)?;
    let help = "1 if there are more queues than http.queue_metrics_max. They have no metrics of their own.";
    page.gauges(
        "majorityd_queues_left_out",
        help,
        [(Labels::new(), f64::from(sizes.has_more || all.len() > most))],
    )
}
