//! Reads records without running the script: the question, and the checks of the reply.
//!
//! A read changes nothing, so it does not need the script, and Redis returns stored values in a
//! tenth of the time. The daemon does the checks of the script's gate (`lua/gate.lua`) itself.
//! These commands go over one connection, in this order:
//!
//! 1. `TIME`. The values are read later, so ages are never overestimated.
//! 2. `SCRIPT EXISTS`. If the server knows the script, some daemon has inspected the server since
//!    its last start ([`super::handshake`]).
//! 3. `MGET` of the node record, the member list, the count of writes and the requested records, so
//!    all are from the same moment.
//! 4. `INFO`. If the server is a master that still has the replication id of the node record, it
//!    was not a replica when it returned the values. If it may have evicted or migrated keys since
//!    the script last looked, an absent record proves nothing, and the script must read it.
//!
//! A key with another type than string counts as absent.

use std::sync::Arc;

use bytes::Bytes;

use super::DaemonIdentity;
use super::handshake::recorded;
use super::keyspace::{MEMBERS_KEY, NODE_KEY, RECORD_PREFIX, WRITES_KEY};
use super::operation::{Answer, RecordBatch, RegisterKey};
use super::wire::identity::decode_writes;
use super::wire::{BatchReply, Malformed, decode_record, show};
use crate::runtime::mutant;
use crate::types::ids::{Incarnation, NodeIndex};
use crate::types::token::Ballot;

/// The keys to read: node record, member list, count of writes, and the requested registers. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlainRead(Arc<[Bytes]>);

/// Number of keys before the requested registers.
const OWN_KEYS: usize = 3;

/// The reply of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlainReadReply {
    /// The server's clock before it read the values, in microseconds of Unix time.
    pub now_us: u64,
    /// The stored values, in the order of the keys.
    pub values: Vec<Option<Bytes>>,
    /// The server's `master_replid` after the read; `None` for a replica.
    pub replication_id: Option<String>,
    /// The server's `evicted_keys` after the read.
    pub evicted: u64,
}

impl PlainRead {
    /// Reads these registers.
    pub fn about(registers: &[RegisterKey]) -> Self {
        let own = [NODE_KEY, MEMBERS_KEY, WRITES_KEY].map(Bytes::from);
        let records = registers.iter().map(|key| [RECORD_PREFIX.as_bytes(), key.as_bytes()].concat());
        Self(own.into_iter().chain(records.map(Bytes::from)).collect())
    }

    /// The full keys on the server.
    pub fn keys(&self) -> &[Bytes] {
        &self.0
    }

    /// Number of requested registers.
    pub fn registers(&self) -> usize {
        self.0.len() - OWN_KEYS
    }

    /// Applies the checks of the gate to a reply, for a daemon with the member list `list` that
    /// knows these `counts` of writes. Returns what the script would return for a batch with one
    /// operation.
    ///
    /// # Errors
    /// [`Malformed`] if the reply is not that of a majorityd node.
    pub fn judge(
        &self,
        identity: &DaemonIdentity,
        index: NodeIndex,
        list: Ballot,
        counts: &[(Incarnation, u64)],
        reply: &PlainReadReply,
    ) -> Result<BatchReply, Malformed> {
        let PlainReadReply { now_us, values, replication_id, evicted } = reply;
        if values.len() != self.0.len() {
            return Err(Malformed::VALUES);
        }
        let Some(record) = &values[0] else { return Ok(BatchReply::NoRecord) };
        let Ok(record) = recorded(identity, index, record) else { return Ok(BatchReply::Foreign) };
        // A server that was a replica in the meantime may hold older data. It has another replication id.
        let has_kept_its_data = replication_id.as_deref().is_some_and(|id| record.run.ends_with(id));
        mutant!(CopiesUnnoticed, let has_kept_its_data = true);
        if !has_kept_its_data {
            return Ok(BatchReply::Foreign);
        }
        let writes = decode_writes(values[2].as_deref());
        let has_gone_back = counts
            .iter()
            .any(|(incarnation, known)| record.incarnation == Some(*incarnation) && writes < *known);
        mutant!(ReadsOfThePast, let has_gone_back = false);
        if has_gone_back {
            return Ok(BatchReply::WentBack);
        }
        let own = match &values[1] {
            // A damaged list counts as missing.
            Some(own) => decode_record(own, *now_us).map_or(Ballot::ZERO, |record| record.vid),
            None => Ballot::ZERO,
        };
        // The script judges new evictions, and migrations.
        let may_have_lost_keys = record.checked.is_some_and(|checked| checked.is_outdated(*evicted));
        mutant!(ReadsOfEvicted, let may_have_lost_keys = false);
        let answer = if own == Ballot::ZERO || own != list {
            None
        } else if record.incarnation.is_none() || !record.serving {
            Some(Answer::NotServing)
        } else if may_have_lost_keys && values[OWN_KEYS..].contains(&None) {
            Some(Answer::Postponed)
        } else {
            let rows = values[OWN_KEYS..].iter().map(|raw| raw.as_ref().map(show));
            Some(Answer::Records(RecordBatch {
                now_us: *now_us,
                measure: Default::default(),
                rows: rows.collect(),
            }))
        };
        let incarnation = record.incarnation;
        let now_us = *now_us;
        let answers = vec![answer];
        let (writes, memory, trial, clock) = Default::default();
        Ok(BatchReply::Done { incarnation, list: own, now_us, answers, writes, memory, trial, clock })
    }
}
