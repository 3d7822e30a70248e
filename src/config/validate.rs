//! Checks the declared ranges, and the rules that no range can express, most of them between settings. Pure.
//! Reports every broken rule at once.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use tracing_subscriber::EnvFilter;

use super::settings::CLUSTER_NAME_BYTES_MAX;
use super::{
    ClientAuth, GrpcConfig, GrpcTlsConfig, LocksConfig, NodesConfig, Problem, Settings, TracingConfig,
};
use crate::client::text::shown_path;
use crate::types::duration::duration_as_text;
use crate::types::limits;
use crate::types::memory::MemoryBudget;

/// Which kind of nodes the daemon uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodesFrom {
    /// The servers in `nodes.addresses`, which is then required.
    Addresses,
    /// Nodes inside this process; `[nodes]` is ignored.
    Embedded,
}

/// Returns every rule that the settings break.
pub fn validate(settings: &Settings, nodes: NodesFrom) -> Vec<Problem> {
    let mut found = Found::default();
    check_cluster_name(&mut found, &settings.cluster.name);
    if nodes == NodesFrom::Addresses {
        check_addresses(&mut found, &settings.nodes);
    }
    for setting in settings.declarations().into_iter().filter(|setting| setting.out_of_range.is_some()) {
        found.push(&setting.name, setting.out_of_range, format!("must be from {}", setting.allowed));
    }
    check_nodes(&mut found, &settings.nodes);
    check_grpc(&mut found, &settings.grpc);
    check_access(&mut found, settings);
    check_http(&mut found, settings);
    check_locks(&mut found, &settings.locks);
    check_memory(&mut found, settings.memory.bytes_max);
    check_tracing(&mut found, &settings.tracing);
    check_between(&mut found, settings);
    if let Err(error) = EnvFilter::builder().parse(&settings.log.filter) {
        let rule = format!("must be directives such as info or info,majorityd=debug: {error}");
        found.push("log.filter", quoted(&settings.log.filter), rule);
    }
    found.0
}

#[derive(Default)]
struct Found(Vec<Problem>);

impl Found {
    fn push(&mut self, setting: &str, value: impl Into<Option<String>>, rule: impl Into<String>) {
        let setting = setting.to_owned();
        let value = value.into();
        let rule = rule.into();
        self.0.push(Problem { setting, value, rule, origin: None });
    }

    /// Requires `value` to be no longer than `other`, a setting with its value.
    fn at_most(&mut self, setting: &str, value: Duration, other: (&str, Duration), why: &str) {
        if value > other.1 {
            let rule = format!("must not be longer than {} (\"{}\"){why}", other.0, duration(other.1));
            self.push(setting, quoted(duration(value)), rule);
        }
    }
}

fn duration(value: Duration) -> String {
    duration_as_text(value)
}

fn quoted(value: impl Display) -> String {
    format!("{:?}", value.to_string())
}

fn check_cluster_name(found: &mut Found, name: &str) {
    let known = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    if name.is_empty() || name.len() > CLUSTER_NAME_BYTES_MAX || !name.bytes().all(known) {
        let rule = format!("must have 1 to {CLUSTER_NAME_BYTES_MAX} characters of a-z, 0-9 and -");
        found.push("cluster.name", quoted(name), rule);
    }
}

fn check_addresses(found: &mut Found, nodes: &NodesConfig) {
    let count = nodes.addresses.len();
    if count == 0 {
        let rule = "must list your Redis servers (1, 3, 5 or 7): in a file for --config, or as \
                    MAJORITYD__NODES__ADDRESSES=host:port,host:port,host:port. To try majorityd without Redis, run `majorityd dev`";
        found.push("nodes.addresses", None, rule);
    } else if !(1..=limits::NODES_MAX).contains(&count) || count.is_multiple_of(2) {
        let rule =
            "must list 1, 3, 5 or 7 servers: an even number tolerates no more failures than one server less";
        found.push("nodes.addresses", format!("[{count} addresses]"), rule);
    }
    for (position, address) in nodes.addresses.iter().enumerate() {
        if let Some(first) =
            nodes.addresses[..position].iter().position(|other| other.server == address.server)
        {
            let rule = format!(
                "must list each server once: node {position} is the same server as node {first}, \
                 and a quorum needs independent servers"
            );
            found.push("nodes.addresses", quoted(&address.server), rule);
        }
    }
    let tls = &nodes.tls;
    for (setting, file) in [
        ("nodes.tls.ca_file", &tls.ca_file),
        ("nodes.tls.cert_file", &tls.cert_file),
        ("nodes.tls.key_file", &tls.key_file),
    ] {
        if let Some(file) = file
            && !nodes.addresses.iter().any(|address| address.tls)
        {
            let rule = "needs a rediss:// address in nodes.addresses";
            found.push(setting, quoted(shown_path(file)), rule);
        }
    }
}

