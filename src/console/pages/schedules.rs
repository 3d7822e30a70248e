//! The list of schedules.

use maud::{Html, html};

use super::{Action, Frame, ago, empty_page, link, search};
use crate::types::ids::ScheduleName;
use crate::workflow::{Schedule, Timing};

/// A schedule counts as overdue when its next occurrence is this late, in milliseconds.
const OVERDUE_MS: u64 = 60_000;
/// Where the offset begins in a time like `2027-01-31T03:00:00+01:00`.
const LOCAL_TIME_LENGTH: usize = 19;

pub(in crate::console) fn list_top(prefix: &str) -> Html {
    html! { h1 { "Schedules" } (search("schedules", prefix, "Schedules")) }
}

/// `next` is where the list continues. `may_manage` says whether the viewer may change a schedule, and
/// `may_put` whether it may put items into a queue.
pub(in crate::console) fn list(
    frame: &Frame,
    page: &[(ScheduleName, Schedule)],
    prefix: &str,
    next: Option<&str>,
    may_manage: impl Fn(&str) -> bool,
    may_put: impl Fn(&str) -> bool,
) -> Html {
    html! {
        @if page.is_empty() && next.is_some() {
            (empty_page())
        } @else if page.is_empty() {
            p.empty {
                @if prefix.is_empty() { "There are no schedules yet. " code { "majorityd schedule put" } " creates one." }
                @else { "No schedule has this prefix." }
            }
        } @else {
            div.scroll { table {
                thead { tr { th { "Schedule" } th { "Queue" } th { "Times" } th { "Next" } th.wide { "Last" } th.number.wide { "Runs" } } }
                tbody { @for (name, schedule) in page { (row(frame, name.as_str(), schedule, may_manage(name.as_str()), &may_put)) } }
            } }
        }
        @if let Some(next) = next {
            p { a href=(link("schedules", &[("prefix", prefix), ("after", next)])) rel="next" { "Next page" } }
        }
    }
}

fn row(
    frame: &Frame,
    name: &str,
    schedule: &Schedule,
    may_manage: bool,
    may_put: impl Fn(&str) -> bool,
) -> Html {
    let queue = schedule.spec.queue.as_str();
    let timing = &schedule.spec.timing;
    let action = |path, title, confirm| {
        Action { path, name: title, of: name, confirm, fields: vec![("name", name.to_owned())] }.button()
    };
    html! {
        tr {
            td {
                (name)
                @if may_manage { div.actions {
                    @if schedule.next_unix_ms.is_some() { (action("actions/pause-schedule", "Pause", String::new())) }
                    @else if may_put(queue) { (action("actions/resume-schedule", "Resume", String::new())) }
                    @if may_put(queue) { (action("actions/run-schedule", "Run now", format!("Put the item of {name} into {queue} now?"))) }
                } }
            }
            td { a href=(link("queue", &[("name", queue)])) { (queue) } }
            td { @match timing {
                Timing::Every(interval) => { "every " (humantime::format_duration(*interval)) },
                Timing::Cron { expression, zone } => { code { (expression) } " " (zone) },
            }
                @if schedule.spec.skips_overlapping {
                    div.note { "Skips while the last item is unfinished: " (schedule.overlaps) " so far" }
                }
                @for warning in timing.warnings() { div.note { span.tag.warning { "warning" } " " (warning) } }
            }
            td { @match schedule.upcoming().next() {
                None => span.tag.warning { (if schedule.next_unix_ms.is_some() { "never" } else { "paused" }) },
                Some(next) => {
                    @let time = timing.local_time(next);
                    @let (local, offset) = time.split_at(LOCAL_TIME_LENGTH);
                    (local.replace('T', " ")) " " (if offset == "Z" { "UTC" } else { offset })
                    @if next + OVERDUE_MS < frame.now_unix_ms { " " span.tag.warning { "overdue" } }
                },
            } }
            td.wide { (schedule.last_unix_ms.map_or("–".to_owned(), |last| ago(last, frame.now_unix_ms))) }
            td.number.wide { (schedule.runs) }
        }
    }
}
