//! Additional questions of `majorityd check` to a server, beyond the handshake. The answers are for
//! operators. Questions that the server refuses are left out, and nothing is changed.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use fred::prelude::{Client, ClientLike};
use fred::types::{CustomCommand, Value};
use futures::future;

pub use super::trial::Trial;
use super::{aof, client};
use crate::node::Persistence;
use crate::node::data_size::DataSize;
use crate::node::keyspace::RECORD_PREFIX;
use crate::node::persistence::may_answer_before_sync;
use crate::node::storage::MemoryUse;
use crate::runtime::Runtime;

/// Number of pings, and the pause between them. They take a moment in total, so that a server which
/// stalls now and then is noticed.
const PINGS: usize = 9;
const PING_INTERVAL: Duration = Duration::from_millis(20);

/// What a server reported; `None` where it refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Whether it writes an append-only file.
    pub has_file: Option<bool>,
    /// When it syncs, as a daemon sees it.
    pub persistence: Option<Persistence>,
    /// `appendfsync` from CONFIG GET.
    pub appendfsync: Option<String>,
    /// Whether it has `no-appendfsync-on-rewrite yes`.
    pub skips_syncs: bool,
    /// Whether its I/O threads may answer a write before the sync.
    pub answers_before_sync: bool,
    /// Whether it would load its append-only file as a default user that may not write majorityd's keys.
    pub cannot_load_file: bool,
    /// `unexpected_error_replies`: commands from its append-only file or from a master that have failed.
    pub skipped_commands: u64,
    /// `save` from CONFIG GET: when snapshots are made; empty for never.
    pub save: Option<String>,
    /// Data that the server failed to save, so that it refuses writes.
    pub unsaved: Option<Unsaved>,
    /// Memory use of the server.
    pub memory: Option<MemoryUse>,
    /// Memory of the server's machine, in bytes.
    pub memory_of_machine: Option<u64>,
    /// Number of replicas.
    pub replicas: Option<u64>,
    /// How far the server's clock is ahead of this machine's, in milliseconds. Accurate to half a
    /// round trip.
    pub clock_offset_ms: Option<i64>,
    /// Time until the server's certificate expires, in seconds; `None` without TLS.
    pub certificate_left_s: Option<i64>,
    /// Duration of each ping.
    pub round_trips: Vec<Duration>,
    /// What does not work.
    pub trial: Trial,
    /// The amount of majorityd's data.
    pub data: DataSize,
    /// Whether other programs have keys in the same database.
    pub is_shared: bool,
    /// Whether a daemon can tell that a first replica has changed nothing.
    pub shows_replication: Option<bool>,
    /// How many records a join in progress has merged.
    pub merged: Option<u64>,
    /// The settings have a password for the server, but it also answers without one.
    pub is_open: bool,
    /// The format of earlier data beside the present cluster, which does not use it.
    pub leftover: Option<u8>,
}

/// Data that a server failed to save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsaved {
    /// The last snapshot failed, and `stop-writes-on-bgsave-error` is on.
    Snapshot,
    /// The last write to the append-only file failed.
    AppendOnlyFile,
}

/// Asks the questions one by one and stores each answer at once, so that a caller with a timeout
/// keeps those that have arrived.
pub(super) async fn fill(survey: &mut Survey, client: &Client, runtime: &Runtime) {
    let info: String = client.info(None).await.unwrap_or_default();
    let field = |name: &str| client::info_field(&info, name);
    let number = |name: &str| field(name).and_then(|text| text.parse().ok());
    let setting = async |name| client::setting(client, name).await.ok().flatten();
    survey.memory = client::memory_in(&info);
    survey.memory_of_machine = number("total_system_memory");
    survey.replicas = number("connected_slaves");
    survey.has_file = field("aof_enabled").map(|enabled| enabled == "1");
    let hides_users = AtomicBool::default();
    survey.persistence = aof::persistence(client, &hides_users).await.ok();
    survey.appendfsync = setting("appendfsync").await;
    survey.skips_syncs = setting("no-appendfsync-on-rewrite").await.is_some_and(|skips| skips == "yes");
    let threads = setting("io-threads").await;
    survey.answers_before_sync =
        may_answer_before_sync(|name| if name == "io-threads" { threads.clone() } else { field(name) });
    survey.skipped_commands = number("unexpected_error_replies").unwrap_or_default();
    survey.cannot_load_file = aof::cannot_load_file(client, &info, &hides_users).await.unwrap_or(false);
    survey.save = setting("save").await;
    survey.shows_replication =
        Some(field("total_net_repl_input_bytes").is_some() || setting("repl-backlog-ttl").await.is_some());
    let has_failed = |name: &str| field(name).is_some_and(|status| status != "ok");
    if has_failed("aof_last_write_status") {
        survey.unsaved = Some(Unsaved::AppendOnlyFile);
    } else if survey.trial.write_refusal.as_ref().is_some_and(|refusal| refusal.starts_with("MISCONF")) {
        survey.unsaved = Some(Unsaved::Snapshot);
    }
    (survey.data, survey.is_shared) = sample(client).await.unwrap_or_default();
    survey.clock_offset_ms = clock_offset(client, runtime).await;
    for _ in 0..PINGS {
        let clock = &runtime.clock;
        let sent = clock.now();
        if client.ping::<String>(None).await.is_err() {
            return;
        }
        survey.round_trips.push(clock.now().since(sent));
        clock.sleep_until(clock.now() + PING_INTERVAL).await;
    }
}

async fn clock_offset(client: &Client, runtime: &Runtime) -> Option<i64> {
    let sent = runtime.clock.now();
    let theirs_us = client::time_us(client).await.ok()?;
    let half = i64::try_from(runtime.clock.now().since(sent).as_millis() / 2).ok()?;
    let ours_ms = i64::try_from(runtime.clock.wall_unix_ms()).ok()?;
    Some(i64::try_from(theirs_us / 1_000).ok()? + half - ours_ms)
}

/// Looks at the first keys. Returns the amount of majorityd's data, and whether other programs have keys here.
async fn sample(client: &Client) -> Option<(DataSize, bool)> {
    let command = |name| CustomCommand::new_static(name, None::<u16>, false);
    let count = DataSize::SAMPLE.to_string();
    let (cursor, mut keys): (String, Vec<Bytes>) =
        client.custom(command("SCAN"), vec!["0", "COUNT", &count]).await.ok()?;
    let is_shared =
        keys.iter().any(|key| !key.starts_with(b"{majorityd}:") && !key.starts_with(b"majorityd:"));
    keys.retain(|key| key.starts_with(RECORD_PREFIX.as_bytes()));
    let length = |key: &Bytes| client.custom(command("STRLEN"), vec![Value::Bytes(key.clone())]);
    let lengths: Vec<usize> = future::try_join_all(keys.iter().map(length)).await.ok()?;
    let lengths = keys.iter().map(|key| key.len() - RECORD_PREFIX.len()).zip(lengths);
    Some((DataSize::estimate(cursor.as_bytes(), keys.len(), lengths), is_shared))
}
