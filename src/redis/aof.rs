//! Asks a server when it syncs its append-only file, and whether it could load that file.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use fred::prelude::{Client, ClientLike, Error};
use fred::types::CustomCommand;

use super::client::{info_field, reply_code};
use crate::node::keyspace::RECORD_PREFIX;
use crate::node::{Persistence, SyncPolicy};

/// Reads how the server writes its append-only file, and whether it is writing now. A file that it would not load counts
/// as none. See [`cannot_load_file`] for `hides_users`.
pub(super) async fn persistence(client: &Client, hides_users: &AtomicBool) -> Result<Persistence, Error> {
    // This comes first: a server that has stalled begins an overdue `fsync` before it runs the next command.
    let settings: HashMap<String, String> =
        match client.custom(command("CONFIG GET"), Persistence::SETTINGS.to_vec()).await {
            Ok(found) => found,
            Err(error) if reply_code(&error).is_some() => HashMap::new(),
            Err(error) => return Err(error),
        };
    let info: String = client.custom(command("INFO"), vec!["server", "persistence"]).await?;
    if cannot_load_file(client, &info, hides_users).await? {
        return Ok(Persistence::idle(SyncPolicy::Never));
    }
    Ok(Persistence::of(|name| settings.get(name).cloned().or_else(|| info_field(&info, name))))
}

/// Whether the server would load its file as a default user that may not write majorityd's keys; `false` if it does
/// not tell. It logs each refused question, so a refusal sets `hides_users`, which prevents the next one.
pub(super) async fn cannot_load_file(
    client: &Client,
    info: &str,
    hides_users: &AtomicBool,
) -> Result<bool, Error> {
    let version = info_field(info, "redis_version").unwrap_or_default();
    // Redis 8.8 loads its file without permissions. Valkey calls itself 7.2.
    let loads_as_default = version.split('.').map_while(|part| part.parse::<u32>().ok()).lt([8, 8]);
    let has_file = info_field(info, "aof_enabled").is_some_and(|enabled| enabled == "1");
    if !has_file || !loads_as_default || hides_users.load(Ordering::Relaxed) {
        return Ok(false);
    }
    match client
        .custom::<String, _>(command("ACL"), vec!["DRYRUN", "default", "SET", RECORD_PREFIX, "x"])
        .await
    {
        Ok(answer) => Ok(answer != "OK"),
        Err(error) if matches!(reply_code(&error), Some("NOPERM" | "ERR")) => {
            hides_users.store(true, Ordering::Relaxed);
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

fn command(name: &'static str) -> CustomCommand {
    CustomCommand::new_static(name, None::<u16>, false)
}
