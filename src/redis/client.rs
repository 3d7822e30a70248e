//! The interface to fred: connecting without automatic retries, the few commands that are needed,
//! and the meaning of errors.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fred::prelude::{
    Builder, Client, ClientLike, Config, ConfigInterface, Error, ErrorKind, LuaInterface, PubsubInterface,
    Server, ServerConfig, TcpConfig, TlsConnector,
};
use fred::rustls::{ClientConfig, RootCertStore};
use fred::rustls_native_certs::load_native_certs;
use fred::types::{ConnectHandle, CustomCommand, RespVersion, Value};
use futures::{FutureExt, TryFutureExt, future};
use tokio::net::TcpStream;

use super::credentials::TlsFiles;
use super::options::RedisOptions;
use crate::config::NodeServer;
use crate::node::format4;
use crate::node::handshake::{Inspection, Replicated, ServerRefusal};
use crate::node::keyspace::NODE_KEY;
use crate::node::plain_read::{PlainRead, PlainReadReply};
use crate::node::storage::{DiskState, MemoryUse, Storage};
use crate::node::wire::{self, Batch};
use crate::node::{CallError, SCRIPT_MISSING, TOO_SLOW};
use crate::security::tls;
use crate::types::token::Ballot;

/// Why there is no usable connection.
#[derive(Debug)]
pub(super) enum Failure {
    /// The server can't be reached, or not yet.
    Unreachable(Arc<str>),
    /// The server must not be used as it is.
    Refused(ServerRefusal),
}

impl Failure {
    /// A failed command on a connection in use: the server can't be reached.
    pub(super) fn of(error: Error) -> Self {
        Self::Unreachable(words(&error).into())
    }
}

/// Numbers of hints that may wait to be read. With more, the oldest are dropped. fred allocates almost 1 KB for each
/// in advance, so a connection gets room for many only after it has dropped some.
pub(super) const FEW_HINTS: usize = 256;
pub(super) const MANY_HINTS: usize = 8192;

