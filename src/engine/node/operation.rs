//! The operations that a node can do, and its answers. [`super::wire`] encodes and decodes them;
//! the Lua files in `lua/` run them.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use super::key_loss::KeyLoss;
use super::stopwatch::Measure;
use crate::runtime::mutant;
use crate::types::ids::{Incarnation, NodeIndex, ProposerId};
use crate::types::index_set::IndexSet;
use crate::types::kind::KIND_LOCK;
use crate::types::token::{Ballot, Token};

/// The key of a register: its kind and name, such as `l:report`. The scripts put `{majorityd}:r:`
/// before it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegisterKey(Bytes);

impl RegisterKey {
    /// The register with the member list.
    pub fn members() -> Self {
        Self(Bytes::from_static(b"m:"))
    }

    /// The register with this kind ([`crate::types::kind`]) and name.
    pub fn new(kind: char, name: &str) -> Self {
        debug_assert!(kind.is_ascii_lowercase());
        Self(Bytes::from(format!("{kind}:{name}")))
    }

    /// A register that no client can name: no lock has a control character in its name.
    pub fn unused(unique: Ballot) -> Self {
        Self::new(KIND_LOCK, &format!("\u{1f}{unique}"))
    }

    /// Wraps a key that a node returned.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }

    /// Whether this is the register with the member list.
    pub fn is_members(&self) -> bool {
        self.0.as_ref() == b"m:"
    }

    /// The key as text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Kind and name; `None` if the key is invalid.
    pub fn parts(&self) -> Option<(char, &str)> {
        let (kind, name) = std::str::from_utf8(&self.0).ok()?.split_once(':')?;
        let &[letter] = kind.as_bytes() else { return None };
        Some((char::from(letter), name))
    }
}

impl fmt::Debug for RegisterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

/// Marks a moment in a value, such as the start of a lease. Nodes measure how long they have held
/// it (`docs/internals/protocol.md#expiry`). It contains the ballot of the attempt that created it, so that
/// late or repeated messages can't pass for newer ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize)]
pub struct Stamp {
    /// The attempt that created it.
    pub ballot: Ballot,
    /// Distinguishes stamps of the same attempt.
    pub ordinal: u8,
}

impl Stamp {
    /// Length of [`Stamp::to_bytes`].
    pub const BYTES: usize = Ballot::BYTES + 1;

    /// Encodes the stamp.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [self.ordinal; Self::BYTES];
        bytes[..Ballot::BYTES].copy_from_slice(&self.ballot.to_bytes());
        bytes
    }

    /// Decodes the output of [`Stamp::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (ordinal, ballot) = bytes.split_last()?;
        Some(Self { ballot: Ballot::from_bytes(ballot)?, ordinal: *ordinal })
    }
}

/// Stamps with their ages.
pub type StampAges = Vec<(Stamp, Duration)>;

