//! [`Judge`]: counts the checks of each guarantee, and keeps the first violations.

use std::cell::RefCell;
use std::rc::Rc;

use serde::Serialize;

use super::call::SeenCall;

/// With fewer checks, a guarantee is not shown. A run of a minute has several times as many of the rarest.
pub const CHECKS_MIN: u64 = 20;
/// Violations whose calls are kept, for each guarantee.
const PROOFS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    Holders,
    Tokens,
    Keys,
    NoItemLost,
    AckIsFinal,
    GroupOrder,
    EffectsOnce,
    NotApplied,
    Timers,
    OneCluster,
}

impl Guarantee {
    pub const ALL: [Self; 10] = [
        Self::Holders,
        Self::Tokens,
        Self::Keys,
        Self::NoItemLost,
        Self::AckIsFinal,
        Self::GroupOrder,
        Self::EffectsOnce,
        Self::NotApplied,
        Self::Timers,
        Self::OneCluster,
    ];

    pub fn text(self) -> &'static str {
        match self {
            Self::Holders => "No lock or item has too many holders",
            Self::Tokens => "Fencing tokens only grow",
            Self::Keys => "Keys are linearizable",
            Self::NoItemLost => "No acknowledged item is lost",
            Self::AckIsFinal => "No item comes again after its ack",
            Self::GroupOrder => "Groups keep their order",
            Self::EffectsOnce => "Effects happen once",
            Self::NotApplied => "Refused calls have no effect",
            Self::Timers => "Timers are neither early nor much too late",
            Self::OneCluster => "All daemons belong to one cluster",
        }
    }
}

/// From the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Conclusion {
    Held,
    NotShown,
    Violated,
}

#[derive(Clone, Debug, Serialize)]
pub struct Proof {
    pub text: String,
    /// In the order in which they were sent.
    pub calls: Vec<Rc<SeenCall>>,
}

/// All that is known of one guarantee.
#[derive(Clone, Debug, Serialize)]
pub struct GuaranteeReport {
    pub guarantee: Guarantee,
    pub text: &'static str,
    pub verdict: Conclusion,
    pub checks: u64,
    pub violations: u64,
    /// Why it is not shown.
    pub doubt: Option<String>,
    pub proofs: Vec<Proof>,
}

pub struct Judge {
    findings: RefCell<[GuaranteeReport; Guarantee::ALL.len()]>,
    /// Called with the first violation of each guarantee.
    announce: fn(Guarantee, &str),
}

impl Judge {
    pub fn new(announce: fn(Guarantee, &str)) -> Self {
        let finding = |guarantee: Guarantee| GuaranteeReport {
            guarantee,
            text: guarantee.text(),
            verdict: Conclusion::NotShown,
            checks: 0,
            violations: 0,
            doubt: None,
            proofs: Vec::new(),
        };
        Self { findings: RefCell::new(Guarantee::ALL.map(finding)), announce }
    }

    /// Counts a check that has found nothing wrong.
    pub fn pass(&self, guarantee: Guarantee) {
        self.findings.borrow_mut()[guarantee as usize].checks += 1;
    }

    pub fn fail<'a>(
        &self,
        guarantee: Guarantee,
        text: String,
        calls: impl IntoIterator<Item = &'a Rc<SeenCall>>,
    ) {
        let finding = &mut self.findings.borrow_mut()[guarantee as usize];
        finding.checks += 1;
        finding.violations += 1;
        if finding.proofs.is_empty() {
            (self.announce)(guarantee, &text);
        }
        if finding.proofs.len() < PROOFS_MAX {
            let mut calls: Vec<_> = calls.into_iter().cloned().collect();
            calls.sort_by_key(|call| call.sent);
            calls.dedup_by(|one, other| Rc::ptr_eq(one, other));
            finding.proofs.push(Proof { text, calls });
        }
    }

    /// The guarantee is not shown, however many checks it has.
    pub fn doubt(&self, guarantee: Guarantee, why: impl Into<String>) {
        self.findings.borrow_mut()[guarantee as usize].doubt = Some(why.into());
    }

    /// Whether more checks would change no verdict from "not shown" to "held".
    pub fn has_enough_checks(&self) -> bool {
        self.findings.borrow().iter().all(|finding| finding.checks >= CHECKS_MIN || finding.doubt.is_some())
    }

    pub fn findings(&self) -> Vec<GuaranteeReport> {
        let conclude = |mut finding: GuaranteeReport| {
            if finding.violations > 0 {
                (finding.verdict, finding.doubt) = (Conclusion::Violated, None);
            } else if finding.doubt.is_none() && finding.checks < CHECKS_MIN {
                finding.doubt = Some(format!("needs {CHECKS_MIN} checks"));
            } else if finding.doubt.is_none() {
                finding.verdict = Conclusion::Held;
            }
            finding
        };
        self.findings.borrow().iter().cloned().map(conclude).collect()
    }

    /// The guarantees that are violated, and the first text of each.
    #[cfg(test)]
    pub fn violated(&self) -> Vec<(Guarantee, String)> {
        let first =
            |finding: GuaranteeReport| Some((finding.guarantee, finding.proofs.first()?.text.clone()));
        self.findings().into_iter().filter_map(first).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guarantee_holds_only_with_enough_checks_and_no_doubt() {
        let judge = Judge::new(|_, _| {});
        for guarantee in [Guarantee::Holders, Guarantee::Tokens, Guarantee::Keys] {
            (0..CHECKS_MIN).for_each(|_| judge.pass(guarantee));
        }
        judge.doubt(Guarantee::Tokens, "a doubt");
        (0..1_000).for_each(|_| judge.fail(Guarantee::Keys, String::new(), []));
        (1..CHECKS_MIN).for_each(|_| judge.pass(Guarantee::NoItemLost));
        let findings = judge.findings();
        let verdicts: Vec<_> = findings[..4].iter().map(|finding| finding.verdict).collect();
        assert_eq!(
            verdicts,
            [Conclusion::Held, Conclusion::NotShown, Conclusion::Violated, Conclusion::NotShown]
        );
        assert_eq!((findings[2].violations, findings[2].proofs.len()), (1_000, PROOFS_MAX));
    }
}
