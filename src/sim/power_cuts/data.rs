//! Data that shows which files a recovery has merged: a key that must stay, and a deleted key and an acked item that
//! only a node that was out still has.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::queue::{ItemContent, Leased, NewItem, QueueOptionsPatch, ReserveRequest, Reserved};
use majorityd_engine::types::ids::{Key, QueueName};
use majorityd_engine::types::kind::{KIND_ITEM, KIND_KEY};

use crate::world::daemon::SimDaemon;
use crate::world::host::Host;

const KEPT: &str = "kept";
const DELETED: &str = "deleted";
/// Time limit of a call.
const PATIENCE: Duration = Duration::from_secs(30);

/// Sets both keys, and puts the item.
pub(super) async fn write(daemon: Arc<SimDaemon>) -> Result<(), String> {
    let deadline = daemon.now() + PATIENCE;
    let patch = QueueOptionsPatch { done_retention: Some(Duration::from_secs(1)), ..Default::default() };
    daemon.workflows.configure_queue(&queue(), patch, deadline).await.map_err(text)?;
    let item = NewItem { id: None, content: ItemContent::default(), delay: Duration::ZERO };
    daemon.queues.put(&queue(), vec![item], deadline).await.map_err(text)?.remove(0).map_err(text)?;
    set(&daemon, DELETED, "old").await?;
    set(&daemon, KEPT, "old").await
}

/// Acks the item, deletes one key, and changes the other.
pub(super) async fn remove(daemon: Arc<SimDaemon>) -> Result<(), String> {
    let deadline = daemon.now() + PATIENCE;
    let item = reserve(&daemon).await?.ok_or("the item is not delivered")?;
    let lease = Leased { id: item.id, lease_id: item.lease_id };
    daemon.queues.ack(&queue(), vec![lease], deadline).await.remove(0).map_err(text)?;
    daemon.keys.write(&key(DELETED), Write::Delete { version: None }.into(), deadline).await.map_err(text)?;
    set(&daemon, KEPT, "new").await
}

/// Whether the server has a record of the item or of the deleted key.
pub(super) fn has_garbage(host: &Host) -> bool {
    !host.records(KIND_ITEM).is_empty() || host.records(KIND_KEY).iter().any(|name| name == DELETED)
}

/// Checks that the cluster shows all that [`remove`] has done.
pub(super) async fn check(daemon: Arc<SimDaemon>) -> Result<(), String> {
    for (name, expected) in [(KEPT, Some("new")), (DELETED, None)] {
        let entry = daemon.keys.get(&key(name), daemon.now() + PATIENCE).await.map_err(text)?;
        let found = entry.map(|entry| entry.data);
        if found != expected.map(Into::into) {
            return Err(format!("the key {name:?} has the value {found:?}, and not {expected:?}"));
        }
    }
    reserve(&daemon).await?.map_or(Ok(()), |_| Err("an acked item is delivered again".to_owned()))
}

async fn set(daemon: &SimDaemon, name: &str, value: &'static str) -> Result<(), String> {
    let set = Write::Set { data: value.into(), ttl: None, precondition: Precondition::None };
    daemon.keys.write(&key(name), set.into(), daemon.now() + PATIENCE).await.map(drop).map_err(text)
}

async fn reserve(daemon: &SimDaemon) -> Result<Option<Reserved>, String> {
    let wait = Duration::from_secs(2);
    let request =
        ReserveRequest { queue: queue(), max_items: 1, lease_ttl: Some(wait), wait, consumer: None };
    Ok(daemon.queues.reserve(request, daemon.now() + PATIENCE).await.map_err(text)?.pop())
}

fn key(name: &str) -> Key {
    Key::parse(name).expect("a good name")
}

fn queue() -> QueueName {
    QueueName::parse("payments").expect("a good name")
}

fn text(error: impl Display) -> String {
    error.to_string()
}
