//! Converts records of format 4 (version `d32b218`). Pure.
//!
//! Both formats store the same state of the same protocol: promises, ballots, and since when a node
//! has held each stamp. So every server can be converted alone, record by record, and the daemons
//! find the same cluster as before. Leases go on. Waiters do not, because their daemons have ended.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::consensus::maintenance::rounds;
use crate::consensus::members::{ClusterLevel, LeaseLimits, Member, MemberList, RecoveryLoss};
use crate::consensus::register::Kind;
use crate::kv::change::KeyKind;
use crate::kv::value::{CompletedRequest, Expiry, KeyValue, Stored, StoredResult};
use crate::lock::calls::Calls;
use crate::lock::change::LockKind;
use crate::lock::value::{Holder, LockValue};
use crate::node::operation::{Accept, RegisterKey, Stamp};
use crate::node::wire::format4::{Record4, StoredRegister};
use crate::queue::item::{Item, ItemKind, ItemValue, StoredState, Timer};
use crate::queue::settings::change::QueueKind;
use crate::queue::settings::value::QueueValue;
use crate::queue::{ItemContent, QueueOptions};
use crate::types::ids::{Attributes, ClusterId, LeaseId, Owner, ProposerId, RequestId};
use crate::types::kind::{KIND_ITEM, KIND_KEY, KIND_LOCK, KIND_QUEUE};
use crate::types::token::{Ballot, Token};

/// The first byte of the values of locks, keys and items.
const VERSION: u8 = 1;

/// Converts the record of a register. `cluster` is the id that the cluster gets, because clusters of
/// format 4 had none.
///
/// # Errors
/// A description of the damage.
pub fn convert(
    key: &RegisterKey,
    raw: &[u8],
    cluster: ClusterId,
    now_us: u64,
) -> Result<StoredRegister, String> {
    let old = Record4::decode(raw).map_err(|error| error.to_string())?;
    if old.ballot == Ballot::ZERO {
        return Ok(StoredRegister::bare(old.promise));
    }
    let accept = if key.is_members() {
        let list: MemberList4 = rmp_serde::from_slice(&old.value).map_err(|error| error.to_string())?;
        rounds::accept_of(old.ballot, old.vid, None, &list.load(cluster))
    } else {
        match key.parts() {
            Some((KIND_LOCK, _)) => accept_of::<LockKind>(key, &old, &value::<LockValue4>(&old)?.load()),
            Some((KIND_KEY, _)) => accept_of::<KeyKind>(key, &old, &value::<KeyValue4>(&old)?.load()),
            Some((KIND_ITEM, _)) => accept_of::<ItemKind>(key, &old, &value::<ItemValue4>(&old)?.load()),
            Some((KIND_QUEUE, _)) => accept_of::<QueueKind>(key, &old, &value::<QueueValue4>(&old)?.load()),
            _ => return Err("its kind is unknown".to_owned()),
        }
    };
    let accept = Accept { recent: old.recent.clone(), ..accept };
    Ok(StoredRegister::new(&accept, &old, now_us))
}

/// Decodes a value. A record without one is that of an absent register.
fn value<V: Default + DeserializeOwned>(record: &Record4) -> Result<V, String> {
    match record.value.split_first() {
        None => Ok(V::default()),
        Some((&VERSION, value)) => rmp_serde::from_slice(value).map_err(|error| error.to_string()),
        Some((version, _)) => Err(format!("its value has the unknown version {version}")),
    }
}

/// The accept that would store a value in the present format.
fn accept_of<K: Kind>(key: &RegisterKey, old: &Record4, value: &K::Value) -> Accept {
    let stamps = K::stamps(value);
    let guard = match stamps.first() {
        Some((_, length)) if K::is_guarded(value) => K::guard(value, *length),
        _ => Duration::ZERO,
    };
    Accept {
        key: key.clone(),
        ballot: old.ballot,
        value: K::encode(value, old.vid),
        vid: old.vid,
        recent: Vec::new(),
        stamps: stamps.into_iter().map(|(stamp, _)| stamp).collect(),
        guard,
        listed: K::is_listed(value),
        next: Token::ZERO,
        announce: false,
        reminder: None,
        wake: Vec::new(),
        place: K::place(value),
    }
}

// ---- The values of format 4. MessagePack stored their fields in this order.

#[derive(Deserialize)]
struct MemberList4 {
    entries: Vec<Member>,
    founding: bool,
    ttl_max_ms: u64,
    recovery: Option<Stamp>,
    loss: RecoveryLoss,
    before: Vec<Member>,
}

impl MemberList4 {
    fn load(self, id: ClusterId) -> MemberList {
        // Leases of any allowed length may still run.
        let longest = Duration::from_millis(self.ttl_max_ms);
        let leases = LeaseLimits::new(longest, longest, 0);
        MemberList {
            id,
            entries: self.entries,
            founding: self.founding,
            ttl_max_ms: self.ttl_max_ms,
            leases: LeaseLimits { saved: false, ..leases },
            recovery: self.recovery,
            wait_ms: None,
            loss: self.loss,
            before: self.before,
            level: ClusterLevel::latest(),
            servers: Default::default(),
            absences: Vec::new(),
            weak_disks: Vec::new(),
        }
    }
}

#[derive(Default, Deserialize)]
struct LockValue4 {
    holder: Option<Holder4>,
    _offer: Option<(ProposerId, Stamp, u64)>,
    _wait_queue: Vec<(ProposerId, Token, u32, Stamp, u64)>,
    highest_token: Token,
    forced_token: Token,
}

#[derive(Deserialize)]
struct Holder4 {
    lease_id: LeaseId,
    first: Option<LeaseId>,
    owner: Owner,
    token: Token,
    ttl_ms: u64,
    stamp: Stamp,
    _acquired_unix_ms: u64,
    attributes: Attributes,
}

