//! Judges a server before a daemon uses it.
//!
//! Pure: [`inspect`] judges what `INFO`, `ROLE` and `CONFIG GET` returned, and [`recorded`] the
//! node record. The connection asks these questions on every new connection, and again after every
//! `NOSCRIPT` error. Redis 7 never saves its script cache. So if an `EVALSHA` works, some daemon
//! has inspected this server since its last start.

use std::sync::Arc;

use super::keyspace::FORMAT;
use super::{DaemonIdentity, incarnation_from_wire};
use crate::node::constants::{RUN_ID_LENGTH, SERVING};
use crate::runtime::mutant;
use crate::types::ids::{ClusterId, Incarnation, NodeIndex};

/// What a server reported about itself; `None` where it refused to tell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    /// `redis_version` in `INFO server`. Valkey reports the Redis version that it is compatible
    /// with.
    pub redis_version: Option<String>,
    /// `valkey_version` in `INFO server`.
    pub valkey_version: Option<String>,
    /// The name of a server that only speaks the protocol of Redis, and is known to lack what majorityd needs.
    pub look_alike: Option<&'static str>,
    /// Whether it is a Sentinel.
    pub is_sentinel: bool,
    /// How much the server has received as a replica.
    pub replicated: Option<Replicated>,
    /// `run_id` in `INFO server`: 40 hexadecimal digits, new after every start.
    pub run_id: Option<String>,
    /// `master_replid` in `INFO replication`: 40 hexadecimal digits, new after every start, and
    /// when a replica becomes a master.
    pub replication_id: Option<String>,
    /// `role` in `INFO replication`.
    pub role: Option<String>,
    /// Whether it runs in cluster mode and does not have all slots.
    pub is_shard: bool,
    /// `maxmemory-policy` from `CONFIG GET`, or `noeviction` if the server hides it and
    /// `nodes.assume_noeviction` is set.
    pub maxmemory_policy: Option<String>,
}

/// Counters in `INFO stats` that show whether a server has been a replica between two inspections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replicated {
    /// `total_net_repl_input_bytes`.
    pub bytes: u64,
    /// `total_commands_processed`, which falls if the counters are reset.
    pub commands: u64,
}

impl Replicated {
    /// Whether the server has got no data from a master since then.
    pub fn is_unchanged_since(self, before: Self) -> bool {
        self.bytes == before.bytes && self.commands > before.commands
    }
}

impl Inspection {
    /// Name and version of the server, for people. Redis has only its version.
    pub fn version(&self) -> String {
        match &self.valkey_version {
            Some(version) => format!("Valkey {version}"),
            None => self.redis_version.clone().unwrap_or_default(),
        }
    }
}

/// The result of a successful handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// Version of the server.
    pub version: Arc<str>,
    /// The server's `run_id` followed by its `master_replid`. The node's incarnation id is valid only
    /// for this run.
    pub run: Arc<str>,
    /// The node's incarnation id, if it has one.
    pub incarnation: Option<Incarnation>,
    /// The cluster that the node has joined, if any.
    pub cluster: Option<ClusterId>,
}

impl Welcome {
    /// The `run_id` alone.
    pub fn run_id(&self) -> &str {
        self.run.get(..RUN_ID_LENGTH).unwrap_or(&self.run)
    }
}

