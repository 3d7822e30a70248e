//! The configuration: every setting with its type and default.
//!
//! [`load()`] reads settings once at startup: defaults < TOML file < environment < flags.
//! [`validate`] checks the rules that types can't express. Both report all problems at once.
//! Nothing reads the environment later. `deploy/majorityd.toml` is the reference for operators;
//! tests compare it with this file.

pub mod address;
pub mod duration;
pub mod load;
pub mod validate;

#[cfg(test)]
mod secrets_tests;

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use address::{NodeAddress, NodeServer};
pub use load::{Sources, load};

use crate::types::limits;

/// A password. `Debug`, `Display` and serialization write [`REDACTED`] instead.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

/// Shown in place of a secret.
pub const REDACTED: &str = "***";

impl Secret {
    /// Wraps a string.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The secret itself, for the call that needs it.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(REDACTED)
    }
}

/// All settings. Those that [`load()`] returns have passed every rule of [`validate`].
///
/// Serialization replaces secrets by [`REDACTED`], so the result is safe to display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The cluster that this daemon belongs to.
    pub cluster: ClusterConfig,
    /// The Redis servers, and how to connect to them.
    pub nodes: NodesConfig,
    /// The API port for clients.
    pub grpc: GrpcConfig,
    /// Authentication and permissions.
    pub access: AccessConfig,
    /// The HTTP port for operators.
    pub http: HttpConfig,
    /// Lengths of leases, and limits for waiters.
    pub locks: LocksConfig,
    /// Limits for queues.
    pub queues: QueuesConfig,
    /// Limits for keys.
    pub keys: KeysConfig,
    /// The memory of this daemon.
    pub memory: MemoryConfig,
    /// Calls that find no quorum.
    pub quorum: QuorumConfig,
    /// How lost or outdated nodes are repaired.
    pub healing: HealingConfig,
    /// Log output on stderr.
    pub log: LogConfig,
    /// Traces of single calls.
    pub tracing: TracingConfig,
}

impl Settings {
    /// Lists every setting that has a value, sorted by name, as `section.key` and its value in
    /// the form of an environment variable. Secrets are redacted.
    pub fn shown(&self) -> Vec<(String, String)> {
        let mut shown = Vec::new();
        let value = serde_json::to_value(self).expect("settings serialize to JSON");
        show_in("", &value, &mut shown);
        shown
    }
}

fn show_in(name: &str, value: &serde_json::Value, shown: &mut Vec<(String, String)>) {
    use serde_json::Value;
    let text = match value {
        Value::Object(section) => {
            for (key, value) in section {
                let name = if name.is_empty() { key.clone() } else { format!("{name}.{key}") };
                show_in(&name, value, shown);
            }
            return;
        }
        Value::Null => return,
        // `nodes.addresses` is the only list.
        Value::Array(list) if list.is_empty() => return,
        Value::Array(list) => {
            let texts: Vec<&str> = list.iter().filter_map(Value::as_str).collect();
            texts.join(",")
        }
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    };
    shown.push((name.to_owned(), text));
}

/// `[cluster]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The same for all daemons of a cluster. Nodes store it and reject daemons with another
    /// name. 1 to 64 characters of `a-z`, `0-9` and `-`.
    pub name: String,
    /// Skips the wait for old leases when a cluster is created on empty nodes: see
    /// `docs/internals/design/identity.md#founding-on-empty-servers`.
    pub bootstrap: bool,
    /// Whether the daemon founds a cluster on empty servers by itself.
    pub founding: FoundingPolicy,
    /// Has no effect. Files that were written for version 0.6 may have it.
    pub fast_creation: bool,
}

/// What to do if all servers are empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
pub enum FoundingPolicy {
    /// Found a cluster, unless the daemon remembers one that may still exist.
    #[default]
    Automatic,
    /// Wait for `majorityd cluster bootstrap`.
    Manual,
}

