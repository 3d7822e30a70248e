//! The report as one screen of text.

use std::cmp::Reverse;

use majorityd_command::output::{printable, table};

use super::summary::{Report, verdict_text};
use crate::verify::call::{clock_time, length};
use crate::verify::judge::GuaranteeReport;

/// Events that fit on the screen.
const EVENTS_MAX: usize = 12;

pub fn screen(report: &Report) -> String {
    let row = |finding: &GuaranteeReport| {
        vec![finding.text.to_owned(), finding.checks.to_string(), verdict_text(finding)]
    };
    let mut parts = vec![table(
        &["GUARANTEE", "CHECKS", "RESULT"],
        &report.guarantees.iter().map(row).collect::<Vec<_>>(),
    )];
    parts.push(events(report));
    parts.extend(report.guarantees.iter().filter_map(proof));
    parts.extend(report.problems.iter().cloned());
    parts.push(format!("{}\n{}", report.calls(), report.headline()));
    parts.iter().map(|part| part.trim_end()).collect::<Vec<_>>().join("\n\n")
}

/// The faults if there were any, and otherwise all events; of many, those with the longest gaps.
fn events(report: &Report) -> String {
    let has_faults = report.timeline.events.iter().any(|event| event.is_fault);
    let mut events: Vec<_> =
        report.timeline.events.iter().filter(|event| event.is_fault == has_faults).collect();
    if events.is_empty() {
        return "Nothing happened to the cluster.".to_owned();
    }
    let others = events.len().saturating_sub(EVENTS_MAX);
    events.sort_by_key(|event| Reverse(event.gap));
    events.truncate(EVENTS_MAX);
    events.sort_by_key(|event| event.at);
    let rows: Vec<_> = events
        .iter()
        .map(|event| vec![clock_time(event.at), length(event.gap), event.text.clone()])
        .collect();
    let mut text = table(&["TIME", "NO ANSWER FOR", if has_faults { "FAULT" } else { "EVENT" }], &rows)
        .trim_end()
        .to_owned();
    if others > 0 {
        text += &format!("\nand {others} more with shorter gaps; --report shows them");
    }
    text
}

/// The first violation of a guarantee, with its calls.
fn proof(finding: &GuaranteeReport) -> Option<String> {
    let violation = finding.proofs.first()?;
    let mut lines = vec![format!("{}: {}", finding.text, violation.text)];
    for call in &violation.calls {
        let sent = call.sent.as_secs_f64();
        let answered = call.answered.as_secs_f64();
        lines.push(format!("  {sent:.3} s  {}: {}", call.daemon, call.request));
        lines.push(format!("  {answered:.3} s    {}", call.answer));
    }
    Some(lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n"))
}
