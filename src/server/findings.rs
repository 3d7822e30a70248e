//! The findings of `majorityd check`: severity, kind, node, what was found and what to do. Pure.
//! `docs/reference/check.md` lists all kinds; a test compares.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::config::{FoundingPolicy, RecoveryPolicy, Settings};
use crate::consensus::durability;
use crate::node::data_size::DataSize;
use crate::node::handshake::ServerRefusal;
use crate::node::storage::MemoryUse;
use crate::redis::survey::{Survey, Unsaved};
use crate::types::duration::duration_as_text;
use crate::types::ids::NodeIndex;
use crate::types::limits::OPEN_FILES_SPARE;

/// A clock offset above this is reported, in milliseconds.
const CLOCK_OFFSET_MS: i64 = 1_000;
/// Memory use that causes a warning or an error, in percent.
const MEMORY_WARNING: u64 = 80;
const MEMORY_ERROR: u64 = 95;
/// The median round trip may take at most 1/10 of `nodes.call_timeout`; otherwise calls time out
/// under load.
const MEDIAN_PART: u32 = 10;
/// The slowest round trip may take at most 1/2 of `nodes.call_timeout`.
const WORST_PART: u32 = 2;

/// A certificate that expires within this time should be renewed.
const CERTIFICATE_DAYS: i64 = 14;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work, or data would be lost.
    Error,
    /// It works now but may fail later.
    Warning,
    /// For information.
    Note,
}

impl Severity {
    /// The name, as in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }
}

/// The subject of a finding. Scripts use the names, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// The settings are invalid.
    Configuration,
    /// The server does not answer.
    Unreachable,
    /// The server is too old, or the servers have different versions.
    Version,
    /// The server is not an independent master.
    Role,
    /// The server may evict keys.
    Eviction,
    /// Two addresses lead to the same server.
    Duplicate,
    /// The server belongs to another cluster, or to another position in the list.
    Foreign,
    /// The server has data of an earlier format.
    Format,
    /// The user lacks permissions that a daemon needs.
    Permissions,
    /// The server hides information that a daemon needs.
    Hidden,
    /// The server's data would not survive a restart.
    Persistence,
    /// The server is nearly out of memory.
    Memory,
    /// Other programs use the same database.
    Shared,
    /// The server has replicas.
    Replicas,
    /// A certificate expires soon.
    Certificate,
    /// The server's clock is wrong.
    #[serde(rename = "clock")]
    ClockOffset,
    /// The server answers slowly.
    Latency,
    /// The node is not an available member of the cluster.
    Member,
    /// Too few nodes are available.
    Quorum,
    /// The limit of open files is too low.
    OpenFiles,
    /// The cluster is new and waits before it grants locks, or `cluster.bootstrap` is set although the
    /// cluster exists.
    Bootstrap,
}

impl FindingKind {
    /// All kinds, in the order of `docs/reference/check.md`.
    pub const ALL: [FindingKind; 21] = [
        FindingKind::Configuration,
        FindingKind::Unreachable,
        FindingKind::Version,
        FindingKind::Role,
        FindingKind::Eviction,
        FindingKind::Duplicate,
        FindingKind::Foreign,
        FindingKind::Format,
        FindingKind::Permissions,
        FindingKind::Hidden,
        FindingKind::Quorum,
        FindingKind::Member,
        FindingKind::Persistence,
        FindingKind::Memory,
        FindingKind::Shared,
        FindingKind::Replicas,
        FindingKind::Certificate,
        FindingKind::ClockOffset,
        FindingKind::Latency,
        FindingKind::OpenFiles,
        FindingKind::Bootstrap,
    ];

    /// The name, as in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            FindingKind::Configuration => "configuration",
            FindingKind::Unreachable => "unreachable",
            FindingKind::Version => "version",
            FindingKind::Role => "role",
            FindingKind::Eviction => "eviction",
            FindingKind::Duplicate => "duplicate",
            FindingKind::Foreign => "foreign",
            FindingKind::Format => "format",
            FindingKind::Permissions => "permissions",
            FindingKind::Hidden => "hidden",
            FindingKind::Persistence => "persistence",
            FindingKind::Memory => "memory",
            FindingKind::Shared => "shared",
            FindingKind::Replicas => "replicas",
            FindingKind::Certificate => "certificate",
            FindingKind::ClockOffset => "clock",
            FindingKind::Latency => "latency",
            FindingKind::Member => "member",
            FindingKind::Quorum => "quorum",
            FindingKind::OpenFiles => "open_files",
            FindingKind::Bootstrap => "bootstrap",
        }
    }
}