/// A fred client with its single connection. Dropping it closes the connection by aborting fred's
/// task, because a regular quit would wait for a server that may hang.
pub(super) struct Connected {
    pub(super) client: Client,
    pub(super) task: ConnectHandle,
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Connects once. Without a reconnect policy, fred never connects again and never repeats a
/// command. Do not drop the future before it completes, or fred's task would go on until its own
/// timeouts.
pub(super) async fn connect(options: &RedisOptions) -> Result<Connected, Failure> {
    connect_for_hints(options, 8).await
}

/// Like [`connect`], with room for this many hints.
pub(super) async fn connect_for_hints(
    options: &RedisOptions,
    hints_max: usize,
) -> Result<Connected, Failure> {
    let client = build(options, answering_address(options).await, hints_max, RespVersion::RESP3)?;
    match client.init().await {
        Ok(task) => Ok(Connected { client, task }),
        Err(error) if is_unknown(&error) && error.details().to_uppercase().contains("HELLO") => {
            Err(Failure::Refused(without_hello(options).await))
        }
        Err(error) => Err(connect_failure(&error)),
    }
}

/// Finds out why a server does not know HELLO. Redis 5 and earlier don't.
async fn without_hello(options: &RedisOptions) -> ServerRefusal {
    let version = async {
        let client = build(options, None, 1, RespVersion::RESP2).ok()?;
        let connected = Connected { task: client.init().await.ok()?, client };
        connected.client.server_version().filter(|version| version.major < 7)
    };
    match version.await {
        Some(version) => ServerRefusal::TooOld { found: version.to_string() },
        None => ServerRefusal::Lacks("HELLO".to_owned()),
    }
}

fn build(
    options: &RedisOptions,
    answering: Option<IpAddr>,
    hints_max: usize,
    version: RespVersion,
) -> Result<Client, Failure> {
    let address = &options.address;
    let server = match &address.server {
        NodeServer::Tcp { host, port } => {
            let mut server = Server::new(answering.map_or_else(|| host.clone(), |ip| ip.to_string()), *port);
            server.tls_server_name = answering.map(|_| host.as_str().into());
            ServerConfig::Centralized { server }
        }
        NodeServer::Unix { path } => ServerConfig::Unix { path: path.clone() },
    };
    let reloaded = options.live.password.as_ref().map(|password| password.borrow().clone());
    let config = Config {
        fail_fast: true,
        username: options.username.as_deref().map(inline),
        password: reloaded.as_deref().or(options.password.as_ref()).map(|password| inline(password.expose())),
        server,
        version,
        database: (address.database != 0).then_some(address.database),
        tls: if address.tls { Some(trust(options)?.into()) } else { None },
        ..Config::default()
    };
    let timeout = options.connect_timeout;
    Builder::from_config(config)
        .with_connection_config(|connection| {
            connection.connection_timeout = timeout;
            connection.internal_command_timeout = timeout;
            connection.max_command_attempts = 1;
            connection.max_redirections = 0;
            connection.reconnect_on_auth_error = false;
            connection.tcp = TcpConfig { nodelay: Some(true), ..TcpConfig::default() };
        })
        .with_performance_config(|performance| {
            // `RedisNode` has its own timeouts, which also close the connection.
            performance.default_command_timeout = Duration::ZERO;
            performance.broadcast_channel_capacity = hints_max;
        })
        .build()
        .map_err(|error| unreachable(&words(&error)))
}

/// A user name or password as fred must get it. fred sends HELLO as a line of text, which Redis splits at
/// spaces and unquotes.
fn inline(text: &str) -> String {
    let is_plain = |c: char| !c.is_whitespace() && !c.is_control() && !matches!(c, '"' | '\'' | '\\');
    if text.chars().all(is_plain) {
        return text.to_owned();
    }
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        c if c.is_ascii_control() => format!("\\x{:02x}", c as u32),
        c => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// The address that accepts a connection first, if the name of the server has several. fred would wait
/// for the first address until its timeout, even if it drops packets.
#[expect(clippy::disallowed_methods, reason = "like fred's own timeouts, this one is in real time")]
async fn answering_address(options: &RedisOptions) -> Option<IpAddr> {
    let NodeServer::Tcp { host, port } = &options.address.server else { return None };
    let search = async {
        let addresses: Vec<SocketAddr> =
            tokio::net::lookup_host((host.as_str(), *port)).await.ok()?.collect();
        if addresses.len() < 2 {
            return None;
        }
        let attempts = addresses
            .into_iter()
            .map(|address| TcpStream::connect(address).map_ok(move |_| address.ip()).boxed());
        future::select_ok(attempts).await.ok().map(|(address, _)| address)
    };
    // Without an answer, fred tries again and reports the reason.
    tokio::time::timeout(options.connect_timeout, search).await.ok().flatten()
}

fn trust(options: &RedisOptions) -> Result<TlsConnector, Failure> {
    tls_config(options).map(TlsConnector::from)
}

/// The TLS configuration for a new connection to a server.
pub(super) fn tls_config(options: &RedisOptions) -> Result<ClientConfig, Failure> {
    let files = match &options.live.tls {
        Some(reloaded) => reloaded.borrow().clone(),
        None => Arc::new(read_tls_files(options)?),
    };
    let roots = files.roots.clone().unwrap_or_else(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(load_native_certs().certs);
        roots
    });
    let config = ClientConfig::builder_with_provider(majorityd_client::tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| unreachable(&error.to_string()))?
        .with_root_certificates(roots);
    Ok(match &files.pair {
        Some(tls::Pair { chain, key }) => config
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(|error| unreachable(&error.to_string()))?,
        None => config.with_no_client_auth(),
    })
}

fn read_tls_files(options: &RedisOptions) -> Result<TlsFiles, Failure> {
    let roots = options.ca_file.as_ref().map(|file| {
        let unfit = |rule: &str| unreachable(&format!("CA file {}: {rule}", file.display()));
        let text = std::fs::read(file).map_err(|error| unfit(&error.to_string()))?;
        tls::roots(&text).map_err(|error| unfit(&error.rule))
    });
    let pair = options.client_pair.as_ref().map(|(certificate, key)| client_pair(certificate, key));
    Ok(TlsFiles { roots: roots.transpose()?, pair: pair.transpose()? })
}

fn client_pair(certificate: &Path, key: &Path) -> Result<tls::Pair, Failure> {
    let read = |file: &Path| {
        std::fs::read(file).map_err(|error| unreachable(&format!("{}: {error}", file.display())))
    };
    tls::pair(&read(certificate)?, &read(key)?).map_err(|unfit| {
        let file = |part| if part == tls::Part::Key { key } else { certificate };
        let problems = unfit.iter().map(|unfit| format!("{} {}", file(unfit.part).display(), unfit.rule));
        unreachable(&problems.collect::<Vec<_>>().join("; "))
    })
}

fn unreachable(reason: &str) -> Failure {
    Failure::Unreachable(reason.into())
}

// ---------------------------------------------------------------------------------------------------------------------
// Commands

/// Returns version, role and settings of a server, and the state of its memory and files.
pub(super) async fn inspect(
    client: &Client,
    assume_noeviction: bool,
) -> Result<(Inspection, Vitals), Failure> {
    let info: String = match client.info(None).await {
        Ok(info) => info,
        Err(error) => return Err(failure("INFO", &error)),
    };
    let field = |name: &str| info_field(&info, name);
    let mut maxmemory_policy = field("maxmemory_policy");
    if maxmemory_policy.is_none() {
        maxmemory_policy = setting(client, "maxmemory-policy").await?;
    }
    if maxmemory_policy.is_none() && assume_noeviction {
        maxmemory_policy = Some("noeviction".to_owned());
    }
    let is_clustered = field("cluster_enabled").is_some_and(|enabled| enabled != "0");
    let number = |name: &str| field(name)?.parse().ok();
    let look_alikes =
        [("kvrocks_version", "Kvrocks"), ("dragonfly_version", "Dragonfly"), ("upstash_version", "Upstash")];
    let replicated = number("total_net_repl_input_bytes").zip(number("total_commands_processed"));
    let inspection = Inspection {
        look_alike: look_alikes.iter().find(|(name, _)| field(name).is_some()).map(|(_, product)| *product),
        is_sentinel: field("redis_mode")
            .or_else(|| field("server_mode"))
            .is_some_and(|mode| mode == "sentinel"),
        replicated: replicated.map(|(bytes, commands)| Replicated { bytes, commands }),
        redis_version: field("redis_version"),
        valkey_version: field("valkey_version"),
        run_id: field("run_id"),
        replication_id: field("master_replid"),
        role: field("role"),
        is_shard: is_clustered && !has_all_slots(client).await?,
        maxmemory_policy,
    };
    // The status of a file that is switched off does not change any more.
    let statuses: &[_] = match field("aof_enabled").as_deref() {
        Some("1") => &["aof_last_write_status", "aof_last_bgrewrite_status", "rdb_last_bgsave_status"],
        _ => &["rdb_last_bgsave_status"],
    };
    let statuses: Vec<_> = statuses.iter().filter_map(|name| field(name)).collect();
    let disk = (!statuses.is_empty()).then(|| DiskState {
        has_failed: statuses.iter().any(|status| status != "ok"),
        aof_bytes: number("aof_current_size"),
        delayed_fsyncs: number("aof_delayed_fsync"),
    });
    Ok((inspection, Vitals { memory: memory_in(&info), disk }))
}

/// What INFO says about a server's memory and files.
#[derive(Clone, Copy, Default)]
pub(super) struct Vitals {
    pub(super) memory: Option<MemoryUse>,
    pub(super) disk: Option<DiskState>,
}

/// The memory use in the output of INFO.
pub(super) fn memory_in(info: &str) -> Option<MemoryUse> {
    let number = |name: &str| info_field(info, name)?.parse().ok();
    let has_ttls = info.lines().any(|line| line.contains(",expires=") && !line.contains(",expires=0,"));
    let can_evict =
        has_ttls && info_field(info, "maxmemory_policy").is_some_and(|it| it.starts_with("volatile-"));
    Some(MemoryUse { can_evict, ..MemoryUse::new(number("used_memory"), number("maxmemory"))? })
}

/// Whether a server in cluster mode is the only one with slots, and has them all. All keys of majorityd
/// are in one slot, but its scripts also scan for them. A server that does not know yet is unreachable.
async fn has_all_slots(client: &Client) -> Result<bool, Failure> {
    let cluster = CustomCommand::new_static("CLUSTER", None::<u16>, false);
    let info: String =
        client.custom(cluster, vec!["INFO"]).await.map_err(|error| failure("CLUSTER INFO", &error))?;
    let has = |name, value| info_field(&info, name).as_deref() == Some(value);
    // For two seconds after its start, a server reports the state `fail`, and some versions no shards.
    let has_other_shards = !has("cluster_size", "0") && !has("cluster_size", "1");
    if has("cluster_slots_assigned", "16384") && has("cluster_state", "fail") && !has_other_shards {
        return Err(unreachable(
            "it is in cluster mode and does not serve its slots yet (cluster_state:fail)",
        ));
    }
    Ok(has("cluster_size", "1") && has("cluster_slots_ok", "16384"))
}

/// Returns one field from the output of INFO.
pub(super) fn info_field(info: &str, name: &str) -> Option<String> {
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.map(|value| value.trim().to_owned())
}

/// Reads a setting with CONFIG GET; `None` if the server refuses.
pub(super) async fn setting(client: &Client, name: &'static str) -> Result<Option<String>, Failure> {
    match client.config_get::<HashMap<String, String>, _>(name).await {
        Ok(mut found) => Ok(found.remove(name)),
        Err(error) if reply_code(&error).is_some() => Ok(None),
        Err(error) => Err(failure("CONFIG GET", &error)),
    }
}

/// Reads a string key.
pub(super) async fn get(client: &Client, key: &str) -> Result<Option<Bytes>, Failure> {
    let get = CustomCommand::new_static("GET", None::<u16>, false);
    client.custom(get, vec![key]).await.map_err(|error| failure("GET", &error))
}

/// Reads several keys at one moment.
pub(super) async fn get_all<const N: usize>(
    client: &Client,
    keys: [&str; N],
) -> Result<[Option<Bytes>; N], Failure> {
    let get = CustomCommand::new_static("MGET", None::<u16>, false);
    let values: Vec<Option<Bytes>> =
        client.custom(get, keys.to_vec()).await.map_err(|error| failure("MGET", &error))?;
    let mut values = values.into_iter();
    Ok(keys.map(|_| values.next().flatten()))
}

/// Reads the node record of format 4, or the mark in its place. If the user has no permission
/// for this key, only a server without a present node record is searched for it.
pub(super) async fn format4_node(client: &Client) -> Result<Option<Bytes>, Failure> {
    let command = CustomCommand::new_static("GET", None::<u16>, false);
    match client.custom(command, vec![format4::NODE_KEY]).await {
        Ok(found) => return Ok(found),
        Err(error) if !is_denied(&error) => return Err(failure("GET", &error)),
        Err(_) => {}
    }
    if get(client, NODE_KEY).await?.is_some() {
        return Ok(None);
    }
    let mut cursor = "0".to_owned();
    loop {
        let scan = CustomCommand::new_static("SCAN", None::<u16>, false);
        let arguments = vec![cursor.as_str(), "MATCH", format4::NODE_KEY, "COUNT", "10000"];
        let (next, keys): (String, Vec<String>) =
            client.custom(scan, arguments).await.map_err(|error| failure("SCAN", &error))?;
        if !keys.is_empty() {
            return Err(Failure::Refused(ServerRefusal::Denied {
                command: "GET majorityd:node",
                message: "the server has data of an earlier version, and this user may not read it; ACL SETUSER must \
                          also give it the keys ~majorityd:*"
                    .to_owned(),
            }));
        }
        if next == "0" {
            return Ok(None);
        }
        cursor = next;
    }
}

/// Reads the server's clock, in microseconds of Unix time.
pub(super) async fn time_us(client: &Client) -> Result<u64, Failure> {
    let time = CustomCommand::new_static("TIME", None::<u16>, false);
    let (seconds, micros): (u64, u64) =
        client.custom(time, Vec::<String>::new()).await.map_err(|error| failure("TIME", &error))?;
    Ok(unix_us(seconds, micros))
}

/// Converts the reply of TIME. Saturates, because the reply may be anything.
pub(super) fn unix_us(seconds: u64, micros: u64) -> u64 {
    seconds.saturating_mul(1_000_000).saturating_add(micros)
}

/// Runs a script once.
pub(super) async fn eval(client: &Client, script: &str, argument: &str) -> Result<Bytes, Failure> {
    let reply = client.eval(script, Vec::<String>::new(), vec![argument]).await;
    reply.map_err(|error| failure("EVAL", &error))
}

/// Loads a script and returns its digest.
pub(super) async fn load(client: &Client, script: &str) -> Result<String, Failure> {
    client.script_load(script).await.map_err(|error| failure("SCRIPT LOAD", &error))
}

/// Runs a loaded script.
pub(super) async fn evalsha(client: &Client, digest: &str, batch: Batch) -> Result<Bytes, Error> {
    let Batch { keys, args, .. } = batch;
    let args: Vec<Value> = args.into_iter().map(Value::Bytes).collect();
    client.evalsha(digest, keys, args).await
}

/// Runs an empty batch with a script that is not loaded.
pub(super) async fn eval_empty(client: &Client, script: String) -> Result<Bytes, Error> {
    let Batch { keys, args, .. } = wire::encode(Ballot::ZERO, [].into_iter());
    client.eval(script, keys, args.into_iter().map(Value::Bytes).collect::<Vec<_>>()).await
}

/// Does a plain read ([`crate::node::plain_read`]). Fails with NOSCRIPT if the script is not
/// loaded.
pub(super) async fn read_plain(
    client: &Client,
    digest: &str,
    question: &PlainRead,
) -> Result<PlainReadReply, Error> {
    let all = client.pipeline();
    let time = CustomCommand::new_static("TIME", None::<u16>, false);
    let _: () = all.custom(time, Vec::<Value>::new()).await?;
    let exists = CustomCommand::new_static("SCRIPT EXISTS", None::<u16>, false);
    let _: () = all.custom(exists, vec![digest]).await?;
    let mget = CustomCommand::new_static("MGET", None::<u16>, false);
    let keys: Vec<Value> = question.keys().iter().map(|key| Value::Bytes(key.clone())).collect();
    let _: () = all.custom(mget, keys).await?;
    let info = CustomCommand::new_static("INFO", None::<u16>, false);
    let _: () = all.custom(info, vec!["replication", "stats"]).await?;
    let ((seconds, micros), (loaded,), values, info): ((u64, u64), (u64,), Vec<Value>, String) =
        all.all().await?;
    if loaded == 0 {
        return Err(Error::new(ErrorKind::Unknown, NOSCRIPT));
    }
    let bytes = |value| match value {
        Value::Bytes(bytes) => Some(bytes),
        Value::String(text) => Some(text.into_inner()),
        _ => None,
    };
    let values = values.into_iter().map(bytes).collect();
    let is_master = info_field(&info, "role").as_deref() == Some("master");
    let replication_id = info_field(&info, "master_replid").filter(|_| is_master);
    let evicted = info_field(&info, "evicted_keys").and_then(|count| count.parse().ok()).unwrap_or(0);
    Ok(PlainReadReply { now_us: unix_us(seconds, micros), values, replication_id, evicted })
}

/// The error code for a script that is not loaded.
const NOSCRIPT: &str = "NOSCRIPT";

/// Subscribes or unsubscribes. Returns the server's message if it refuses for another reason than a
/// missing permission, as Redis 8.8 does when it is full.
///
/// fred considers these commands done once they are sent. It assigns an error reply to the next
/// command, or drops it if there is none yet. So a PING follows in the same pipeline, and nothing else
/// may run on this connection. After a refusal the PING's own reply is left over: the next command has
/// to wait until fred has dropped that.
pub(super) async fn subscribe(
    client: &Client,
    channels: Vec<String>,
    on: bool,
) -> Result<Option<String>, Failure> {
    let answered = async {
        let both = client.pipeline();
        if on {
            both.subscribe(channels).await?
        } else {
            both.unsubscribe(channels).await?
        }
        both.ping::<()>(None).await?;
        both.last::<()>().await
    };
    match answered.await {
        Ok(()) => Ok(None),
        // This is the reply to the PING.
        Err(error) if Storage::of_refusal(error.details()).is_some() => Ok(None),
        Err(error) if reply_code(&error).is_some() && !is_denied(&error) => Ok(Some(words(&error))),
        Err(error) => Err(failure(if on { "SUBSCRIBE" } else { "UNSUBSCRIBE" }, &error)),
    }
}

/// Checks that the server answers. If it can't save its data or lacks replicas, it refuses even PING,
/// which is an answer, too.
pub(super) async fn ping(client: &Client) -> Result<(), Error> {
    match client.ping::<String>(None).await {
        Err(error) if Storage::of_refusal(error.details()).is_none() => Err(error),
        _ => Ok(()),
    }
}

// ---------------------------------------------------------------------------------------------------------------------
// Errors

/// Describes an error for people. fred only has errors of the system and of TLS in their debug
/// format:
///
/// ```text
/// Os { code: 111, kind: ConnectionRefused, message: "Connection refused" }
/// Custom { kind: Uncategorized, error: "failed to lookup address information: …" }
/// Kind(UnexpectedEof)
/// ```
pub(super) fn words(error: &Error) -> String {
    let details = error.details();
    if reply_code(error) == Some(NOSCRIPT) {
        return SCRIPT_MISSING.to_owned();
    }
    if let Some(words) = words_of_tls(details) {
        return words;
    }
    if details.starts_with("Decode Error") {
        return "it does not answer like a Redis server".to_owned();
    }
    if !["Os {", "Custom {", "Error {", "Kind("].iter().any(|form| details.starts_with(form)) {
        return details.to_owned();
    }
    let quoted = ["message: \"", "error: \""].iter().find_map(|start| details.split_once(start));
    let quoted = quoted.and_then(|(_, rest)| rest.rsplit_once('"'));
    let kind = ["Kind(", "kind: "].iter().find_map(|start| details.split_once(start));
    match (quoted, kind) {
        (Some((words, _)), _) => words.replace("\\\"", "\""),
        (None, Some((_, kind))) => words_of_name(kind),
        (None, None) => details.to_owned(),
    }
}

/// `UnexpectedEof)` as "unexpected eof".
fn words_of_name(text: &str) -> String {
    let name = text.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
    let name = name.strip_suffix("Context").unwrap_or(name);
    let mut words = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(c.to_ascii_lowercase());
    }
    words
}