/// Why a daemon refuses a server. Each message is "problem: advice"; `majorityd check` splits it at
/// the last colon. No data on the server was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServerRefusal {
    /// The server is older than Redis 7.
    #[error(
        "it runs Redis {found}, but majorityd needs Redis 7 or later, or Valkey (older versions keep their script cache over a restart, so a daemon would not notice it): upgrade the server"
    )]
    TooOld {
        /// The version found.
        found: String,
    },
    /// The server is not Redis or Valkey, and does not say when it has restarted.
    #[error(
        "it runs {0}, whose INFO has no run_id, so a daemon would not notice a restart: use Redis 7 or later, or Valkey"
    )]
    LookAlike(&'static str),
    /// The address is that of a Sentinel.
    #[error("it is a Sentinel, which stores no data: use the address of the Redis server itself")]
    Sentinel,
    /// The server does not know these commands.
    #[error(
        "it does not know {0}, which majorityd needs (rename-command, a proxy or the provider has removed it): connect to a server that has it"
    )]
    Lacks(String),
    /// The server hangs up at commands that it does not know.
    #[error(
        "it answers PING but closes the connection at HELLO, as twemproxy does, which passes on too few commands: use the address of the Redis server itself"
    )]
    Proxy,
    /// The server has no database with the number in the address.
    #[error("it has no database with the number in its address ({0}): correct nodes.addresses")]
    NoDatabase(String),
    /// The server is a replica.
    #[error(
        "its role is {role:?}, but every node must be an independent master: run REPLICAOF NO ONE on it, or correct its address"
    )]
    NotMaster {
        /// The role found.
        role: String,
    },
    /// The server is one of several shards, or lacks slots.
    #[error(
        "it runs in cluster mode without all 16384 slots, but every node must be an independent server: use a cluster with a single shard, or set cluster-enabled no"
    )]
    ClusterMode,
    /// The server may evict keys, and would lose locks.
    #[error(
        "its maxmemory-policy is {found:?}, which could delete locks that clients hold: run CONFIG SET maxmemory-policy noeviction, and set it in the server's configuration file"
    )]
    Evicts {
        /// The policy found.
        found: String,
    },
    /// The server hides information that the daemon needs.
    #[error(
        "its INFO has no {what}: allow this user the commands INFO and CONFIG|GET, or use an ordinary Redis or Valkey server{}",
        .setting.map_or_else(String::new, |setting| format!(", or set {setting} if a managed Redis hides CONFIG"))
    )]
    Hidden {
        /// The hidden information.
        what: &'static str,
        /// The setting that replaces the missing information, if there is one.
        setting: Option<&'static str>,
    },
    /// Two addresses lead to the same server.
    #[error(
        "it is the same server (run_id {run_id}) as node {other}, but a quorum needs independent servers: list each one once"
    )]
    Duplicate {
        /// Index of the other node.
        other: u8,
        /// The `run_id` that both reported.
        run_id: String,
    },
    /// The server has data of another cluster with the same name.
    #[error(
        "it belongs to another cluster with the same name (id {found}; this one is {ours}): correct its address in nodes.addresses, or, if its data may be deleted, run FLUSHDB on it"
    )]
    OtherCluster {
        /// The cluster that the server belongs to.
        found: ClusterId,
        /// The cluster that this daemon serves.
        ours: ClusterId,
    },
    /// The server has the cluster's id and another lineage.
    #[error(
        "it belongs to a copy of this cluster that has run by itself, or to the original of such a copy: correct its address in nodes.addresses, or, if its data may be deleted, run FLUSHDB on it"
    )]
    OtherLineage,
    /// Other daemons use another server in this one's place.
    #[error(
        "other daemons use another server as this node{}: correct nodes.addresses; if this server is to replace the other one, stop the other one",
        .found_at.as_ref().map_or_else(String::new, |location| format!(", at {location}"))
    )]
    PlaceTaken {
        /// Where other daemons have found the member, if they say.
        found_at: Option<String>,
    },
    /// The server is at the location of another member.
    #[error(
        "the cluster knows this address as that of node {known_as}: list nodes.addresses in the same order in every daemon"
    )]
    WrongPlace {
        /// Index of that member.
        known_as: u8,
    },
    /// The server has data of an earlier format. A new cluster beside it would grant locks that
    /// clients still hold.
    #[error(
        "it has data of an earlier version of majorityd (format {format}), which must be migrated first: stop all daemons, then run majorityd cluster migrate"
    )]
    EarlierFormat {
        /// The format of the data.
        format: u8,
    },
    /// The migration of the server was interrupted.
    #[error("the migration of its data was interrupted: run majorityd cluster migrate again")]
    HalfMigrated,
    /// The node record has another cluster name, size, index or format.
    #[error("its node record has {what} {found}, but this daemon is configured for {expected}: {advice}")]
    Mismatch {
        /// Which field.
        what: &'static str,
        /// The value in the node record.
        found: String,
        /// The value that the daemon's configuration requires.
        expected: String,
        /// What to do.
        advice: &'static str,
    },
    /// The server accepts only connections from its own machine.
    #[error(
        "it runs in protected mode and refuses connections from other machines: set a password (requirepass), or set protected-mode no if only the daemons can reach it"
    )]
    ProtectedMode,
    /// A managed Redis that restricts scripts.
    #[error(
        "its scripts may not call INFO, as in Redis Enterprise and Redis Cloud, so majorityd would not notice a failover: use an ordinary Redis or Valkey server"
    )]
    RestrictedScripts,
    /// The server refused a command of the handshake (login, ACL, …).
    #[error("it refused {command}: {message}{}", advice_for(message))]
    Denied {
        /// The refused command.
        command: &'static str,
        /// The server's message.
        message: String,
    },
}

