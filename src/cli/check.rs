//! `majorityd check`: checks the configuration and the Redis servers, and reports what could cause
//! trouble later.

use clap::Args;
use clap::builder::PossibleValuesParser;
use majorityd_command::exit_code::EXIT_OK;
use majorityd_command::output::{Output, print_json, print_line, table};
use serde::Serialize;

use super::config_flags::ConfigFlags;
use crate::config::validate::NodesFrom;
use crate::config::{Problems, Settings};
use crate::server::check::{self, NodeCheck};
use crate::server::findings::{Finding, FindingKind, Severity};

/// Exit code: there are errors or warnings, but a quorum of nodes is available.
const EXIT_FINDINGS: u8 = 1;
/// Exit code: no quorum of nodes is available, or the configuration is invalid.
const EXIT_NO_QUORUM: u8 = 2;

/// The command line of `majorityd check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd check --config /etc/majorityd.toml
  majorityd check --accept persistence

An error means that something does not work or that data can be lost. A warning means that it works now but may fail later.
Notes are for information and do not change the exit code. docs/reference/check.md lists all kinds.

Exit codes:
  0   no errors, and no warnings except accepted ones
  1   errors or warnings, but a quorum of nodes is available
  2   no quorum of nodes is available, or the configuration is invalid
  64  invalid command line")]
pub struct CheckArgs {
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    pub output: Output,

    /// Accept warnings of this kind, such as persistence: they are printed but do not change the
    /// exit code
    #[arg(long, value_name = "KIND", value_parser = PossibleValuesParser::new(FindingKind::ALL.map(FindingKind::as_str)), hide_possible_values = true)]
    pub accept: Vec<String>,

    /// The daemon's settings.
    #[command(flatten)]
    pub config: ConfigFlags,
}

/// The result, in the shape of its JSON. Scripts rely on the field names: add fields, never rename
/// them.
#[derive(Serialize)]
struct Report {
    problems: Vec<String>,
    nodes: Vec<NodeLine>,
    findings: Vec<JudgedFinding>,
    usable: usize,
    quorum: usize,
    verdict: &'static str,
    /// How long a joint restart would stop locks, and how to shorten that. It does not affect the exit code.
    restart: Option<String>,
}

/// A finding, and whether the command line accepts it.
#[derive(Serialize)]
struct JudgedFinding {
    #[serde(flatten)]
    finding: Finding,
    accepted: bool,
}

#[derive(Serialize)]
struct NodeLine {
    index: u8,
    address: String,
    usable: bool,
    counts: bool,
    version: Option<String>,
    run_id: Option<String>,
    has_memory: bool,
    member_state: String,
    merged_records: Option<u64>,
    missed_records: Option<u64>,
    refusal: Option<String>,
}

impl CheckArgs {
    /// Checks and prints the report. Returns the exit code.
    pub async fn run(self) -> u8 {
        let (report, code) = match self.config.load(NodesFrom::Addresses) {
            Ok(settings) => {
                let mut report = check::check(&settings).await;
                report.findings.extend(closed_console(&settings));
                judge(report, &self.accept)
            }
            Err(problems) => refuse(&problems),
        };
        match self.output {
            Output::Text => print_line(&render(&report)),
            Output::Json => print_json(&report),
        }
        code
    }
}

/// A note, because such a port is right for probes and for Prometheus.
fn closed_console(settings: &Settings) -> Option<Finding> {
    let Settings { http, access, .. } = settings;
    let listen = http.listen.filter(|listen| !listen.ip().is_loopback())?;
    let found =
        format!("other machines get only probes and metrics from {listen} (http.listen), and no console");
    let advice =
        "if they need it, set access.file and sign in with a token, or set access.allow_anyone = true";
    let is_closed = access.file.is_none() && !access.allow_anyone;
    is_closed.then(|| Finding::overall(Severity::Note, FindingKind::Configuration, found, advice))
}

