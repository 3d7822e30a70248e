//! `Import`.

use std::time::Duration;

use prost_types::Timestamp;
use tonic::Status;

use crate::backup::{BackupRecord, Restored};
use crate::client::reason::{CallOutcome, Reason};
use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::queue::settings;
use crate::grpc::status;
use crate::kv::{Entry, KeyBackup};
use crate::proto::v1;
use crate::proto::v1::backup_record::Record;
use crate::queue::{EffectSet, Ending, ItemBackup, ItemState, ItemView};
use crate::types::ids::{ItemId, Key, LockName};
use crate::types::limits;
use crate::types::token::Token;
use crate::workflow::Schedule;

/// The highest token that a cluster can have reached. Tokens continue above imported ones, so higher ones
/// could use them up.
const TOKEN_MAX: u64 = Token::BY_CLOCK_MAX.get() + (1 << 48);
/// Longest reason of an item: that of a nack, with the words that the daemon adds when it buries the item.
const REASON_BYTES_MAX: usize = 2 * limits::NACK_REASON_BYTES_MAX;

/// Stores the records that the cluster lacks.
pub async fn import(call: Call<'_>, request: v1::ImportRequest) -> Result<v1::ImportResponse, Status> {
    let now_unix_ms = call.api.clock.wall_unix_ms();
    let records = call.parse(request.records, |records, limits| {
        let limits = widest(limits);
        let mut fields = Fields::new(&limits);
        let parsed = fields.count("records", records.len()).and_then(|()| {
            fields.each("records", records, |fields, record| Parser { fields, now_unix_ms }.record(record))
        });
        fields.finish(parsed)
    })?;
    let results = call.api.backups().import(records, request.overwrite, call.deadline()).await;
    // The reason is that of one record. Others may be stored.
    let results = results.map_err(|error| status::with_outcome(failed(error), CallOutcome::Unknown))?;
    let count = |wanted| results.iter().filter(|result| **result == wanted).count() as u64;
    Ok(v1::ImportResponse {
        stored: count(Restored::Stored),
        existing: count(Restored::Existing) + count(Restored::Done),
        done: count(Restored::Done),
        expired: count(Restored::Expired),
    })
}

/// The limits of the most generous settings. A cluster keeps its data when an operator lowers a limit, so its
/// backup has such data, too.
fn widest(configured: &ValidationLimits) -> ValidationLimits {
    ValidationLimits {
        ttl_min: limits::TTL_FLOOR,
        ttl_max: limits::TTL_CEILING,
        value_bytes_max: limits::VALUE_BYTES_CEILING,
        payload_bytes_max: limits::VALUE_BYTES_CEILING,
        ..configured.clone()
    }
}

struct Parser<'a, 'b> {
    fields: &'a mut Fields<'b>,
    now_unix_ms: u64,
}

impl Parser<'_, '_> {
    fn record(&mut self, record: v1::BackupRecord) -> Option<BackupRecord> {
        match record.record {
            None => self.missing("record", Reason::InvalidValue),
            Some(Record::HighestToken(token)) => {
                self.token("highest_token", token).map(BackupRecord::HighestToken)
            }
            Some(Record::Lock(lock)) => Some(BackupRecord::Lock(
                self.fields.name(&lock.name)?,
                self.token("highest_token", lock.highest_token)?,
            )),
            Some(Record::Key(key)) => self.key(key),
            Some(Record::Queue(queue)) => self.queue(queue),
            Some(Record::Item(item)) => self.item(item),
            Some(Record::Schedule(schedule)) => self.schedule(schedule),
        }
    }

    fn key(&mut self, key: v1::BackupKey) -> Option<BackupRecord> {
        let name = self.fields.name_of("name", &key.name, Key::parse)?;
        let data = match key.content {
            Some(v1::backup_key::Content::Value(value)) => bytes::Bytes::copy_from_slice(&value),
            Some(v1::backup_key::Content::Text(text)) => text.into(),
            None => return self.missing("value", Reason::InvalidValue),
        };
        self.fields.bytes_within(
            "value",
            data.len(),
            self.fields.limits.value_bytes_max,
            ["value_bytes", "value_bytes_max"],
        )?;
        if key.fences.len() > limits::FENCES_MAX {
            return self.fields.too_large(
                "fences",
                "entries",
                key.fences.len(),
                limits::FENCES_MAX,
                ["fences", "fences_max"],
            );
        }
        let fences = key.fences.into_iter().map(|fence| {
            self.fields.name_of("fences.lock", &fence.lock, LockName::parse)?;
            Some((fence.lock, self.fields.fencing_token("fences.token", fence.token)?))
        });
        let fences = fences.collect::<Option<_>>()?;
        let entry = Entry {
            data,
            version: self.token("version", key.version)?,
            remaining: self.until(key.expire_time),
        };
        let floor = match key.fence_floor {
            Some(floor) => Some(self.token("fence_floor", floor)?),
            None => None,
        };
        Some(BackupRecord::Key(name, KeyBackup { entry, fences, floor }))
    }

    fn queue(&mut self, queue: v1::BackupQueue) -> Option<BackupRecord> {
        let name = self.fields.queue("name", &queue.name)?;
        let Some(settings) = queue.settings else { return self.missing("settings", Reason::InvalidValue) };
        Some(BackupRecord::Queue(name, settings::imported(self.fields, settings)?))
    }

