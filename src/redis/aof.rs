//! A server's append-only file: when the server syncs it, and whether it was switched off.
//!
//! `INFO` does not show that a server had a file earlier, so daemons leave a mark on servers that have one. A marked
//! server without a file keeps the mark until it has rewritten that file
//! (`docs/internals/design/recovery.md#abandoned-files`). Another mark says that it has just stopped syncing.

use std::collections::HashMap;

use fred::prelude::{Client, ClientLike, Error};
use fred::types::{CustomCommand, FromValue, Value};
use futures::TryFutureExt;

use super::client::{info_field, is_unknown, reply_code};
use crate::node::Persistence;
use crate::node::keyspace::{AOF_KEY, REWRITTEN_KEY, WEAKENED_KEY};
use crate::node::persistence::{FileState, MarkChange};
use crate::types::ids::NodeIndex;

/// Each rewrite forks the server, so one that has failed is repeated only after this many seconds.
const RETRY_AFTER: u64 = 60;
/// Of `INFO`. Only [`Rewrites`] needs the last one.
const SECTIONS: [&str; 3] = ["server", "persistence", "commandstats"];
/// A full server refuses `SET`, unless the same script has deleted something first.
const SET_IF_FULL: &str = "redis.call('UNLINK', KEYS[1]) return redis.call('SET', KEYS[1], ARGV[1])";
/// Removes all keys if the first one has this value. A late `UNLINK` could remove marks that were stored since.
const UNLINK_IF: &str = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('UNLINK', unpack(KEYS))";

/// The rewrites of a server at one moment. The one from just before a daemon's request is stored.
#[derive(Debug, PartialEq, Eq)]
struct Rewrites {
    run_id: String,
    /// How many have begun in this run.
    begun: u64,
    /// Seconds since the start of the run.
    uptime: u64,
    /// Calls of `CONFIG SET` in this run; `None` if the server hides them, or version 0.13 has stored this.
    changes: Option<u64>,
}

impl Rewrites {
    /// `None` while a child process runs or is scheduled.
    fn in_info(info: &str) -> Option<Self> {
        let number = |name| info_field(info, name)?.parse::<u64>().ok();
        let children = ["aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress"];
        children.into_iter().all(|name| number(name) == Some(0)).then_some(())?;
        let (begun, uptime) = (number("aof_rewrites")?, number("uptime_in_seconds")?);
        let calls = |line: String| line.strip_prefix("calls=")?.split(',').next()?.parse().ok();
        // The line is missing before the first call.
        let changes =
            info_field(info, "cmdstat_config|set").map_or(info.contains("cmdstat_").then_some(0), calls);
        Some(Self { run_id: info_field(info, "run_id")?, begun, uptime, changes })
    }

    fn parse(stored: &str) -> Option<Self> {
        let mut words = stored.split(' ');
        let run_id = words.next()?.to_owned();
        let mut number = || words.next()?.parse().ok();
        Some(Self { run_id, begun: number()?, uptime: number()?, changes: number() })
    }

    /// Whether the next rewrite after these has succeeded. `CONFIG SET appendonly` can begin one, or kill one without
    /// an error. Inside `MULTI`, it leaves no trace but its count. `CONFIG RESETSTAT` resets the counts, but also removes
    /// the line about `BGREWRITEAOF`.
    fn next_has_succeeded(&self, info: &str) -> bool {
        let is_next = |now: Self| {
            now.run_id == self.run_id && (now.begun, now.changes) == (self.begun + 1, self.changes)
        };
        self.changes.is_some()
            && Self::in_info(info).is_some_and(is_next)
            && info_field(info, "cmdstat_bgrewriteaof").is_some()
            && info_field(info, "aof_last_bgrewrite_status").is_some_and(|status| status == "ok")
    }
}

async fn run<T: FromValue>(client: &Client, command: &'static str, arguments: &[&str]) -> Result<T, Error> {
    client.custom(CustomCommand::new_static(command, None::<u16>, false), arguments.to_vec()).await
}

/// Sets a key, also on a full server.
async fn set(client: &Client, key: &str, value: &str) -> Result<Value, Error> {
    match run(client, "SET", &[key, value]).await {
        Err(error) if reply_code(&error) == Some("OOM") => {
            run(client, "EVAL", &[SET_IF_FULL, "1", key, value]).await
        }
        stored => stored,
    }
}