/// Describes a failed TLS handshake, and which setting to check.
fn words_of_tls(details: &str) -> Option<String> {
    let inside = |name: &str| {
        let (_, rest) = details.split_once(name)?;
        Some(words_of_name(rest))
    };
    if let Some(why) = inside("InvalidCertificate(") {
        return Some(format!("its certificate is not trusted: {why} (setting nodes.tls.ca_file)"));
    }
    if let Some(alert) = inside("AlertReceived(") {
        let files = "nodes.tls.cert_file and key_file";
        return Some(format!(
            "it refused the TLS handshake: {alert} (settings {files} for client certificates)"
        ));
    }
    inside("InvalidMessage(").map(|why| format!("it does not speak TLS: {why} (is redis:// meant?)"))
}

/// Whether the reason for a failed connection says that nothing listens there, or that the name has no address.
/// A timeout, or a name server that does not answer, may concern this machine alone. The texts are those of
/// glibc and musl.
pub(super) fn is_down(reason: &str) -> bool {
    [
        "Connection refused",
        "Name or service not known",
        "No address associated",
        "Name does not resolve",
        "Name has no usable address",
    ]
    .iter()
    .any(|words| reason.contains(words))
}

/// The code of an error reply, such as `NOSCRIPT`; `None` if the error did not come from the
/// server.
pub(super) fn reply_code(error: &Error) -> Option<&str> {
    match error.kind() {
        ErrorKind::IO | ErrorKind::Timeout | ErrorKind::Canceled | ErrorKind::Tls => return None,
        _ => {}
    }
    let code = error.details().split_whitespace().next()?;
    let is_code = code.len() > 1 && code.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    is_code.then_some(code)
}