impl TryFrom<String> for FoundingPolicy {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.to_ascii_lowercase().as_str() {
            "automatic" => Ok(Self::Automatic),
            "manual" => Ok(Self::Manual),
            _ => Err("must be \"automatic\" or \"manual\""),
        }
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            name: "majorityd".into(),
            bootstrap: false,
            founding: FoundingPolicy::default(),
            fast_creation: false,
        }
    }
}

/// `[nodes]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodesConfig {
    /// The servers: 1, 3, 5 or 7, in the same order for every daemon. Required.
    #[serde(deserialize_with = "address::deserialize_list")]
    pub addresses: Vec<NodeAddress>,
    /// The ACL user for addresses without credentials.
    pub username: Option<String>,
    /// The password for addresses without credentials. After loading it also holds the content
    /// of `password_file`.
    pub password: Option<Secret>,
    /// File with the password on a single line.
    pub password_file: Option<PathBuf>,
    /// Certificates for `rediss://` addresses.
    pub tls: NodesTlsConfig,
    /// Time limit for connecting, including the handshake.
    #[serde(with = "duration_text")]
    pub connect_timeout: Duration,
    /// Time limit for one batch. After it, the outcome of the batch is unknown.
    #[serde(with = "duration_text")]
    pub call_timeout: Duration,
    /// Longest pause between two attempts to connect.
    #[serde(with = "duration_text")]
    pub reconnect_delay_max: Duration,
    /// The operator guarantees that servers which hide `CONFIG` do not evict keys.
    pub assume_noeviction: bool,
    /// How often to verify that a server is still a master that does not evict keys.
    #[serde(with = "duration_text")]
    pub inspect_interval: Duration,
}

impl Default for NodesConfig {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            username: None,
            password: None,
            password_file: None,
            tls: NodesTlsConfig::default(),
            connect_timeout: Duration::from_secs(2),
            call_timeout: Duration::from_secs(1),
            reconnect_delay_max: Duration::from_secs(2),
            assume_noeviction: false,
            inspect_interval: Duration::from_secs(5),
        }
    }
}

impl NodesConfig {
    /// User and password for an address: its own if it has any, otherwise the common ones. The
    /// two are never mixed.
    pub fn credentials<'a>(&'a self, address: &'a NodeAddress) -> (Option<&'a str>, Option<&'a Secret>) {
        if address.username.is_some() || address.password.is_some() {
            (address.username.as_deref(), address.password.as_ref())
        } else {
            (self.username.as_deref(), self.password.as_ref())
        }
    }
}

/// `[nodes.tls]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodesTlsConfig {
    /// CA certificates (PEM) to trust instead of the public ones.
    pub ca_file: Option<PathBuf>,
    /// Client certificate (PEM) with its chain.
    pub cert_file: Option<PathBuf>,
    /// Private key (PEM) of `cert_file`.
    pub key_file: Option<PathBuf>,
}

/// `[grpc]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GrpcConfig {
    /// Address and port to listen on. `None`, written `off`, leaves only the Unix socket.
    #[serde(with = "listen_or_off")]
    pub listen: Option<SocketAddr>,
    /// Unix socket to listen on as well.
    pub unix_socket: Option<PathBuf>,
    /// Permissions of the Unix socket. With `None`, they follow from the umask.
    pub unix_socket_access: Option<SocketAccess>,
    /// Maximum number of open connections.
    pub max_connections: u32,
    /// Maximum number of open calls and streams per connection.
    pub max_streams_per_connection: u32,
    /// Deadline for calls whose client set none.
    #[serde(with = "duration_text")]
    pub default_timeout: Duration,
    /// How long running calls may go on after SIGTERM.
    #[serde(with = "duration_text")]
    pub shutdown_grace: Duration,
    /// After SIGTERM, go on serving until all clients have finished, for `shutdown_grace` at most.
    pub wait_for_clients: bool,
    /// Allows an unencrypted `listen` address that other machines can reach.
    pub allow_plaintext: bool,
    /// TLS for `listen`.
    pub tls: GrpcTlsConfig,
}