/// One operation on a node. It is done completely or not at all.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// Reads a record. Answer: [`Answer::Record`].
    Read {
        /// The register.
        key: RegisterKey,
    },
    /// Promises to refuse lower ballots. Answers: [`Answer::Promised`], [`Answer::Held`] or
    /// [`Answer::Conflict`].
    Prepare {
        /// The register.
        key: RegisterKey,
        /// The ballot to promise.
        ballot: Ballot,
        /// Only return the record, without a promise, if it is guarded and the guard has not
        /// expired (`docs/internals/design/batches.md#soft-prepares`).
        soft: bool,
    },
    /// Stores a value. Answers: [`Answer::Accepted`] or [`Answer::Conflict`].
    Accept(std::sync::Arc<Accept>),
    /// Lists names from the node's index in byte order. Answer: [`Answer::Listing`]. A hint.
    List {
        /// The letter of a kind ([`crate::types::kind`]).
        index: String,
        /// Only names with this prefix.
        prefix: String,
        /// Only names after this one; empty for all.
        after: String,
        /// Maximum number of names.
        limit: usize,
    },
    /// Finds the first ready items of a queue, and marks them. Answer: [`Answer::Claimed`]. A hint.
    Claim(ClaimRequest),
    /// Counts the items of a queue in the node's index. Answer: [`Answer::Census`]. A hint.
    Census(CensusRequest),
    /// Estimates the memory of queues. Answer: [`Answer::Sizes`]. A hint.
    Sizes {
        /// Their names.
        queues: Vec<String>,
        /// Whether to look at 32 items of each state instead of 4, and to find the oldest ready item.
        is_thorough: bool,
    },
    /// Finds the first blocked item of a group in the node's index. Answer: [`Answer::FirstBlocked`]. A hint.
    FirstBlocked {
        /// Name of the queue.
        queue: String,
        /// As in the [`QueuePosition`] of the group's items. Rarely, other groups have the same.
        due: Duration,
        /// Whether to return the item's record, unless it is large.
        with_record: bool,
    },
    /// Enters or leaves the idle list of a queue without a claim. Answer: [`Answer::Idle`].
    Idle {
        /// Name of the queue.
        queue: String,
        /// The daemon, and the token that wake-ups get as their cause.
        caller: Ballot,
        /// What to do.
        terms: IdleTerms,
        /// The items that the daemon has marked are ready again, because it has leased all that it wants.
        ends_marks: bool,
    },
    /// Keeps a daemon in idle lists, and returns the queues that it has to claim. Answer: [`Answer::Names`].
    Occupied {
        /// The registers with the settings of the queues.
        queues: Vec<RegisterKey>,
        /// The daemon that waits for them.
        daemon: ProposerId,
        /// Its standing in their lists.
        standing: IdleStanding,
        /// As in [`IdleTerms`].
        soon: Duration,
    },
    /// Returns reminders that are due, and postpones them. Answer: [`Answer::Names`].
    Reminders {
        /// Reminders to delete first.
        done: Vec<String>,
        /// Maximum number of reminders.
        limit: usize,
    },
    /// Enters or leaves the queue of the daemons that compete for a register. Answer: [`Answer::Turn`].
    Turn {
        /// The register.
        key: RegisterKey,
        /// The caller's daemon and its highest token, which the next daemon has to outbid.
        caller: Ballot,
        /// Tells the waits of one daemon apart.
        number: u64,
        /// What to do.
        request: TurnRequest,
        /// A daemon that has outbid the caller. The node asks it to take turns, too.
        rival: Option<ProposerId>,
        /// The caller enters only behind fewer daemons than this.
        limit: Option<u64>,
        /// Other daemons end the caller's turn after this time.
        length: Duration,
    },
    /// Gives the node its first incarnation id when a cluster is founded. Answers: [`Answer::Accepted`];
    /// [`Answer::Conflict`] if the node has another member list, a later promise on it, or an incarnation
    /// id.
    Found {
        /// The founding: vid of the member list, and the promise on it.
        founding: Ballot,
        /// The incarnation id that the member list has for this node.
        incarnation: u64,
        /// The run of the server that has accepted the list. Another run refuses. Empty for any.
        run: String,
    },
    /// Gives the node a new incarnation id. Answers: [`Answer::Accepted`]; [`Answer::Conflict`] if the
    /// node has another member list, or has begun a join with this id before. Only the daemon that
    /// created the id sends this, and only once.
    BeginJoin {
        /// The vid of the member list that introduced this id.
        list: Ballot,
        /// The incarnation id that the member list has for this node.
        incarnation: Incarnation,
        /// The recovery that this join belongs to. The node then keeps its data; otherwise it
        /// deletes it.
        recovery: Option<Ballot>,
    },
    /// Copies records from another node. The highest ballot wins, and the highest promise. Answers:
    /// [`Answer::Accepted`], [`Answer::Wiping`] or [`Answer::Conflict`].
    Merge {
        /// The incarnation id of the joining node.
        incarnation: Incarnation,
        /// The source's floor.
        floor: Ballot,
        /// Keys and stored records of the source.
        rows: Vec<(RegisterKey, Bytes)>,
    },
    /// Like [`Operation::Merge`], for [merged records](super::wire::for_merge), each key once. The node keeps their
    /// flag "copied" as it is. If it has no record for a key, the stamps get the ages in the row.
    MergeAged {
        /// The incarnation id of the joining node.
        incarnation: Incarnation,
        /// The source's floor.
        floor: Ballot,
        /// Keys and records.
        rows: Vec<(RegisterKey, Bytes)>,
        /// What to add to the node's count of merged records.
        compared: usize,
    },
    /// Asks a node which records it lacks, whatever its gate says. Answer: [`Answer::Lacking`].
    Lacking {
        /// The keys that a source has.
        keys: Vec<RegisterKey>,
    },
    /// Ends a join: the copy is complete. Answers: [`Answer::Accepted`] or [`Answer::Conflict`].
    EndJoin {
        /// The incarnation id of the joining node.
        incarnation: Incarnation,
    },
    /// Reads some of the node's records. Answer: [`Answer::Page`].
    Page(PageRequest),
    /// Reads the state of records without their values. Answer: [`Answer::Ballots`].
    Ballots {
        /// The registers to read.
        keys: Vec<RegisterKey>,
    },
    /// Compares the order in an item's record with its queue's index. Answers: [`Answer::Accepted`] or
    /// [`Answer::Damaged`].
    CheckIndex {
        /// The register.
        key: RegisterKey,
    },
    /// Makes stamps older that the node has held for a shorter time. Answer: [`Answer::Accepted`].
    Backdate {
        /// Registers, each with ages that q nodes have confirmed.
        rows: Vec<(RegisterKey, StampAges)>,
    },
    /// Adds to the node's due index, and takes from it. Answer: [`Answer::Due`].
    Due(DueRequest),
    /// Deletes records without content. Answer: [`Answer::Forgotten`].
    Forget {
        /// The records to delete, as they were read.
        records: Vec<ForgetRequest>,
    },
    /// Deletes a record that the node answers [`Answer::Damaged`] for by itself. Deletes the member list in any
    /// case, and the incarnation id with it. Answer: [`Answer::Accepted`].
    Discard {
        /// The register.
        key: RegisterKey,
        /// The incarnation id that the node must have.
        incarnation: Option<Incarnation>,
    },
    /// Stores what this daemon knows about all nodes. Answer: [`Answer::Reported`], with what all
    /// daemons have reported. Hints.
    Report(DaemonReport),
    /// Returns what daemons have reported, without sightings, and stores nothing. Answer:
    /// [`Answer::Reported`]. Hints.
    ReadReports {
        /// Whether a node with another member list refuses.
        is_gated: bool,
    },
    /// Returns registers that a node has missed, from the reports. Answer: [`Answer::Names`], with
    /// register keys.
    Missed {
        /// The node that has missed changes.
        node: NodeIndex,
        /// Registers that have been repaired on that node. Their notes are deleted.
        done: Vec<RegisterKey>,
        /// Maximum number of names.
        limit: usize,
        /// Where to begin if there are more. Any number will do, and 0 is the first name.
        from: u32,
    },
    /// Counts what the node has, and lists the daemons that reported to it. Answer:
    /// [`Answer::Inventory`]. A hint.
    Inventory {
        /// Maximum number of daemons to list.
        limit: usize,
    },
}