/// Which permissions of a Redis user to extend, if its keys or channels are the reason. Users that
/// were created for formats up to 4 lack the keys.
fn advice_for(message: &str) -> &'static str {
    // Redis 7.0 has the second form, with other words before it inside a script.
    let is_about = |what: &str| {
        message.contains(&format!("access a {what}")) || message.contains(&format!("one of the {what}s"))
    };
    if is_about("key") {
        " (ACL SETUSER must give this user the keys ~{majorityd}:*)"
    } else if is_about("channel") {
        " (ACL SETUSER must give this user the channels &majorityd:*)"
    } else {
        ""
    }
}

/// Judges what a server reported about itself.
///
/// # Errors
/// The first [`ServerRefusal`] that applies.
pub fn inspect(found: &Inspection) -> Result<(), ServerRefusal> {
    let hidden = |what, setting| ServerRefusal::Hidden { what, setting };
    if let Some(name) = found.look_alike.filter(|_| found.run_id.is_none()) {
        return Err(ServerRefusal::LookAlike(name));
    }
    if found.is_sentinel {
        return Err(ServerRefusal::Sentinel);
    }
    let version = found.redis_version.as_deref().ok_or(hidden("version", None))?;
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok()).unwrap_or(0);
    if major < 7 {
        return Err(ServerRefusal::TooOld { found: version.to_owned() });
    }
    if found.run_id.is_none() {
        return Err(hidden("run_id", None));
    }
    if found.replication_id.is_none() {
        return Err(hidden("master_replid", None));
    }
    match found.role.as_deref() {
        Some("master") => {}
        Some(role) => return Err(ServerRefusal::NotMaster { role: role.to_owned() }),
        None => return Err(hidden("role", None)),
    }
    if found.is_shard {
        return Err(ServerRefusal::ClusterMode);
    }
    match found.maxmemory_policy.as_deref() {
        // `volatile-*` evicts only keys with a TTL of the server, and majorityd sets none.
        Some(policy) if policy == "noeviction" || policy.starts_with("volatile-") => Ok(()),
        Some(policy) => Err(ServerRefusal::Evicts { found: policy.to_owned() }),
        None => Err(hidden("maxmemory-policy", Some("nodes.assume_noeviction"))),
    }
}

/// A stored node record that belongs to this daemon's node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    /// The cluster that the node has joined, if any.
    pub cluster: Option<ClusterId>,
    /// The `run_id` and `master_replid` for which the incarnation id is valid, one after the other.
    pub run: String,
    /// The incarnation id, if there is one.
    pub incarnation: Option<Incarnation>,
    /// Whether no join is in progress.
    pub serving: bool,
    /// How many records the latest join has merged.
    pub merged: u64,
    /// The statistics when the script last looked for lost keys; `None` if it never has.
    pub checked: Option<KeysChecked>,
}

/// The statistics by which the script has found that a server has all its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeysChecked {
    /// `evicted_keys`.
    pub evicted: u64,
    /// Whether the server runs in cluster mode, in which keys may be migrated.
    pub is_clustered: bool,
}

impl KeysChecked {
    /// Whether keys may have left since, given the current `evicted_keys`.
    pub(super) fn is_outdated(self, evicted: u64) -> bool {
        self.is_clustered || self.evicted != evicted
    }
}

/// Parses and checks a node record, as stored or as returned by the script `hello`.
///
/// # Errors
/// [`ServerRefusal::Mismatch`] for the first field that is not this daemon's, and
/// [`ServerRefusal::OtherCluster`].
pub fn recorded(
    identity: &DaemonIdentity,
    index: NodeIndex,
    record: &[u8],
) -> Result<NodeRecord, ServerRefusal> {
    let mut fields = Fields(record);
    identify(identity, index, &mut fields)?;
    let id = fields.cluster_id();
    let known = identity.known.get();
    mutant!(OtherClustersJoin, let known = None);
    if let (Some(found), Some(ours)) = (id, known)
        && found != ours
    {
        return Err(ServerRefusal::OtherCluster { found, ours });
    }
    let run = fields.text().map(|run| String::from_utf8_lossy(run).into_owned());
    let incarnation = fields.incarnation();
    let _aside = fields.text();
    let _begun = fields.text();
    let phase = fields.number();
    let _cursor = fields.text();
    let _recovery = fields.text();
    let merged = fields.number();
    let _moved = fields.number();
    fields.array();
    let _run_id = fields.text();
    let _at = fields.number();
    let evicted = fields.number();
    let checked = evicted.map(|evicted| KeysChecked { evicted, is_clustered: fields.number().is_some() });
    Ok(NodeRecord {
        cluster: id,
        run: run.unwrap_or_default(),
        incarnation,
        serving: phase == Some(SERVING),
        merged: merged.unwrap_or(0),
        checked,
    })
}