fn refuse(problems: &Problems) -> (Report, u8) {
    let problems: Vec<String> = problems.0.iter().map(ToString::to_string).collect();
    let advice = "fix the setting; deploy/majorityd.toml explains each one";
    let finding = |problem: &String| {
        Finding::overall(Severity::Error, FindingKind::Configuration, problem.as_str(), advice)
    };
    let findings =
        problems.iter().map(finding).map(|finding| JudgedFinding { finding, accepted: false }).collect();
    let verdict = "invalid configuration";
    (
        Report { problems, nodes: Vec::new(), findings, usable: 0, quorum: 0, verdict, restart: None },
        EXIT_NO_QUORUM,
    )
}

fn judge(report: check::CheckReport, accept: &[String]) -> (Report, u8) {
    let nodes: Vec<NodeLine> = report.nodes.into_iter().map(line).collect();
    let is_accepted = |finding: &Finding| {
        finding.severity == Severity::Warning && accept.iter().any(|kind| kind == finding.kind.as_str())
    };
    let findings: Vec<JudgedFinding> = report
        .findings
        .into_iter()
        .map(|finding| JudgedFinding { accepted: is_accepted(&finding), finding })
        .collect();
    let usable = nodes.iter().filter(|node| node.usable).count();
    let quorum = nodes.len() / 2 + 1;
    let is_problem = |judged: &JudgedFinding| judged.finding.severity < Severity::Note && !judged.accepted;
    let clean = nodes.iter().all(|node| node.usable) && !findings.iter().any(is_problem);
    let available = nodes.iter().filter(|node| node.counts).count();
    let (verdict, code) = match (clean, available >= quorum) {
        (true, _) => ("OK", EXIT_OK),
        (false, true) => ("PROBLEMS FOUND, but a quorum of nodes is available", EXIT_FINDINGS),
        (false, false) => ("DOWN, no quorum of nodes is available", EXIT_NO_QUORUM),
    };
    let restart = report.restart.map(|(forecast, advice)| format!("{forecast}\n    {advice}"));
    (Report { problems: Vec::new(), nodes, findings, usable, quorum, verdict, restart }, code)
}

fn line(report: NodeCheck) -> NodeLine {
    let (welcome, refusal) = match report.state {
        Ok(welcome) => (Some(welcome), None),
        Err(reason) => (None, Some(reason)),
    };
    NodeLine {
        index: report.index.0,
        address: report.address,
        usable: welcome.is_some(),
        counts: welcome.is_some() && report.counts,
        version: welcome.as_ref().map(|welcome| welcome.version.to_string()),
        run_id: welcome.as_ref().map(|welcome| welcome.run_id().to_owned()),
        has_memory: welcome.is_some_and(|welcome| welcome.incarnation.is_some()),
        member_state: report.member_state,
        merged_records: report.merged_records,
        missed_records: report.missed_records,
        refusal,
    }
}

fn render(report: &Report) -> String {
    let mut lines = Vec::new();
    if !report.nodes.is_empty() {
        let rows: Vec<Vec<String>> = report.nodes.iter().map(row).collect();
        lines.push(table(&["NODE", "ADDRESS", "USABLE", "VERSION", "INTACT", "MEMBER"], &rows));
    }
    lines.extend(report.findings.iter().map(finding_text));
    lines.extend(report.restart.clone());
    let Report { usable, quorum, verdict, nodes, .. } = report;
    if nodes.is_empty() {
        lines.insert(0, format!("{verdict}:"));
    } else {
        lines.push(format!("{verdict}: {usable} of {} nodes usable, {quorum} needed", nodes.len()));
    }
    lines.join("\n")
}

/// Two lines: the problem, and what to do about it.
fn finding_text(judged: &JudgedFinding) -> String {
    let Finding { severity, kind, node, found, advice } = &judged.finding;
    let severity = if judged.accepted { "accepted" } else { severity.as_str() };
    let node = node.map(|node| format!("node {node}: ")).unwrap_or_default();
    format!("{severity} ({}): {node}{found}\n    {advice}", kind.as_str())
}

