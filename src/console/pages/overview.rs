//! The first page: is the cluster healthy, what happens, and what needs attention?

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use maud::{Html, html};

use super::chart::{chart, short};
use super::{Frame, cluster, count, denied, link, memory, span};
use crate::consensus::{ClusterInventory, ClusterStatus};
use crate::console::health::Health;
use crate::console::history::CallFigures;
use crate::console::viewer::Denial;
use crate::queue::QueueView;
use crate::telemetry::identities::IdentityMeter;

/// The latest events on the page.
const EVENTS_SHOWN: usize = 8;
/// The most queues on the page.
const QUEUES_SHOWN: usize = 10;
/// An item that has been ready for longer needs attention.
const OLD: Duration = Duration::from_secs(600);

/// Everything that the page shows.
pub(in crate::console) struct Overview<'a> {
    pub status: &'a ClusterStatus,
    pub is_stopping: bool,
    /// `None` without a quorum.
    pub inventory: Option<&'a ClusterInventory>,
    /// Calls of the last hour.
    pub calls: &'a [CallFigures],
    /// Calls of the last minute.
    pub recent: Option<CallFigures>,
    /// Errors of the last hour by reason.
    pub errors: &'a [(&'static str, u64)],
    pub queues: CheckedQueues<'a>,
    /// The identities that have called this daemon.
    pub identities: &'a [(String, Arc<IdentityMeter>)],
}

/// The queues among which the page looks for problems.
pub(in crate::console) enum CheckedQueues<'a> {
    /// The viewer may not read all queues.
    Denied(Denial),
    /// Not even the first ones could be read.
    Unread,
    /// These were read. There may be more.
    Read { queues: &'a [QueueView], has_more: bool, cut_after: Option<usize> },
}

pub(in crate::console) fn overview(frame: &Frame, shown: &Overview<'_>) -> Html {
    html! {
        (cluster::health(&Health::of(shown.status, shown.is_stopping)))
        (figures(frame, shown))
        div.columns {
            (attention(&shown.queues, shown.inventory.is_some()))
            @if let CheckedQueues::Read { queues, .. } = &shown.queues { (largest(queues)) }
            (errors(shown.errors))
        }
        @if !shown.identities.is_empty() { (identities(shown.identities)) }
        section {
            h2 { "Latest events" }
            (cluster::events(&shown.status.events, EVENTS_SHOWN, frame.now_unix_ms))
        }
    }
}

fn figures(frame: &Frame, shown: &Overview<'_>) -> Html {
    let recent = shown.recent;
    let rates = shown.calls.iter().map(|figures| (figures.at, figures.per_second));
    let medians = shown.calls.iter().filter_map(|figures| Some((figures.at, figures.median?)));
    let slowest = shown.calls.iter().filter_map(|figures| Some((figures.at, figures.p99?)));
    let per_second = recent.map_or("–".to_owned(), |calls| short(calls.per_second));
    let [median, p99] = [|calls: CallFigures| calls.median, |calls: CallFigures| calls.p99]
        .map(|figure: fn(CallFigures) -> Option<f64>| time(recent.and_then(figure)));
    html! {
        section.tiles aria-label="Calls" {
            (tile("Calls per second", &per_second, Some(chart("calls per second", frame.now, rates))))
            (tile("Median time", &median, Some(chart("median time in seconds", frame.now, medians))))
            (tile("99th percentile", &p99, Some(chart("99th percentile in seconds", frame.now, slowest))))
        }
        p.note {
            "Calls to this daemon in the last minute, and charts of the last hour. Times leave out streams, and "
            "calls that may wait for a lock or an item."
        }
        @if let Some(inventory) = shown.inventory {
            section.tiles aria-label="Contents" {
                a.tile href="locks" { (tile_text("Locks in use", &inventory.locks.to_string())) }
                a.tile href="queues" { (tile_text("Queues", &inventory.queues.to_string())) }
                (tile("Keys", &inventory.keys.to_string(), None))
                a.tile href="cluster" { (tile_text("Daemons", &inventory.daemon_count.to_string())) }
            }
        }
    }
}

pub(super) fn tile(title: &str, value: &str, chart: Option<Html>) -> Html {
    html! { div.tile { (tile_text(title, value)) @if let Some(chart) = chart { (chart) } } }
}

fn tile_text(title: &str, value: &str) -> Html {
    html! { span.title { (title) } strong { (value) } }
}

fn time(seconds: Option<f64>) -> String {
    match seconds {
        None => "–".to_owned(),
        Some(seconds) if seconds < 1.0 => format!("{} ms", short(seconds * 1e3)),
        Some(seconds) => format!("{} s", short(seconds)),
    }
}

/// The problems of a queue, in words.
fn complaint(queue: &QueueView) -> Option<String> {
    let dead = (queue.counts.dead > 0).then(|| count(queue.counts.dead, "dead item", "dead items"));
    let paused = queue.options.is_paused.then(|| "paused".to_owned());
    let old = queue.oldest_ready_age.filter(|age| *age > OLD);
    let old = old.map(|age| format!("a ready item was put {} ago", span(age)));
    let all: Vec<String> = [dead, paused, old].into_iter().flatten().collect();
    (!all.is_empty()).then(|| all.join(", "))
}

