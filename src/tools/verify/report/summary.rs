//! [`Report`]: all that a run has found. Its JSON form is the output of `-o json`.

use std::time::Duration;

use serde::Serialize;

use crate::verify::call::{clock_time, length, seconds};
use crate::verify::judge::{Conclusion, GuaranteeReport};
use crate::verify::run::Run;
use crate::verify::timeline::Timeline;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub verdict: Conclusion,
    pub guarantees: Vec<GuaranteeReport>,
    pub problems: Vec<String>,
    pub endpoints: Vec<String>,
    pub prefix: String,
    /// As text, because JavaScript would round it.
    pub seed: String,
    #[serde(rename = "durationSeconds", serialize_with = "seconds")]
    pub duration: Duration,
    pub answered: u64,
    pub failed: u64,
    #[serde(rename = "gapSeconds", serialize_with = "seconds")]
    pub gap: Duration,
    #[serde(flatten)]
    pub timeline: Timeline,
}

impl Report {
    pub fn of(run: &Run, endpoints: Vec<String>, duration: Duration) -> Self {
        let guarantees = run.judge.findings();
        let problems = run.problems.borrow().clone();
        let timeline = run.timeline.borrow().clone();
        let total = run.timeline.borrow().total();
        let at_best = if problems.is_empty() { Conclusion::Held } else { Conclusion::NotShown };
        Self {
            verdict: guarantees.iter().map(|finding| finding.verdict).fold(at_best, Conclusion::max),
            guarantees,
            problems,
            endpoints,
            prefix: run.plan.prefix.clone(),
            seed: run.plan.seed.to_string(),
            duration,
            answered: total.answered,
            failed: total.failed,
            gap: total.gap,
            timeline,
        }
    }

    /// The verdict as a sentence.
    pub fn headline(&self) -> String {
        let all = self.guarantees.len();
        let same = self.guarantees.iter().filter(|finding| finding.verdict == self.verdict).count();
        match self.verdict {
            Conclusion::Held => format!("HELD: all {all} guarantees held."),
            Conclusion::NotShown if same == 0 => {
                "NOT SHOWN: no guarantee was violated, but the run had a problem.".to_owned()
            }
            Conclusion::NotShown => {
                format!("NOT SHOWN: no guarantee was violated, but {same} of {all} could not be shown.")
            }
            Conclusion::Violated => format!("VIOLATED: {same} of {all} guarantees did not hold."),
        }
    }

    /// The calls as a sentence.
    pub fn calls(&self) -> String {
        let calls = self.answered + self.failed;
        let duration = clock_time(self.duration);
        format!(
            "{calls} calls in {duration}, of which {} failed. Longest time without an answer: {}.",
            self.failed,
            length(self.gap)
        )
    }
}

/// The verdict of one guarantee, for people.
pub fn verdict_text(finding: &GuaranteeReport) -> String {
    match (finding.verdict, &finding.doubt) {
        (Conclusion::Held, _) => "held".to_owned(),
        (Conclusion::Violated, _) if finding.violations == 1 => "VIOLATED once".to_owned(),
        (Conclusion::Violated, _) => format!("VIOLATED {} times", finding.violations),
        (Conclusion::NotShown, doubt) => format!("not shown: {}", doubt.as_deref().unwrap_or_default()),
    }
}
