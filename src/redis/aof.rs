//! A server's append-only file: when the server syncs it, and whether it was switched off.
//!
//! `INFO` does not show that a server had a file earlier, so daemons leave a mark on servers that have one.

use std::collections::HashMap;

use fred::prelude::{Client, ClientLike, Error};
use fred::types::{CustomCommand, FromValue, Value};

use super::client::{info_field, reply_code};
use crate::node::Persistence;
use crate::node::keyspace::{AOF_KEY, REWRITTEN_KEY};
use crate::types::ids::NodeIndex;

async fn run<T: FromValue>(client: &Client, command: &'static str, arguments: &[&str]) -> Result<T, Error> {
    client.custom(CustomCommand::new_static(command, None::<u16>, false), arguments.to_vec()).await
}

/// Reads how the server writes its append-only file, and whether it is writing now.
pub(super) async fn persistence(client: &Client) -> Result<Persistence, Error> {
    // This comes first: a server that has stalled begins an overdue `fsync` before it runs the next command.
    let settings: HashMap<String, String> = match run(client, "CONFIG GET", &Persistence::SETTINGS).await {
        Ok(found) => found,
        Err(error) if reply_code(&error).is_some() => HashMap::new(),
        Err(error) => return Err(error),
    };
    let info: String = run(client, "INFO", &["server", "persistence"]).await?;
    if is_abandoned(client, &info).await? {
        return Ok(Persistence::ABANDONED);
    }
    Ok(Persistence::of(|name| settings.get(name).cloned().or_else(|| info_field(&info, name))))
}

/// Whether the server may have switched its file off in this run. Updates the marks.
async fn is_abandoned(client: &Client, info: &str) -> Result<bool, Error> {
    let Some((run_id, has_file)) = info_field(info, "run_id").zip(info_field(info, "aof_enabled")) else {
        return Ok(false);
    };
    let (marked, rewritten): (Option<String>, Option<String>) =
        run(client, "MGET", &[AOF_KEY, REWRITTEN_KEY]).await?;
    let (has_file, is_marked) = (has_file != "0", marked.as_ref() == Some(&run_id));
    // With the mark of an earlier run, the server may have loaded its file and switched it off before any daemon
    // looked.
    let is_abandoned = !has_file && (is_marked || marked.is_some() && has_changed_settings(client).await?);
    // A server that refuses writes gets them at a later look.
    if rewritten.is_some() && !(is_abandoned && is_marked) {
        let _ = run::<Value>(client, "UNLINK", &[REWRITTEN_KEY]).await;
    }
    if (has_file || is_abandoned) && !is_marked {
        let _ = run::<Value>(client, "SET", &[AOF_KEY, &run_id]).await;
    } else if !has_file && !is_abandoned && marked.is_some() {
        let _ = run::<Value>(client, "UNLINK", &[AOF_KEY]).await;
    }
    Ok(is_abandoned)
}

/// Whether the server has run `CONFIG SET` since its start, or has forgotten whether it did.
async fn has_changed_settings(client: &Client) -> Result<bool, Error> {
    let calls: String = run(client, "INFO", &["commandstats"]).await?;
    Ok(calls.contains("cmdstat_config|set:") || calls.contains("cmdstat_config|resetstat:"))
}

/// Asks the server to rewrite its abandoned file, unless a daemon has done that. Each attempt forks the server, so one
/// that fails is not repeated.
pub(super) async fn rewrite_once(client: &Client, node: NodeIndex) -> Result<(), Error> {
    match run::<Option<String>>(client, "SET", &[REWRITTEN_KEY, "1", "NX"]).await {
        Ok(Some(_)) => {}
        Err(error) if reply_code(&error).is_none() => return Err(error),
        Ok(None) | Err(_) => return Ok(()),
    }
    match run::<Value>(client, "BGREWRITEAOF", &[]).await {
        Ok(_) => {
            tracing::info!(%node, "the server rewrites its old append-only file, so that a recovery won't trust it")
        }
        // That rewrite may have older data, so the next look tries again.
        Err(error) if error.details().contains("already in progress") => {
            run::<Value>(client, "UNLINK", &[REWRITTEN_KEY]).await?;
        }
        Err(error) if reply_code(&error).is_some() => tracing::error!(
            %node,
            error = error.details(),
            "the server refuses BGREWRITEAOF, so a recovery would trust its old append-only file: run that command on it"
        ),
        Err(error) => return Err(error),
    }
    Ok(())
}