fn row(node: &NodeLine) -> Vec<String> {
    let yes_no = |yes: bool| if yes { "yes" } else { "no" }.to_owned();
    vec![
        node.index.to_string(),
        node.address.clone(),
        yes_no(node.usable),
        node.version.clone().unwrap_or_else(|| "-".into()),
        if node.usable { yes_no(node.has_memory) } else { "-".into() },
        node.member_state.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::handshake::Welcome;
    use crate::types::ids::{Incarnation, NodeIndex};

    fn node(index: u8, usable: bool) -> NodeCheck {
        let welcome = Welcome {
            version: "7.2.4".into(),
            run: "r".into(),
            incarnation: Some(Incarnation(1)),
            cluster: None,
        };
        NodeCheck {
            merged_records: None,
            missed_records: None,
            index: NodeIndex(index),
            address: format!("redis://n{index}:6379"),
            state: if usable { Ok(welcome) } else { Err("connection refused".into()) },
            counts: usable,
            member_state: "member".into(),
        }
    }

    fn found(severity: Severity, kind: FindingKind) -> Finding {
        Finding::of(NodeIndex(1), severity, kind, "it is odd", "mend it")
    }

    fn report(usable: [bool; 3], findings: &[Finding]) -> check::CheckReport {
        let nodes = (0..).zip(usable).map(|(index, usable)| node(index, usable)).collect();
        check::CheckReport { nodes, findings: findings.to_vec(), restart: None }
    }

    #[test]
    fn console_that_refuses_other_machines_is_noted() {
        let mut settings = Settings::default();
        assert!(closed_console(&settings).is_none());
        settings.http.listen = "0.0.0.0:7481".parse().ok();
        assert!(closed_console(&settings).is_some_and(|note| note.advice.contains("access.allow_anyone")));
        settings.access.allow_anyone = true;
        assert!(closed_console(&settings).is_none());
    }

    #[test]
    fn exit_code_follows_severity() {
        let note = found(Severity::Note, FindingKind::Replicas);
        let warning = found(Severity::Warning, FindingKind::Persistence);
        let error = found(Severity::Error, FindingKind::Memory);
        let all = [true; 3];
        for (usable, findings, accept, code) in [
            (all, vec![], "", 0),
            (all, vec![note.clone()], "", 0),
            (all, vec![note, warning.clone()], "", 1),
            (all, vec![warning.clone()], "persistence", 0),
            (all, vec![warning], "latency", 1),
            (all, vec![error.clone()], "memory", 1),
            ([true, true, false], vec![], "", 1),
            ([true, false, false], vec![], "", 2),
            ([false; 3], vec![error], "", 2),
        ] {
            let (judged, given) = judge(report(usable, &findings), &[accept.to_owned()]);
            assert_eq!(given, code, "{usable:?} {findings:?}: {}", judged.verdict);
        }
    }

    #[test]
    fn text_output_has_all_nodes_and_findings() {
        let findings =
            [found(Severity::Error, FindingKind::Memory), found(Severity::Warning, FindingKind::ClockOffset)];
        let (judged, _) = judge(report([true, false, true], &findings), &["clock".to_owned()]);
        let text = render(&judged);
        for expected in [
            "redis://n1:6379",
            "7.2.4",
            "error (memory): node 1: it is odd\n    mend it",
            "accepted (clock): node 1: it is odd",
            "2 of 3 nodes usable",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
    }

    #[test]
    fn json_output_has_all_fields_of_a_finding() {
        let findings = [found(Severity::Warning, FindingKind::OpenFiles)];
        let (judged, _) = judge(report([true; 3], &findings), &[]);
        let json = serde_json::to_value(&judged).unwrap();
        let expected = serde_json::json!({
            "severity": "warning", "kind": "open_files", "node": 1, "found": "it is odd", "advice": "mend it", "accepted": false
        });
        assert_eq!(json["findings"][0], expected);
    }
}