impl Default for GrpcConfig {
    fn default() -> Self {
        Self {
            listen: Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 7480))),
            unix_socket: None,
            unix_socket_access: None,
            max_connections: limits::CONNECTIONS_MAX as u32,
            max_streams_per_connection: 4_096,
            default_timeout: Duration::from_secs(10),
            shutdown_grace: Duration::from_secs(10),
            wait_for_clients: false,
            allow_plaintext: false,
            tls: GrpcTlsConfig::default(),
        }
    }
}

/// Permissions of the Unix socket. It is not a number, because YAML and TOML read a mode such as 660 differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
pub enum SocketAccess {
    /// The user of the daemon.
    Owner,
    /// Also the group of the socket.
    Group,
    /// All users with access to the socket's folder.
    All,
}

impl SocketAccess {
    /// The permissions of the file.
    pub fn mode(self) -> u32 {
        match self {
            Self::Owner => 0o600,
            Self::Group => 0o660,
            Self::All => 0o666,
        }
    }
}

impl TryFrom<String> for SocketAccess {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.to_ascii_lowercase().as_str() {
            "owner" => Ok(Self::Owner),
            "group" => Ok(Self::Group),
            "all" => Ok(Self::All),
            _ => Err("must be \"owner\", \"group\" or \"all\""),
        }
    }
}

/// `[grpc.tls]`. TLS is on if `cert_file` and `key_file` are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GrpcTlsConfig {
    /// Server certificate (PEM) with its chain.
    pub cert_file: Option<PathBuf>,
    /// Private key (PEM) of `cert_file`.
    pub key_file: Option<PathBuf>,
    /// CA certificates (PEM) for client certificates. If set, clients are asked for one.
    pub client_ca_file: Option<PathBuf>,
    /// Revocation lists (PEM) for client certificates.
    pub client_crl_file: Option<PathBuf>,
    /// Whether clients must present a certificate.
    pub client_auth: ClientAuth,
}

/// How to treat clients without a certificate. Only used with `client_ca_file`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
pub enum ClientAuth {
    /// Reject their connections.
    #[default]
    Required,
    /// Accept them: they may authenticate with a token.
    Optional,
}

impl TryFrom<String> for ClientAuth {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.to_ascii_lowercase().as_str() {
            "required" => Ok(Self::Required),
            "optional" => Ok(Self::Optional),
            _ => Err("must be \"required\" or \"optional\""),
        }
    }
}

/// `[access]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessConfig {
    /// Identities and permissions. Unset: every client may do everything.
    pub file: Option<PathBuf>,
}

/// `[http]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// Address and port to listen on. `None`, written `off`, disables the port.
    #[serde(with = "listen_or_off")]
    pub listen: Option<SocketAddr>,
    /// Allows a `listen` address that other machines can reach, although the port has no
    /// encryption and no authentication.
    pub allow_remote: bool,
    /// Host names under which browsers may open the pages.
    #[serde(with = "text_list")]
    pub allowed_hosts: Vec<String>,
    /// Whether operators with an access token can release locks and change queues on the pages.
    pub actions: bool,
    /// Maximum number of queues with metrics of their own; 0 for none.
    pub queue_metrics_max: usize,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            listen: Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 7481))),
            allow_remote: false,
            allowed_hosts: Vec::new(),
            actions: false,
            queue_metrics_max: 100,
        }
    }
}

/// `[locks]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LocksConfig {
    /// Shortest lease that a client may request.
    #[serde(with = "duration_text")]
    pub ttl_min: Duration,
    /// Longest lease that a client may request.
    #[serde(with = "duration_text")]
    pub ttl_max: Duration,
    /// Lease for requests that name no TTL.
    #[serde(with = "duration_text")]
    pub ttl_default: Duration,
    /// Maximum number of waiting calls per lock in this daemon.
    pub waiters_per_name_max: usize,
    /// Maximum number of calls that wait for any lock in this daemon.
    pub waiters_max: usize,
    /// How long a free lock is reserved for the first waiter.
    #[serde(with = "duration_text")]
    pub offer_grace: Duration,
    /// How often a waiting call checks the lock itself, in case a notification got lost.
    #[serde(rename = "look_interval", with = "duration_text")]
    pub poll_interval: Duration,
}

