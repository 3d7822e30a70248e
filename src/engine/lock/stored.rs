//! The bytes of a [`LockValue`]. 1,000 holders take up less than 64 KiB.

use bytes::Bytes;
use prost::Message;

use super::calls::{Calls, ReplacedLease};
use super::change::LockKind;
use super::value::{Holder, LockValue, MinHold, Offer, WaitingDaemon};
use crate::consensus::register::Kind;
use crate::consensus::register::stored::{self, StoredForm};
use crate::node::operation::Record;
use crate::types::ids::{LeaseId, Owner, ProposerId};
use crate::types::token::{Ballot, Token};

#[derive(Clone, PartialEq, Message)]
struct StoredLock {
    #[prost(uint32, tag = "1")]
    limit: u32,
    #[prost(message, repeated, tag = "2")]
    holders: Vec<StoredHolder>,
    #[prost(message, repeated, tag = "3")]
    wait_queue: Vec<StoredEntry>,
    #[prost(sint64, tag = "4")]
    highest_token: i64,
    #[prost(sint64, tag = "5")]
    forced_token: i64,
    /// Ids of daemons. Other fields contain positions in this list.
    #[prost(fixed64, repeated, tag = "6")]
    daemons: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredHolder {
    /// Empty if only the slot stays reserved.
    #[prost(bytes = "vec", tag = "1")]
    lease_id: Vec<u8>,
    #[prost(string, tag = "2")]
    owner: String,
    /// How much lower the token is than the highest one. That takes up fewer bytes than the token.
    #[prost(uint64, tag = "3")]
    below_highest: u64,
    #[prost(uint64, tag = "4")]
    ttl_ms: u64,
    #[prost(uint32, tag = "5")]
    stamp: u32,
    /// The opposite of `is_original`, because `false` takes up no space.
    #[prost(bool, tag = "6")]
    is_taken_over: bool,
    #[prost(bool, tag = "7")]
    is_shared: bool,
    #[prost(uint64, tag = "8")]
    lost_delay_ms: u64,
    /// Zero without a minimum.
    #[prost(uint64, tag = "9")]
    min_hold_ms: u64,
    #[prost(uint32, tag = "10")]
    granted: u32,
    #[prost(uint32, optional, tag = "11")]
    extended_by: Option<u32>,
    /// Keys and values in turn.
    #[prost(string, repeated, tag = "12")]
    attributes: Vec<String>,
    #[prost(bool, tag = "13")]
    shares_stamp: bool,
    /// May be absent although `is_taken_over` is set. The lease can't be abandoned then, and runs out.
    #[prost(message, optional, tag = "14")]
    replaced: Option<StoredReplaced>,
    /// This field and the next two may be absent. These ids are invalid then, and the lease keeps its longer TTL.
    #[prost(bytes = "vec", repeated, tag = "15")]
    former_ids: Vec<Vec<u8>>,
    #[prost(uint64, optional, tag = "16")]
    asked_ttl_ms: Option<u64>,
    #[prost(bool, tag = "17")]
    is_min_hold_relied_on: bool,
}

/// [`ReplacedLease`].
#[derive(Clone, PartialEq, Message)]
struct StoredReplaced {
    #[prost(bytes = "vec", tag = "1")]
    lease_id: Vec<u8>,
    #[prost(uint64, tag = "2")]
    ttl_ms: u64,
    #[prost(uint32, tag = "3")]
    stamp: u32,
    #[prost(bool, tag = "4")]
    is_taken_over: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct StoredEntry {
    #[prost(uint32, tag = "1")]
    daemon: u32,
    #[prost(sint64, tag = "2")]
    rank: i64,
    /// Zero if all waiters want to share the lock.
    #[prost(sint64, tag = "3")]
    exclusive: i64,
    #[prost(uint32, tag = "4")]
    count: u32,
    #[prost(uint32, tag = "5")]
    stamp: u32,
    #[prost(uint64, tag = "6")]
    ttl_ms: u64,
    /// Zero without an offer.
    #[prost(uint64, tag = "7")]
    grace_ms: u64,
    #[prost(uint32, tag = "8")]
    offered: u32,
}

impl LockValue {
    /// The stored bytes, for a value that is made under this ballot.
    pub fn encode(&self, vid: Ballot) -> Bytes {
        let form = StoredForm::new(vid, LockKind::stamps(self).into_iter().map(|(stamp, _)| stamp));
        let mut daemons = Vec::new();
        let holders =
            self.holders.iter().map(|holder| store_holder(self, holder, &form, &mut daemons)).collect();
        let wait_queue =
            self.wait_queue.iter().map(|entry| store_entry(entry, &form, &mut daemons)).collect();
        stored::write(&StoredLock {
            limit: self.limit,
            holders,
            wait_queue,
            highest_token: form.distance(self.highest_token),
            forced_token: form.distance(self.forced_token),
            daemons,
        })
    }