/// Whether the user lacks the permission.
pub(super) fn is_denied(error: &Error) -> bool {
    reply_code(error) == Some("NOPERM")
}

/// Whether the server does not know the command. Its message repeats the arguments, which may have a password.
pub(super) fn is_unknown(error: &Error) -> bool {
    reply_code(error) == Some("ERR") && error.details().contains("unknown command")
}

fn connect_failure(error: &Error) -> Failure {
    if ["DB index", "SELECT is not allowed"].iter().any(|words| error.details().contains(words)) {
        return Failure::Refused(ServerRefusal::NoDatabase(error.details().to_owned()));
    }
    if error.details().contains("max number of clients reached") {
        return unreachable("it has reached its maxclients: raise that, or close connections");
    }
    if *error.kind() == ErrorKind::Timeout {
        return unreachable(&format!("{TOO_SLOW}: no answer within nodes.connect_timeout"));
    }
    let command = match reply_code(error) {
        Some("DENIED") => return Failure::Refused(ServerRefusal::ProtectedMode),
        Some("WRONGPASS" | "NOAUTH") => "AUTH",
        _ => "the connection (HELLO, SELECT)",
    };
    failure(command, error)
}

/// What a failed command means during the handshake.
pub(super) fn failure(command: &'static str, error: &Error) -> Failure {
    match reply_code(error) {
        // These errors are temporary.
        None | Some("LOADING" | "BUSY" | "MASTERDOWN") => unreachable(&words(error)),
        Some(_) if error.details().contains("not allowed from script") => {
            Failure::Refused(ServerRefusal::RestrictedScripts)
        }
        Some(_) if is_unknown(error) => Failure::Refused(ServerRefusal::Lacks(command.to_owned())),
        Some(_) => Failure::Refused(ServerRefusal::Denied { command, message: error.details().to_owned() }),
    }
}

