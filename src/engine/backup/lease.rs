//! [`ExportLease`]: while it lasts, acks keep their items for an export
//! (`docs/internals/design/backup.md#jobs-that-move`).

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{self, Either};

use crate::kv::{Keys, KvError, Precondition, Write, WriteResult};
use crate::queue::exports::{EXPORTS_MAX_AGE, RunningExport};
use crate::runtime::{Runtime, mutant};
use crate::types::ids::Key;
use crate::types::ticket::Ticket;
use crate::types::token::Token;

/// If the exporting daemon dies, acks keep their items for this long.
const TTL: Duration = Duration::from_secs(60);
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// How long one write of the lease is tried.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The orders of items come from the clocks of other daemons. Later items are not kept, so an export keeps at most
/// the items that it began with, and the puts of this many milliseconds.
const ORDER_MARGIN_MS: u64 = 60_000;

/// A task renews the lease, so a slow client does not lose it. Dropping this ends it.
pub(super) struct ExportLease {
    pub ticket: Ticket,
    key: LeaseKey,
    _is_alive: oneshot::Sender<()>,
}

#[derive(Clone)]
struct LeaseKey {
    keys: Keys,
    name: Key,
    runtime: Runtime,
}

impl ExportLease {
    /// Returns when all daemons know of the export. `now` is above the tokens of the cluster.
    pub async fn begin(keys: Keys, runtime: Runtime, prefix: String, now: Token) -> Result<Self, KvError> {
        let ticket = Ticket::of_export(runtime.entropy.next_u128());
        let name = RunningExport { ticket, until: now.later_by_ms(ORDER_MARGIN_MS), prefix }.key();
        let key = LeaseKey { keys, name, runtime: runtime.clone() };
        let (is_alive, ended) = oneshot::channel();
        runtime.spawner.spawn(key.clone().renew_until(ended).boxed());
        key.write(Write::Set { data: Bytes::new(), ttl: Some(TTL), precondition: Precondition::None })
            .await?;
        // A tenth more, for a clock that runs slowly.
        runtime.sleep(EXPORTS_MAX_AGE * 11 / 10).await;
        Ok(Self { ticket, key, _is_alive: is_alive })
    }

    /// Ends the lease. Returns whether it has lasted until now.
    pub async fn end(self) -> Result<bool, KvError> {
        // A removal can't tell that, because it may be the repeat of one that has succeeded.
        let touched = self.key.write(Write::Touch { ttl: Some(TTL) }).await?;
        mutant!(LapsedExportsPass, return Ok(true));
        _ = self.key.write(Write::Delete { version: None }).await;
        Ok(matches!(touched, WriteResult::Touched { version: Some(_), .. }))
    }
}

impl LeaseKey {
    async fn renew_until(self, mut ended: oneshot::Receiver<()>) {
        while let Either::Right(_) = future::select(&mut ended, self.runtime.sleep(RENEW_EVERY)).await {
            _ = self.write(Write::Touch { ttl: Some(TTL) }).await;
        }
        // If this fails, the key expires.
        _ = self.write(Write::Delete { version: None }).await;
    }

    /// All writes of the key are safe to repeat.
    async fn write(&self, write: Write) -> Result<WriteResult, KvError> {
        let deadline = self.runtime.clock.now() + PATIENCE;
        loop {
            match self.keys.write(&self.name, write.clone().into(), deadline).await {
                Err(KvError::Register(_)) if self.runtime.may_retry(RETRY_PAUSE, deadline).await => {}
                written => return written.map(|written| written.result),
            }
        }
    }
}
