//! Every setting, with its default, its allowed values and its help.
//!
//! `deploy/majorityd.toml` and the tables of `docs/reference/configuration.md` are made from this file:
//! `SETTINGS=rewrite tests/run settings:: repository`. The tables show the first line of each help, so its links start
//! at that page.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::address::{self, NodeAddress};
use super::declare::{Allowed, Declaration, Ratio, choices, sections};
use super::forms::{duration_text, listen_or_off, text_list};
use super::secret::Secret;
use crate::types::limits;
use crate::types::memory::MemoryBudget;

/// A healthy server on another continent needs more than the first, and a failed one must be noticed within a minute.
const SERVER_WAIT: RangeInclusive<Duration> = Duration::from_millis(10)..=secs(60);
const POLL: RangeInclusive<Duration> = Duration::from_millis(100)..=secs(60);
const TTL: RangeInclusive<Duration> = limits::TTL_FLOOR..=limits::TTL_CEILING;
/// With a shorter `out_after`, a restarting node would be put out. Comparing more often gains nothing.
const HEALING: RangeInclusive<Duration> = secs(1)..=limits::TTL_CEILING;
/// Each waiter, stream or connection needs some kilobytes.
const COUNT: RangeInclusive<usize> = 1..=1_000_000;
const COUNT_32: RangeInclusive<u32> = 1..=*COUNT.end() as u32;
const BYTES: RangeInclusive<usize> = 1..=limits::VALUE_BYTES_CEILING;
/// The cluster name is part of scripts and of Pub/Sub channel names, so it is kept short.
pub(super) const CLUSTER_NAME_BYTES_MAX: usize = 64;

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

choices! {
    /// What to do if all servers are empty.
    FoundingPolicy { Automatic = "automatic", Manual = "manual" }
    /// Permissions of the Unix socket. It is not a number, because YAML and TOML read a mode such as 660 differently.
    SocketAccess { Owner = "owner", Group = "group", All = "all" }
    /// How to treat clients without a certificate.
    ClientAuth { Required = "required", Optional = "optional" }
    /// What to do when too many nodes have restarted or lost data.
    RecoveryPolicy { Automatic = "automatic", Available = "available", Manual = "manual" }
    /// Format of log lines.
    LogFormat { Text = "text", Json = "json" }
}