/// What a failed batch means, and whether a new connection is needed.
///
/// If a server refuses a command before running it, the error is only a code and a sentence. An
/// error from inside the script also has the script's name. In that case, earlier commands of the
/// script may have been executed.
pub(super) fn call_error(error: &Error) -> (CallError, bool) {
    let details = error.details();
    let code = reply_code(error);
    let inside = details.contains("user_script") || details.contains("script: ");
    let unsent = !inside
        && matches!(
            code,
            Some(
                NOSCRIPT
                    | "READONLY"
                    | "LOADING"
                    | "MASTERDOWN"
                    | "OOM"
                    | "NOAUTH"
                    | "NOPERM"
                    | "BUSY"
                    | "MISCONF"
                    | "NOREPLICAS"
            )
        );
    // With these codes, the server is still the same one and works.
    let reset = !matches!(code, Some("OOM" | "BUSY" | "MISCONF" | "NOREPLICAS"));
    let message: Arc<str> = words(error).into();
    (if unsent { CallError::Unsent(message) } else { CallError::Lost(message) }, reset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_without_an_address_is_down_with_either_c_library() {
        let is_down = |text: &str| is_down(&format!("failed to lookup address information: {text}"));
        // EAI_NONAME, EAI_NODATA and EAI_AGAIN.
        let glibc = [
            "Name or service not known",
            "No address associated with hostname",
            "Temporary failure in name resolution",
        ];
        let musl = ["Name does not resolve", "Name has no usable address", "Try again"];
        assert_eq!(glibc.map(is_down), [true, true, false]);
        assert_eq!(musl.map(is_down), [true, true, false]);
    }

    #[test]
    fn errors_of_the_system_and_of_tls_are_in_words() {
        for (details, expected) in [
            (
                "Custom { kind: InvalidData, error: InvalidCertificate(UnknownIssuer) }",
                "its certificate is not trusted: unknown issuer (setting nodes.tls.ca_file)",
            ),
            (
                "Custom { kind: InvalidData, error: AlertReceived(CertificateRequired) }",
                "it refused the TLS handshake: certificate required (settings nodes.tls.cert_file and key_file for client certificates)",
            ),
            (
                "Custom { kind: InvalidData, error: InvalidMessage(InvalidContentType) }",
                "it does not speak TLS: invalid content type (is redis:// meant?)",
            ),
            (
                "Os { code: 111, kind: ConnectionRefused, message: \"Connection refused\" }",
                "Connection refused",
            ),
            (
                "Custom { kind: Uncategorized, error: \"failed to lookup address information: Name or service not known\" }",
                "failed to lookup address information: Name or service not known",
            ),
            ("Custom { kind: Other, error: \"no \\\"x\\\"\" }", "no \"x\""),
            ("Custom { kind: UnexpectedEof, error: Closed(1) }", "unexpected eof"),
            ("Kind(UnexpectedEof)", "unexpected eof"),
            ("Decode Error: parse_hello: Invalid HELLO.", "it does not answer like a Redis server"),
            ("ERR unknown kind: \"x\"", "ERR unknown kind: \"x\""),
            (
                "Custom { kind: InvalidData, error: InvalidCertificate(ExpiredContext { time: UnixTime(9) }) }",
                "its certificate is not trusted: expired (setting nodes.tls.ca_file)",
            ),
        ] {
            assert_eq!(words(&Error::new(ErrorKind::IO, details)), expected);
        }
        let noscript = Error::new(ErrorKind::Unknown, "NOSCRIPT No matching script. Please use EVAL.");
        assert!(!words(&noscript).contains("EVAL"), "clients can't act on that advice");
    }

    #[test]
    fn credentials_are_quoted_if_needed() {
        for (text, expected) in [
            ("plain-üser", "plain-üser"),
            ("two words", "\"two words\""),
            ("it's \"quoted\" \\ \n", "\"it's \\\"quoted\\\" \\\\ \\x0a\""),
        ] {
            assert_eq!(inline(text), expected);
        }
    }

    #[test]
    fn only_commands_refused_as_a_whole_are_unsent() {
        let cases = [
            // kind, details, unsent, reset
            (ErrorKind::Unknown, "NOSCRIPT No matching script. Please use EVAL.", true, true),
            (ErrorKind::Unknown, "READONLY You can't write against a read only replica.", true, true),
            (ErrorKind::Unknown, "LOADING Redis is loading the dataset in memory", true, true),
            (ErrorKind::Auth, "NOAUTH Authentication required.", true, true),
            (
                ErrorKind::Unknown,
                "NOPERM this user has no permissions to run the 'evalsha' command",
                true,
                true,
            ),
            (ErrorKind::Unknown, "BUSY Redis is busy running a script.", true, false),
            (ErrorKind::Unknown, "OOM command not allowed when used memory > 'maxmemory'.", true, false),
            (ErrorKind::Unknown, "OOM command not allowed. script: 1f, on @user_script:9.", false, false),
            (ErrorKind::Unknown, "MASTERDOWN Link is down. script: 1f, on @user_script:9.", false, true),
            (ErrorKind::Unknown, "ERR user_script:1: Bad data format in input.", false, true),
            (ErrorKind::IO, "NOSCRIPT is not what an interrupted connection says", false, true),
            (ErrorKind::Canceled, "Canceled.", false, true),
            (ErrorKind::Timeout, "Request timed out.", false, true),
        ];
        for (kind, details, unsent, reset) in cases {
            let (error, resets) = call_error(&Error::new(kind, details));
            assert_eq!((matches!(error, CallError::Unsent(_)), resets), (unsent, reset), "{details}");
        }
    }
}
