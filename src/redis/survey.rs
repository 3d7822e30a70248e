//! Additional questions of `majorityd check` to a server, beyond the handshake. The answers are for
//! operators. Questions that the server refuses are left out, and nothing is changed.

use std::time::Duration;

use fred::prelude::{Client, ClientLike, LuaInterface};

use super::client;
use crate::node::storage::MemoryUse;
use crate::node::{DaemonIdentity, keyspace};
use crate::runtime::Runtime;

/// Number of pings, and the pause between them. They take a moment in total, so that a server which
/// stalls now and then is noticed.
const PINGS: usize = 9;
const PING_INTERVAL: Duration = Duration::from_millis(20);

/// A script that returns which of the given commands this user may not run. It uses the user's own
/// permissions, so the user needs no permission to query ACLs.
const DENIED: &str = "#!lua flags=no-writes
local denied = {}
for i = 1, #ARGV do
  local words = {}
  for word in string.gmatch(ARGV[i], '%S+') do
    words[#words + 1] = word
  end
  local known, allowed = pcall(redis.acl_check_cmd, unpack(words))
  if known and not allowed then
    denied[#denied + 1] = ARGV[i]
  end
end
return denied";

/// What a server reported; `None` where it refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// `appendonly` from CONFIG GET.
    pub appendonly: Option<String>,
    /// `appendfsync` from CONFIG GET.
    pub appendfsync: Option<String>,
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
    /// Commands that a daemon needs and this user may not run.
    pub denied: Vec<String>,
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
pub(super) async fn fill(survey: &mut Survey, client: &Client, identity: &DaemonIdentity, runtime: &Runtime) {
    survey.denied = denied(client, identity).await;
    let info: String = client.info(None).await.unwrap_or_default();
    let number = |name: &str| client::info_field(&info, name).and_then(|text| text.parse().ok());
    survey.memory = MemoryUse::new(number("used_memory"), number("maxmemory"));
    survey.memory_of_machine = number("total_system_memory");
    survey.replicas = number("connected_slaves");
    survey.appendonly = client::setting(client, "appendonly").await.ok().flatten();
    survey.appendfsync = client::setting(client, "appendfsync").await.ok().flatten();
    survey.save = client::setting(client, "save").await.ok().flatten();
    let has_failed = |name: &str| client::info_field(&info, name).is_some_and(|status| status != "ok");
    if has_failed("aof_last_write_status") {
        survey.unsaved = Some(Unsaved::AppendOnlyFile);
    } else if has_failed("rdb_last_bgsave_status") && survey.save.as_deref() != Some("") {
        let stops = client::setting(client, "stop-writes-on-bgsave-error").await.ok().flatten();
        survey.unsaved = (stops.as_deref() != Some("no")).then_some(Unsaved::Snapshot);
    }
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

/// All commands that a daemon uses, each with typical arguments.
fn needed(identity: &DaemonIdentity) -> Vec<String> {
    let key = keyspace::NODE_KEY;
    let changes = keyspace::changes_channel(&identity.cluster);
    let of_key = [
        "GET _",
        "MGET _",
        "STRLEN _",
        "ZRANDMEMBER _ 1",
        "SET _ x",
        "MSET _ x",
        "UNLINK _",
        "INCR _",
        "ZADD _ 0 x",
        "ZREM _ x",
        "ZCARD _",
    ];
    let of_key = of_key.into_iter().chain([
        "ZRANGE _ 0 0",
        "ZRANGEBYSCORE _ 0 0",
        "ZRANGEBYLEX _ - +",
        "ZCOUNT _ 0 0",
        "ZRANK _ x",
    ]);
    let of_key = of_key.map(|words| words.replace('_', key));
    let others = ["INFO", "PING", "TIME", "SCAN 0", "SCRIPT LOAD x", "SCRIPT EXISTS x", "EVALSHA x 0"]
        .map(str::to_owned);
    let of_channel = ["SUBSCRIBE", "PUBLISH", "PUBSUB NUMSUB"].map(|words| match words {
        "PUBLISH" => format!("{words} {changes} x"),
        _ => format!("{words} {changes}"),
    });
    others.into_iter().chain(of_key).chain(of_channel).collect()
}

async fn denied(client: &Client, identity: &DaemonIdentity) -> Vec<String> {
    let commands: Vec<String> = needed(identity);
    match client.eval::<Vec<String>, _, _, _>(DENIED, Vec::<String>::new(), commands).await {
        Ok(denied) => denied,
        Err(error) if client::is_denied(&error) => vec!["EVAL".to_owned()],
        // Unknown if the server is too old or busy.
        Err(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;
    use std::collections::BTreeSet;

    /// `needed` must contain every command in the scripts.
    #[test]
    fn all_commands_of_the_scripts_are_checked() {
        let identity = DaemonIdentity {
            cluster: "c".into(),
            nodes: 3,
            daemon: ProposerId(1),
            known: Default::default(),
        };
        let asked: BTreeSet<String> = needed(&identity)
            .iter()
            .map(|line| line.split(' ').next().unwrap_or_default().to_owned())
            .collect();
        let scripts = crate::node::script::batch(&identity, crate::types::ids::NodeIndex(0))
            + &crate::node::script::hello(&identity, crate::types::ids::NodeIndex(0));
        let calls = scripts.split("redis.call('").chain(scripts.split("redis.pcall('")).skip(1);
        let called: BTreeSet<String> = calls
            .filter_map(|rest| rest.split('\'').next())
            .filter(|word| word.chars().all(|c| c.is_ascii_uppercase()))
            .map(str::to_owned)
            .collect();
        assert!(called.len() > 5, "{called:?}");
        assert!(called.is_subset(&asked), "{:?}", called.difference(&asked));
    }
}