/// The incarnation id in a stored node record of any node, if it is valid for this run.
pub fn incarnation_of(record: &[u8], run: &str) -> Option<Incarnation> {
    let mut fields = Fields(record);
    fields.array();
    let _format = fields.number();
    let _cluster = fields.text();
    let _nodes = fields.number();
    let _index = fields.number();
    let _id = fields.text();
    let of_this_run = fields.text() == Some(run.as_bytes());
    fields.incarnation().filter(|_| of_this_run)
}

/// Whether a stored node record has no incarnation id, neither current nor kept aside.
pub fn is_blank(record: &[u8]) -> bool {
    let mut fields = Fields(record);
    fields.array();
    let _format = fields.number();
    let _cluster = fields.text();
    let _nodes = fields.number();
    let _index = fields.number();
    let _id = fields.text();
    let _run = fields.text();
    fields.text() == Some(&[]) && fields.text() == Some(&[])
}

/// Checks the first fields of a node record: format, cluster name, number of nodes and index.
fn identify(
    identity: &DaemonIdentity,
    index: NodeIndex,
    fields: &mut Fields<'_>,
) -> Result<(), ServerRefusal> {
    let mismatch = |what, found: Option<String>, expected: String, advice| ServerRefusal::Mismatch {
        what,
        found: found.unwrap_or_else(|| "an invalid value".to_owned()),
        expected,
        advice,
    };
    let of_text = |text: Option<&[u8]>| text.map(|text| String::from_utf8_lossy(text).into_owned());
    fields.array();
    let format = fields.number();
    if format != Some(FORMAT.into()) {
        let advice = "it was written by another version of majorityd, so run that version, or use an empty server or database";
        let found = format.map(|format| format.to_string());
        return Err(mismatch("format", found, FORMAT.to_string(), advice));
    }
    let cluster = of_text(fields.text());
    if cluster.as_deref() != Some(identity.cluster.as_ref()) {
        let advice = "each cluster needs its own servers or database numbers, so correct the cluster's name or this address";
        return Err(mismatch("cluster", cluster, identity.cluster.to_string(), advice));
    }
    let nodes = fields.number();
    if identity.nodes != DaemonIdentity::ANY_SIZE && nodes != Some(identity.nodes as u64) {
        let advice = if nodes == Some(DaemonIdentity::ANY_SIZE as u64) {
            "it belongs to a cluster that was resized, so list other servers of that cluster in nodes.addresses, too"
        } else {
            "list as many addresses as before, the same in every daemon, and change the number of nodes with majorityd cluster add or remove"
        };
        let found = nodes.map(|nodes| nodes.to_string());
        return Err(mismatch("number of nodes", found, identity.nodes.to_string(), advice));
    }
    let found = fields.number();
    if found != Some(index.0.into()) {
        let advice = "list nodes.addresses in the same order in every daemon. If the order is correct, this server was a replica of the other node and still has its data; then run FLUSHALL on it, and it gets its own data back from the other nodes";
        let found = found.map(|found| found.to_string());
        return Err(mismatch("index", found, index.to_string(), advice));
    }
    Ok(())
}

fn incarnation_in(field: &[u8]) -> Option<Incarnation> {
    incarnation_from_wire(u64::from_be_bytes(field.try_into().ok()?))
}