impl Default for LocksConfig {
    fn default() -> Self {
        Self {
            ttl_min: limits::TTL_MIN,
            ttl_max: limits::TTL_MAX,
            ttl_default: limits::TTL_DEFAULT,
            waiters_per_name_max: limits::WAITERS_PER_NAME_MAX,
            waiters_max: limits::WAITERS_MAX,
            offer_grace: Duration::from_secs(2),
            poll_interval: Duration::from_secs(2),
        }
    }
}

/// `[queues]`. Leases of items have the lengths that `[locks]` allows. Settings of a single queue
/// are stored in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QueuesConfig {
    /// Largest payload in bytes.
    pub payload_bytes_max: usize,
    /// How often the daemon checks a queue for waiting consumers, in case a notification got
    /// lost.
    #[serde(rename = "look_interval", with = "duration_text")]
    pub poll_interval: Duration,
    /// Maximum number of calls and streams that wait for items of one queue in this daemon.
    pub waiters_per_name_max: usize,
}

impl Default for QueuesConfig {
    fn default() -> Self {
        Self {
            payload_bytes_max: limits::PAYLOAD_BYTES_MAX,
            poll_interval: Duration::from_secs(2),
            waiters_per_name_max: limits::WAITERS_PER_NAME_MAX,
        }
    }
}

/// `[keys]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeysConfig {
    /// Longest TTL that a client may request. The shortest is one second.
    #[serde(with = "duration_text")]
    pub ttl_max: Duration,
    /// Largest value in bytes.
    pub value_bytes_max: usize,
    /// How often the daemon checks a watched key, in case a notification got lost.
    #[serde(rename = "look_interval", with = "duration_text")]
    pub poll_interval: Duration,
}

impl Default for KeysConfig {
    fn default() -> Self {
        Self {
            ttl_max: limits::KEY_TTL_MAX_DEFAULT,
            value_bytes_max: limits::VALUE_BYTES_MAX,
            poll_interval: Duration::from_secs(5),
        }
    }
}

/// `[memory]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MemoryConfig {
    /// The memory that caches and buffers are sized for. 0 for the limit of the daemon's cgroup.
    pub bytes_max: usize,
}

/// `[quorum]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuorumConfig {
    /// How long a call without a quorum is retried before it fails with `NO_QUORUM`.
    #[serde(with = "duration_text")]
    pub patience: Duration,
}

impl Default for QuorumConfig {
    fn default() -> Self {
        Self { patience: Duration::from_secs(3) }
    }
}

/// `[healing]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HealingConfig {
    /// What to do when fewer than a quorum of the nodes have their memory.
    pub recovery: RecoveryPolicy,
    /// Records per second that are copied to a joining node.
    pub join_rate: usize,
    /// A node that no daemon has reached for this long is put out of the member list until it
    /// is back.
    #[serde(with = "duration_text")]
    pub out_after: Duration,
    /// Average time between two anti-entropy scans of all records on the nodes.
    #[serde(with = "duration_text")]
    pub compare_interval: Duration,
    /// Registers that anti-entropy reads per second.
    pub compare_rate: usize,
    /// Longest time that the daemon stays after it has closed its ports, to measure the rest of a
    /// timer that is overdue only by the servers' wall clocks.
    #[serde(with = "duration_text")]
    pub linger_max: Duration,
}

/// What to do when fewer than a quorum of the nodes have their memory, because too many restarted
/// at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
pub enum RecoveryPolicy {
    /// When all nodes answer, recover the cluster from what they saved.
    #[default]
    Automatic,
    /// The same, but continue without unreachable nodes after half a minute.
    Available,
    /// Nothing, until an operator starts a daemon with another setting.
    Manual,
}

impl TryFrom<String> for RecoveryPolicy {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.to_ascii_lowercase().as_str() {
            "automatic" => Ok(Self::Automatic),
            "available" => Ok(Self::Available),
            "manual" => Ok(Self::Manual),
            _ => Err("must be \"automatic\", \"available\" or \"manual\""),
        }
    }
}