/// What [`Operation::Turn`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnRequest {
    /// Ends the caller's turn or wait.
    Leave,
    /// Waits for a turn. May be repeated.
    Enter(Urgency),
}

/// Which others a waiter for a turn passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// It waits behind all others, but for only one slow daemon.
    Normal = 1,
    /// It waits behind the current turn and other urgent waiters.
    Urgent,
    /// It also interrupts the turn of a slow daemon, because a lease is about to expire.
    Pressing,
}

/// What to count and list of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CensusRequest {
    /// Name of the queue.
    pub queue: String,
    /// Also list members of this set.
    pub set: IndexSet,
    /// Maximum number of members to list.
    pub limit: usize,
    /// List only members after this one.
    pub after: Option<MemberPosition>,
    /// List the last members instead, up to and including `after`.
    pub from_back: bool,
    /// Also count the done items whose ids are remembered for longer than this.
    pub kept_for: Duration,
}

/// The position of a member in a set of a queue, to continue a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberPosition {
    /// The member.
    pub member: String,
    /// In sets with times, about when it was due, in milliseconds of Unix time; otherwise 0.
    pub due_unix_ms: u64,
}

/// Which items to claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRequest {
    /// Name of the queue.
    pub queue: String,
    /// Maximum number of items, at least one.
    pub count: usize,
    /// Stop once the records exceed this size, in bytes.
    pub bytes: usize,
    /// How long the items stay hidden from other claims on this node.
    pub mark: Duration,
    /// Ends this daemon's earlier marks, except those on these items, and asks for [`ClaimAnswer::marked`]. That costs
    /// the node a look at every mark of the queue.
    pub ends_marks_except: Option<Vec<ItemOrder>>,
    /// The daemon, and the token that wake-ups get as their cause.
    pub caller: Ballot,
    /// Claim only items that come before this place, unless items of a later priority are ready.
    pub before: Option<ItemOrder>,
    /// The change to the idle list. After a full claim, the daemon always leaves the list.
    pub idle: IdleTerms,
}