fn attention(checked: &CheckedQueues<'_>, has_quorum: bool) -> Html {
    html! {
        section {
            h2 { "Queues that need attention" }
            @match checked {
                CheckedQueues::Denied(denial) => (denied(denial)),
                CheckedQueues::Unread if has_quorum => p.empty { "Unknown: the nodes answer, but the queues could not be read. That can take too long with many queues." },
                CheckedQueues::Unread => p.empty { "Unknown: too few nodes have answered." },
                CheckedQueues::Read { queues, has_more, cut_after } => {
                    (complaints(queues))
                    @if let Some(compared) = cut_after { p.note { "Only the first " (compared) " queues by name were compared. Of those, the largest and those with dead items were checked." } }
                    @else if *has_more { p.note { "Only the largest queues and those with dead items were checked." } }
                }
            }
        }
    }
}

fn complaints(queues: &[QueueView]) -> Html {
    let mut found: Vec<_> = queues.iter().filter_map(|queue| Some((queue, complaint(queue)?))).collect();
    found.sort_by_key(|(queue, _)| std::cmp::Reverse(queue.counts.dead));
    let more = found.len().saturating_sub(QUEUES_SHOWN);
    html! {
        @if found.is_empty() { p.empty { "None." } }
        ul.plain {
            @for (queue, why) in found.iter().take(QUEUES_SHOWN) {
                @let state = if queue.counts.dead > 0 { "dead" } else { "ready" };
                li {
                    a href=(link("queue", &[("name", queue.queue.as_str()), ("state", state)])) { (queue.queue) }
                    ": " (why)
                }
            }
        }
        @if more > 0 { p.note { "And " (more) " more." } }
    }
}

fn largest(queues: &[QueueView]) -> Html {
    let mut queues: Vec<_> = queues.iter().filter(|queue| queue.bytes > 0).collect();
    queues.sort_by_key(|queue| Reverse(queue.bytes));
    html! { @if !queues.is_empty() {
        section {
            h2 { "Largest queues" }
            table {
                thead { tr { th { "Queue" } th.number { "Estimated memory" } } }
                tbody { @for queue in queues.iter().take(QUEUES_SHOWN) { tr {
                    td { a href=(link("queue", &[("name", queue.queue.as_str())])) { (queue.queue) } }
                    td.number { (memory(queue.bytes)) }
                } } }
            }
        }
    } }
}

/// The busiest first.
fn identities(all: &[(String, Arc<IdentityMeter>)]) -> Html {
    let figures = |it: &IdentityMeter| {
        [it.connections.get(), it.in_flight.get(), it.calls.get(), it.limited.get(), it.denied.get()]
    };
    let mut rows: Vec<_> = all.iter().map(|(name, meter)| (name, figures(meter))).collect();
    rows.sort_by_key(|(_, [connections, in_flight, calls, ..])| Reverse((connections + in_flight, *calls)));
    html! {
        section {
            h2 { "Callers of this daemon" }
            table {
                thead { tr {
                    th { "Identity" }
                    @for title in ["Connections", "Calls in flight", "Calls so far", "At a limit", "Denied"] { th.number { (title) } }
                } }
                tbody { @for (name, figures) in rows {
                    tr { td { code { (name) } } @for figure in figures { td.number { (figure) } } }
                } }
            }
        }
    }
}

fn errors(errors: &[(&'static str, u64)]) -> Html {
    html! {
        section {
            h2 { "Errors in the last hour" }
            @if errors.is_empty() { p.empty { "None." } }
            @else {
                table {
                    thead { tr { th { "Reason" } th.number { "Calls" } } }
                    tbody { @for (reason, count) in errors { tr { td { code { (reason) } } td.number { (count) } } } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{check, frame, status};
    use super::super::{Tab, page};
    use super::*;
    use crate::queue::{QueueCounts, QueueOptions};
    use crate::types::ids::QueueName;

    #[test]
    fn nodes_are_blamed_only_without_a_quorum() {
        for has_quorum in [true, false] {
            let text = attention(&CheckedQueues::Unread, has_quorum).into_string();
            assert_eq!(text.contains("too few nodes"), !has_quorum, "{text}");
        }
    }

    #[test]
    fn overview_names_what_needs_attention() {
        let queue = |name: &str, dead, is_paused| QueueView {
            queue: QueueName::parse(name).unwrap(),
            options: QueueOptions { is_paused, ..QueueOptions::default() },
            counts: QueueCounts { dead, ..QueueCounts::default() },
            oldest_ready_age: Some(Duration::from_secs(60)),
            oldest_blocked_age: None,
            bytes: 0,
            done_rate: None,
        };
        let frame = frame(Tab::Overview);
        let queues = [queue("fine", 0, false), queue("held", 0, true), queue("<mail>", 3, false)];
        let shown = Overview {
            status: &status(),
            is_stopping: false,
            inventory: None,
            identities: &[("billing".to_owned(), Arc::default())],
            calls: &[],
            recent: None,
            errors: &[("NO_QUORUM", 12)],
            queues: CheckedQueues::Read { queues: &queues, has_more: true, cut_after: Some(3) },
        };
        let text = page(&frame, "Overview", &html! {}, Some(&overview(&frame, &shown)));
        check(&text);
        for part in [
            "The cluster is healthy",
            "the service goes on",
            "3 dead items",
            "held",
            "NO_QUORUM",
            "Only the first 3",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("fine"), "{text}");
    }
}