/// Reads the fields of a MessagePack array. After an invalid field, everything is `None`.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn array(&mut self) -> Option<u32> {
        rmp::decode::read_array_len(&mut self.0).ok()
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        rmp::decode::read_int(&mut self.0).ok()
    }

    fn cluster_id(&mut self) -> Option<ClusterId> {
        String::from_utf8(self.text()?.to_vec()).ok()?.try_into().ok()
    }

    fn incarnation(&mut self) -> Option<Incarnation> {
        incarnation_in(self.text()?)
    }

    pub(super) fn text(&mut self) -> Option<&'a [u8]> {
        let length = rmp::decode::read_str_len(&mut self.0).ok()?;
        let (text, rest) = self.0.split_at_checked(usize::try_from(length).ok()?)?;
        self.0 = rest;
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::KnownCluster;
    use crate::types::ids::ProposerId;
    use std::num::NonZeroU64;

    const OURS: ClusterId = ClusterId(NonZeroU64::MIN);

    fn identity() -> DaemonIdentity {
        let known = KnownCluster::default();
        known.set(Some(OURS));
        DaemonIdentity { cluster: "blue".into(), nodes: 3, daemon: ProposerId(1), known }
    }

    /// A node record up to the incarnation.
    fn record(format: u8, cluster: &str, nodes: u32, index: u32, id: &str, incarnation: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        rmp::encode::write_array_len(&mut out, 7).unwrap();
        rmp::encode::write_uint(&mut out, format.into()).unwrap();
        rmp::encode::write_str(&mut out, cluster).unwrap();
        rmp::encode::write_uint(&mut out, nodes.into()).unwrap();
        rmp::encode::write_uint(&mut out, index.into()).unwrap();
        rmp::encode::write_str(&mut out, id).unwrap();
        rmp::encode::write_str(&mut out, "run").unwrap();
        rmp::encode::write_str_len(&mut out, incarnation.len() as u32).unwrap();
        out.extend(incarnation);
        out
    }

    #[test]
    fn foreign_node_records_are_refused_with_advice() {
        let judge =
            |record: Vec<u8>| recorded(&identity(), NodeIndex(1), &record).map(|record| record.incarnation);
        assert_eq!(judge(record(FORMAT, "blue", 3, 1, "", b"")), Ok(None));
        let incarnation = Incarnation(7).0.to_be_bytes();
        assert_eq!(
            judge(record(FORMAT, "blue", 3, 1, &OURS.to_string(), &incarnation)),
            Ok(Some(Incarnation(7)))
        );
        let refused = |record| judge(record).expect_err("foreign").to_string();
        assert!(refused(record(99, "blue", 3, 1, "", b"")).contains("format 99"));
        assert!(refused(record(FORMAT, "red", 3, 1, "", b"")).contains("cluster red"));
        assert!(refused(record(FORMAT, "blue", 5, 1, "", b"")).contains("number of nodes 5"));
        assert!(refused(record(FORMAT, "blue", 0, 1, "", b"")).contains("nodes.addresses"));
        let order = refused(record(FORMAT, "blue", 3, 2, "", b""));
        assert!(order.contains("index 2") && order.contains("same order"));
        let other = refused(record(FORMAT, "blue", 3, 1, "00000000000000ff", b""));
        assert!(other.contains("00000000000000ff") && other.contains("FLUSHDB"));
        assert!(refused(vec![0xc0]).contains("invalid value"));
        assert!(refused(Vec::new()).contains("invalid value"));
    }

    fn good() -> Inspection {
        Inspection {
            redis_version: Some("7.0.15".into()),
            valkey_version: None,
            run_id: Some("0".repeat(40)),
            replication_id: Some("1".repeat(40)),
            role: Some("master".into()),
            is_shard: false,
            maxmemory_policy: Some("noeviction".into()),
            ..Inspection::default()
        }
    }

    #[test]
    fn unsuitable_servers_are_refused() {
        assert_eq!(inspect(&good()), Ok(()));
        let policy = Some("volatile-lru".into());
        assert_eq!(inspect(&Inspection { maxmemory_policy: policy, ..good() }), Ok(()));
        let with = |change: fn(&mut Inspection)| {
            let mut found = good();
            change(&mut found);
            inspect(&found).expect_err("unfit").to_string()
        };
        assert!(with(|f| f.redis_version = Some("6.2.7".into())).contains("6.2.7"));
        assert!(with(|f| f.redis_version = Some("nonsense".into())).contains("nonsense"));
        assert!(with(|f| f.redis_version = None).contains("version"));
        assert!(with(|f| f.run_id = None).contains("run_id"));
        assert!(with(|f| f.replication_id = None).contains("master_replid"));
        assert!(with(|f| f.role = Some("slave".into())).contains("slave"));
        assert!(with(|f| f.role = None).contains("role"));
        assert!(with(|f| f.is_shard = true).contains("cluster"));
        assert!(with(|f| f.maxmemory_policy = Some("allkeys-lru".into())).contains("allkeys-lru"));
        assert!(with(|f| f.maxmemory_policy = None).contains("nodes.assume_noeviction"));
    }
}