/// A change of the idle list of a queue. By default the daemon leaves it, and tells no other one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdleTerms {
    /// `None` to leave the list.
    pub standing: Option<IdleStanding>,
    /// The most daemons to wake for items that are still ready.
    pub wakes: usize,
    /// The daemons at the front keep timers for the items that are due within this time.
    pub soon: Duration,
}

/// Orders the daemons of an idle list. Those with the fewest leases are first, so that jobs spread. Among them, the
/// one that has delivered last is first: it is not in standby, and knows the settings of the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdleStanding(u64);

impl IdleStanding {
    /// The weight of one lease: more than any time in milliseconds before the year 2109.
    pub const OF_LEASE: u64 = 1 << 42;
    /// More leases count as this many. With those of a claim, the score is still exact in Redis.
    const LEASES_MAX: usize = 1_000;

    /// For a daemon with this many leases, and the time of its last delivery.
    pub fn new(leases: usize, delivered_unix_ms: u64) -> Self {
        let age = Self::OF_LEASE - delivered_unix_ms.min(Self::OF_LEASE - 1);
        Self(leases.min(Self::LEASES_MAX) as u64 * Self::OF_LEASE + age)
    }

    /// The score in the list, above zero.
    pub fn score(self) -> u64 {
        self.0
    }
}

/// Where a daemon is in an idle list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum IdlePlace {
    /// It gets no wake-ups.
    #[default]
    Absent,
    /// Other daemons look after the items that become due.
    Behind,
    /// It is one of the first two, which keep timers.
    Front,
}

/// The place of an item among the others of its queue: priority and time of its put. The order of the
/// bytes is that of the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemOrder(pub [u8; Self::BYTES]);

/// The position of an item in the node's index of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuePosition {
    /// The set of its state.
    pub set: IndexSet,
    /// Its place among the items in this state.
    pub order: ItemOrder,
    /// The item is ready again this long after its first stamp; zero means never. For a blocked item it is a
    /// part of the digest of its group.
    pub due: Duration,
}

impl QueuePosition {
    /// Separates queue and item id in the name of the item's register.
    pub const SEPARATOR: char = '\u{1f}';
}

impl ItemOrder {
    /// Length in bytes.
    pub const BYTES: usize = 11;
    /// Length as text, in hexadecimal digits.
    pub const TEXT_LENGTH: usize = 2 * Self::BYTES;

    /// The place of an item with this priority and this time of its put.
    pub fn new(priority: i32, put: Token) -> Self {
        // Maps the lowest priority to zero, so that negative priorities sort first.
        let biased = priority.cast_unsigned() ^ (1 << 31);
        let mut bytes = Self::default();
        bytes.0[..4].copy_from_slice(&biased.to_be_bytes());
        bytes.with_token(put)
    }

    /// The place of an item with the same priority and another time of its put.
    pub fn with_token(mut self, put: Token) -> Self {
        // The first byte of a token is zero.
        self.0[4..].copy_from_slice(&put.get().to_be_bytes()[1..]);
        self
    }

    /// The place in the output of [`Self::member`].
    pub fn of_member(member: &str) -> Option<Self> {
        let digits = member.get(..Self::TEXT_LENGTH)?;
        u128::from_str_radix(digits, 16).ok()?.to_be_bytes().last_chunk().copied().map(Self)
    }

    /// The member of an item in the index of its queue, as text: the order in hexadecimal digits,
    /// then the id.
    pub fn member(self, id: &str) -> String {
        member_to_text(&[&self.0[..], id.as_bytes()].concat())
    }
}

/// Converts a member of a queue's index to text. On the nodes, the order is not in digits.
pub fn member_to_text(member: &[u8]) -> String {
    let (order, id) = member.split_at(member.len().min(ItemOrder::default().0.len()));
    let number = order.iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
    let digits = format!("{number:032x}");
    [&digits[digits.len() - 2 * order.len()..], &String::from_utf8_lossy(id)].concat()
}