    /// Reads the value in a record.
    ///
    /// # Errors
    /// A description of the damage, for log and error messages.
    pub fn decode(record: &Record) -> Result<Self, String> {
        let what = "a lock";
        match stored::read::<StoredLock>(record, what)? {
            None => Ok(Self::default()),
            Some(lock) => lock.load(&StoredForm::of(record)).ok_or_else(|| stored::damaged(what)),
        }
    }
}

// ---- Writing

/// The position of a daemon, which is added if the list does not have it.
fn position(daemons: &mut Vec<u64>, daemon: ProposerId) -> u32 {
    let position = daemons.iter().position(|other| *other == daemon.0).unwrap_or_else(|| {
        daemons.push(daemon.0);
        daemons.len() - 1
    });
    u32::try_from(position).expect("there are few daemons")
}

fn store_holder(
    lock: &LockValue,
    holder: &Holder,
    form: &StoredForm,
    daemons: &mut Vec<u64>,
) -> StoredHolder {
    StoredHolder {
        lease_id: holder.lease_id.map_or_else(Vec::new, |id| id.to_bytes().to_vec()),
        owner: holder.owner.as_str().to_owned(),
        below_highest: lock.highest_token.get() - holder.token.get(),
        ttl_ms: holder.ttl_ms,
        stamp: form.position(holder.stamp),
        is_taken_over: !holder.calls.is_original,
        is_shared: holder.is_shared,
        lost_delay_ms: holder.lost_delay_ms,
        min_hold_ms: holder.min_hold.map_or(0, |min| min.length_ms),
        granted: holder.min_hold.map_or(0, |min| form.position(min.granted)),
        extended_by: holder.extended_by.map(|daemon| position(daemons, daemon)),
        attributes: holder.attributes.iter().flat_map(|(key, value)| [key.clone(), value.clone()]).collect(),
        shares_stamp: holder.shares_stamp,
        former_ids: holder.calls.former_ids.iter().map(|id| id.to_bytes().to_vec()).collect(),
        asked_ttl_ms: holder.calls.asked_ttl_ms,
        is_min_hold_relied_on: holder.min_hold.is_some_and(|min| min.is_relied_on),
        replaced: holder.calls.replaced.map(|replaced| StoredReplaced {
            lease_id: replaced.lease_id.to_bytes().to_vec(),
            ttl_ms: replaced.ttl_ms,
            stamp: form.position(replaced.stamp),
            is_taken_over: !replaced.is_original,
        }),
    }
}

fn store_entry(entry: &WaitingDaemon, form: &StoredForm, daemons: &mut Vec<u64>) -> StoredEntry {
    StoredEntry {
        daemon: position(daemons, entry.daemon),
        rank: form.distance(entry.rank),
        exclusive: entry.exclusive.map_or(0, |rank| form.distance(rank)),
        count: entry.count,
        stamp: form.position(entry.stamp),
        ttl_ms: entry.ttl_ms,
        grace_ms: entry.offer.map_or(0, |offer| offer.grace_ms),
        offered: entry.offer.map_or(0, |offer| form.position(offer.stamp)),
    }
}

// ---- Reading. `None` if the value is damaged.

impl StoredLock {
    fn load(self, form: &StoredForm) -> Option<LockValue> {
        let highest = form.token(self.highest_token)?;
        let holders = self.holders.iter().map(|holder| self.load_holder(holder, highest, form));
        let wait_queue = self.wait_queue.iter().map(|entry| self.load_entry(entry, form));
        Some(LockValue {
            limit: self.limit,
            holders: holders.collect::<Option<_>>()?,
            wait_queue: wait_queue.collect::<Option<_>>()?,
            highest_token: highest,
            forced_token: form.token(self.forced_token)?,
        })
    }

    fn load_daemon(&self, position: u32) -> Option<ProposerId> {
        self.daemons.get(position as usize).copied().map(ProposerId)
    }

    fn load_holder(&self, stored: &StoredHolder, highest: Token, form: &StoredForm) -> Option<Holder> {
        let id = |bytes: &[u8]| Some(LeaseId::from_bytes(bytes.try_into().ok()?));
        let lease_id = match stored.lease_id.as_slice() {
            [] => None,
            bytes => Some(id(bytes)?),
        };
        let replaced = match &stored.replaced {
            None => None,
            Some(replaced) => Some(ReplacedLease {
                lease_id: id(&replaced.lease_id)?,
                is_original: !replaced.is_taken_over,
                ttl_ms: replaced.ttl_ms,
                stamp: form.stamp(replaced.stamp)?,
            }),
        };
        let min_hold = match stored.min_hold_ms {
            0 => None,
            length_ms => Some(MinHold {
                granted: form.stamp(stored.granted)?,
                length_ms,
                is_relied_on: stored.is_min_hold_relied_on,
            }),
        };
        let extended_by = match stored.extended_by {
            None => None,
            Some(position) => Some(self.load_daemon(position)?),
        };
        let pair = |pair: &[String]| Some((pair.first()?.clone(), pair.get(1)?.clone()));
        let former_ids = stored.former_ids.iter().map(|bytes| id(bytes)).collect::<Option<_>>()?;
        let is_original = !stored.is_taken_over;
        let asked_ttl_ms = stored.asked_ttl_ms;
        Some(Holder {
            lease_id,
            calls: Calls { is_original, replaced, former_ids, asked_ttl_ms },
            owner: Owner::parse(&stored.owner).ok()?,
            token: Token::new(highest.get().checked_sub(stored.below_highest)?)?,
            is_shared: stored.is_shared,
            ttl_ms: stored.ttl_ms,
            lost_delay_ms: stored.lost_delay_ms,
            stamp: form.stamp(stored.stamp)?,
            shares_stamp: stored.shares_stamp,
            min_hold,
            attributes: stored.attributes.chunks(2).map(pair).collect::<Option<_>>()?,
            extended_by,
        })
    }

    fn load_entry(&self, stored: &StoredEntry, form: &StoredForm) -> Option<WaitingDaemon> {
        let offer = match stored.grace_ms {
            0 => None,
            grace_ms => Some(Offer { stamp: form.stamp(stored.offered)?, grace_ms }),
        };
        Some(WaitingDaemon {
            daemon: self.load_daemon(stored.daemon)?,
            rank: form.token(stored.rank)?,
            exclusive: Some(form.token(stored.exclusive)?).filter(|rank| *rank != Token::ZERO),
            count: stored.count,
            stamp: form.stamp(stored.stamp)?,
            ttl_ms: stored.ttl_ms,
            offer,
        })
    }
}
