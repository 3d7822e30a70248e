//! Every key that majorityd stores on a node.
//!
//! | key | type | content | written by | deleted by |
//! | --- | --- | --- | --- | --- |
//! | `{majorityd}:node` | string | the node record (below) | the handshake, `found`, joins | – |
//! | `{majorityd}:r:m:` | string | record of the member list | `prepare`, `accept`, `merge` | – |
//! | `{majorityd}:r:l:NAME` | string | record of a lock | `prepare`, `accept`, `merge` | `forget`, a join |
//! | `{majorityd}:r:k:NAME` | string | record of a key | the same | the same |
//! | `{majorityd}:r:k:\x01rIDNAME` | string | record of an archived request id | as for keys | the same |
//! | `{majorityd}:r:k:\x01eID UNTIL PREFIX` | string | record of an export's lease | as for keys | the same |
//! | `{majorityd}:r:q:QUEUE\x1fID` | string | record of a queue item | the same | the same |
//! | `{majorityd}:r:c:QUEUE` | string | record of the settings of a queue | as for locks | the same |
//! | `{majorityd}:r:g:QUEUE\x1fGROUP` | string | record of a group | the same | the same |
//! | `{majorityd}:r:f:QUEUE` | string | record of the limiter of a queue | the same | the same |
//! | `{majorityd}:r:f:QUEUE\x1fNUMBER` | string | record of the limiter of a share | the same | the same |
//! | `{majorityd}:r:s:NAME` | string | record of a schedule | the same | the same |
//! | `{majorityd}:r:q:\x01\x1fID` | string | record of a chore | as for items | the same |
//! | `{majorityd}:i:l` | sorted set | names of locks with a holder or waiters | `accept`, `merge`, `forget` | a join |
//! | `{majorityd}:i:k` | sorted set | names of keys with a value, request ids or fences | the same | the same |
//! | `{majorityd}:i:c` | sorted set | names of queues with settings | the same | the same |
//! | `{majorityd}:i:g`, `:i:f`, `:i:s` | sorted set | names of groups, limiters and schedules | the same | the same |
//! | `{majorityd}:i:q:QUEUE` | sorted set | the items of a queue (below) | the same, `claim`, `census` | the same |
//! | `{majorityd}:i:d:QUEUE` | sorted set | the delayed items of a queue by priority (below) | the same | the same |
//! | `{majorityd}:i:b:QUEUE` | sorted set | the blocked items of a queue, scored by their orders. May be absent | the same | the same |
//! | `{majorityd}:i:reminders` | sorted set | reminders, scored by the times when they are due. May be absent | `accept`, `claim`, `census` | `reminders`, a join |
//! | `{majorityd}:i:due` | sorted set | register keys for garbage collection, scored by the second when they are due (`lua/due.lua`). May be absent | `accept`, `merge`, `due` | `forget`, `due`, a join |
//! | `{majorityd}:i:parked` | sorted set | those of them that wait until records can be removed again, scored by the second since when | `due` | `due`, a join |
//! | `{majorityd}:i:rescored` | sorted set | for each queue, up to which score its index was corrected after the clock went back; under `QUEUE\x1f`, how many items with that score were right; under `QUEUE\x1f\x1f`, how far its ready items were checked (`lua/census.lua`) | `claim`, `census` | the same, `report`, a join |
//! | `{majorityd}:i:t:REGISTER` | string | the daemons that take turns at a register (`lua/turns.lua`). May be absent | `turn` | `turn`, `report`, a join |
//! | `{majorityd}:i:turns` | sorted set | those registers, scored by the second of their last use | the same | the same |
//! | `{majorityd}:i:w:QUEUE` | sorted set | the idle list: the daemons that wait for items, scored by their [standing](super::operation::IdleStanding), or by the negative time when they were woken. May be absent | `claim`, `idle`, `occupied` | the same, `accept`, `report`, a join |
//! | `{majorityd}:i:idle` | sorted set | those queues, scored by the minute of their last use | `claim`, `idle`, `occupied` | `report`, a join |
//! | `{majorityd}:floor` | string | highest promise of any deleted record, 16 bytes | `forget`, `merge` | `begin_join` |
//! | `{majorityd}:writes` | string | number of batches that changed a record, decimal | these batches | `begin_join` |
//! | `{majorityd}:seen` | string | what daemons report about each node | `report` | – |
//! | `{majorityd}:clock` | string | the latest jump of the node's clock (below) | `report` | – |
//! | `{majorityd}:time` | string | the setbacks of the node's clock, and doubts about it (below) | any batch | – |
//! | `{majorityd}:measured` | string | the checkpoints of the latest report, and earlier ones that prove more (below) | `report`, the first batch | – |
//! | `{majorityd}:stats` | string | field 15 of the node record, then the highest time in this run and the number of a [`KeyLoss`](super::key_loss::KeyLoss), or 0. May be absent | a batch, about every second | – |
//! | `{majorityd}:aof`, `:rewritten`, `:weakened` | string | leftovers of under 100 bytes that nothing reads | – | – |
//! | `{majorityd}:copy` | string | the latest incarnation id that was kept aside for data which may have come from a master or a snapshot. May be absent | the handshake | – |
//! | `{majorityd}:probe` | string | nothing | `is-member.lua` | – |
//! | `{majorityd}:sightings` | string | the latest 256 locations at which daemons found incarnation ids | `report` | – |
//! | `{majorityd}:daemons` | sorted set | daemons that reported within the last hour | `report` | `report` |
//! | `{majorityd}:duty` | string | the roster of daemons on duty (below) | `report` | – |
//! | `{majorityd}:n:INDEX` | sorted set | register keys that node INDEX has missed, up to 100,000 | `report`, `missed` | a join |
//! | `{majorityd}:n:255` | sorted set | register keys with damage that is not repaired yet, up to 100,000. May be absent | the same | the same |
//!
//! * `majorityd:node`, without braces, is the node record of format 4, or the mark of its migration: see
//!   [`super::format4`].
//! * All other keys have the hash tag `{majorityd}`, so Redis Cluster would keep them in one slot.
//! * FLUSHALL deletes everything, also where the table says "–". Redis deletes sorted sets when
//!   they are empty.
//! * A join deletes data only if it does not belong to a recovery.
//! * All sorted sets are hints: if they are wrong, calls take longer but stay correct.
//! * The node record and `{majorityd}:seen` are MessagePack arrays. `{majorityd}:seen` has
//!   `[microseconds, incarnation id, writes]` for each node: when a daemon last reached it, by this
//!   node's clock, and the highest count of writes. A second array says by how much the highest count
//!   of a saved batch is lower. It may be absent.
//! * `{majorityd}:sightings` is a MessagePack array of strings, the oldest first. Each has the index
//!   of a node (1 byte), an incarnation id (8 bytes) and a location. The index 255 marks a past
//!   location of the cluster. The key may be absent.
//! * `{majorityd}:clock` is a MessagePack array: the time of the last report; the times before and
//!   after the latest jump; the highest time before any setback, or after a step forward the time
//!   at which the setback had ended; and the highest token that a daemon has reported. After a step
//!   forward, the highest time follows if it is still in the future. Times are in microseconds.
//!   The key may be absent.
//! * `{majorityd}:time` has seven MessagePack numbers (`lua/clock.lua`): line, era, the sum of all setbacks, the
//!   time when it was stored, the highest such time, the latest doubt, and the latest millisecond to which a
//!   claim has put back an item. The last two may be absent.
//!   `{majorityd}:measured` has the line, the steady time of the report, and an array with age and steady time
//!   of up to 32 checkpoints. Times are in microseconds. Both keys may be absent.
//! * `{majorityd}:duty` is a MessagePack array: until when daemons may be standing by; `[id, time of
//!   the last report]` of each daemon on duty; the number of notes about each node; and, unless it is absent, that of
//!   damaged registers. Times are in microseconds. The key may be absent.
//! * [`super::wire::record`] describes the bytes of a record.
//! * Scores are 0, except for items, reminders and the due index, and in `{majorityd}:daemons`: the time of the report in
//!   milliseconds of the node's clock. A daemon that stands by has the latest time of its next report.
//!
//! A queue has one sorted set. A member is the item's order ([`super::operation::ItemOrder`]) and its
//! id. The score says in which state the item is, and when that ends:
//!
//! | score | state |
//! | --- | --- |
//! | below 0 | marked: a daemon claimed it a moment ago. The end of the mark in milliseconds since the token epoch, times 4,096, plus 12 bits of the daemon's id, minus 2^53 |
//! | 0 | ready, in byte order of the members |
//! | 2^50 on | delayed: plus the time when it is ready, in milliseconds of the node's clock |
//! | 2 × 2^50 on | leased: plus the time when the lease ends |
//! | 3 × 2^50 | dead |
//! | 4 × 2^50 on | done: plus the time when its id is forgotten |
//! | 5 × 2^50 on | blocked: plus 40 bits of the digest of its group. 32 more are in the place of the priority |
//! | 6 × 2^50 | hidden: done or absent, but the record has tickets or a draft |
//!
//! Delayed items are in a second set. Its members begin with the priority (4 bytes) and the time when the
//! item is ready (6 bytes, milliseconds); the rest is as in the first set. So an urgent item that is due is
//! found behind any number of others. Its entries may be absent.
//!
//! The node record is an array. It can't grow, because released scripts expect a header of one byte:
//!
//! | field | content | set by |
//! | --- | --- | --- |
//! | 1 to 4 | format, cluster name, number of nodes (0 if the member list names the servers), index | the first handshake |
//! | 5 `id` | id of the cluster; empty until the node has an incarnation id | `found`, `begin_join` |
//! | 6 `run` | `run_id` and `master_replid` of the server that has the incarnation | the handshake |
//! | 7 `incarnation` | incarnation id, 8 bytes; empty for none | `found`, `begin_join`; emptied by a handshake after a restart, and by the gate if the count of writes fell or keys were lost |
//! | 8 `aside` | previous incarnation id that a recovery may use; otherwise empty | a handshake after a restart, a recovery's `begin_join`; emptied by other joins and `end_join` |
//! | 9 `begun` | incarnation id of the last join that began | `begin_join` |
//! | 10 `phase` | 0 serving, 1 deleting old data, 2 merging | joins; a handshake after a restart sets 0 |
//! | 11 `cursor` | where the deletion of old data continues | `begin_join`, `merge` |
//! | 12 `recovery` | ballot of the recovery that the join belongs to; otherwise empty | joins; a handshake after a restart |
//! | 13 `merged` | number of merged records | `begin_join`, `merge` |
//! | 14 `moved` | time of the join's last progress, in microseconds of the node's clock | joins |
//! | 15 `stats` | an array from `INFO`: `run_id`, time, `evicted_keys`, calls of `MIGRATE` and `RESTORE-ASKING` (false outside cluster mode), calls of `CONFIG SET`, all commands, the first word of the policy, and calls of `CONFIG RESETSTAT`. May be absent | a batch, about every second |
//!
//! There are two kinds of channels:
//!
//! * `majorityd:CLUSTER:d:PROPOSER` notifies one daemon. It gets the key of a lock; `t:NUMBER:TOKEN` when its turn has
//!   come; `t::REGISTER` if it should take turns; and `w:TOKEN:QUEUE` or `d:TOKEN:QUEUE` from an idle list.
//! * `majorityd:CLUSTER:changes` and the channels that begin with it announce changes ([`super::topic`]). Messages
//!   contain a register key. For an item, they name its queue and, instead of its id, the daemon that changed it.