/// Converts the output of [`member_to_text`] back.
pub fn text_to_member(text: &str) -> Vec<u8> {
    let (order, id) = text.split_at_checked(ItemOrder::TEXT_LENGTH).unwrap_or((text, ""));
    let byte = |at: usize| order.get(at..at + 2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
    let order = (0..order.len()).step_by(2).map_while(byte);
    order.chain(id.bytes()).collect()
}

/// Which records to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// [`PageRequest::START`], or the cursor of the previous page.
    pub cursor: Bytes,
    /// Approximate number of records.
    pub count: usize,
    /// Maximum total size of the values, in bytes. The first value is always returned.
    pub bytes: usize,
    /// The recovery that reads, if any. It may read although the gate is closed.
    pub recovery: Option<Ballot>,
    /// Whether to return values.
    pub with_values: bool,
    /// Read exactly these; if empty, continue from the cursor.
    pub keys: Vec<RegisterKey>,
}

impl PageRequest {
    /// The first cursor, and the cursor of the last page.
    pub const START: Bytes = Bytes::from_static(b"0");

    /// Asks for the first of these records that fit into 512 KiB.
    pub fn of_records(keys: Vec<RegisterKey>) -> Self {
        Self {
            cursor: Self::START,
            count: keys.len(),
            bytes: 512 << 10,
            recovery: None,
            with_values: true,
            keys,
        }
    }

    /// Asks for about `count` keys, without their values.
    pub fn of_keys(cursor: Bytes, count: usize) -> Self {
        Self { cursor, count, bytes: 0, recovery: None, with_values: false, keys: Vec::new() }
    }
}

/// A request to the index of the registers that garbage collection has to see to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueRequest {
    /// Registers to add, because they may lack an entry. Accepts add their registers by themselves.
    pub bare: Vec<RegisterKey>,
    /// Maximum number of entries to look at.
    pub limit: usize,
    /// Leaves entries alone that have not been due for this long.
    pub late: Duration,
    /// Whether records can be removed now. If not, the node parks the entries of those that say nothing.
    pub may_remove: bool,
}

/// Registers that are due by one node. It hands them out again after a while.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DuePage {
    /// The registers. Their records have about 1 MiB at most.
    pub keys: Vec<RegisterKey>,
    /// Whether further entries may be due.
    pub has_more: bool,
    /// The state of the whole index.
    pub backlog: Backlog,
}

/// How far garbage collection is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// For how long the first entry has been due.
    pub lag: Duration,
    /// Number of records that wait until they can be removed.
    pub parked: u64,
}

/// A record to delete, as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForgetRequest {
    /// The register.
    pub key: RegisterKey,
    /// The ballot that all members have.
    pub ballot: Ballot,
    /// The highest promised token at that time. If there is a higher one, a daemon is about to
    /// write the record.
    pub promise: Token,
}

/// What a daemon knows about all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DaemonReport {
    /// One entry per node.
    pub nodes: Vec<NodeReport>,
    /// Registers with a change that a node has missed.
    pub missed: Vec<(NodeIndex, Vec<RegisterKey>)>,
    /// Describes the daemon for other daemons; empty to stay unknown.
    pub daemon: String,
    /// Where the daemon has found the nodes.
    pub sightings: Vec<Sighting>,
    /// The daemon's highest token if that is far ahead of the time, otherwise zero.
    pub token: Token,
    /// Set if the daemon has a quorum, and would go on duty.
    pub duty: Option<DutyOffer>,
}

/// A daemon's offer to look after the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DutyOffer {
    /// The daemon.
    pub daemon: ProposerId,
    /// The node takes the offer if fewer daemons are on duty.
    pub roster_size: usize,
    /// Whether the daemon stands by if the node does not take the offer.
    pub is_unused: bool,
}

/// Says that a daemon has found an incarnation id at a location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The node that has the incarnation id.
    pub node: NodeIndex,
    /// The incarnation id.
    pub incarnation: Incarnation,
    /// The [location](super::connector), as that daemon knows it.
    pub location: String,
}