impl LockValue4 {
    fn load(self) -> LockValue {
        let holder = self.holder.map(|holder| Holder {
            lease_id: Some(holder.lease_id),
            calls: Calls { is_original: holder.first == Some(holder.lease_id), ..Calls::ONE },
            owner: holder.owner,
            token: holder.token,
            is_shared: false,
            ttl_ms: holder.ttl_ms,
            lost_delay_ms: 0,
            stamp: holder.stamp,
            shares_stamp: false,
            min_hold: None,
            attributes: holder.attributes,
            extended_by: None,
        });
        LockValue {
            limit: u32::from(holder.is_some()),
            holders: holder.into_iter().collect(),
            wait_queue: Vec::new(),
            highest_token: self.highest_token,
            forced_token: self.forced_token,
        }
    }
}

#[derive(Default, Deserialize)]
struct KeyValue4 {
    stored: Option<Stored4>,
    version: Token,
    writes: u64,
    requests: Vec<Request4>,
    requests_stamp: Option<Stamp>,
    fences: Vec<(String, Token)>,
    fences_stamp: Option<Stamp>,
}

#[derive(Deserialize)]
struct Stored4 {
    data: Bytes,
    expiry: Option<Expiry4>,
}

#[derive(Deserialize)]
struct Expiry4 {
    stamp: Stamp,
    ttl_ms: u64,
}

#[derive(Deserialize)]
struct Request4 {
    id: RequestId,
    fingerprint: u32,
    effect: Effect4,
}

#[derive(Deserialize)]
enum Effect4 {
    Set(Token, Option<u64>),
    Deleted(Option<Token>),
    Counted(i64, Token),
    Touched(Option<Token>, Option<u64>),
}

impl KeyValue4 {
    fn load(self) -> KeyValue {
        let expiry = |expiry: Expiry4| Expiry { stamp: expiry.stamp, ttl_ms: expiry.ttl_ms };
        let request = |request: Request4| CompletedRequest {
            id: request.id,
            fingerprint: request.fingerprint,
            result: match request.effect {
                Effect4::Set(version, ttl_ms) => StoredResult::Set(version, ttl_ms),
                Effect4::Deleted(version) => StoredResult::Deleted(version),
                Effect4::Counted(number, version) => StoredResult::Counted(number, version),
                Effect4::Touched(version, ttl_ms) => StoredResult::Touched(version, ttl_ms),
            },
        };
        KeyValue {
            stored: self.stored.map(|stored| Stored { data: stored.data, expiry: stored.expiry.map(expiry) }),
            version: self.version,
            writes: self.writes,
            requests: self.requests.into_iter().map(request).collect(),
            requests_stamp: self.requests_stamp,
            fences: self.fences,
            fences_stamp: self.fences_stamp,
            ..Default::default()
        }
    }
}

#[derive(Default, Deserialize)]
struct ItemValue4 {
    item: Option<Item4>,
}

#[derive(Deserialize)]
struct Item4 {
    state: State4,
    payload: Bytes,
    attributes: Attributes,
    priority: i32,
    order: Token,
    put_by: ProposerId,
    put_unix_ms: u64,
    attempts: u32,
    token: Token,
    reason: String,
}

#[derive(Deserialize)]
enum State4 {
    Ready,
    Delayed(Timer4),
    Leased(LeaseId, Timer4),
    Dead,
    Done(Option<Timer4>),
}

#[derive(Deserialize)]
struct Timer4 {
    stamp: Stamp,
    length_ms: u64,
}

impl Timer4 {
    fn load(self) -> Timer {
        Timer { stamp: self.stamp, length_ms: self.length_ms }
    }
}

impl ItemValue4 {
    fn load(self) -> ItemValue {
        let state = |state: State4| match state {
            State4::Ready => StoredState::Ready,
            State4::Delayed(timer) => StoredState::Delayed(timer.load()),
            State4::Leased(lease_id, timer) => StoredState::Leased(lease_id, timer.load()),
            State4::Dead => StoredState::Dead,
            State4::Done(timer) => StoredState::Done(timer.map(Timer4::load)),
        };
        ItemValue {
            item: self.item.map(|item| Item {
                kept: None,
                state: state(item.state),
                content: ItemContent {
                    payload: item.payload,
                    attributes: item.attributes,
                    priority: item.priority,
                    ..ItemContent::default()
                },
                order: item.order,
                put_by: item.put_by,
                put_unix_ms: item.put_unix_ms,
                attempts: item.attempts,
                token: item.token,
                reason: item.reason,
                expiry: None,
                result: None,
                ending: Default::default(),
                left_out: Default::default(),
                asked_ttl_ms: None,
                after: None,
                standing: Default::default(),
                trail: Default::default(),
            }),
            ..Default::default()
        }
    }
}

#[derive(Default, Deserialize)]
struct QueueValue4 {
    options: Option<Options4>,
}

#[derive(Deserialize)]
struct Options4 {
    lease_ttl_ms: u64,
    max_attempts: u32,
    backoff_min_ms: u64,
    backoff_max_ms: u64,
    max_items: u64,
    done_retention_ms: u64,
}

impl QueueValue4 {
    fn load(self) -> QueueValue {
        let ms = Duration::from_millis;
        let options = |options: Options4| QueueOptions {
            lease_ttl: ms(options.lease_ttl_ms),
            max_attempts: options.max_attempts,
            backoff_min: ms(options.backoff_min_ms),
            backoff_max: ms(options.backoff_max_ms),
            max_items: options.max_items,
            done_retention: ms(options.done_retention_ms),
            is_paused: false,
            ..Default::default()
        };
        QueueValue { options: self.options.map(options), ..Default::default() }
    }
}
