//! Runs `majorityd check`: connects to every server and inspects it without changing anything.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use crate::client::text;
use crate::config::Settings;
use crate::consensus::durability;
use crate::consensus::maintenance::discovery;
use crate::consensus::members::lineage::Fork;
use crate::consensus::members::list_state::{ListAnswer, ListState, cluster_of_quorum, clusters};
use crate::consensus::members::witnesses::{RecoveryDoubt, Witness, Witnesses};
use crate::consensus::members::{MemberList, MemberState, wait_advice};
use crate::node::connector::Connector;
use crate::node::handshake::{ServerRefusal, Welcome};
use crate::node::{DaemonIdentity, KnownCluster, NodeState, SyncPolicy};
use crate::redis::RedisOptions;
use crate::redis::probe::{Probe, probe};
use crate::runtime::system;
use crate::security::access::Rules;
use crate::security::{revocations, tls};
use crate::telemetry::access::Certificate;
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::level::Level;
use crate::types::quorum::ClusterSize;

use super::connector::RedisConnector;
use super::findings::{self, Finding, FindingKind, Severity};
use super::settings::redis_options;

/// The result of a check.
#[derive(Clone, Debug, Default)]
pub struct CheckReport {
    /// One entry per node, in the configured order.
    pub nodes: Vec<NodeCheck>,
    /// Findings for the operator, the most severe first.
    pub findings: Vec<Finding>,
    /// How long a joint restart would stop locks, and how to shorten that.
    pub restart: Option<(String, &'static str)>,
}

/// The state of one node.
#[derive(Clone, Debug)]
pub struct NodeCheck {
    /// Index in the configured list.
    pub index: NodeIndex,
    /// Address without secrets.
    pub address: String,
    /// Result of the handshake, or why a daemon can't use the node.
    pub state: Result<Welcome, String>,
    /// Whether the node is available, or will be once the new cluster is founded.
    pub counts: bool,
    /// State in the member list, in words.
    pub member_state: String,
    /// How many records a join in progress has merged.
    pub merged_records: Option<u64>,
    /// How many records have changes that it is known to lack; `None` unless all nodes answer.
    pub missed_records: Option<u64>,
}

/// Checks every node, and whether a daemon with these settings could run on this machine.
pub async fn check(settings: &Settings) -> CheckReport {
    let runtime = system::runtime();
    let Ok(size) = ClusterSize::new(settings.nodes.addresses.len()) else { return CheckReport::default() };
    let mut identity = DaemonIdentity {
        cluster: settings.cluster.name.as_str().into(),
        nodes: size.nodes(),
        daemon: ProposerId(0),
        known: KnownCluster::default(),
    };
    let mut report = CheckReport::default();
    let connector = RedisConnector::new(settings, Arc::new(|_, _| {}), &runtime);
    let (size, servers): (_, Vec<_>) =
        match discovery::find(&connector, &connector.configured(), &identity).await {
            found @ (Ok(None) | Err(_)) => {
                report.findings.extend(found.err().map(|doubt| of_doubt(&doubt)));
                (size, redis_options(settings).collect())
            }
            Ok(Some((_, list))) => {
                identity.nodes = DaemonIdentity::ANY_SIZE;
                report.findings.extend(list.servers.problem_of(connector.configured()).map(of_outdated));
                let options = |node| connector.options(list.servers.location(node)?);
                (list.size(), list.size().indexes().filter_map(options).collect())
            }
        };
    let probes = size.indexes().zip(&servers).map(|(index, options)| {
        let identity = identity.clone();
        let runtime = runtime.clone();
        async move { (options.address.to_string(), probe(options, &identity, index, &runtime).await) }
    });
    let mut probes = futures::future::join_all(probes).await;
    refuse_duplicates(&mut probes, size);
    refuse_other_clusters(&mut probes, size);
    let mut answered = answered(&probes, size);
    let witnesses = || witnesses(&connector, size, &servers);
    let strangers = match Fork::of(&answered) {
        Some(fork) => fork.resolve(&mut answered, &witnesses().await),
        None => Vec::new(),
    };
    for (_, (_, probe)) in size.indexes().zip(&mut probes).filter(|(node, _)| strangers.contains(node)) {
        probe.state = NodeState::Refused(ServerRefusal::OtherLineage);
    }
    let judgement = ListState::of(&answered, size);
    let doubt = match &judgement {
        ListState::TooFew { list, .. } if answered.len() == size.nodes() => {
            let first = witnesses().await;
            match first.allow_recovery(list) {
                // Nodes that have just restarted still seem to be in use.
                Err(RecoveryDoubt::InUse(_)) => {
                    runtime.clock.sleep_until(runtime.clock.now() + first.in_use_within()).await;
                    witnesses().await.allow_recovery(list).err()
                }
                allowed => allowed.err(),
            }
        }
        _ => None,
    };
    if report.findings.iter().all(|finding| finding.kind != FindingKind::Foreign) {
        report.findings.extend(doubt.map(|doubt| of_doubt(&doubt)).or_else(|| of_cluster(&judgement)));
    }
    if judgement == (ListState::Absent { new_cluster: false }) && answered.len() >= size.quorum() {
        let found = "the usable servers have no member list, so no daemon can serve";
        let advice =
            "start or repair the others; a new cluster needs all of its servers, and they must be empty";
        report.findings.push(Finding::overall(Severity::Error, FindingKind::Quorum, found, advice));
    }
    let memory = size
        .indexes()
        .zip(&probes)
        .filter_map(|(node, (_, probe))| Some((node.0, (probe.survey.memory?, probe.survey.data))));
    report.findings.extend(findings::too_small(&memory.collect()));
    let open = size.indexes().zip(&probes).filter(|(_, (_, probe))| probe.survey.is_open);
    report.findings.extend(findings::open(&open.map(|(node, _)| node).collect::<Vec<_>>()));
    let not_durable = of_durability(size, &probes, &judgement).filter(|_| !settings.nodes.allow_data_loss);
    let restart = of_restart(size, &probes, &judgement, settings).filter(|_| not_durable.is_none());
    report.findings.extend(not_durable);
    report.findings.extend(findings::lossy_recovery(settings));
    if judgement == (ListState::Absent { new_cluster: true }) {
        report.findings.extend(findings::unfounded(settings));
    }
    let reports = if answered.len() == size.nodes() { witnesses().await } else { Witnesses::default() };
    for (node, (address, probe)) in size.indexes().zip(probes) {
        let answer = answered.iter().find(|answer| answer.node == node);
        let (counts, member_state, finding) = member_state(node, answer, &judgement);
        report.findings.extend(finding);
        report.findings.extend(of_probe(node, &address, &probe, settings));
        let state = match probe.state {
            NodeState::Ready(welcome) => Ok(welcome),
            NodeState::Refused(refusal) => Err(refusal.to_string()),
            NodeState::Unreachable(reason) => Err(format!("unreachable: {reason}")),
        };
        report.nodes.push(NodeCheck {
            index: node,
            address,
            state,
            counts,
            member_state,
            merged_records: probe.survey.merged,
            missed_records: reports
                .0
                .iter()
                .filter_map(|it| Some(it.reported.nodes.get(usize::from(node.0))?.notes))
                .max(),
        });
    }
    let versions: BTreeMap<u8, String> = report
        .nodes
        .iter()
        .filter_map(|node| Some((node.index.0, node.state.as_ref().ok()?.version.to_string())))
        .collect();
    report.findings.extend(findings::versions(&versions));
    report.findings.extend(findings::open_files(super::open_files::raise_open_files(), settings));
    report.findings.extend(findings::bootstrap(list_of(&judgement).is_some(), settings));
    report.restart = restart;
    report.findings.extend(of_ttl_max(&judgement, settings));
    report.findings.extend(of_lower_level(&judgement));
    report.findings.extend(of_certificate_files(settings, runtime.clock.wall_unix_ms() / 1_000));
    report.findings.extend(of_access_files(settings));
    // A stable sort: findings of the same severity stay ordered by node.
    report.findings.sort_by_key(|finding| finding.severity);
    report
}

/// Checks only the nodes.
pub async fn check_nodes(settings: &Settings) -> Vec<NodeCheck> {
    check(settings).await.nodes
}

fn of_probe(node: NodeIndex, address: &str, probe: &Probe, settings: &Settings) -> Vec<Finding> {
    let state = match &probe.state {
        NodeState::Ready(_) => None,
        // It has told nothing about itself, or is no Redis server.
        NodeState::Refused(refusal)
            if probe.survey.round_trips.is_empty() && probe.survey.has_file.is_none()
                || matches!(refusal, ServerRefusal::Sentinel | ServerRefusal::LookAlike(_)) =>
        {
            return vec![findings::refused(node, refusal)];
        }
        NodeState::Refused(refusal) => Some(findings::refused(node, refusal)),
        // Without a connection there is no further information.
        NodeState::Unreachable(reason) => return vec![findings::unreachable(node, address, reason)],
    };
    state.into_iter().chain(findings::surveyed(node, &probe.survey, settings)).collect()
}

fn of_certificate_files(settings: &Settings, now_s: u64) -> Vec<Finding> {
    let read = |file: &Option<PathBuf>| text::read_bytes(file.as_ref()?).ok();
    let chain = |file| tls::chain_expiry(&read(file)?);
    let authorities = |file| tls::authorities_expiry(&read(file)?, now_s);
    let expiries = [
        (Certificate::Server, chain(&settings.grpc.tls.cert_file)),
        (Certificate::ClientCa, authorities(&settings.grpc.tls.client_ca_file)),
        (Certificate::NodesClient, chain(&settings.nodes.tls.cert_file)),
        (Certificate::NodesCa, authorities(&settings.nodes.tls.ca_file)),
        (Certificate::TracingCa, authorities(&settings.tracing.ca_file)),
    ];
    let finding = |(certificate, expiry): (Certificate, Option<u64>)| {
        findings::certificate_file(&certificate.to_string(), expiry?.saturating_sub(now_s))
    };
    let own = [
        (&settings.grpc.tls.cert_file, tls::Purpose::Server),
        (&settings.nodes.tls.cert_file, tls::Purpose::Client),
    ];
    let misfits = own.into_iter().filter_map(|(file, purpose)| {
        let found = format!("{} {}", file.as_ref()?.display(), tls::misfit(&read(file)?, purpose, now_s)?);
        let advice = "replace the certificate; if it is not valid yet, check this machine's clock";
        Some(Finding::overall(Severity::Warning, FindingKind::Certificate, found, advice))
    });
    expiries.into_iter().filter_map(finding).chain(misfits).collect()
}

fn of_access_files(settings: &Settings) -> Vec<Finding> {
    let read = |file: &Option<PathBuf>| text::read_bytes(file.as_ref()?).ok();
    let rules = read(&settings.access.file).and_then(|text| Rules::parse(&text::decode(&text).ok()?).ok());
    let tls = &settings.grpc.tls;
    let mut warnings = rules.map(|rules| rules.warnings).unwrap_or_default();
    if let Some(authorities) = read(&tls.client_ca_file) {
        warnings.extend(revocations::warnings(&authorities, read(&tls.client_crl_file).as_deref()));
    }
    let finding = |warning: &String| {
        let (found, advice) = warning.rsplit_once(": ").unwrap_or((warning, ""));
        Finding::overall(Severity::Warning, FindingKind::Configuration, found, advice)
    };
    warnings.iter().map(finding).collect()
}

/// What daemons have reported to the servers.
async fn witnesses(connector: &RedisConnector, size: ClusterSize, servers: &[RedisOptions]) -> Witnesses {
    let read = size.indexes().zip(servers).map(|(node, options)| async move {
        let location = options.address.location();
        Some(Witness::of(node, &location, &connector.inspect(&location).await.ok()?))
    });
    Witnesses(futures::future::join_all(read).await.into_iter().flatten().collect())
}

/// The finding for servers that may not be the cluster's. The message has the form "problem: advice".
fn of_doubt(doubt: &impl ToString) -> Finding {
    let text = doubt.to_string();
    let (found, advice) = text.rsplit_once(": ").unwrap_or((&text, ""));
    Finding::overall(Severity::Error, FindingKind::Foreign, found, advice)
}

fn of_outdated(problem: String) -> Finding {
    let advice = "update it with the addresses that majorityd cluster ls shows";
    Finding::overall(Severity::Warning, FindingKind::Member, format!("nodes.addresses {problem}"), advice)
}

fn list_of(judgement: &ListState) -> Option<&MemberList> {
    match judgement {
        ListState::Committed { list, .. }
        | ListState::Unfinished { list, .. }
        | ListState::TooFew { list, .. } => Some(list),
        ListState::Absent { .. } | ListState::Unreadable(_) | ListState::TooNew(_) | ListState::Mixed(_) => {
            None
        }
    }
}

/// Judges as a daemon does that starts now.
fn of_durability(size: ClusterSize, probes: &[(String, Probe)], judgement: &ListState) -> Option<Finding> {
    let policy = |node| {
        let noted = list_of(judgement).map_or(SyncPolicy::Always, |list| list.noted_policy(node));
        let probe = size.indexes().zip(probes).find(|(other, _)| *other == node);
        probe
            .and_then(|(_, (_, probe))| probe.survey.persistence)
            .map_or(noted, |disk| disk.policy_after(noted))
    };
    findings::not_durable(&durability::too_many_unsynced(size, policy))
}

fn of_restart(
    size: ClusterSize,
    probes: &[(String, Probe)],
    judgement: &ListState,
    settings: &Settings,
) -> Option<(String, &'static str)> {
    let policies: Vec<_> =
        probes.iter().filter_map(|(_, probe)| Some(probe.survey.persistence?.policy)).collect();
    let own = super::forecast::own_ttls(settings);
    let (wait, advice) = wait_advice::forecast(size, &policies, list_of(judgement), own)?;
    let data = probes.iter().map(|(_, probe)| probe.survey.data).max_by_key(|data| data.bytes);
    let merge = data.and_then(|data| super::forecast::merge(data, own.default));
    Some((merge.map_or(wait.clone(), |merge| format!("{wait}; and {merge}")), advice))
}

/// A note, because a warning would change the exit code where daemons differ on purpose.
fn of_ttl_max(judgement: &ListState, settings: &Settings) -> Option<Finding> {
    let (found, advice) = list_of(judgement)?.ttl_max_advice(settings.locks.ttl_max)?;
    Some(Finding::overall(Severity::Note, FindingKind::Configuration, found, advice))
}

fn of_lower_level(judgement: &ListState) -> Option<Finding> {
    let level = Some(list_of(judgement)?.level.number).filter(|level| *level < Level::LATEST)?;
    let found =
        format!("the cluster has level {level}, and this version raises it to {} for good", Level::LATEST);
    let advice =
        "first stop all daemons before version 1.2, or upgrade them to 1.2.0 (docs/reference/old-data.md)";
    Some(Finding::overall(Severity::Note, FindingKind::Version, found, advice))
}

/// The finding about the cluster as a whole.
fn of_cluster(judgement: &ListState) -> Option<Finding> {
    match judgement {
        ListState::TooFew { .. } => Some(Finding::overall(
            Severity::Error,
            FindingKind::Quorum,
            "fewer than a quorum of the servers still have their data, so the cluster is down",
            "start the missing servers; when all of them answer, a daemon recovers the cluster, or majorityd status \
             says why it waits for you (docs/guides/operations.md, After a power cut)",
        )),
        ListState::Unreadable(error) => Some(Finding::overall(
            Severity::Error,
            FindingKind::Member,
            format!("the member list can't be read: {error}"),
            "run this command with the same version of majorityd as the daemons",
        )),
        ListState::TooNew(level) => Some(Finding::overall(
            Severity::Error,
            FindingKind::Version,
            format!("this version is too old for the cluster, whose level is {}", level.number),
            format!("use version {} or later, here and for all daemons", level.since),
        )),
        ListState::Mixed(clusters) => {
            let ids = clusters.iter().map(|(node, id)| format!("node {node} to {id}")).collect::<Vec<_>>();
            Some(Finding::overall(
                Severity::Error,
                FindingKind::Foreign,
                format!("the servers belong to different clusters: {}", ids.join(", ")),
                "correct nodes.addresses; or, if a server's data may be deleted, run FLUSHDB on it",
            ))
        }
        ListState::Committed { list, wait, .. } if !wait.is_zero() && list.founding_wait().is_some() => {
            Some(Finding::overall(
                Severity::Note,
                FindingKind::Bootstrap,
                "the cluster is new and grants no locks yet, in case clients still have leases from before",
                "if the servers are new, run majorityd cluster bootstrap",
            ))
        }
        ListState::Absent { .. } | ListState::Committed { .. } | ListState::Unfinished { .. } => None,
    }
}

/// If two addresses lead to the same server, refuses the second one.
fn refuse_duplicates(probes: &mut [(String, Probe)], size: ClusterSize) {
    let run_of = |probe: &Probe| match &probe.state {
        NodeState::Ready(welcome) => Some(welcome.run_id().to_owned()),
        NodeState::Unreachable(_) | NodeState::Refused(_) => None,
    };
    for later in 1..probes.len() {
        let Some(run_id) = run_of(&probes[later].1) else { continue };
        if let Some((other, _)) = size
            .indexes()
            .zip(&probes[..later])
            .find(|(_, (_, probe))| run_of(probe).as_ref() == Some(&run_id))
        {
            let refusal = ServerRefusal::Duplicate { other: other.0, run_id };
            probes[later].1.state = NodeState::Refused(refusal);
        }
    }
}

/// Refuses servers that belong to another cluster than the quorum, as a daemon would.
fn refuse_other_clusters(probes: &mut [(String, Probe)], size: ClusterSize) {
    let clusters = clusters(&answered(probes, size));
    let Some(ours) = cluster_of_quorum(&clusters, size) else { return };
    for (node, found) in clusters.into_iter().filter(|(_, id)| *id != ours) {
        let position = size.indexes().take_while(|other| *other < node).count();
        probes[position].1.state = NodeState::Refused(ServerRefusal::OtherCluster { found, ours });
    }
}

fn answered(probes: &[(String, Probe)], size: ClusterSize) -> Vec<ListAnswer> {
    let answer = |(node, (_, probe)): (NodeIndex, &(String, Probe))| match &probe.state {
        NodeState::Ready(welcome) => {
            Some(ListAnswer { node, incarnation: welcome.incarnation, record: probe.members.clone() })
        }
        NodeState::Unreachable(_) | NodeState::Refused(_) => None,
    };
    size.indexes().zip(probes).filter_map(answer).collect()
}

/// Returns whether the node is available, its state in the member list, and a finding if the
/// operator has to act.
fn member_state(
    node: NodeIndex,
    answer: Option<&ListAnswer>,
    judgement: &ListState,
) -> (bool, String, Option<Finding>) {
    let warning = |found: &str, advice: &str| {
        Some(Finding::of(node, Severity::Warning, FindingKind::Member, found, advice))
    };
    let wait =
        "wait, and do not restart other servers meanwhile; majorityd status --watch shows the progress";
    let run = "start a daemon, which copies the data back; do not restart other servers meanwhile";
    let of_list = |list: &MemberList| {
        let Some(entry) = list.entry(node) else { return (false, "not listed", None) };
        let counts = answer.is_some_and(|answer| list.counts(node, answer.incarnation));
        match (entry.state, answer.is_some()) {
            (MemberState::Member, true) if counts => (true, "member", None),
            (MemberState::Member, true) => {
                let found = "it lost its data (restarted, replaced or flushed) and is not available until a daemon has copied the \
                             data back";
                (false, "member without its data", warning(found, run))
            }
            (MemberState::Member, false) => (false, "member, silent", None),
            (MemberState::Joining, _) => {
                let found =
                    "it lost its data, which is being copied back; then the node will be available again";
                (false, "joining", warning(found, wait))
            }
            (MemberState::Out, true) => {
                let found = "it was unusable for a while, so it was put out; it is not available until a daemon has copied \
                             the latest data to it";
                (false, "out", warning(found, run))
            }
            (MemberState::Out, false) => (false, "out", None),
        }
    };
    let (counts, state, finding) = match judgement {
        ListState::Committed { list, .. }
        | ListState::Unfinished { list, .. }
        | ListState::TooFew { list, .. } => of_list(list),
        ListState::Absent { new_cluster: true } => (answer.is_some(), "new cluster, not founded yet", None),
        // A founding needs all servers, and the missing ones may have a cluster's data.
        ListState::Absent { new_cluster: false } => (false, "no member list", None),
        ListState::Unreadable(error) => return (false, format!("list unreadable: {error}"), None),
        ListState::TooNew(_) => return (false, "of a cluster of a later version".to_owned(), None),
        ListState::Mixed(_) => (false, "of one of several clusters", None),
    };
    (counts, state.to_owned(), finding)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::consensus::members::{LeaseLimits, Member, RecoveryLoss};
    use crate::node::operation::Record;
    use crate::types::ids::{ClusterId, Incarnation};
    use crate::types::token::{Ballot, Token};
    use std::num::NonZeroU64;

    #[test]
    fn answering_node_that_is_unavailable_has_a_finding() {
        let entry = |state, incarnation| Member { state, incarnation: Incarnation(incarnation) };
        let list = MemberList {
            id: ClusterId(NonZeroU64::MIN),
            entries: vec![
                entry(MemberState::Member, 1),
                entry(MemberState::Member, 2),
                entry(MemberState::Out, 3),
            ],
            founding: false,
            ttl_max_ms: 1_000,
            leases: LeaseLimits::default(),
            recovery: None,
            wait_ms: None,
            loss: RecoveryLoss::None,
            before: Vec::new(),
            level: Default::default(),
            servers: Default::default(),
            absences: Vec::new(),
            weak_disks: Vec::new(),
        };
        let ballot = Ballot { token: Token::new(5).unwrap(), proposer: ProposerId(1) };
        let record = Record {
            promise: ballot,
            ballot,
            value: list.encode().into(),
            vid: ballot,
            recent: Vec::new(),
            ages: Vec::new(),
            measure: Default::default(),
            copied: false,
            listed: false,
            guard: Duration::ZERO,
            place: None,
        };
        for state in [MemberState::Member, MemberState::Joining, MemberState::Out] {
            let mut list = list.clone();
            list.entries[2].state = state;
            let judgement = ListState::Committed {
                record: record.clone(),
                list,
                behind: Vec::new(),
                wait: Duration::ZERO,
            };
            for incarnation in [None, Some(2), Some(3)] {
                let node = NodeIndex(2);
                let answer = ListAnswer {
                    node,
                    incarnation: incarnation.map(Incarnation),
                    record: Some(record.clone()),
                };
                let (counts, words, finding) = member_state(node, Some(&answer), &judgement);
                assert_eq!(counts, finding.is_none(), "{words} with {incarnation:?}: {finding:?}");
                assert_eq!(counts, state == MemberState::Member && incarnation == Some(3));
            }
        }
    }
}