/// What a daemon knows about one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Whether the daemon is connected to the node, and the node has its listed incarnation id.
    pub reached: bool,
    /// The node's incarnation id.
    pub incarnation: Option<Incarnation>,
    /// The highest count of writes that the node has answered with this incarnation id.
    pub writes: u64,
    /// The highest one of a saved batch.
    pub saved_writes: u64,
}

/// The second phase of a round. Shared, because it is the same for all nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct Accept {
    /// The register.
    pub key: RegisterKey,
    /// The ballot of the value.
    pub ballot: Ballot,
    /// The encoded value.
    pub value: Bytes,
    /// The ballot of the attempt that created the value. Differs from `ballot` if the value is only
    /// written again.
    pub vid: Ballot,
    /// Vids of previous values, latest first, at most [`crate::types::limits::RECENT_MAX`].
    pub recent: Vec<Ballot>,
    /// The stamps in the value. The node keeps the times of those that it knows.
    pub stamps: Vec<Stamp>,
    /// A soft prepare only returns the record for this long after the first stamp; zero means
    /// never.
    pub guard: Duration,
    /// Whether the name belongs in the index.
    pub listed: bool,
    /// The token of this proposer's next ballot, which the node promises too; [`Token::ZERO`] for
    /// none.
    pub next: Token,
    /// Whether to notify daemons that watch for changes.
    pub announce: bool,
    /// Daemons to notify.
    pub wake: Vec<ProposerId>,
    /// The node keeps this text until a daemon deletes it ([`Operation::Reminders`]).
    pub reminder: Option<String>,
    /// Position of a queue item.
    pub place: Option<QueuePosition>,
}

impl Accept {
    /// The token that a node promises with it: the proposer's next one, if it announces that.
    pub fn promise(&self) -> Token {
        mutant!(NextNotPromised, return self.ballot.token);
        self.next.max(self.ballot.token)
    }
}

/// What a node has stored for a register.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Record {
    /// The node refuses ballots below this one.
    pub promise: Ballot,
    /// The ballot of the accepted value; [`Ballot::ZERO`] if there is only a promise.
    pub ballot: Ballot,
    /// The accepted value; empty if there is only a promise.
    pub value: Bytes,
    /// The ballot of the attempt that created the value.
    pub vid: Ballot,
    /// Vids of previous values, latest first.
    pub recent: Vec<Ballot>,
    /// How long the node has held each stamp, by its own clock, rounded down to milliseconds. Zero
    /// if the clock went back.
    pub ages: StampAges,
    /// Corrects these ages for leases.
    pub measure: Measure,
    /// Whether the value was copied from another node, instead of accepted in a round.
    pub copied: bool,
    /// Whether the name is in the index.
    pub listed: bool,
    /// A soft prepare only returns the record for this long after the first stamp.
    pub guard: Duration,
    /// Position of a queue item.
    pub place: Option<Box<QueuePosition>>,
}

/// Some of a node's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordPage {
    /// Where to continue; [`PageRequest::START`] on the last page.
    pub cursor: Bytes,
    /// The node's clock in microseconds of Unix time, to compute ages.
    pub now_us: u64,
    /// As in a [`Record`].
    pub measure: Measure,
    /// The node's floor.
    pub floor: Ballot,
    /// Keys and stored records. The record is `None` if it was not requested, did not fit, or does
    /// not exist.
    pub rows: Vec<(RegisterKey, Option<Bytes>)>,
    /// The node has read this many rows, from the first on. Only there `None` means that no record exists.
    pub examined: usize,
}

/// The items that a node suggests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimAnswer {
    /// Members in the order of the queue, with the lengths of their records in bytes.
    pub items: Vec<(String, usize)>,
    /// The highest promise among them, which a lease has to outbid.
    pub promised: Token,
    /// The items that were left out because of their marks, if the claim has asked for them.
    pub marked: Vec<ItemOrder>,
    /// Time until the next item is due, by the node's clock.
    pub next_due: Option<Duration>,
    /// Whether other daemons have claimed items a moment ago.
    pub contended: bool,
    /// Whether large records or outdated entries of the index have ended the search early. Another claim gets further.
    pub is_cut_short: bool,
    /// Age and length of the overdue lease of which most is left to measure.
    pub overdue: Option<[Duration; 2]>,
    /// The daemon's place in the idle list after the claim.
    pub place: IdlePlace,
}