    fn item(&mut self, item: v1::BackupItem) -> Option<BackupRecord> {
        let queue = self.fields.queue("queue", &item.queue)?;
        let state = match item.state() {
            v1::ItemState::Unspecified => return self.missing("state", Reason::InvalidState),
            v1::ItemState::Ready => ItemState::Ready,
            v1::ItemState::Delayed => ItemState::Delayed,
            v1::ItemState::Blocked => ItemState::Blocked,
            v1::ItemState::Leased => ItemState::Leased,
            v1::ItemState::Dead => ItemState::Dead,
            v1::ItemState::Done => ItemState::Done,
        };
        self.fields.bytes_within(
            "reason",
            item.reason.len(),
            REASON_BYTES_MAX,
            ["reason_bytes", "reason_bytes_max"],
        )?;
        let new = self.fields.new_item(v1::NewItem {
            id: Some(item.id),
            content: item.content.map(|content| match content {
                v1::backup_item::Content::Payload(payload) => v1::new_item::Content::Payload(payload),
                v1::backup_item::Content::Text(text) => v1::new_item::Content::Text(text),
            }),
            attributes: item.attributes,
            priority: item.priority,
            expires_after: item.expires_after,
            group: item.group,
            delay: None,
        })?;
        self.fields.result_bytes(item.result.as_ref().map_or(0, |result| result.len()))?;
        let view = ItemView {
            id: new.id?,
            state,
            content: new.content,
            attempts: item.attempts,
            put_unix_ms: item.put_time.map_or(self.now_unix_ms, unix_ms),
            remaining: self.until(item.due_time),
            token: self.token("fencing_token", item.fencing_token)?,
            reason: item.reason,
            result: item.result,
            ending: self.ending(item.ending)?,
            has_pending_effects: false,
            left_out: self.left_out(&item.left_out_effects)?,
            expires_in: self.until(item.expire_time),
            trail: Default::default(),
        };
        Some(BackupRecord::Item(queue, ItemBackup { view, order: self.token("order", item.order)? }))
    }

    fn ending(&mut self, ending: Option<i32>) -> Option<Ending> {
        Some(match v1::ItemEnding::try_from(ending.unwrap_or_default()) {
            Ok(v1::ItemEnding::Unspecified) => Ending::Unknown,
            Ok(v1::ItemEnding::Acked) => Ending::Acked,
            Ok(v1::ItemEnding::Cancelled) => Ending::Cancelled,
            Ok(v1::ItemEnding::Purged) => Ending::Purged,
            Ok(v1::ItemEnding::Expired) => Ending::Expired,
            Ok(v1::ItemEnding::Removed) => Ending::Removed,
            // An unknown ending would count as a possible ack.
            Err(unknown) => {
                let rule = format!("is {}, which this version does not know: upgrade the daemons", unknown.0);
                return self.fields.refuse("ending", Reason::InvalidState, rule, vec![]);
            }
        })
    }

    fn left_out(&mut self, positions: &[u32]) -> Option<EffectSet> {
        if let Some(wrong) = positions.iter().find(|position| **position as usize >= limits::EFFECTS_MAX) {
            let rule = format!("has {wrong}, but positions must be below {}", limits::EFFECTS_MAX);
            return self.fields.refuse("left_out_effects", Reason::InvalidValue, rule, vec![]);
        }
        Some(positions.iter().fold(EffectSet::default(), |set, position| set.with(*position as u8)))
    }

    fn schedule(&mut self, schedule: v1::Schedule) -> Option<BackupRecord> {
        let v1::Schedule {
            name, queue, item, cron, zone, every, skip_missed, skip_overlapping, paused, ..
        } = schedule;
        let (name, spec) = self.fields.schedule(v1::PutScheduleRequest {
            name,
            queue,
            item,
            cron,
            zone,
            every,
            skip_missed,
            skip_overlapping,
        })?;
        let manual_id = match schedule.manual_item_id.as_str() {
            "" => None,
            id => Some(self.fields.name_of("manual_item_id", id, ItemId::parse)?),
        };
        let next =
            schedule.next_times.first().copied().map(unix_ms).or_else(|| spec.timing.after(self.now_unix_ms));
        Some(BackupRecord::Schedule(
            name,
            Schedule {
                spec,
                next_unix_ms: next.filter(|_| !paused),
                last_unix_ms: schedule.last_time.map(unix_ms),
                runs: schedule.runs,
                overlaps: schedule.overlaps,
                manual_id,
            },
        ))
    }

    fn token(&mut self, field: &'static str, value: u64) -> Option<Token> {
        let max = TOKEN_MAX;
        Token::new(value).filter(|token| token.get() <= max).or_else(|| {
            let rule = format!("is {value}, but must be at most {max}: no cluster hands out such tokens");
            let values = vec![("fencing_token", value.to_string()), ("fencing_token_max", max.to_string())];
            self.fields.refuse(field, Reason::InvalidFencingToken, rule, values)
        })
    }

    /// The time from now until then; zero if that is over. Nothing lasts longer than the longest TTL.
    fn until(&self, time: Option<Timestamp>) -> Option<Duration> {
        Some(Duration::from_millis(unix_ms(time?).saturating_sub(self.now_unix_ms)).min(limits::KEY_TTL_MAX))
    }

    fn missing<T>(&mut self, field: &'static str, reason: Reason) -> Option<T> {
        self.fields.refuse(field, reason, "is missing".to_owned(), vec![])
    }
}

fn unix_ms(time: Timestamp) -> u64 {
    /// The end of the year 9999, and of what a timestamp may say.
    const SECONDS_MAX: i64 = 253_402_300_799;
    time.seconds.clamp(0, SECONDS_MAX) as u64 * 1_000 + (time.nanos / 1_000_000).clamp(0, 999) as u64
}