sections! {
    /// All settings. Those that `load` returns have passed every rule. Serialization hides secrets.
    Settings {
        + cluster: ClusterConfig;
        + nodes: NodesConfig;
        + grpc: GrpcConfig;
        + access: AccessConfig;
        + http: HttpConfig;
        + locks: LocksConfig;
        + queues: QueuesConfig;
        + keys: KeysConfig;
        + memory: MemoryConfig;
        + quorum: QuorumConfig;
        + healing: HealingConfig;
        + log: LogConfig;
        + tracing: TracingConfig;
    }

    /// The cluster that this daemon belongs to.
    ClusterConfig {
        /// The same for all daemons of a cluster.
        /// The Redis servers store it and reject daemons with another name, so two clusters that share
        /// servers need a database each (see nodes.addresses).
        name: String = "majorityd".into(), &*format!("1 to {CLUSTER_NAME_BYTES_MAX} characters of `a-z`, `0-9`, `-`");
        /// For tests: found a cluster on empty servers, and grant locks at once.
        /// For a new cluster, run `majorityd cluster bootstrap` instead. With true, if all servers were ever
        /// emptied, the loss would be hidden, and locks would be granted that clients still hold. It has no
        /// effect on a daemon that starts with a note of its cluster in STATE_DIRECTORY.
        bootstrap: bool = false;
        /// Whether the daemon founds a cluster by itself.
        /// Empty servers may have lost their volumes, or the cluster may have left them. With "manual", the
        /// daemon founds a cluster only when you run `majorityd cluster bootstrap`, or if bootstrap is true.
        /// With "automatic", it founds one by itself unless it remembers another. A daemon that has just
        /// started then serves an empty cluster in place of yours, and reports no loss.
        founding: FoundingPolicy = FoundingPolicy::Manual, FoundingPolicy::WORDS;
        /// Has no effect. It is accepted because the sample file of 1.2.0 sets it.
        fast_creation: bool = false;
    }

    /// The Redis servers, and how to connect to them.
    NodesConfig {
        /// The servers, in the same order at every daemon until [a resize](../guides/resizing.md#after-a-change).
        /// Required. Redis or Valkey, version 7 or later. Each must be an independent master that has all keys,
        /// with maxmemory-policy noeviction or volatile-*, and may appear once, whatever the database.
        ///   redis://[user:password@]host[:port][/database]   default: port 6379, database 0
        ///   host[:port][/database]                           the same, without user and password
        ///   rediss://…                                       the same, over TLS
        ///   redis+unix:///path[?db=database], or /path       a Unix socket
        /// In a user or password, write , / ? # @ % as %2C %2F %3F %23 %40 %25.
        #[serde(deserialize_with = "address::deserialize_list")]
        addresses: Vec<NodeAddress> = Vec::new(), "1, 3, 5 or 7 servers";
        /// Redis ACL user for addresses that name no user and no password.
        /// Unset: the default user.
        username: Option<String> = None => r#""majorityd""#;
        /// Password for these addresses.
        /// It is never logged or displayed. Prefer password_file or an environment variable.
        password: Option<Secret> = None => r#""…""#;
        /// File that has this password; [reloaded](../guides/security.md#changing-the-redis-password) when it changes.
        /// It has a single line. Cannot be combined with `password`.
        password_file: Option<PathBuf> = None => r#""/run/secrets/redis-password""#;
        /// Time limit for connecting to a server, including TLS and login.
        #[serde(with = "duration_text")]
        connect_timeout: Duration = secs(2), SERVER_WAIT;
        /// Time for a server to answer.
        /// A request that timed out may still have been executed. Raise it for servers on another continent.
        /// Not longer than locks.ttl_min.
        #[serde(with = "duration_text")]
        call_timeout: Duration = secs(1), SERVER_WAIT;
        /// Longest pause between attempts to connect.
        #[serde(with = "duration_text")]
        reconnect_delay_max: Duration = secs(2), SERVER_WAIT;
        /// Accept servers that hide whether they evict keys.
        /// Set to true if neither INFO nor CONFIG shows the policy, and you know that every server uses
        /// maxmemory-policy noeviction. A server that evicts keys loses locks that clients hold.
        assume_noeviction: bool = false;
        /// Accept that [a power cut may lose acknowledged writes](servers.md#persistence-settings).
        /// With false, calls that add data are refused unless a majority of the servers has appendonly yes and
        /// appendfsync always, and a recovery that may lose data waits for `majorityd cluster recover --yes`.
        /// Set it to true for other servers, also if you use only locks.
        allow_data_loss: bool = false;
        /// How often a server's role and eviction policy are checked.
        #[serde(with = "duration_text")]
        inspect_interval: Duration = secs(5), POLL;
        + tls: NodesTlsConfig;
    }

    /// Certificates for `rediss://` addresses.
    NodesTlsConfig {
        /// CA of the servers, instead of the system's.
        /// Needs an address with rediss://.
        ca_file: Option<PathBuf> = None, "PEM" => r#""/etc/majorityd/redis-ca.pem""#;
        /// Client certificate for the servers.
        /// For servers that require one (tls-auth-clients). All three files are reloaded when they change.
        cert_file: Option<PathBuf> = None, "PEM, with chain" => r#""/etc/majorityd/redis-client.pem""#;
        /// Its private key.
        key_file: Option<PathBuf> = None, "PEM" => r#""/etc/majorityd/redis-client-key.pem""#;
    }

    /// The API port for clients.
    GrpcConfig {
        /// Where clients connect.
        /// To accept clients from other machines, use "0.0.0.0:7480", and set [grpc.tls] and access.file. "off"
        /// leaves only the Unix socket.
        #[serde(with = "listen_or_off")]
        listen: Option<SocketAddr> = Some((Ipv4Addr::LOCALHOST, 7480).into()), "IP address and port, or `off`";
        /// A Unix socket to listen on as well.
        /// The daemon replaces a socket that a stopped daemon left behind. If any other file has this path,
        /// the daemon does not start.
        unix_socket: Option<PathBuf> = None, "absolute path" => r#""/run/majorityd/majorityd.sock""#;
        /// Permissions of the Unix socket; by default from the umask.
        unix_socket_access: Option<SocketAccess> = None, SocketAccess::WORDS => r#""group""#;
        /// Most open connections, TCP and Unix socket together.
        /// The daemon rejects further ones with an error. Each connection uses a file descriptor, so the
        /// limit on open files must be higher (LimitNOFILE in systemd, ulimit -n); `majorityd check` compares
        /// them. With [access], one eighth is reserved for connections that have not made an authenticated
        /// call yet.
        max_connections: u32 = limits::CONNECTIONS_MAX as u32, COUNT_32;
        /// Most open calls and streams on one connection.
        /// Each lock held by a stream and each waiting call counts as one.
        max_streams_per_connection: u32 = 4_096, COUNT_32;
        /// Deadline of a call that has none.
        /// Streams have no deadline.
        #[serde(with = "duration_text")]
        default_timeout: Duration = secs(10), Duration::from_millis(100)..=secs(3_600);
        /// Time for calls to finish after SIGTERM.
        #[serde(with = "duration_text")]
        shutdown_grace: Duration = secs(10), secs(0)..=secs(3_600);
        /// After SIGTERM, first serve clients until they have finished, for `shutdown_grace` at most.
        /// For a sidecar. They have finished when no client is connected or has a lease from this daemon.
        wait_for_clients: bool = false;
        /// Allow an address that other machines can reach, without TLS.
        /// Traffic, including access tokens, is then unencrypted. Use it only on a trusted network, or in a
        /// container behind a TLS proxy.
        allow_plaintext: bool = false;
        + tls: GrpcTlsConfig;
    }

    /// TLS for `grpc.listen`.
    GrpcTlsConfig {
        /// Server certificate.
        /// Set it and key_file to enable TLS 1.2 and 1.3. The Unix socket is never encrypted. The daemon
        /// checks these files every second and on SIGHUP, and loads them when they changed. Open connections
        /// stay open, except those whose client certificate is no longer accepted. docs/guides/security.md
        /// has instructions.
        cert_file: Option<PathBuf> = None, "PEM, with chain" => r#""/etc/majorityd/tls.crt""#;
        /// Its private key.
        key_file: Option<PathBuf> = None, "PEM" => r#""/etc/majorityd/tls.key""#;
        /// CAs of client certificates.
        /// If set, the daemon asks clients for a certificate.
        client_ca_file: Option<PathBuf> = None, "PEM" => r#""/etc/majorityd/client-ca.crt""#;
        /// With `client_ca_file`: whether a client needs a certificate.
        /// Without that file, no client is asked for one. "optional" is for clients that use a token. An
        /// invalid certificate is always rejected.
        client_auth: ClientAuth = ClientAuth::Required, ClientAuth::WORDS;
        /// Revocation lists: one from every CA that signed a client certificate.
        client_crl_file: Option<PathBuf> = None, "PEM" => r#""/etc/majorityd/client.crl""#;
    }

    /// Authentication and permissions.
    AccessConfig {
        /// [Identities and permissions](../guides/security.md#access).
        /// Their credentials are token hashes or certificate names. docs/guides/security.md describes the
        /// format. It is reloaded like the TLS files. Unset: every client that can connect may do everything.
        file: Option<PathBuf> = None, "TOML" => r#""/etc/majorityd/access.toml""#;
        /// Serve [other machines](security.md#other-machines) without a credential.
        /// Every client that reaches grpc.listen can then read, change and delete all data, and every client
        /// that reaches http.listen can read locks and queues. Access rules and required client certificates
        /// still apply if you set them.
        allow_anyone: bool = false;
    }

    /// The HTTP port for operators.
    HttpConfig {
        /// [Console](../guides/console.md), metrics and probes.
        /// It has pages for browsers, /metrics for Prometheus, and /livez and /readyz. With access rules,
        /// only clients with the permission to read them see locks, queues and payloads.
        #[serde(with = "listen_or_off")]
        listen: Option<SocketAddr> = Some((Ipv4Addr::LOCALHOST, 7481).into()), "IP address and port, or `off`";
        /// Allow an address that other machines can reach.
        /// This port has no encryption, so use it only on a trusted network, for example for Prometheus on
        /// another machine or Kubernetes probes. Other machines get probes and metrics. For the console, they
        /// need a token from access.file, unless access.allow_anyone is set.
        allow_remote: bool = false;
        /// Names under which browsers may open the console without HTTPS.
        /// For example ["status.example.com"]. IP addresses, localhost and names without a dot always work,
        /// and so does every name behind a proxy with TLS. The daemon rejects other names, because a
        /// malicious web page could use its own name to read this port (DNS rebinding). Other programs may
        /// use any name.
        #[serde(with = "text_list")]
        allowed_hosts: Vec<String> = Vec::new(), "host names" => "[]";
        /// Operators can release locks and change queues in the console; needs `access.file`.
        /// They can also pause queues, and redrive or delete items. They need an access token with the
        /// permission for it. The log has every action. `majorityd dev` on loopback needs neither, unless this is false.
        actions: bool = false;
        /// Most queues with metrics of their own.
        /// By default, they are the first ones by name. Each scrape reads their sizes from the nodes. 0 turns these
        /// metrics off.
        queue_metrics_max: usize = 100, &*format!("0 to {}", limits::PAGE_SIZE_MAX);
        /// Of too many queues, the largest and those with dead items get metrics.
        /// Each scrape then compares all queues, and a queue's series can come and go.
        queue_metrics_by_size: bool = false;
    }

    /// Lengths of leases, and limits for waiters.
    LocksConfig {
        /// Shortest lease of a lock or an item.
        #[serde(with = "duration_text")]
        ttl_min: Duration = limits::TTL_MIN, TTL;
        /// Longest lease of a lock or an item.
        /// If a client crashes while it holds a lock, the lock stays blocked until the lease expires.
        #[serde(with = "duration_text")]
        ttl_max: Duration = limits::TTL_MAX, TTL;
        /// Lease of a call that names none; from `ttl_min` to `ttl_max`.
        #[serde(with = "duration_text")]
        ttl_default: Duration = limits::TTL_DEFAULT, TTL;
        /// Most waiters for one lock, at this daemon.
        /// Further calls fail with TOO_MANY_WAITERS.
        waiters_per_name_max: usize = limits::WAITERS_PER_NAME_MAX, COUNT;
        /// Most waiters for all locks, at this daemon.
        waiters_max: usize = limits::WAITERS_MAX, COUNT;
        /// How long a free lock is reserved for the next waiter.
        #[serde(with = "duration_text")]
        offer_grace: Duration = secs(2), POLL;
        /// How often a waiter polls, in case a notification was lost.
        #[serde(with = "duration_text")]
        look_interval: Duration = secs(2), POLL;
    }

    /// Limits for queues.
    QueuesConfig {
        /// Largest payload, in bytes.
        /// Every put sends the payload to every server, and a server is busy while it processes it. gRPC
        /// clients reject responses above 4 MiB by default.
        #[serde(deserialize_with = "super::forms::byte_size")]
        payload_bytes_max: usize = limits::PAYLOAD_BYTES_MAX, BYTES;
        /// How often a waiting consumer polls, in case a notification was lost.
        #[serde(with = "duration_text")]
        look_interval: Duration = secs(2), POLL;
        /// Most waiters for one queue, at this daemon.
        /// Further calls and streams fail with TOO_MANY_WAITERS.
        waiters_per_name_max: usize = limits::WAITERS_PER_NAME_MAX, COUNT;
    }

    /// Limits for keys.
    KeysConfig {
        /// Longest TTL of a value.
        /// A value without a TTL never expires.
        #[serde(with = "duration_text")]
        ttl_max: Duration = limits::KEY_TTL_MAX_DEFAULT, limits::TTL_MIN..=limits::KEY_TTL_MAX;
        /// Largest value, in bytes.
        /// Every write sends the value to every server, and a server is busy while it processes it. gRPC
        /// clients reject responses above 4 MiB by default.
        #[serde(deserialize_with = "super::forms::byte_size")]
        value_bytes_max: usize = limits::VALUE_BYTES_MAX, BYTES;
        /// How often a watch of a key polls; of a prefix, six times as long.
        #[serde(with = "duration_text")]
        look_interval: Duration = secs(5), POLL;
    }

    /// The memory of this daemon.
    MemoryConfig {
        /// [Sizes caches and buffers](../guides/operations.md#memory-of-a-daemon). 0 takes the limit of the daemon's cgroup.
        /// That is, for example, the limit of its container. Without one, and above 2 GiB, all limits are at
        /// their highest.
        #[serde(deserialize_with = "super::forms::byte_size")]
        bytes_max: usize = 0, &*format!("0, or from {}", MemoryBudget::MIN);
    }

    /// Calls that find no quorum.
    QuorumConfig {
        /// How long a call without a quorum is retried.
        /// Then it fails with NO_QUORUM. So the restart of a server or a short network failure delays calls
        /// instead of failing them. A change that was sent and then lost to other daemons gets twice this time.
        #[serde(with = "duration_text")]
        patience: Duration = secs(3), "up to `grpc.default_timeout`";
    }

    /// How lost or outdated nodes are repaired.
    HealingConfig {
        /// What to do when too many servers have restarted or lost their data.
        /// Unset: as "automatic" if that loses nothing, or with nodes.allow_data_loss; otherwise as "manual".
        ///   "automatic"   wait until all servers answer, then recover the cluster from what they saved,
        ///                 even if acknowledged writes are lost
        ///   "available"   the same, but continue without unreachable servers after 30 seconds; data that
        ///                 only those servers had is lost
        ///   "manual"      do nothing until you run `majorityd cluster recover --yes`
        /// After a recovery, no locks are granted until all earlier leases have expired: at most
        /// locks.ttl_max.
        recovery: Option<RecoveryPolicy> = None, RecoveryPolicy::WORDS => r#""manual""#;
        /// Most records a second copied to a server that catches up.
        /// A copy slows down by itself when the servers are busy; lower this if clients still wait too long.
        join_rate: usize = limits::JOIN_RATE, COUNT;
        /// When an unreachable server is put out of the cluster; [sooner](../guides/sizing.md#garbage) if the others fill up.
        /// No daemon may have reached it for this long. The others can then delete old records. It joins
        /// again when it is back.
        #[serde(with = "duration_text")]
        out_after: Duration = limits::OUT_AFTER, HEALING;
        /// Time between anti-entropy scans, at each daemon [on duty](../internals/design/maintenance.md#duty-and-standby).
        /// A scan compares the data on all servers, repairs differences, and deletes expired records that
        /// garbage collection has missed.
        #[serde(with = "duration_text")]
        compare_interval: Duration = limits::COMPARE_INTERVAL, HEALING;
        /// Records a second that such a scan reads; a large one counts once more for each KiB.
        compare_rate: usize = limits::COMPARE_RATE, COUNT;
        // Twice the default of `locks.ttl_max`. The grace periods in `deploy/helm` repeat it.
        /// Longest [stay after SIGTERM](../guides/kubernetes.md#jobs) to measure an overdue lease.
        /// Leases end by time that daemons have measured, so time without any daemon does not count. A daemon
        /// may meet a lease, a min_hold or the id of an acked item that is overdue by the servers' clocks, but
        /// not yet by measurement. After SIGTERM it then closes its ports as usual, and stays until it has
        /// measured the rest. So a job whose sidecar is the only daemon loses at most one run to a dead
        /// holder. Ordinary contention never makes a daemon stay.
        /// The variable MAJORITYD_DEFAULT_LINGER_MAX replaces the default. The systemd unit, the Compose file
        /// and the shared daemons in Kubernetes set it to 0s, because their successors measure the rest. If you
        /// set a longer time there, raise their time limit for stopping, too.
        #[serde(with = "duration_text")]
        linger_max: Duration = secs(600), secs(0)..=limits::TTL_CEILING;
    }

    /// Log output on stderr.
    LogConfig {
        /// One line, or one JSON object, per event on stderr.
        format: LogFormat = LogFormat::Text, LogFormat::WORDS;
        /// Which events to log.
        /// A level (error, warn, info, debug, trace), or a list such as "info,majorityd=debug".
        filter: String = "info,fred=error".into(), "levels, directives";
    }

    /// Traces of single calls.
    TracingConfig {
        /// OpenTelemetry collector (OTLP over gRPC).
        /// Use https://, or http:// (unencrypted) on this machine or a trusted network. Traces contain the
        /// names of locks, queues and keys, but no values or secrets. Calls never wait for the collector: if
        /// it is too slow, traces are dropped. Unset: no tracing and no overhead.
        otlp_endpoint: Option<String> = None, "URL" => r#""http://127.0.0.1:4317""#;
        /// CA of the collector, instead of the system's.
        /// For https://. Reloaded when it changes.
        ca_file: Option<PathBuf> = None, "PEM" => r#""/etc/majorityd/collector-ca.crt""#;
        /// Share of calls traced if the client does not decide.
        /// A client decides with a W3C traceparent header.
        sample_ratio: Ratio = Ratio(1.0), 0.0..=1.0;
        /// Name in traces; if not set, `OTEL_SERVICE_NAME` counts, too.
        service_name: String = "majorityd".into();
    }
}

impl Settings {
    /// Every setting, in the order of this file.
    pub fn declarations(&self) -> Vec<Declaration> {
        let mut all = Vec::new();
        self.declare("", &mut all);
        all
    }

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{REDACTED, load};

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