/// Records of many registers, from a plain read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch {
    /// The node's clock in microseconds of Unix time, to compute ages.
    pub now_us: u64,
    /// As in a [`Record`].
    pub measure: Measure,
    /// In the order of the request; `None` if there is no record.
    pub rows: Vec<Option<StoredRecord>>,
}

/// A stored record, with the fields that show whether other nodes have the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// The node refuses ballots below this one.
    pub promise: Ballot,
    /// The ballot of the accepted value; [`Ballot::ZERO`] if there is only a promise.
    pub ballot: Ballot,
    /// Whether the value was copied from another node, instead of accepted in a round.
    pub copied: bool,
    /// The whole record, for [`StoredRecord::record`].
    pub raw: Bytes,
}

/// Number of items in a queue, according to one node's index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Items that can be leased now.
    pub ready: u64,
    /// Items whose delay has not ended.
    pub delayed: u64,
    /// Items that a consumer is working on.
    pub leased: u64,
    /// Items that wait for an earlier one of their group.
    pub blocked: u64,
    /// Items that failed too often.
    pub dead: u64,
    /// Finished items whose ids are remembered.
    pub done: u64,
    /// Those that are remembered for longer than [`CensusRequest::kept_for`].
    pub kept: u64,
    /// The blocked member that was put first.
    pub oldest_blocked: Option<String>,
    /// Reminders that are due, of all queues. A census adds one for each lease that has expired.
    pub reminders: u64,
    /// More than 0 if the node has yet to move members into the listed set: due items to the ready ones, or after a
    /// setback of its clock, ready items back to the delayed ones. Each request moves some.
    pub misplaced: u64,
    /// Members of the requested set.
    pub members: Vec<String>,
    /// For each delayed, leased or blocked member, its [`MemberPosition::due_unix_ms`].
    pub dues: Vec<u64>,
}

/// The size of a queue, according to one node's index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueSize {
    /// About the memory of its items, done ones included.
    pub bytes: u64,
    /// Items that failed too often.
    pub dead: u64,
    /// The ready member that was put first, of any priority.
    pub oldest_ready: Option<String>,
}

/// A part of a node's index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameList {
    /// The names of listed registers, in byte order.
    pub names: Vec<String>,
    /// There may be more names after this one, which itself need not be listed.
    pub last: Option<String>,
}

/// Numbers from a node's index, and the daemons that reported to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Locks with a holder or waiters.
    pub locks: u64,
    /// Keys with a value.
    pub keys: u64,
    /// Queues.
    pub queues: u64,
    /// Daemons that reported within the last hour.
    pub daemons: u64,
    /// [`DaemonReport::daemon`] of those that reported last, with the time since then.
    pub reported: Vec<(String, Duration)>,
}

/// The state of a record without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSummary {
    /// The ballot of the accepted value; [`Ballot::ZERO`] if there is only a promise.
    pub ballot: Ballot,
    /// The node refuses ballots below this one.
    pub promise: Ballot,
    /// Whether the value was copied from another node, instead of accepted in a round.
    pub copied: bool,
    /// Whether the name is in the index.
    pub listed: bool,
    /// Whether there is a guard that has expired, by this node's clock.
    pub guard_expired: bool,
    /// Whether there is a guard that has not expired.
    pub guarded: bool,
}

/// What all daemons have reported to this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportAnswer {
    /// One entry per node.
    pub nodes: Vec<PeerReport>,
    /// The node's incarnation id before its last restart, or before the current recovery; `None` after
    /// it has joined again.
    pub aside: Option<Incarnation>,
    /// Number of batches that have changed something on this node.
    pub writes: u64,
    /// The node's own join, if one is in progress.
    pub join: Option<JoinState>,
    /// The oldest first. Empty if the report had news and no sightings.
    pub sightings: Vec<Sighting>,
    /// The highest [`DaemonReport::token`].
    pub token: Token,
    /// The daemons on duty.
    pub roster: Vec<ProposerId>,
    /// Whether daemons may be standing by.
    pub has_standby: bool,
    /// Why the node has no incarnation id, if it may have lost keys.
    pub key_loss: Option<KeyLoss>,
    /// By how much the node's clock is behind the highest time that it has shown.
    pub clock_behind: Duration,
    /// Number of registers with damage that is not repaired yet.
    pub damaged: u64,
    /// Whether the data of [`ReportAnswer::aside`] may have come from a master or a snapshot.
    pub is_copy: bool,
}