use std::fmt::Display;

/// Key of the node record.
pub const NODE_KEY: &str = "{majorityd}:node";
/// Key of the record of the member list.
pub const MEMBERS_KEY: &str = "{majorityd}:r:m:";
/// Key of the floor: the highest promise of any deleted record.
pub const FLOOR_KEY: &str = "{majorityd}:floor";
/// Key of the number of batches that have changed something.
pub const WRITES_KEY: &str = "{majorityd}:writes";
/// Key of what daemons report about each node.
pub const SEEN_KEY: &str = "{majorityd}:seen";
/// Key of the roster of daemons on duty.
pub const DUTY_KEY: &str = "{majorityd}:duty";
/// Key of the locations at which daemons have found incarnation ids.
pub const SIGHTINGS_KEY: &str = "{majorityd}:sightings";
/// Prefix of the keys of records.
pub const RECORD_PREFIX: &str = "{majorityd}:r:";
/// Prefix of the keys of indexes.
pub const INDEX_PREFIX: &str = "{majorityd}:i:";
/// Version of the format of records and batches. Part of the node record.
pub const FORMAT: u8 = 6;

/// Begins the message to the daemon that an idle list has chosen.
pub const WAKE_LETTER: char = 'w';
/// Begins the message to its deputy.
pub const DEPUTY_LETTER: char = 'd';

/// The channel that notifies one daemon.
pub fn daemon_channel(cluster: &str, daemon: impl Display) -> String {
    format!("majorityd:{cluster}:d:{daemon}")
}

/// The start of all channels that announce changes.
pub fn changes_channel(cluster: &str) -> String {
    format!("majorityd:{cluster}:changes")
}
