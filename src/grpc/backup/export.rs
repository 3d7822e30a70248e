//! `Export`.

use std::pin::Pin;
use std::time::Duration;

use futures::future::{self, Either};
use futures::{FutureExt, StreamExt, stream};
use tonic::Status;

use crate::backup::{BackupRecord, Selection};
use crate::client::reason::Reason;
use crate::grpc::call::{StreamCall, failed, stopped};
use crate::grpc::fields::{Fields, ValidationLimits, duration, timestamp};
use crate::grpc::handler::Events;
use crate::grpc::queue::items::{ending, state};
use crate::grpc::queue::{schedule, settings};
use crate::grpc::violation::Invalid;
use crate::kv::KeyBackup;
use crate::lock::LockError;
use crate::proto::v1;
use crate::proto::v1::backup_record::Record;
use crate::queue::ItemBackup;
use crate::types::ids::LockName;

/// Sends all records. If the daemon stops before the last one, the stream ends with an error.
pub fn export(call: &StreamCall, request: v1::ExportRequest) -> Result<Events<v1::ExportResponse>, Status> {
    let records = call.api.backups().export(call.api.parse(request, parse)?);
    let clock = call.api.clock.clone();
    let records = records.map(move |next| next.map(|next| record(next, clock.wall_unix_ms()))).peekable();
    let state = (records, stopped(call.api.stopping.clone()).boxed());
    let responses = stream::try_unfold(state, |(mut records, stopping)| async move {
        match future::select(stopping, records.next()).await {
            Either::Left(_) => Err(failed(LockError::ShuttingDown)),
            Either::Right((None, _)) => Ok(None),
            Either::Right((Some(next), stopping)) => {
                let record = Some(v1::BackupRecord { record: Some(next.map_err(failed)?) });
                let last = Pin::new(&mut records).peek().await.is_none();
                Ok(Some((v1::ExportResponse { record, last, heartbeat: None }, (records, stopping))))
            }
        }
    });
    Ok(responses.boxed())
}

fn parse(request: v1::ExportRequest, limits: &ValidationLimits) -> Result<Selection, Invalid> {
    let mut fields = Fields::new(limits);
    let v1::ExportRequest { lock_prefix: locks, queue_prefix: queues, key_prefix: keys, .. } = request;
    for (field, prefix) in [("lock_prefix", &locks), ("queue_prefix", &queues), ("key_prefix", &keys)] {
        if let Some(prefix) = prefix.as_ref().filter(|prefix| !prefix.is_empty()) {
            fields.name_of(field, prefix, LockName::parse);
        }
    }
    if locks.is_none() && queues.is_none() && keys.is_none() {
        let rule = "is missing: set the prefix of each service to export (an empty one means all names)";
        fields.refuse::<()>("key_prefix", Reason::InvalidName, rule.to_owned(), vec![]);
    }
    fields.finish(Some(Selection { locks, queues, keys }))
}

fn record(record: BackupRecord, now_unix_ms: u64) -> Record {
    let after = |length: Duration| timestamp(now_unix_ms + length.as_millis() as u64);
    match record {
        BackupRecord::HighestToken(token) => Record::HighestToken(token.get()),
        BackupRecord::Lock(name, token) => {
            Record::Lock(v1::BackupLock { name: name.as_str().to_owned(), highest_token: token.get() })
        }
        BackupRecord::Schedule(name, stored) => {
            // Warnings are advice, not data.
            Record::Schedule(v1::Schedule { warnings: Vec::new(), ..schedule::view(&name, stored) })
        }
        BackupRecord::Queue(name, options) => Record::Queue(v1::BackupQueue {
            name: name.as_str().to_owned(),
            settings: Some(settings::shown(&options)),
        }),
        BackupRecord::Key(key, KeyBackup { entry, fences, floor }) => Record::Key(v1::BackupKey {
            name: key.as_str().to_owned(),
            content: Some(match std::str::from_utf8(&entry.data) {
                Ok(text) => v1::backup_key::Content::Text(text.to_owned()),
                Err(_) => v1::backup_key::Content::Value(entry.data),
            }),
            version: entry.version.get(),
            fence_floor: floor.map(|token| token.get()),
            expire_time: entry.remaining.map(after),
            fences: fences.into_iter().map(|(lock, token)| v1::Fence { lock, token: token.get() }).collect(),
        }),
        BackupRecord::Item(queue, ItemBackup { view, order }) => Record::Item(v1::BackupItem {
            queue: queue.as_str().to_owned(),
            id: view.id.as_str().to_owned(),
            state: state(view.state).into(),
            content: Some(match std::str::from_utf8(&view.content.payload) {
                Ok(text) => v1::backup_item::Content::Text(text.to_owned()),
                Err(_) => v1::backup_item::Content::Payload(view.content.payload),
            }),
            attributes: view.content.attributes.into_iter().collect(),
            priority: view.content.priority,
            order: order.get(),
            attempts: view.attempts,
            fencing_token: view.token.get(),
            reason: view.reason,
            group: view.content.group.map(|group| group.to_string()),
            result: view.result,
            ending: ending(view.ending),
            left_out_effects: view.left_out.positions().map(u32::from).collect(),
            put_time: Some(timestamp(view.put_unix_ms)),
            due_time: view.remaining.map(after),
            expires_after: view.content.expires_after.map(duration),
            expire_time: view.expires_in.map(after),
        }),
    }
}