/// Progress of a node's join, as the node reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JoinState {
    /// Whether old data is still being deleted.
    pub wiping: bool,
    /// Number of merged records, counted once for each source.
    pub merged: u64,
    /// Time since the last progress.
    pub idle: Duration,
}

/// What daemons have reported about another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerReport {
    /// Time since a daemon last reached it.
    pub unreached: Duration,
    /// Its incarnation id.
    pub incarnation: Option<Incarnation>,
    /// The highest count of writes with this incarnation id.
    pub writes: u64,
    /// The highest one of a saved batch. The node has lost data if its count is lower after a restart.
    pub saved_writes: u64,
    /// Number of registers that it is known to have missed.
    pub notes: u64,
}

/// A node's answer to one operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The record; `None` if there is none.
    Record(Option<Record>),
    /// The node has promised the ballot.
    Promised {
        /// The record.
        record: Record,
        /// The node's floor.
        floor: Ballot,
    },
    /// The record is guarded, so a soft prepare promised nothing.
    Held {
        /// The unchanged record.
        record: Record,
    },
    /// The node has promised a higher ballot and did nothing.
    Conflict {
        /// The higher promise, or the floor.
        promise: Ballot,
    },
    /// Done, now or by an earlier copy of the same operation.
    Accepted,
    /// Keys of registers in byte order, or reminders.
    Names(Vec<String>),
    /// The queue of the daemons that compete for a register.
    Turn {
        /// The number of daemons ahead of the caller; after it has left, of all daemons.
        others: u64,
        /// The caller has not lost its position.
        was_queued: bool,
    },
    /// The place of the caller in an idle list.
    Idle(IdlePlace),
    /// The keys for which a joining node has no record.
    Lacking(Vec<RegisterKey>),
    /// Names from the index.
    Listing(NameList),
    /// Some of the node's records.
    Page(RecordPage),
    /// States of records, in the order of the request; `None` if there is no record. May cover only
    /// the first keys if records are large, but at least one.
    Ballots(Vec<Option<RecordSummary>>),
    /// The claimed items of a queue.
    Claimed(ClaimAnswer),
    /// Number of items in a queue.
    Census(Census),
    /// The sizes of the first queues, at least one.
    Sizes(Vec<QueueSize>),
    /// The member of an item, and perhaps its record; `None` if the group has no blocked item.
    FirstBlocked(Option<(String, Option<Box<Record>>)>),
    /// Numbers from the node's index, and daemons.
    Inventory(Inventory),
    /// Records of many registers: the result of a plain read ([`super::plain_read`]).
    Records(RecordBatch),
    /// Registers from the due index.
    Due(DuePage),
    /// Number of deleted records.
    Forgotten(u64),
    /// What daemons have reported.
    Reported(ReportAnswer),
    /// Old data is still being deleted, so nothing was merged. Send the merge again.
    Wiping,
    /// Only this many rows of a merge or a backdating are done, because the node's records are large. Send the
    /// [rest](Operation::without_rows).
    Partly(usize),
    /// The batch has already read many bytes of records. Nothing was done.
    /// [`super::batch`] sends the operation again. For a plain read it means that the script must read.
    Postponed,
    /// The node has no incarnation id, or is not a member yet. Nothing was done.
    NotServing,
    /// The record is damaged, so the node's promise is unknown. Nothing was done.
    Damaged {
        /// The error from reading it.
        detail: String,
    },
    /// The operation raised an error. It is unknown whether it was done.
    Failed {
        /// The server's message.
        message: String,
    },
}

impl Answer {
    /// Calls `visit` with the measure of everything in the answer that has ages.
    pub(super) fn each_measure(&mut self, mut visit: impl FnMut(&mut Measure)) {
        let mut of_record = |record: &mut Record| {
            if !record.ages.is_empty() {
                visit(&mut record.measure);
            }
        };
        match self {
            Self::Record(Some(record)) | Self::Promised { record, .. } | Self::Held { record } => {
                of_record(record)
            }
            Self::FirstBlocked(Some((_, Some(record)))) => of_record(record),
            Self::Records(RecordBatch { measure, .. }) | Self::Page(RecordPage { measure, .. }) => {
                visit(measure)
            }
            _ => {}
        }
    }
}