/// One result of `majorityd check` for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity of a finding.
    pub severity: Severity,
    /// The subject.
    pub kind: FindingKind,
    /// Index of the node; `None` if it concerns none or several.
    pub node: Option<u8>,
    /// The problem, with the values found.
    pub found: String,
    /// What to do.
    pub advice: String,
}

impl Finding {
    /// Creates a finding about the cluster, this machine or the settings.
    pub fn overall(
        severity: Severity,
        kind: FindingKind,
        found: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self { severity, kind, node: None, found: found.into(), advice: advice.into() }
    }

    /// Creates a finding about one node.
    pub fn of(
        node: NodeIndex,
        severity: Severity,
        kind: FindingKind,
        found: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self { node: Some(node.0), ..Self::overall(severity, kind, found, advice) }
    }
}

/// The finding for a server that a daemon would refuse.
pub(super) fn refused(node: NodeIndex, refusal: &ServerRefusal) -> Finding {
    let kind = match refusal {
        ServerRefusal::TooOld { .. } | ServerRefusal::LookAlike(_) => FindingKind::Version,
        ServerRefusal::NotMaster { .. }
        | ServerRefusal::ClusterMode
        | ServerRefusal::Sentinel
        | ServerRefusal::Proxy => FindingKind::Role,
        ServerRefusal::Evicts { .. } => FindingKind::Eviction,
        ServerRefusal::Hidden { .. } => FindingKind::Hidden,
        ServerRefusal::Duplicate { .. } => FindingKind::Duplicate,
        ServerRefusal::Mismatch { .. }
        | ServerRefusal::OtherCluster { .. }
        | ServerRefusal::OtherLineage
        | ServerRefusal::PlaceTaken { .. }
        | ServerRefusal::WrongPlace { .. } => FindingKind::Foreign,
        ServerRefusal::EarlierFormat { .. } | ServerRefusal::HalfMigrated => FindingKind::Format,
        ServerRefusal::RestrictedScripts | ServerRefusal::Lacks(_) => FindingKind::Hidden,
        ServerRefusal::NoDatabase(_) => FindingKind::Configuration,
        ServerRefusal::Denied { command, message } if !is_about_permissions(command, message) => {
            FindingKind::Hidden
        }
        ServerRefusal::ProtectedMode | ServerRefusal::Denied { .. } => FindingKind::Permissions,
    };
    let text = refusal.to_string();
    let (found, advice) = match refusal {
        ServerRefusal::Denied { command: "AUTH", .. } => {
            (text.as_str(), "correct nodes.username and nodes.password (or password_file)")
        }
        ServerRefusal::Denied { .. } if kind == FindingKind::Hidden => {
            (text.as_str(), "a daemon needs this command; the server's documentation may explain its answer")
        }
        ServerRefusal::Denied { .. } => {
            (text.as_str(), "grant it to this user on this server with ACL SETUSER")
        }
        // Messages of refusals have the form "problem: advice".
        _ => text.rsplit_once(": ").unwrap_or((text.as_str(), "")),
    };
    Finding::of(node, Severity::Error, kind, found, advice)
}

fn is_about_permissions(command: &str, message: &str) -> bool {
    command == "AUTH"
        || ["NOPERM", "ACL", "permission", "can't access", "can't run"].iter().any(|it| message.contains(it))
}

/// The finding for a server that does not answer.
pub(super) fn unreachable(node: NodeIndex, address: &str, reason: &str) -> Finding {
    let found = format!("{address} can't be reached: {reason}");
    let advice =
        "start the server, or check its address in nodes.addresses, its TLS settings and the network";
    Finding::of(node, Severity::Error, FindingKind::Unreachable, found, advice)
}