impl Default for HealingConfig {
    fn default() -> Self {
        Self {
            recovery: RecoveryPolicy::default(),
            join_rate: limits::JOIN_RATE,
            out_after: limits::OUT_AFTER,
            compare_interval: limits::COMPARE_INTERVAL,
            compare_rate: limits::COMPARE_RATE,
            // Twice the default of `locks.ttl_max`. The grace periods in `deploy/helm` repeat it.
            linger_max: Duration::from_secs(600),
        }
    }
}

/// `[log]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// Text for people or JSON for machines.
    pub format: LogFormat,
    /// Which events to log: a level, or a list such as `info,majorityd=debug`.
    pub filter: String,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { format: LogFormat::Text, filter: "info,fred=error".into() }
    }
}

/// `[tracing]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TracingConfig {
    /// Collector that receives the traces (OTLP over gRPC): `http://host:port` or
    /// `https://host:port`. `None` disables tracing.
    pub otlp_endpoint: Option<String>,
    /// CA certificates (PEM) for the collector. Unset: those of this machine.
    pub ca_file: Option<PathBuf>,
    /// Fraction of calls to trace when the client does not decide it.
    pub sample_ratio: Ratio,
    /// Service name in the traces.
    pub service_name: String,
}

impl Default for TracingConfig {
    fn default() -> Self {
        Self {
            otlp_endpoint: None,
            ca_file: None,
            sample_ratio: Ratio(1.0),
            service_name: "majorityd".into(),
        }
    }
}

/// A fraction. [`validate`] makes sure that it is between 0 and 1.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ratio(pub f64);

// NaN would break `Eq`, but `validate` refuses it.
impl Eq for Ratio {}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
pub enum LogFormat {
    /// One readable line per event, coloured on a terminal.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl TryFrom<String> for LogFormat {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.to_ascii_lowercase().as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("must be \"text\" or \"json\""),
        }
    }
}

/// Reads and writes a socket address, or `off` for `None`.
mod listen_or_off {
    use std::net::SocketAddr;

    use serde::{Deserialize, Deserializer, Serializer, de};

    const OFF: &str = "off";

    pub(super) fn serialize<S: Serializer>(
        listen: &Option<SocketAddr>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match listen {
            Some(listen) => serializer.collect_str(listen),
            None => serializer.serialize_str(OFF),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<SocketAddr>, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.is_empty() || text.eq_ignore_ascii_case(OFF) {
            return Ok(None);
        }
        let rule = "must be an IP address and a port, such as 127.0.0.1:7480 or [::1]:7481, or off";
        text.parse().map(Some).map_err(|_| de::Error::custom(rule))
    }
}

/// Reads a list, or one string separated by commas, as in an environment variable. Writes the
/// latter.
mod text_list {
    use serde::{Deserialize, Deserializer, Serializer};

    #[derive(Deserialize)]
    #[serde(untagged, expecting = "must be a list of strings")]
    enum Either {
        Text(String),
        List(Vec<String>),
    }

    pub(super) fn serialize<S: Serializer>(list: &[String], serializer: S) -> Result<S::Ok, S::Error> {
        match list {
            [] => serializer.serialize_none(),
            list => serializer.serialize_str(&list.join(",")),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
        let list = match Either::deserialize(deserializer)? {
            Either::Text(text) => text.split(',').map(str::to_owned).collect(),
            Either::List(list) => list,
        };
        let trimmed = list.iter().map(|text| text.trim().to_owned());
        Ok(trimmed.filter(|text| !text.is_empty()).collect())
    }
}

/// A setting with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// `section.key`; empty if the problem concerns the whole file.
    pub setting: String,
    /// The invalid value; `None` if it may contain a secret.
    pub value: Option<String>,
    /// The rule that it breaks, starting with a verb: "must be …".
    pub rule: String,
    /// Where the value was set; `None` for a default.
    pub origin: Option<String>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.setting.as_str(), &self.value) {
            ("", _) => {}
            (setting, Some(value)) => write!(f, "{setting} = {value}: ")?,
            (setting, None) => write!(f, "{setting}: ")?,
        }
        f.write_str(&self.rule)?;
        match &self.origin {
            Some(origin) => write!(f, " ({origin})"),
            None => Ok(()),
        }
    }
}