/// Reads how the server writes its append-only file, and whether it is writing now.
pub(super) async fn persistence(client: &Client) -> Result<Persistence, Error> {
    // This comes first: a server that has stalled begins an overdue `fsync` before it runs the next command.
    let settings = run(client, "CONFIG GET", &Persistence::SETTINGS).await;
    // Other refusals say nothing about the server: it may be busy, or another daemon's user may be allowed to ask.
    let lacks_config = settings.as_ref().is_err_and(is_unknown);
    let settings: HashMap<String, String> = match settings {
        Ok(found) => found,
        Err(error) if reply_code(&error).is_some() => HashMap::new(),
        Err(error) => return Err(error),
    };
    // These come before INFO, so that it shows each rewrite that they name.
    let (marked, requested, weakened): (Option<String>, Option<String>, Option<String>) =
        run(client, "MGET", &[AOF_KEY, REWRITTEN_KEY, WEAKENED_KEY]).await?;
    let sections = if requested.is_some() { &SECTIONS[..] } else { &SECTIONS[..2] };
    let info: String = run(client, "INFO", sections).await?;
    let has_file = info_field(&info, "aof_enabled").map(|enabled| enabled != "0");
    let run_id = info_field(&info, "run_id");
    // A server that refuses writes gets them at a later look.
    match (has_file, run_id) {
        (Some(true), Some(run_id)) => {
            if requested.is_some() {
                let _ = run::<Value>(client, "UNLINK", &[REWRITTEN_KEY]).await;
            }
            let has_failed = marked.as_ref() != Some(&run_id) && set(client, AOF_KEY, &run_id).await.is_err();
            if has_failed && marked.is_none() {
                // No daemon would notice if it switched the file off, so none may rely on that file yet.
                return Ok(Persistence { file: FileState::Unsettled, ..Persistence::UNKNOWN });
            }
        }
        (Some(false), run_id) if marked.is_some() => {
            let succeeded =
                requested.filter(|it| Rewrites::parse(it).is_some_and(|it| it.next_has_succeeded(&info)));
            // No recovery trusts a server without CONFIG, and its operator may be unable to rewrite the file. The mark
            // stays, because it may have that command again after a restart.
            let is_managed = lacks_config && marked != run_id;
            if let Some(request) = succeeded {
                let arguments = [UNLINK_IF, "3", REWRITTEN_KEY, AOF_KEY, WEAKENED_KEY, &request];
                let _ = run::<Value>(client, "EVAL", &arguments).await;
            } else if !is_managed {
                return Ok(Persistence::ABANDONED);
            }
        }
        _ => {}
    }
    let found = Persistence::of(|name| settings.get(name).cloned().or_else(|| info_field(&info, name)));
    let weakened = weakened.filter(|_| has_file != Some(false)).map(|mark| mark.parse().unwrap_or_default());
    Ok(Persistence { weakened, ..found })
}

/// See [`Node::mark_weakened`](crate::node::Node::mark_weakened).
pub(super) async fn mark_weakened(client: &Client, change: MarkChange) -> Result<Value, Error> {
    match change {
        MarkChange::Store(mark) => set(client, WEAKENED_KEY, &mark.to_string()).await,
        MarkChange::Remove(mark) => {
            run(client, "EVAL", &[UNLINK_IF, "1", WEAKENED_KEY, &mark.to_string()]).await
        }
    }
}

/// Asks the server to rewrite its abandoned file, unless a daemon has just done that.
pub(super) async fn rewrite(client: &Client, node: NodeIndex) -> Result<(), Error> {
    let requested: Option<String> = run(client, "GET", &[REWRITTEN_KEY]).await?;
    let info: String = run(client, "INFO", &SECTIONS).await?;
    let Some(now) = Rewrites::in_info(&info) else { return Ok(()) };
    let is_recent =
        |last: &Rewrites| last.run_id == now.run_id && now.uptime.abs_diff(last.uptime) < RETRY_AFTER;
    if requested
        .as_deref()
        .and_then(Rewrites::parse)
        .is_some_and(|last| is_recent(&last) || last.next_has_succeeded(&info))
    {
        return Ok(());
    }
    let changes = now.changes.map_or("unknown".to_owned(), |calls| calls.to_string());
    let store = async |begun: u64| {
        set(client, REWRITTEN_KEY, &format!("{} {begun} {} {changes}", now.run_id, now.uptime)).await
    };
    let requested = store(now.begun).and_then(|_| run::<String>(client, "BGREWRITEAOF", &[])).await;
    match requested {
        // One that is only scheduled could be cancelled without a trace, so no count may confirm it.
        Ok(reply) if reply.contains("scheduled") => _ = store(u64::from(u32::MAX)).await?,
        Ok(_) => {
            tracing::info!(%node, "the server rewrites its old append-only file, so that a recovery won't trust it")
        }
        Err(error) if error.details().contains("already in progress") => {}
        Err(error) if reply_code(&error).is_some() => {
            tracing::error!(%node, error = error.details(), "the server refuses to rewrite its old append-only file");
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_rewrite_after_the_request_counts() {
        let usual = "run_id:a uptime_in_seconds:9 aof_rewrites:4 aof_rewrite_in_progress:0 aof_rewrite_scheduled:0 \
                     rdb_bgsave_in_progress:0 aof_last_bgrewrite_status:ok cmdstat_config|set:calls=2,usec=9 \
                     cmdstat_bgrewriteaof:calls=1";
        for (change, has_succeeded) in [
            ("", true),
            ("aof_rewrites:3", false),
            ("aof_rewrites:5", false),
            ("aof_rewrites:", false),
            ("aof_rewrite_in_progress:1", false),
            ("aof_last_bgrewrite_status:err", false),
            ("run_id:b", false),
            ("cmdstat_config|set:calls=4,usec=9", false),
        ] {
            let info = format!("{change} {usual}").replace(' ', "\r\n");
            assert_eq!(
                Rewrites::parse("a 3 7 2").unwrap().next_has_succeeded(&info),
                has_succeeded,
                "{change}"
            );
        }
    }

    #[test]
    fn unknown_count_of_changes_confirms_nothing() {
        let hidden = "run_id:a uptime_in_seconds:9 aof_rewrites:4 aof_rewrite_in_progress:0 aof_rewrite_scheduled:0 \
                      rdb_bgsave_in_progress:0 aof_last_bgrewrite_status:ok ";
        for (stored, statistics, has_succeeded) in [
            ("a 3 7 0", "cmdstat_bgrewriteaof:calls=1", true),
            ("a 3 7 0", "cmdstat_config|resetstat:calls=1", false),
            ("a 3 7 0", "", false),
            ("a 3 7 unknown", "", false),
            // Version 0.13 has stored this.
            ("a 3 7", "cmdstat_bgrewriteaof:calls=1", false),
        ] {
            let info = format!("{hidden}{statistics}").replace(' ', "\r\n");
            assert_eq!(Rewrites::parse(stored).unwrap().next_has_succeeded(&info), has_succeeded, "{stored}");
        }
    }
}