/// Requires certificate and key to be set together.
fn check_pair(found: &mut Found, section: &str, certificate: Option<&Path>, key: Option<&Path>) {
    let names = [format!("{section}.cert_file"), format!("{section}.key_file")];
    match (certificate, key) {
        (Some(path), None) => found.push(&names[0], quoted(shown_path(path)), format!("needs {}", names[1])),
        (None, Some(path)) => found.push(&names[1], quoted(shown_path(path)), format!("needs {}", names[0])),
        (None, None) | (Some(_), Some(_)) => {}
    }
}

fn check_nodes(found: &mut Found, nodes: &NodesConfig) {
    if nodes.username.as_deref() == Some("") {
        found.push("nodes.username", quoted(""), "must not be empty; remove it to use the default user");
    }
    if nodes.password.as_ref().is_some_and(|password| password.expose().is_empty()) {
        found.push("nodes.password", quoted(""), "must not be empty; remove it if the servers need none");
    }
    if nodes.password.is_some() && nodes.password_file.is_some() {
        found.push("nodes.password_file", None, "can't be combined with nodes.password; remove one of them");
    }
    if nodes.username.is_some() && nodes.password.is_none() && nodes.password_file.is_none() {
        // The value is not quoted: the user may have written the password here too.
        found.push("nodes.username", None, "needs nodes.password or nodes.password_file");
    }
    check_pair(found, "nodes.tls", nodes.tls.cert_file.as_deref(), nodes.tls.key_file.as_deref());
}

fn check_grpc(found: &mut Found, grpc: &GrpcConfig) {
    let encrypted = grpc.tls.cert_file.is_some();
    if let Some(listen) = grpc.listen
        && !listen.ip().is_loopback()
        && !encrypted
        && !grpc.allow_plaintext
    {
        let rule = "must be a loopback address, because traffic and access tokens would be unencrypted: set \
                    grpc.tls.cert_file and grpc.tls.key_file, or grpc.allow_plaintext = true on a trusted network";
        found.push("grpc.listen", quoted(listen), rule);
    }
    if grpc.listen.is_none() && grpc.unix_socket.is_none() {
        found.push("grpc.listen", quoted("off"), "needs grpc.unix_socket, or no client could connect");
    }
    check_grpc_tls(found, &grpc.tls);
    if let Some(path) = &grpc.unix_socket
        && !path.is_absolute()
    {
        found.push("grpc.unix_socket", quoted(path.display()), "must be an absolute path");
    }
}

fn check_grpc_tls(found: &mut Found, tls: &GrpcTlsConfig) {
    check_pair(found, "grpc.tls", tls.cert_file.as_deref(), tls.key_file.as_deref());
    if let Some(path) = &tls.client_ca_file
        && tls.cert_file.is_none()
    {
        found.push("grpc.tls.client_ca_file", quoted(shown_path(path)), "needs grpc.tls.cert_file");
    }
    if let Some(path) = &tls.client_crl_file
        && tls.client_ca_file.is_none()
    {
        found.push("grpc.tls.client_crl_file", quoted(shown_path(path)), "needs grpc.tls.client_ca_file");
    }
    if tls.client_auth == ClientAuth::Optional && tls.client_ca_file.is_none() {
        let rule = "needs grpc.tls.client_ca_file; without it clients are not asked for a certificate";
        found.push("grpc.tls.client_auth", quoted("optional"), rule);
    }
}