/// Findings from the server's own information.
pub(super) fn surveyed(node: NodeIndex, survey: &Survey, settings: &Settings) -> Vec<Finding> {
    [
        permissions(node, survey),
        leftover(node, survey),
        unsaved(node, survey).or_else(|| refuses_writes(node, survey)),
        hints(node, survey),
        shared(node, survey),
        persistence(node, survey, settings),
        loading(node, survey),
        memory(node, survey),
        replicas(node, survey),
        certificate(node, survey),
        clock(node, survey),
        latency(node, survey, settings.nodes.call_timeout),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn permissions(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    if survey.trial.denied.is_empty() {
        return None;
    }
    let found = format!("this user has no permission for {}", survey.trial.denied.join("; "));
    let advice = "use ACL SETUSER to allow these commands, the keys {majorityd}:* (~{majorityd}:*) and the channels majorityd:* \
                  (&majorityd:*)";
    Some(Finding::of(node, Severity::Error, FindingKind::Permissions, found, advice))
}

fn leftover(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let found = format!(
        "it also has data of format {}, which an earlier version wrote and no daemon uses",
        survey.leftover?
    );
    let advice = "majorityd cluster migrate --keep earlier brings it back and deletes the present cluster; --keep present deletes the \
                  earlier data (docs/reference/old-data.md)";
    Some(Finding::of(node, Severity::Warning, FindingKind::Format, found, advice))
}

fn unsaved(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let found = match survey.unsaved? {
        Unsaved::Snapshot => "its last snapshot failed, so it refuses all writes (MISCONF)",
        Unsaved::AppendOnlyFile => "it can't write its append-only file, so it refuses all writes (MISCONF)",
    };
    let advice = match survey.unsaved? {
        Unsaved::Snapshot => {
            "check the server's log, and free or repair its disk. Then run BGSAVE: when it succeeds, writes work again"
        }
        Unsaved::AppendOnlyFile => {
            "check the server's log, and free or repair its disk. If it still refuses writes, run BGREWRITEAOF, or on Redis 7 \
             CONFIG SET appendonly no and then yes"
        }
    };
    Some(Finding::of(node, Severity::Error, FindingKind::Persistence, found, advice))
}

fn refuses_writes(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let answer = survey.trial.write_refusal.as_ref()?;
    let (kind, advice) = if answer.starts_with("NOREPLICAS") {
        (FindingKind::Replicas, "set its min-replicas-to-write to 0, because majorityd needs no replicas")
    } else {
        (FindingKind::Hidden, "a daemon needs to write; the server's documentation may explain its answer")
    };
    Some(Finding::of(node, Severity::Error, kind, format!("it refuses writes (UNLINK): {answer}"), advice))
}

fn hints(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let found = "it does not know the commands of Pub/Sub, so waiters and watches hear of changes later";
    let advice = "allow SUBSCRIBE, PUBLISH and PUBSUB, if you can";
    survey.trial.lacks_hints.then(|| Finding::of(node, Severity::Note, FindingKind::Hidden, found, advice))
}

fn shared(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let found = "other programs have keys in the same database. Joins, exports and anti-entropy have to scan them, and \
                 their FLUSHDB would empty this node";
    let advice = "give a new cluster a database of its own, as in redis://HOST:6379/1. Don't change the addresses of a \
                  running one: move it with majorityd cluster replace (docs/reference/servers.md)";
    survey.is_shared.then(|| Finding::of(node, Severity::Note, FindingKind::Shared, found, advice))
}

/// A restarted node always gets its data back from the others. Its own disk matters only when fewer
/// than a quorum are left to copy from.
fn persistence(node: NodeIndex, survey: &Survey, settings: &Settings) -> Option<Finding> {
    let warning = |found: String, advice: &str| {
        Some(Finding::of(node, Severity::Warning, FindingKind::Persistence, found, advice))
    };
    let append = "run CONFIG SET appendonly yes appendfsync always, and set both in the configuration file, unless you can afford to lose all data";
    let ask =
        "turn on its append-only file (AOF) if the provider offers that, unless you can afford to lose data";
    match (survey.has_file, survey.save.as_deref()) {
        (None, _) | (Some(true), None) => {
            let found = "it hides CONFIG, so it is unknown how often it syncs an append-only file (AOF) to disk";
            let advice = "allow CONFIG GET, and choose an fsync for every write. Until then, daemons count the server as one that does not sync";
            Some(Finding::of(node, Severity::Note, FindingKind::Persistence, found, advice))
        }
        (Some(true), _) if survey.appendfsync.as_deref() == Some("no") => warning(
            "appendfsync is no: if a quorum loses power at the same time, the writes of about the last 30 seconds are lost"
                .to_owned(),
            "run CONFIG SET appendfsync always, and set it in the configuration file",
        ),
        (Some(true), _) if survey.skips_syncs => warning(
            "no-appendfsync-on-rewrite is yes, so it syncs nothing during a snapshot or a rewrite: if a quorum loses power then, \
             acknowledged writes are lost, whatever appendfsync says"
                .to_owned(),
            "run CONFIG SET no-appendfsync-on-rewrite no, and set it in the configuration file",
        ),
        (Some(true), _) if survey.answers_before_sync && survey.appendfsync.as_deref() == Some("always") => warning(
            "with io-threads above 1, Redis 8, Valkey 9.1 and later versions may answer a write before they sync it: if a quorum \
             loses power at the same time, the last writes are lost in spite of appendfsync always"
                .to_owned(),
            "set io-threads 1 in the configuration file, and restart the server",
        ),
        (Some(true), _) if survey.appendfsync.as_deref() == Some("everysec") && !settings.nodes.allow_data_loss => warning(
            "appendfsync is everysec: if a quorum loses power at the same time, the writes of about the last second are lost".to_owned(),
            "run CONFIG SET appendfsync always, and set it in the configuration file",
        ),
        (Some(true), _) => None,
        (Some(false), None) => warning(
            "it has no append-only file (AOF), and hides CONFIG: if a quorum restarts at the same time, all changes since its last \
             snapshot are lost, if it makes any"
                .to_owned(),
            ask,
        ),
        (Some(false), Some("")) => warning(
            "it keeps nothing on disk (appendonly no, no snapshots): if a quorum restarts at the same time, all locks, items and keys \
             are lost"
                .to_owned(),
            append,
        ),
        (Some(false), Some(save)) => warning(
            format!(
                "it only saves snapshots (appendonly no, save {save:?}): if a quorum restarts at the same time, all changes since the \
                 last snapshot are lost"
            ),
            append,
        ),
    }
}

fn loading(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let found = match (survey.cannot_load_file, survey.skipped_commands) {
        (true, _) => "its default user may not write majorityd's keys, as with `user default off`. Redis 7 and Valkey then \
                      skip those writes when they load the append-only file: if a quorum restarts, data is lost"
            .to_owned(),
        (false, 0) => return None,
        (false, count) => format!(
            "it has skipped {count} command(s) from its append-only file or a master (unexpected_error_replies); its log \
             says why. The usual cause is `user default off`"
        ),
    };
    let advice = "give the default user all permissions, also if it is off: user default off ~* &* +@all";
    Some(Finding::of(node, Severity::Warning, FindingKind::Persistence, found, advice))
}

fn memory(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let MemoryUse { used, max, can_evict } = survey.memory?;
    let (max, of) = match max {
        Some(max) => (max, "of maxmemory"),
        None => (
            survey.memory_of_machine.filter(|machine| *machine > 0)?,
            "of its machine's memory; maxmemory is 0",
        ),
    };
    let percent = used.saturating_mul(100) / max;
    let severity = match percent {
        MEMORY_ERROR.. => Severity::Error,
        MEMORY_WARNING.. => Severity::Warning,
        _ => return None,
    };
    if can_evict && survey.memory?.max.is_some() {
        let found = format!(
            "it uses {} of {} ({percent} % {of}), and makes room by evicting other programs' keys that have a TTL",
            mib(used),
            mib(max)
        );
        let advice =
            "watch the memory of keys without a TTL, which include majorityd's: they must fit into maxmemory";
        return Some(Finding::of(node, Severity::Note, FindingKind::Memory, found, advice));
    }
    let found = format!(
        "it uses {} of {} ({percent} % {of}); when it is full, it stores nothing new",
        mib(used),
        mib(max)
    );
    let advice = match survey.memory?.max {
        Some(_) => "raise its maxmemory, delete keys or purge queues; do not enable eviction",
        None => {
            "set its maxmemory below the machine's memory, and delete keys or purge queues; do not enable eviction"
        }
    };
    Some(Finding::of(node, severity, FindingKind::Memory, found, advice))
}

/// Findings for servers whose `maxmemory` is below what the others need for the same data.
pub(super) fn too_small(servers: &BTreeMap<u8, (MemoryUse, DataSize)>) -> Vec<Finding> {
    let own = |(memory, data): &(MemoryUse, DataSize)| memory.used.min(data.bytes.unwrap_or(u64::MAX));
    let needed = |node: u8| servers.iter().filter(|(other, _)| **other != node).map(|(_, it)| own(it)).min();
    let finding = |(node, (memory, _)): (&u8, &(MemoryUse, DataSize))| {
        let max = memory.max?;
        let needed = needed(*node)?;
        if memory.has_space_for(needed) || !servers.values().any(|(other, _)| memory.is_smaller_than(*other))
        {
            return None;
        }
        let found =
            format!("its maxmemory is {}, but the cluster's data takes about {}", mib(max), mib(needed));
        let advice = "raise its maxmemory: after a restart it could not copy the data of the others";
        Some(Finding::of(NodeIndex(*node), Severity::Warning, FindingKind::Memory, found, advice))
    };
    servers.iter().filter_map(finding).collect()
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

fn replicas(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    if survey.shows_replication == Some(false) && survey.replicas == Some(0) {
        let found = "it hides CONFIG and total_net_repl_input_bytes, so it has to join again when it gets its first replica";
        let advice = "add replicas to one server at a time, and run majorityd status --wait in between";
        return Some(Finding::of(node, Severity::Note, FindingKind::Replicas, found, advice));
    }
    let count = survey.replicas.filter(|count| *count > 0)?;
    let found = format!("it has {count} replica(s)");
    let advice = "majorityd does not need replicas. A promoted one may lack the latest writes and has to join again, so make \
                  sure that failovers (by Sentinel, an operator or the provider) happen on one server at a time";
    Some(Finding::of(node, Severity::Note, FindingKind::Replicas, found, advice))
}

/// An expired certificate is reported as `unreachable`, because the connection fails.
fn certificate(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let hours = survey.certificate_left_s? / 3_600;
    let days = hours / 24;
    if days >= CERTIFICATE_DAYS {
        return None;
    }
    let found = format!(
        "its certificate expires in {days} days and {} hours; after that, daemons can't connect",
        hours % 24
    );
    let advice = "renew it (CONFIG SET tls-cert-file loads the new one without a restart)";
    Some(Finding::of(node, Severity::Warning, FindingKind::Certificate, found, advice))
}

/// The finding for a certificate in the file of a setting. A note, because a warning would change the
/// exit code for good where certificates are renewed every few days.
pub(super) fn certificate_file(setting: &str, left_s: u64) -> Option<Finding> {
    let (days, hours) = (left_s / 86_400, left_s / 3_600 % 24);
    let found = match left_s {
        0 => format!("{setting} has a certificate that has expired"),
        _ => format!("{setting} has a certificate that expires in {days} days and {hours} hours"),
    };
    let advice = "replace the file; running daemons load it within seconds";
    (days < CERTIFICATE_DAYS.unsigned_abs())
        .then(|| Finding::overall(Severity::Note, FindingKind::Certificate, found, advice))
}

fn clock(node: NodeIndex, survey: &Survey) -> Option<Finding> {
    let offset = survey.clock_offset_ms.filter(|offset| offset.abs() > CLOCK_OFFSET_MS)?;
    let way = if offset > 0 { "ahead of" } else { "behind" };
    let length = match Duration::from_millis(offset.unsigned_abs()) {
        short if short < Duration::from_secs(60) => format!("{} ms", short.as_millis()),
        long => duration_as_text(Duration::from_secs(long.as_secs())),
    };
    let found = format!("its clock is {length} {way} this machine's");
    Some(Finding::of(
        node,
        Severity::Warning,
        FindingKind::ClockOffset,
        found,
        "synchronize the clocks of both machines (chrony, ntpd)",
    ))
}

fn latency(node: NodeIndex, survey: &Survey, call_timeout: Duration) -> Option<Finding> {
    let mut times = survey.round_trips.clone();
    times.sort_unstable();
    let median = *times.get(times.len() / 2)?;
    let worst = *times.last()?;
    if median * MEDIAN_PART <= call_timeout && worst * WORST_PART <= call_timeout {
        return None;
    }
    let count = times.len();
    let found = format!(
        "{count} pings took {median:.1?} (median) to {worst:.1?} (slowest); nodes.call_timeout is {call_timeout:?}"
    );
    let advice = "check for swapping, slow commands (SLOWLOG GET), a slow disk (appendfsync always) and the network. If the server is \
                  far away, raise nodes.call_timeout";
    Some(Finding::of(node, Severity::Warning, FindingKind::Latency, found, advice))
}

/// The finding for servers that also answer without a password. A note, because a warning would change
/// the exit code for servers that work as they always did.
pub(super) fn open(nodes: &[NodeIndex]) -> Option<Finding> {
    let list: Vec<String> = nodes.iter().map(|node| format!("node {}", node.0)).collect();
    let found = format!(
        "a server also answers without a password ({}), so any client that reaches it may be able to delete all data",
        list.join(", ")
    );
    let advice = "give its default user a password (docs/guides/security.md, The Redis servers); with `user default off`, some \
                  versions lose data when they load their append-only file";
    (!nodes.is_empty()).then(|| Finding::overall(Severity::Note, FindingKind::Permissions, found, advice))
}

/// The finding for a cluster that takes no new data, because these nodes don't sync each write.
pub(super) fn not_durable(unsynced: &[NodeIndex]) -> Option<Finding> {
    let list: Vec<String> = unsynced.iter().map(|node| format!("node {}", node.0)).collect();
    let found = format!("{} ({})", durability::EFFECT, list.join(", "));
    (!unsynced.is_empty())
        .then(|| Finding::overall(Severity::Error, FindingKind::Persistence, found, durability::ADVICE))
}

/// The finding for a setting that accepts a loss in passing. The sample file of 1.2.0 has it.
pub(super) fn lossy_recovery(settings: &Settings) -> Option<Finding> {
    let is_lossy =
        settings.healing.recovery == Some(RecoveryPolicy::Automatic) && !settings.nodes.allow_data_loss;
    let found = "healing.recovery is \"automatic\", so a recovery that loses acknowledged writes waits for no operator";
    let advice = "remove the setting, and only recoveries that lose nothing are automatic; or set nodes.allow_data_loss = true";
    is_lossy.then(|| Finding::overall(Severity::Warning, FindingKind::Persistence, found, advice))
}

/// The finding for servers with different versions.
pub(super) fn versions(versions: &BTreeMap<u8, String>) -> Option<Finding> {
    let first = versions.values().next()?;
    if versions.values().all(|version| version == first) {
        return None;
    }
    let list: Vec<String> =
        versions.iter().map(|(node, version)| format!("node {node} runs {version}")).collect();
    let advice = "this is fine during an upgrade; finish it so that all run the same version";
    Some(Finding::overall(Severity::Note, FindingKind::Version, list.join(", "), advice))
}

/// Compares the limit of open files with `grpc.max_connections`.
pub(super) fn open_files(may: Option<u64>, settings: &Settings) -> Option<Finding> {
    let connections = u64::from(settings.grpc.max_connections);
    let may = may?;
    let needed = connections + OPEN_FILES_SPARE;
    if may >= needed {
        return None;
    }
    let found = format!(
        "a process may open {may} files here, but grpc.max_connections = {connections} needs {needed}: further clients could not \
         connect"
    );
    let advice =
        "raise the limit for the daemon (LimitNOFILE of systemd, ulimit -n), or lower grpc.max_connections";
    Some(Finding::overall(Severity::Warning, FindingKind::OpenFiles, found, advice))
}

/// The finding for `cluster.bootstrap` in a cluster that exists.
pub(super) fn bootstrap(founded: bool, settings: &Settings) -> Option<Finding> {
    if !founded || !settings.cluster.bootstrap {
        return None;
    }
    let found = "cluster.bootstrap is true although the cluster exists. If all servers were ever emptied, a daemon without a note \
                 would serve them as a new cluster, and grant locks that other clients still hold";
    let advice = "set it to false, or give each daemon a STATE_DIRECTORY that lasts";
    Some(Finding::overall(Severity::Note, FindingKind::Bootstrap, found, advice))
}

/// The finding for empty servers, on which daemons with these settings found no cluster by themselves.
pub(super) fn unfounded(settings: &Settings) -> Option<Finding> {
    let waits = settings.cluster.founding == FoundingPolicy::Manual && !settings.cluster.bootstrap;
    let found = "all servers are empty, so daemons serve nothing until you found a cluster";
    let advice = "if the cluster is new, start a daemon and run majorityd cluster bootstrap; or set cluster.founding = \"automatic\"";
    waits.then(|| Finding::overall(Severity::Note, FindingKind::Bootstrap, found, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeIndex = NodeIndex(1);
    const REFERENCE: &str = include_str!("../../docs/reference/check.md");

    /// A server without findings.
    fn good() -> Survey {
        Survey {
            has_file: Some(true),
            appendfsync: Some("always".into()),
            save: Some("3600 1".into()),
            unsaved: None,
            memory: MemoryUse::new(Some(50 << 20), Some(100 << 20)),
            memory_of_machine: Some(1 << 30),
            replicas: Some(0),
            certificate_left_s: Some(14 * 86_400),
            clock_offset_ms: Some(-3),
            round_trips: vec![Duration::from_micros(300); 9],
            ..Survey::default()
        }
    }

    fn found(change: impl FnOnce(&mut Survey)) -> Vec<Finding> {
        let mut survey = good();
        change(&mut survey);
        surveyed(NODE, &survey, &Settings::default())
    }

    #[test]
    fn good_server_has_no_findings() {
        assert_eq!(found(|_| {}), []);
        // If the server reveals nothing, only its persistence is mentioned.
        let silent = surveyed(NODE, &Survey::default(), &Settings::default());
        assert_eq!(
            silent.iter().map(|finding| (finding.severity, finding.kind)).collect::<Vec<_>>(),
            [(Severity::Note, FindingKind::Persistence)]
        );
    }

    #[test]
    fn findings_contain_their_values() {
        type Row = (fn(&mut Survey), Severity, FindingKind, &'static [&'static str]);
        let text = |text: &str| Some(text.to_owned());
        let rows: &[Row] = &[
            (
                |s| (s.has_file, s.save) = (Some(false), Some(String::new())),
                Severity::Warning,
                FindingKind::Persistence,
                &["keeps nothing on disk"],
            ),
            (
                |s| s.has_file = Some(false),
                Severity::Warning,
                FindingKind::Persistence,
                &["save \"3600 1\"", "since the last snapshot"],
            ),
            (
                |s| s.appendfsync = Some("no".into()),
                Severity::Warning,
                FindingKind::Persistence,
                &["appendfsync is no", "30 seconds"],
            ),
            (
                |s| s.skips_syncs = true,
                Severity::Warning,
                FindingKind::Persistence,
                &["no-appendfsync-on-rewrite"],
            ),
            (
                |s| (s.answers_before_sync, s.appendfsync) = (true, Some("always".into())),
                Severity::Warning,
                FindingKind::Persistence,
                &["io-threads"],
            ),
            (|s| s.save = None, Severity::Note, FindingKind::Persistence, &["hides CONFIG"]),
            (
                |s| (s.has_file, s.save) = (Some(false), None),
                Severity::Warning,
                FindingKind::Persistence,
                &["no append-only"],
            ),
            (|s| s.is_shared = true, Severity::Note, FindingKind::Shared, &["same database"]),
            (|s| s.trial.lacks_hints = true, Severity::Note, FindingKind::Hidden, &["Pub/Sub"]),
            (
                |s| s.shows_replication = Some(false),
                Severity::Note,
                FindingKind::Replicas,
                &["first replica"],
            ),
            (
                |s| s.memory = Some(MemoryUse { used: 99 << 20, max: Some(100 << 20), can_evict: true }),
                Severity::Note,
                FindingKind::Memory,
                &["99 %", "evicting"],
            ),
            (
                |s| s.memory = MemoryUse::new(Some(80 << 20), Some(100 << 20)),
                Severity::Warning,
                FindingKind::Memory,
                &["80.0 MiB of 100.0 MiB", "80 %"],
            ),
            (
                |s| s.memory = MemoryUse::new(Some(96 << 20), Some(100 << 20)),
                Severity::Error,
                FindingKind::Memory,
                &["96 % of maxmemory"],
            ),
            (
                |s| s.unsaved = Some(Unsaved::Snapshot),
                Severity::Error,
                FindingKind::Persistence,
                &["last snapshot failed", "refuses all writes"],
            ),
            (
                |s| s.unsaved = Some(Unsaved::AppendOnlyFile),
                Severity::Error,
                FindingKind::Persistence,
                &["append-only file", "refuses all writes"],
            ),
            (
                |s| s.memory = MemoryUse::new(Some(900 << 20), Some(0)),
                Severity::Warning,
                FindingKind::Memory,
                &["of its machine", "87 %"],
            ),
            (|s| s.replicas = Some(2), Severity::Note, FindingKind::Replicas, &["2 replica(s)"]),
            (
                |s| s.certificate_left_s = Some(2 * 86_400 + 3 * 3_600),
                Severity::Warning,
                FindingKind::Certificate,
                &["expires in 2 days and 3 hours"],
            ),
            (
                |s| s.clock_offset_ms = Some(1_001),
                Severity::Warning,
                FindingKind::ClockOffset,
                &["1001 ms ahead of"],
            ),
            (
                |s| s.clock_offset_ms = Some(-4_000),
                Severity::Warning,
                FindingKind::ClockOffset,
                &["4000 ms behind"],
            ),
            (
                |s| s.clock_offset_ms = Some(-2 * 86_400_500),
                Severity::Warning,
                FindingKind::ClockOffset,
                &["2days 1s behind"],
            ),
            (
                |s| s.round_trips[3..].fill(Duration::from_millis(101)),
                Severity::Warning,
                FindingKind::Latency,
                &["9 pings", "101.0ms", "nodes.call_timeout is 1s"],
            ),
            (
                |s| s.round_trips[8] = Duration::from_millis(501),
                Severity::Warning,
                FindingKind::Latency,
                &["300.0µs (median)", "501.0ms (slowest)"],
            ),
            (
                |s| s.trial.denied = vec!["SET {majorityd}:node x".into(), "TIME".into()],
                Severity::Error,
                FindingKind::Permissions,
                &["no permission for SET {majorityd}:node x; TIME"],
            ),
        ];
        for (change, severity, kind, words) in rows {
            let findings = found(change);
            let [finding] = &findings[..] else { panic!("{kind:?}: {findings:?}") };
            assert_eq!(
                (finding.severity, finding.kind, finding.node),
                (*severity, *kind, Some(1)),
                "{finding:?}"
            );
            assert!(words.iter().all(|word| finding.found.contains(word)), "{words:?}: {finding:?}");
            assert!(!finding.advice.is_empty(), "{finding:?}");
        }
        assert_eq!(found(|s| s.appendfsync = text("always")), []);
    }

    #[test]
    fn refused_servers_get_advice() {
        let text = || "x".to_owned();
        let mismatch =
            ServerRefusal::Mismatch { what: "index", found: text(), expected: text(), advice: "list it" };
        let rows = [
            (ServerRefusal::TooOld { found: "6.2.7".into() }, FindingKind::Version, "6.2.7", "upgrade"),
            (
                ServerRefusal::NotMaster { role: "slave".into() },
                FindingKind::Role,
                "slave",
                "REPLICAOF NO ONE",
            ),
            (ServerRefusal::ClusterMode, FindingKind::Role, "cluster mode", "cluster-enabled no"),
            (ServerRefusal::ProtectedMode, FindingKind::Permissions, "protected mode", "requirepass"),
            (ServerRefusal::RestrictedScripts, FindingKind::Hidden, "INFO", "ordinary Redis"),
            (
                ServerRefusal::Evicts { found: "allkeys-lru".into() },
                FindingKind::Eviction,
                "allkeys-lru",
                "noeviction",
            ),
            (
                ServerRefusal::Hidden { what: "role", setting: None },
                FindingKind::Hidden,
                "role",
                "allow this user",
            ),
            (
                ServerRefusal::Duplicate { other: 0, run_id: text() },
                FindingKind::Duplicate,
                "node 0",
                "list each one once",
            ),
            (mismatch, FindingKind::Foreign, "index", "list it"),
            (
                ServerRefusal::EarlierFormat { format: 4 },
                FindingKind::Format,
                "format 4",
                "majorityd cluster migrate",
            ),
            (
                ServerRefusal::Denied { command: "EVAL", message: "ERR odd".into() },
                FindingKind::Hidden,
                "EVAL: ERR odd",
                "answer",
            ),
            (ServerRefusal::LookAlike("Kvrocks"), FindingKind::Version, "Kvrocks", "Valkey"),
            (ServerRefusal::HalfMigrated, FindingKind::Format, "interrupted", "cluster migrate again"),
            (
                ServerRefusal::Denied { command: "AUTH", message: "WRONGPASS a: b".into() },
                FindingKind::Permissions,
                "WRONGPASS a: b",
                "nodes.password",
            ),
            (
                ServerRefusal::Denied { command: "EVAL", message: "NOPERM".into() },
                FindingKind::Permissions,
                "EVAL",
                "ACL SETUSER",
            ),
        ];
        for (refusal, kind, words, advice) in rows {
            let finding = refused(NODE, &refusal);
            assert_eq!((finding.severity, finding.kind), (Severity::Error, kind));
            assert!(finding.found.contains(words) && finding.advice.contains(advice), "{finding:?}");
        }
    }

    #[test]
    fn too_small_maxmemory_is_reported() {
        let of = |used: u64, max: u64| {
            (MemoryUse::new(Some(used << 20), Some(max << 20)).unwrap(), DataSize::default())
        };
        let servers = |third| BTreeMap::from([(0, of(90, 100)), (1, of(80, 0)), (2, third)]);
        assert_eq!(too_small(&servers(of(1, 100))), []);
        assert_eq!(too_small(&servers(of(1, 64))), []);
        assert_eq!(too_small(&BTreeMap::from([(0, of(190, 100)), (1, of(1, 100))])), []);
        let mut beside_others = servers(of(1, 1));
        beside_others.values_mut().for_each(|(_, data)| data.bytes = Some(1 << 20));
        assert_eq!(too_small(&beside_others), []);
        let findings = too_small(&servers(of(1, 63)));
        let [finding] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!((finding.node, finding.severity), (Some(2), Severity::Warning));
        assert!(finding.found.contains("63.0 MiB") && finding.found.contains("80.0 MiB"), "{finding:?}");
    }

    #[test]
    fn different_versions_are_listed() {
        let of = |list: &[&str]| (0..).zip(list.iter().map(|version| (*version).to_owned())).collect();
        assert_eq!(versions(&of(&["7.0.15", "7.0.15", "7.0.15"])), None);
        let finding = versions(&of(&["7.0.15", "7.2.4"])).unwrap();
        assert_eq!(finding.found, "node 0 runs 7.0.15, node 1 runs 7.2.4");
    }

    #[test]
    fn open_files_and_bootstrap_are_checked() {
        let mut settings = Settings::default();
        assert_eq!(open_files(None, &settings), None);
        assert_eq!(open_files(Some(10_256), &settings), None);
        let finding = open_files(Some(1_024), &settings).unwrap();
        assert!(finding.found.contains("1024") && finding.found.contains("10256"), "{finding:?}");
        assert_eq!(bootstrap(true, &settings), None);
        settings.cluster.bootstrap = true;
        assert_eq!(bootstrap(false, &settings), None);
        assert_eq!(bootstrap(true, &settings).unwrap().severity, Severity::Note);
    }

    #[test]
    fn documentation_lists_every_kind() {
        let rows = REFERENCE.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let kinds: Vec<&str> = FindingKind::ALL.iter().map(|kind| kind.as_str()).collect();
        assert_eq!(rows.collect::<Vec<_>>(), kinds);
    }

    #[test]
    fn names_match_json() {
        for kind in FindingKind::ALL {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.as_str());
        }
        for severity in [Severity::Error, Severity::Warning, Severity::Note] {
            assert_eq!(serde_json::to_value(severity).unwrap(), severity.as_str());
        }
    }
}
