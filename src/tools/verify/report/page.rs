//! The report as one HTML page. It has no scripts and loads nothing.

use std::time::Duration;

use majorityd_command::output::printable;
use maud::{DOCTYPE, Html, html};

use super::summary::{Report, verdict_text};
use crate::verify::call::{clock_time, length};
use crate::verify::judge::{Conclusion, GuaranteeReport};
use crate::verify::timeline::Slice;

const STYLE: &str = include_str!("page.css");
/// Sizes in the timeline, in its own units.
const WIDTH: f64 = 1_000.0;
const ROW: f64 = 90.0;
const LABEL: f64 = 24.0;
const TICKS: u32 = 8;

pub fn page(report: &Report) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                title { "majorityd verify: " (report.headline()) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                h1 class=(class(report.verdict)) { (report.headline()) }
                p { (report.calls()) }
                p.faint {
                    "majorityd verify " (env!("CARGO_PKG_VERSION")) ", seed " (report.seed)
                    ", names under " code { (printable(&report.prefix)) }
                    ", at " (printable(&report.endpoints.join(", ")))
                }
                @for problem in &report.problems { pre.not-shown { (problem) } }
                (guarantees(report))
                @for finding in &report.guarantees { (proofs(finding)) }
                h2 { "Timeline" }
                (timeline(report))
                (events(report))
            }
        }
    };
    page.into_string()
}

fn class(verdict: Conclusion) -> &'static str {
    match verdict {
        Conclusion::Held => "held",
        Conclusion::NotShown => "not-shown",
        Conclusion::Violated => "violated",
    }
}

fn guarantees(report: &Report) -> Html {
    html! {
        table {
            tr { th { "Guarantee" } th.number { "Checks" } th { "Result" } }
            @for finding in &report.guarantees {
                tr {
                    td { (finding.text) }
                    td.number { (finding.checks) }
                    td class=(class(finding.verdict)) { (verdict_text(finding)) }
                }
            }
        }
    }
}

fn proofs(finding: &GuaranteeReport) -> Html {
    let exact = |time: Duration| format!("{:.3} s", time.as_secs_f64());
    html! {
        @if !finding.proofs.is_empty() { h2.violated { "Violated: " (finding.text) } }
        @for violation in &finding.proofs {
            p { (printable(&violation.text)) }
            table {
                tr { th.number { "Sent" } th.number { "Answered" } th { "To" } th { "Request" } th { "Answer" } }
                @for call in &violation.calls {
                    tr {
                        td.number { (exact(call.sent)) }
                        td.number { (exact(call.answered)) }
                        @for text in [&call.daemon, &call.request, &call.answer] { td { (printable(text)) } }
                    }
                }
            }
        }
    }
}

/// Calls and gaps over time, with a line at each event.
fn timeline(report: &Report) -> Html {
    let slices = &report.timeline.slices;
    let slice = report.timeline.slice;
    let whole = slice * slices.len().max(1) as u32;
    let x = |time: Duration| format!("{:.1}", WIDTH * time.div_duration_f64(whole));
    let calls_max = slices.iter().map(|slice| slice.answered + slice.failed).max().unwrap_or(0).max(1) as f64;
    let gap_max = report.gap.as_secs_f64().max(0.001);
    // One path draws a bar for each slice, from the bottom of a row up to a part of its height.
    let bars = |row: f64, part: &dyn Fn(&Slice) -> f64| -> String {
        let bottom = row * (ROW + LABEL);
        let bar = |(index, one): (u32, &Slice)| {
            format!(
                "M{} {bottom}v{:.1}H{}V{bottom}z",
                x(slice * index),
                -ROW * part(one),
                x(slice * (index + 1))
            )
        };
        (0..).zip(slices).map(bar).collect()
    };
    let height = 2.0 * (ROW + LABEL);
    let rate = calls_max / slice.as_secs_f64();
    let has_faults = report.timeline.events.iter().any(|event| event.is_fault);
    html! {
        svg viewBox=(format!("0 0 {WIDTH} {}", height + LABEL)) role="img" aria-label="Calls and gaps over time" {
            @for event in report.timeline.events.iter().filter(|event| event.is_fault == has_faults) {
                line.event x1=(x(event.at)) x2=(x(event.at)) y1=(LABEL) y2=(height) {
                    title { (clock_time(event.at)) " " (event.text) }
                }
            }
            path.failed d=(bars(1.0, &|slice| (slice.answered + slice.failed) as f64 / calls_max)) {}
            path.answered d=(bars(1.0, &|slice| slice.answered as f64 / calls_max)) {}
            path.gap d=(bars(2.0, &|slice| slice.gap.as_secs_f64() / gap_max)) {}
            @for call in report.guarantees.iter().flat_map(|finding| &finding.proofs).filter_map(|proof| proof.calls.last()) {
                circle.failed cx=(x(call.answered)) cy=(LABEL) r="5" { title { "A violation" } }
            }
            text y=(LABEL - 8.0) { "Calls: answered and " tspan.failed { "failed" } (format!(", up to {rate:.0} a second")) }
            text y=(ROW + 2.0 * LABEL - 8.0) { "Time without an answer, where it ended: up to " (length(report.gap)) }
            @for time in (0..TICKS).map(|tick| whole * tick / TICKS) {
                text x=(x(time)) y=(height + LABEL - 6.0) { (clock_time(time)) }
            }
        }
    }
}

fn events(report: &Report) -> Html {
    let timeline = &report.timeline;
    html! {
        @if timeline.events.is_empty() {
            p { "Nothing happened to the cluster." }
        } @else {
            @if timeline.events_dropped > 0 { p.faint { (timeline.events_dropped) " earlier events were not kept." } }
            table {
                tr { th.number { "Time" } th.number { "No answer for" } th { "Event" } }
                @for event in &timeline.events {
                    tr.fault[event.is_fault] {
                        td.number { (clock_time(event.at)) }
                        td.number { (length(event.gap)) }
                        td { (event.text) }
                    }
                }
            }
        }
        @if !timeline.failures.is_empty() {
            h2 { "Failed calls" }
            table {
                tr { th { "Reason" } th.number { "Calls" } }
                @for (reason, count) in &timeline.failures { tr { td { (printable(reason)) } td.number { (count) } } }
            }
        }
    }
}
