//! Asks a server when it syncs its append-only file.

use std::collections::HashMap;

use fred::prelude::{Client, ClientLike, Error};
use fred::types::CustomCommand;

use super::client::{info_field, reply_code};
use crate::node::Persistence;

/// Reads how the server writes its append-only file, and whether it is writing now.
pub(super) async fn persistence(client: &Client) -> Result<Persistence, Error> {
    let command = |name| CustomCommand::new_static(name, None::<u16>, false);
    // This comes first: a server that has stalled begins an overdue `fsync` before it runs the next command.
    let settings: HashMap<String, String> =
        match client.custom(command("CONFIG GET"), Persistence::SETTINGS.to_vec()).await {
            Ok(found) => found,
            Err(error) if reply_code(&error).is_some() => HashMap::new(),
            Err(error) => return Err(error),
        };
    let info: String = client.custom(command("INFO"), vec!["server", "persistence"]).await?;
    Ok(Persistence::of(|name| settings.get(name).cloned().or_else(|| info_field(&info, name))))
}