/// Requires that other machines authenticate, unless the operator lets anyone in.
fn check_access(found: &mut Found, settings: &Settings) {
    let Settings { grpc, access, .. } = settings;
    let needs_certificate = grpc.tls.client_ca_file.is_some() && grpc.tls.client_auth == ClientAuth::Required;
    if let Some(listen) = grpc.listen
        && !listen.ip().is_loopback()
        && access.file.is_none()
        && !needs_certificate
        && !access.allow_anyone
    {
        let rule = "must be a loopback address, because any machine could read and delete all data: set access.file, \
                    or require client certificates (grpc.tls.client_ca_file, with client_auth = \"required\"). To \
                    serve callers without a credential, set access.allow_anyone = true";
        found.push("grpc.listen", quoted(listen), rule);
    }
}

impl Settings {
    /// Whether the console is only on loopback, and no client needs a credential.
    pub fn has_local_console_for_all(&self) -> bool {
        let is_local = self.http.listen.is_some_and(|listen| listen.ip().is_loopback());
        is_local && self.access.file.is_none() && self.grpc.tls.client_ca_file.is_none()
    }
}

fn check_http(found: &mut Found, settings: &Settings) {
    let Settings { http, grpc, access, .. } = settings;
    let Some(listen) = http.listen else { return };
    if http.actions && access.file.is_none() {
        found.push(
            "http.actions",
            true.to_string(),
            "needs access.file: actions are only for clients with a token",
        );
    }
    if http.queue_metrics_max > limits::PAGE_SIZE_MAX {
        let rule = format!("must be at most {}: each scrape reads all these queues", limits::PAGE_SIZE_MAX);
        found.push("http.queue_metrics_max", http.queue_metrics_max.to_string(), rule);
    }
    if !listen.ip().is_loopback() && !http.allow_remote {
        let rule = "must be a loopback address or off, because this port has no encryption: put a proxy with TLS in \
                    front of it, or set http.allow_remote = true on a trusted network";
        found.push("http.listen", quoted(listen), rule);
    }
    let is_name = |host: &String| {
        host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
    };
    if let Some(wrong) = http.allowed_hosts.iter().find(|host| !is_name(host)) {
        let rule = "must be host names such as status.example.com, without scheme and port";
        found.push("http.allowed_hosts", quoted(wrong), rule);
    }
    if Some(listen) == grpc.listen && listen.port() != 0 {
        found.push("http.listen", quoted(listen), "must differ from grpc.listen");
    }
}

fn check_locks(found: &mut Found, locks: &LocksConfig) {
    found.at_most("locks.ttl_min", locks.ttl_min, ("locks.ttl_default", locks.ttl_default), "");
    found.at_most("locks.ttl_default", locks.ttl_default, ("locks.ttl_max", locks.ttl_max), "");
    found.at_most("locks.ttl_min", locks.ttl_min, ("locks.ttl_max", locks.ttl_max), "");
    if locks.waiters_per_name_max > locks.waiters_max {
        let rule = format!("must not be more than locks.waiters_max ({})", locks.waiters_max);
        found.push("locks.waiters_per_name_max", locks.waiters_per_name_max.to_string(), rule);
    }
}

fn check_memory(found: &mut Found, bytes: usize) {
    if (1..MemoryBudget::MIN).contains(&bytes) {
        let rule = format!("must be at least {} bytes, or 0 for the limit of the cgroup", MemoryBudget::MIN);
        found.push("memory.bytes_max", bytes.to_string(), rule);
    }
}

fn check_tracing(found: &mut Found, tracing: &TracingConfig) {
    if let Some(endpoint) = &tracing.otlp_endpoint {
        let good = url::Url::parse(endpoint).is_ok_and(|url| {
            matches!(url.scheme(), "http" | "https")
                && url.host_str().is_some()
                && url.password().is_none()
                && url.username().is_empty()
        });
        if !good {
            let rule = "must be https://host:port, such as https://collector.example:4317, or http://host:port (unencrypted) for a \
                        collector on this machine or a trusted network; without user and password";
            found.push("tracing.otlp_endpoint", None, rule);
        }
    }
    let is_encrypted =
        tracing.otlp_endpoint.as_deref().is_some_and(|endpoint| endpoint.starts_with("https://"));
    if let Some(path) = &tracing.ca_file
        && !is_encrypted
    {
        found.push("tracing.ca_file", quoted(shown_path(path)), "needs tracing.otlp_endpoint with https://");
    }
    if tracing.service_name.is_empty() {
        found.push("tracing.service_name", quoted(""), "must not be empty");
    }
}