/// All problems of a configuration. Displays one per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, problem) in self.0.iter().enumerate() {
            let separator = if position == 0 { "" } else { "\n" };
            write!(f, "{separator}{problem}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

/// Reads and writes durations such as `30s`, `1m 30s` or `500ms`.
mod duration_text {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer, de};

    use crate::types::duration::duration_as_text;

    pub(super) fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&duration_as_text(*duration))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(deserializer)?;
        let rule = "must be a duration such as 500ms, 30s or 1m 30s";
        humantime::parse_duration(&text).map_err(|_| de::Error::custom(rule))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_never_shown() {
        let mut settings = Settings::default();
        settings.nodes.password = Some(Secret::new("hunter2"));
        settings.nodes.addresses = vec![NodeAddress::parse("redis://me:hunter2@a:1").expect("good")];
        let json = serde_json::to_string(&settings).expect("serializes");
        for shown in
            [format!("{settings:?}"), format!("{settings:#?}"), json, format!("{}", Secret::new("hunter2"))]
        {
            assert!(!shown.contains("hunter2"), "{shown}");
            assert!(shown.contains(REDACTED), "{shown}");
        }
    }

    #[test]
    fn shown_settings_contain_no_secrets() {
        let mut settings = Settings::default();
        settings.nodes.password = Some(Secret::new("hunter2"));
        let addresses = ["redis://me:hunter2@a:1", "redis://:hunter2@b:2/3", "redis://c"];
        settings.nodes.addresses =
            addresses.iter().map(|text| NodeAddress::parse(text).expect("good")).collect();
        let shown = settings.shown();
        assert!(shown.is_sorted() && !format!("{shown:?}").contains("hunter2"), "{shown:?}");
        let of = |name: &str| shown.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
        assert_eq!(of("nodes.addresses"), Some("redis://***@a:1,redis://***@b:2/3,redis://c:6379"));
        assert_eq!(of("nodes.password"), Some(REDACTED));
        assert_eq!(of("locks.ttl_max"), Some("5m"));
        assert_eq!((of("cluster.bootstrap"), of("nodes.tls.ca_file")), (Some("false"), None));
        for (name, _) in &shown {
            assert!(load::SETTINGS.contains(name), "{name}");
        }
    }

    #[test]
    fn http_port_can_be_turned_off() {
        let read = |text: &str| {
            let parsed: Result<HttpConfig, _> = serde_json::from_value(serde_json::json!({ "listen": text }));
            parsed
                .map(|http| (http.listen, serde_json::to_value(&http).expect("serializes")["listen"].clone()))
        };
        for off in ["", "off"] {
            assert_eq!(read(off).expect("good"), (None, "off".into()));
        }
        let one = "[::1]:1";
        assert_eq!(read(one).expect("good"), (Some(one.parse().expect("good")), one.into()));
        assert!(read("7481").expect_err("no address").to_string().contains("or off"));
    }

    #[test]
    fn credentials_in_an_address_win_as_a_pair() {
        let nodes = NodesConfig {
            username: Some("all".into()),
            password: Some(Secret::new("for-all")),
            ..NodesConfig::default()
        };
        let of = |text: &str| {
            let address = NodeAddress::parse(text).expect("good");
            let (username, password) = nodes.credentials(&address);
            (username.map(str::to_owned), password.map(|password| password.expose().to_owned()))
        };
        assert_eq!(of("redis://a:1"), (Some("all".into()), Some("for-all".into())));
        assert_eq!(of("redis://me:mine@a:1"), (Some("me".into()), Some("mine".into())));
        assert_eq!(of("redis://:mine@a:1"), (None, Some("mine".into())));
    }
}
