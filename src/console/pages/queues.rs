//! The list of queues.

use maud::{Html, html};

use super::chart::{chart, short};
use super::{Frame, empty_page, link, memory, search, span};
use crate::console::history::QueueSample;
use crate::queue::{QueuePage, QueueView};

pub(in crate::console) fn list_top(prefix: &str) -> Html {
    html! { h1 { "Queues" } (search("queues", prefix, "Queues")) }
}

/// `history` returns the samples of a queue.
pub(in crate::console) fn list(
    frame: &Frame,
    page: &QueuePage,
    prefix: &str,
    history: impl Fn(&QueueView) -> Vec<QueueSample>,
) -> Html {
    html! {
        @if page.queues.is_empty() && page.next.is_some() {
            (empty_page())
        } @else if page.queues.is_empty() {
            p.empty { @if prefix.is_empty() { "There are no queues yet. The first put creates one." } @else { "No queue has this prefix." } }
        } @else {
            div.scroll { table {
                thead { tr {
                    th { "Queue" } th.number { "Ready" } th.wide { "Last hour" } th.number { "Delayed" }
                    th.number.wide { "Leased" } th.number { "Dead" } th.number.wide { "Done per second" } th.number.wide { "Memory" }
                    th { "Oldest ready item" }
                } }
                tbody { @for queue in &page.queues { (row(frame, queue, &history(queue))) } }
            } }
        }
        @if let Some(next) = &page.next {
            p { a href=(link("queues", &[("prefix", prefix), ("after", next)])) rel="next" { "Next page" } }
        }
    }
}

fn row(frame: &Frame, queue: &QueueView, history: &[QueueSample]) -> Html {
    let name = queue.queue.as_str();
    let to = |state| link("queue", &[("name", name), ("state", state)]);
    let ready = history.iter().map(|sample| (sample.at, sample.ready as f64));
    html! {
        tr {
            td {
                a href=(link("queue", &[("name", name)])) { (name) }
                @if queue.options.is_paused { " " span.tag.warning { "paused" } }
                @if queue.counts.blocked > 0 { " " a.tag href=(to("blocked")) {
                    (queue.counts.blocked) " blocked"
                    @if let Some(age) = queue.oldest_blocked_age { ", the oldest for " (span(age)) }
                } }
            }
            td.number { (queue.counts.ready) }
            td.wide { (chart("ready items", frame.now, ready)) }
            td.number { (queue.counts.delayed) }
            td.number.wide { (queue.counts.leased) }
            td.number {
                @if queue.counts.dead > 0 { a.bad href=(to("dead")) { (queue.counts.dead) } } @else { "0" }
            }
            td.number.wide { (queue.done_rate.map_or("–".to_owned(), short)) }
            td.number.wide { (memory(queue.bytes)) }
            td { (queue.oldest_ready_age.map_or("–".to_owned(), span)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::testing::{ODD, check, frame};
    use super::super::{Tab, page};
    use super::*;
    use crate::queue::{QueueCounts, QueueOptions};
    use crate::types::ids::QueueName;

    #[test]
    fn empty_page_does_not_deny_further_queues() {
        let queues = QueuePage { queues: Vec::new(), next: Some("deleted".to_owned()) };
        let text = list(&frame(Tab::Queues), &queues, "", |_| Vec::new()).into_string();
        assert!(text.contains("more may follow") && !text.contains("no queues"), "{text}");
    }

    #[test]
    fn list_shows_counts_and_links_dead_items() {
        let frame = frame(Tab::Queues);
        let queue = QueueView {
            queue: QueueName::parse(ODD).unwrap(),
            options: QueueOptions { is_paused: true, ..QueueOptions::default() },
            counts: QueueCounts { ready: 12, dead: 3, ..QueueCounts::default() },
            oldest_ready_age: Some(Duration::from_secs(150)),
            oldest_blocked_age: None,
            bytes: 0,
            done_rate: Some(1.5),
        };
        let queues = QueuePage { queues: vec![queue], next: None };
        let text = page(&frame, "Queues", &list_top(""), Some(&list(&frame, &queues, "", |_| Vec::new())));
        check(&text);
        for part in ["paused", ">12<", "state=dead", "1.5", "2 min", "<svg"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