fn check_between(found: &mut Found, settings: &Settings) {
    let Settings { nodes, grpc, locks, quorum, .. } = settings;
    let why = ": one slow node could outlast the shortest lease";
    found.at_most("nodes.call_timeout", nodes.call_timeout, ("locks.ttl_min", locks.ttl_min), why);
    let why = ": the call would time out before it can report NO_QUORUM";
    found.at_most("quorum.patience", quorum.patience, ("grpc.default_timeout", grpc.default_timeout), why);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{NodeAddress, Ratio, Secret};

    fn good() -> Settings {
        let mut settings = Settings::default();
        settings.nodes.addresses = addresses(&["redis://a", "redis://b", "redis://c"]);
        settings
    }

    fn addresses(list: &[&str]) -> Vec<NodeAddress> {
        list.iter().map(|text| NodeAddress::parse(text).expect("good")).collect()
    }

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn good_settings_pass() {
        assert_eq!(validate(&good(), NodesFrom::Addresses), []);
        assert_eq!(validate(&Settings::default(), NodesFrom::Embedded), []);
    }

    /// Each row breaks one rule. The problem must name the setting with its value, and the rule.
    #[test]
    fn every_rule_is_checked() {
        type Row = (fn(&mut Settings), &'static str, &'static str);
        let rows: &[Row] = &[
            (|s| s.cluster.name = String::new(), "cluster.name = \"\"", "a-z"),
            (|s| s.cluster.name = "x".repeat(65), "cluster.name = ", "64"),
            (|s| s.cluster.name = "Ä".into(), "cluster.name = \"Ä\"", "a-z"),
            (|s| s.nodes.addresses.clear(), "nodes.addresses: must list", "majorityd dev"),
            (|s| s.nodes.addresses.truncate(2), "nodes.addresses = [2", "1, 3, 5 or 7"),
            (
                |s| s.nodes.addresses = (0..9).flat_map(|i| addresses(&[&format!("redis://n{i}")])).collect(),
                "nodes.addresses = [9",
                "1, 3, 5 or 7",
            ),
            (
                |s| s.nodes.addresses = addresses(&["redis://a", "redis://b", "redis://A:6379/1"]),
                "nodes.addresses = \"a:6379\"",
                "node 2 is the same server as node 0",
            ),
            (|s| s.nodes.username = Some(String::new()), "nodes.username = \"\"", "empty"),
            (|s| s.nodes.username = Some("me:hunter2".into()), "nodes.username: ", "nodes.password"),
            (|s| s.nodes.password = Some(Secret::new("")), "nodes.password = \"\"", "empty"),
            (
                |s| {
                    s.nodes.password = Some(Secret::new("hunter2"));
                    s.nodes.password_file = Some("/x".into());
                },
                "nodes.password_file: ",
                "combined",
            ),
            (|s| s.nodes.tls.ca_file = Some("/nonexistent/ca".into()), "nodes.tls.ca_file", "rediss://"),
            (
                |s| s.nodes.tls.cert_file = Some("/x".into()),
                "nodes.tls.cert_file = \"/x\"",
                "nodes.tls.key_file",
            ),
            (|s| s.nodes.tls.key_file = Some("/x".into()), "nodes.tls.key_file = \"/x\"", "rediss://"),
            (
                |s| s.grpc.tls.cert_file = Some("/x".into()),
                "grpc.tls.cert_file = \"/x\"",
                "grpc.tls.key_file",
            ),
            (|s| s.grpc.tls.key_file = Some("/x".into()), "grpc.tls.key_file = \"/x\"", "grpc.tls.cert_file"),
            (
                |s| s.grpc.tls.client_ca_file = Some("/x".into()),
                "grpc.tls.client_ca_file",
                "grpc.tls.cert_file",
            ),
            (
                |s| s.grpc.tls.client_crl_file = Some("/x".into()),
                "grpc.tls.client_crl_file = \"/x\"",
                "grpc.tls.client_ca_file",
            ),
            (
                |s| s.grpc.tls.client_auth = ClientAuth::Optional,
                "grpc.tls.client_auth = \"optional\"",
                "grpc.tls.client_ca_file",
            ),
            (|s| s.nodes.connect_timeout = seconds(61), "nodes.connect_timeout = \"1m 1s\"", "10ms to 1m"),
            (|s| s.nodes.call_timeout = Duration::ZERO, "nodes.call_timeout = \"0s\"", "10ms to 1m"),
            (|s| s.nodes.call_timeout = seconds(2), "nodes.call_timeout = \"2s\"", "locks.ttl_min (\"1s\")"),
            (|s| s.nodes.reconnect_delay_max = Duration::ZERO, "nodes.reconnect_delay_max", "10ms"),
            (|s| s.nodes.inspect_interval = Duration::ZERO, "nodes.inspect_interval", "100ms"),
            (
                |s| s.grpc.listen = "0.0.0.0:7480".parse().ok(),
                "grpc.listen = \"0.0.0.0:7480\"",
                "grpc.allow_plaintext",
            ),
            (|s| s.grpc.listen = None, "grpc.listen = \"off\"", "needs grpc.unix_socket"),
            (|s| s.grpc.unix_socket = Some("m.sock".into()), "grpc.unix_socket = \"m.sock\"", "absolute"),
            (|s| s.grpc.max_connections = 0, "grpc.max_connections = 0", "from 1"),
            (|s| s.grpc.max_streams_per_connection = 0, "grpc.max_streams_per_connection = 0", "from 1"),
            (|s| s.grpc.default_timeout = seconds(3601), "grpc.default_timeout = \"1h 1s\"", "1h"),
            (
                |s| s.grpc.default_timeout = seconds(2),
                "quorum.patience = \"3s\"",
                "grpc.default_timeout (\"2s\")",
            ),
            (|s| s.grpc.shutdown_grace = seconds(3601), "grpc.shutdown_grace", "0s to 1h"),
            (
                |s| s.http.listen = "0.0.0.0:7481".parse().ok(),
                "http.listen = \"0.0.0.0:7481\"",
                "http.allow_remote",
            ),
            (|s| s.http.listen = s.grpc.listen, "http.listen = \"127.0.0.1:7480\"", "from grpc.listen"),
            (|s| s.http.actions = true, "http.actions = true", "needs access.file"),
            (|s| s.http.queue_metrics_max = 1_001, "http.queue_metrics_max = 1001", "at most 1000"),
            (|s| s.locks.ttl_min = Duration::from_millis(99), "locks.ttl_min = \"99ms\"", "100ms to 1day"),
            (|s| s.locks.ttl_max = seconds(86_401), "locks.ttl_max = \"1day 1s\"", "1day"),
            (
                |s| s.locks.ttl_default = seconds(301),
                "locks.ttl_default = \"5m 1s\"",
                "locks.ttl_max (\"5m\")",
            ),
            (|s| s.locks.ttl_min = seconds(31), "locks.ttl_min = \"31s\"", "locks.ttl_default (\"30s\")"),
            (|s| s.locks.waiters_max = 0, "locks.waiters_max = 0", "from 1"),
            (|s| s.locks.waiters_per_name_max = 70_000, "locks.waiters_per_name_max = 70000", "65536"),
            (|s| s.locks.offer_grace = seconds(61), "locks.offer_grace = \"1m 1s\"", "1m"),
            (|s| s.locks.look_interval = Duration::ZERO, "locks.look_interval = \"0s\"", "100ms"),
            (|s| s.queues.payload_bytes_max = 0, "queues.payload_bytes_max = 0", "from 1 to 16777216"),
            (
                |s| s.queues.payload_bytes_max = (16 << 20) + 1,
                "queues.payload_bytes_max = 16777217",
                "16777216",
            ),
            (|s| s.queues.look_interval = seconds(61), "queues.look_interval = \"1m 1s\"", "100ms to 1m"),
            (|s| s.queues.waiters_per_name_max = 0, "queues.waiters_per_name_max = 0", "from 1 to 1000000"),
            (|s| s.keys.ttl_max = Duration::ZERO, "keys.ttl_max = \"0s\"", "from 1s to 3650days"),
            (|s| s.keys.ttl_max = seconds(3_650 * 86_400 + 1), "keys.ttl_max = \"3650days 1s\"", "3650days"),
            (|s| s.keys.value_bytes_max = 0, "keys.value_bytes_max = 0", "from 1 to 16777216"),
            (|s| s.keys.value_bytes_max = (16 << 20) + 1, "keys.value_bytes_max = 16777217", "16777216"),
            (|s| s.keys.look_interval = Duration::ZERO, "keys.look_interval = \"0s\"", "100ms"),
            (|s| s.healing.linger_max = seconds(86_401), "healing.linger_max = \"1day 1s\"", "0s to 1day"),
            (|s| s.tracing.otlp_endpoint = Some("ftp://a:1".into()), "tracing.otlp_endpoint: ", "https://"),
            (
                |s| s.tracing.ca_file = Some("/x".into()),
                "tracing.ca_file = \"/x\"",
                "needs tracing.otlp_endpoint",
            ),
            (
                |s| s.tracing.otlp_endpoint = Some("http://me:hunter2@a:1".into()),
                "tracing.otlp_endpoint: ",
                "http://",
            ),
            (|s| s.tracing.sample_ratio = Ratio(1.5), "tracing.sample_ratio = 1.5", "from 0 to 1"),
            (|s| s.tracing.sample_ratio = Ratio(f64::NAN), "tracing.sample_ratio = NaN", "from 0 to 1"),
            (|s| s.tracing.service_name.clear(), "tracing.service_name = \"\"", "empty"),
            (|s| s.log.filter = "majorityd=loud".into(), "log.filter = \"majorityd=loud\"", "directives"),
        ];
        for (change, setting, rule) in rows {
            let mut settings = good();
            change(&mut settings);
            let problems: Vec<String> =
                validate(&settings, NodesFrom::Addresses).iter().map(ToString::to_string).collect();
            let found = problems.iter().any(|line| line.starts_with(setting) && line.contains(rule));
            assert!(found, "{setting} … {rule}: {problems:?}");
            assert!(!problems.concat().contains("hunter2"));
        }
    }

    #[test]
    fn remote_listeners_need_tls_or_consent() {
        let mut settings = good();
        settings.access.allow_anyone = true;
        settings.grpc.listen = "[::]:7480".parse().ok();
        settings.http.listen = "[::]:7481".parse().ok();
        assert_eq!(validate(&settings, NodesFrom::Addresses).len(), 2, "both at once");
        settings.grpc.allow_plaintext = true;
        assert_eq!(validate(&settings, NodesFrom::Addresses).len(), 1, "each needs its own");
        settings.http.allow_remote = true;
        assert_eq!(validate(&settings, NodesFrom::Addresses), []);
        settings.grpc.allow_plaintext = false;
        (settings.grpc.tls.cert_file, settings.grpc.tls.key_file) = (Some("/c".into()), Some("/k".into()));
        assert_eq!(validate(&settings, NodesFrom::Addresses), [], "TLS needs no consent");
    }

    #[test]
    fn remote_grpc_needs_credentials_or_consent() {
        type Row = (&'static str, fn(&mut Settings), bool);
        let rows: &[Row] = &[
            ("TLS alone", |_| (), false),
            ("loopback", |s| s.grpc.listen = "[::1]:7480".parse().ok(), true),
            ("access rules", |s| s.access.file = Some("/a".into()), true),
            ("consent", |s| s.access.allow_anyone = true, true),
            ("required certificates", |s| s.grpc.tls.client_ca_file = Some("/ca".into()), true),
            (
                "optional certificates",
                |s| {
                    s.grpc.tls.client_ca_file = Some("/ca".into());
                    s.grpc.tls.client_auth = ClientAuth::Optional;
                },
                false,
            ),
        ];
        for (case, change, is_accepted) in rows {
            let mut settings = good();
            settings.grpc.listen = "0.0.0.0:7480".parse().ok();
            settings.grpc.tls.cert_file = Some("/c".into());
            settings.grpc.tls.key_file = Some("/k".into());
            change(&mut settings);
            for nodes in [NodesFrom::Addresses, NodesFrom::Embedded] {
                let problems: String = validate(&settings, nodes).iter().map(ToString::to_string).collect();
                assert_eq!(problems.is_empty(), *is_accepted, "{case}: {problems}");
                let names_both = problems.contains("access.file") && problems.contains("access.allow_anyone");
                assert!(*is_accepted || names_both, "{case}: {problems}");
            }
        }
    }
}
