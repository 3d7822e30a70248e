//! Encodes operations and batches.

use std::collections::HashSet;

use bytes::Bytes;

use super::places::Places;
use super::record::{Tombstone, encode_record, has_timer, tombstone_in};
use super::writer::Writer;
use crate::node::constants::*;
use crate::node::keyspace::RECORD_PREFIX;
use crate::node::operation::{
    Accept, DaemonReport, ForgetRequest, Operation, RegisterKey, TurnRequest, text_to_member,
};
use crate::node::stopwatch::ClockExpectation;
use crate::runtime::mutant;
use crate::types::ids::Incarnation;
use crate::types::index_set::IndexSet;
use crate::types::kind::{KIND_ITEM, KIND_LOCK};
use crate::types::token::Ballot;

/// An encoded operation. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    code: u8,
    /// The register that it is about, if there is one.
    key: Option<RegisterKey>,
    /// The key on the server; empty if it is not about a register.
    full_key: Bytes,
    /// For an accept the new record, for a prepare the ballot, for a read nothing. For all others,
    /// code and arguments as MessagePack.
    argument: Bytes,
    /// Daemons that an accept notifies, separated by spaces.
    wake: Bytes,
    /// What an accept asks the node to remind daemons of.
    reminder: Option<Bytes>,
    /// Whether it needs more memory on the node.
    adds: bool,
    /// Whether its changes must reach the node's disk.
    is_saved: bool,
}

/// A batch of operations, as the keys and arguments of the script (`lua/open.lua`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// `KEYS`.
    pub keys: Vec<Bytes>,
    /// `ARGV`.
    pub args: Vec<Bytes>,
    /// Whether the node writes its changes to the append-only file.
    pub is_saved: bool,
}

impl Batch {
    /// Adds what the daemon knows of the node's clock, and the highest counts of writes that it knows of the node's
    /// two latest incarnation ids. A node with a lower count does nothing. If the daemon `notes_garbage`, the node
    /// leaves it time to remove the batch's tombstones.
    pub fn expecting(
        mut self,
        counts: &[(Incarnation, u64)],
        clock: &ClockExpectation,
        notes_garbage: bool,
    ) -> Self {
        let mut out = Writer(Vec::with_capacity(self.args[0].len() + 96));
        out.0.extend_from_slice(&self.args[0]);
        out.flag(notes_garbage);
        write_expectation(&mut out, clock);
        for (incarnation, writes) in counts {
            out.bytes(&incarnation.0.to_be_bytes()).number(*writes);
        }
        self.args[0] = out.0.into();
        self
    }
}

impl Encoded {
    /// Whether it only asks which cluster the server belongs to.
    pub fn is_inquiry(&self) -> bool {
        matches!(self.code, REPORT | READ_REPORTS)
            || self.code == READ && self.key.as_ref().is_some_and(RegisterKey::is_members)
    }

    /// Whether the node uses the daemon's checkpoints for it.
    pub fn needs_checkpoints(&self) -> bool {
        matches!(self.code, REPORT | CLAIM | CENSUS | BALLOTS | FORGET)
    }

    /// Marks the operation as one that needs more memory, so that full nodes do not get it.
    pub fn adding(self) -> Self {
        Self { adds: true, ..self }
    }

    /// Whether it needs more memory, so that full nodes must not get it.
    pub fn adds(&self) -> bool {
        self.adds
    }

    /// Lets the node keep the operation out of its append-only file, if it can only leave a promise or a hint. The
    /// sender must not use that promise after a recovery.
    pub fn unsaved(self) -> Self {
        let is_promise = matches!(self.code, READ | PREPARE | SOFT_PREPARE | DUE | TURN);
        mutant!(AcceptsUnsaved, let is_promise = true);
        Self { is_saved: !is_promise, ..self }
    }

    /// The register that it is about, if there is one.
    pub fn key(&self) -> Option<&RegisterKey> {
        self.key.as_ref()
    }

    /// Whether it is the accept of an item that the script's quick path may run.
    fn is_quick_item(&self) -> bool {
        (ACCEPT..LIST).contains(&self.code) && self.code & OF_ITEM != 0 && self.code & OTHER_STAMPS == 0
    }

    /// Length in bytes.
    pub fn size(&self) -> usize {
        self.argument.len() + self.full_key.len()
    }

    /// Whether the script runs it after all operations on registers, at a higher cost.
    pub fn runs_alone(&self) -> bool {
        self.code >= LIST
    }

    /// The register, if this is an accept. A node that misses it must get it later.
    pub fn accepts(&self) -> Option<&RegisterKey> {
        self.key.as_ref().filter(|_| self.code >= ACCEPT)
    }

    /// Whether this is the accept of a value with a timer.
    pub fn accepts_timer(&self) -> bool {
        self.accepts().is_some() && has_timer(&self.argument)
    }

    /// The register and its value, if this is the accept of a free lock or a done item.
    pub fn tombstone(&self) -> Option<(&RegisterKey, Tombstone)> {
        let key = self.accepts()?;
        let kind = char::from(*key.as_bytes().first()?);
        matches!(kind, KIND_LOCK | KIND_ITEM).then_some(())?;
        Some((key, tombstone_in(&self.argument)?))
    }

    /// The token of an accept's ballot.
    fn accepted_token(&self) -> Option<u64> {
        let ballot =
            self.argument.get(Ballot::BYTES..).filter(|_| self.code >= ACCEPT && self.code < LIST)?;
        ballot.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// An operation with this many bytes, for tests that only depend on sizes.
    #[cfg(test)]
    pub fn of_size(bytes: usize) -> Self {
        Self { argument: vec![0; bytes].into(), ..Operation::Ballots { keys: Vec::new() }.encode() }
    }

    /// The operation as MessagePack, to run after the operations on other registers.
    fn late(&self) -> Bytes {
        let Some(key) = &self.key else { return self.argument.clone() };
        let mut out = Writer::default();
        out.number(self.code.into()).bytes(key.as_bytes()).bytes(&self.argument);
        out.bytes(&self.wake);
        out.0.into()
    }
}

impl Operation {
    /// Encodes the operation. The Lua files that define the operations describe their arguments.
    pub fn encode(&self) -> Encoded {
        let mut out = Writer(Vec::with_capacity(64));
        let mut wake = Bytes::new();
        let mut reminder = None;
        let code = match self {
            Operation::Read { .. } => READ,
            Operation::Prepare { ballot, soft, .. } => {
                out.0.extend(ballot.to_bytes());
                if *soft { SOFT_PREPARE } else { PREPARE }
            }
            Operation::Accept(accept) => {
                let daemons: Vec<_> = accept.wake.iter().map(ToString::to_string).collect();
                wake = daemons.join(" ").into();
                reminder = accept.reminder.clone().map(Bytes::from);
                code_of(accept)
            }
            Operation::List { index, prefix, after, limit } => {
                let (min, max) = lex_range(prefix, after);
                out.code(LIST).bytes(index.as_bytes()).bytes(&min).bytes(&max).number(*limit as u64);
                LIST
            }
            Operation::Claim(claim) => {
                out.code(CLAIM).bytes(claim.queue.as_bytes());
                // A limit of zero would mean all.
                out.number(claim.count.max(1) as u64).number(claim.bytes as u64);
                out.millis(claim.mark);
                match &claim.ends_marks_except {
                    Some(kept) => out.bytes(&kept.iter().flat_map(|place| place.0).collect::<Vec<_>>()),
                    None => out.flag(false),
                };
                out.ballot(claim.caller);
                out.bytes(claim.before.as_ref().map_or(&[], |before| &before.0)).idle(claim.idle);
                CLAIM
            }
            Operation::Census(census) => {
                let (after, due_unix_ms) = match &census.after {
                    Some(after) => (text_to_member(&after.member), after.due_unix_ms),
                    None => (Vec::new(), 0),
                };
                out.code(CENSUS).bytes(census.queue.as_bytes()).number(census.set as u64);
                out.number(census.limit as u64).bytes(&after).number(due_unix_ms).millis(census.kept_for);
                out.number(census.from_back.into());
                CENSUS
            }
            Operation::FirstBlocked { queue, due, with_record } => {
                out.code(FIRST_BLOCKED).bytes(queue.as_bytes()).millis(*due).number((*with_record).into());
                FIRST_BLOCKED
            }
            Operation::Sizes { queues, is_thorough } => {
                out.code(SIZES).array(queues.len());
                for queue in queues {
                    out.bytes(queue.as_bytes());
                }
                out.number((*is_thorough).into());
                SIZES
            }
            Operation::Idle { queue, caller, terms, ends_marks } => {
                out.code(IDLE)
                    .bytes(queue.as_bytes())
                    .ballot(*caller)
                    .idle(*terms)
                    .number((*ends_marks).into());
                IDLE
            }
            Operation::Occupied { queues, daemon, standing, soon } => {
                out.code(OCCUPIED).keys(queues).bytes(daemon.to_string().as_bytes());
                out.number(standing.score()).millis(*soon);
                OCCUPIED
            }
            Operation::Reminders { done, limit } => {
                out.code(REMINDERS).number(*limit as u64).array(done.len());
                for reminder in done {
                    out.bytes(reminder.as_bytes());
                }
                REMINDERS
            }
            Operation::Turn { key, caller, number, request, rival, limit, length } => {
                out.code(TURN).bytes(key.as_bytes()).bytes(format!("{}{number}", caller.proposer).as_bytes());
                let step = match request {
                    TurnRequest::Leave => LEAVE,
                    TurnRequest::Enter(urgency) => *urgency as u8,
                };
                out.number(step.into()).millis(*length).bytes(caller.token.get().to_string().as_bytes());
                out.bytes(rival.map(|rival| rival.to_string()).unwrap_or_default().as_bytes());
                out.number(limit.unwrap_or(0));
                TURN
            }
            Operation::Found { founding, incarnation, run } => {
                out.code(FOUND).ballot(*founding).bytes(&incarnation.to_be_bytes()).bytes(run.as_bytes());
                FOUND
            }
            Operation::BeginJoin { list, incarnation, recovery } => {
                out.code(BEGIN_JOIN).ballot(*list).bytes(&incarnation.0.to_be_bytes()).recovery(*recovery);
                BEGIN_JOIN
            }
            Operation::Merge { incarnation, floor, rows }
            | Operation::MergeAged { incarnation, floor, rows, .. } => {
                out.code(MERGE).bytes(&incarnation.0.to_be_bytes()).ballot(*floor).array(2 * rows.len());
                for (key, raw) in rows {
                    out.bytes(key.as_bytes()).bytes(raw);
                }
                if let Operation::MergeAged { compared, .. } = self {
                    out.number(*compared as u64);
                }
                MERGE
            }
            Operation::Lacking { keys } => {
                out.code(LACKING).full_keys(keys);
                LACKING
            }
            Operation::EndJoin { incarnation } => {
                out.code(END_JOIN).bytes(&incarnation.0.to_be_bytes());
                END_JOIN
            }
            Operation::Page(page) => {
                out.code(PAGE).recovery(page.recovery).bytes(&page.cursor).number(page.count as u64);
                out.number(page.bytes as u64).number(page.with_values.into()).full_keys(&page.keys);
                PAGE
            }
            Operation::Ballots { keys } => {
                out.code(BALLOTS).keys(keys);
                BALLOTS
            }
            Operation::CheckIndex { key } => {
                out.code(CHECK_INDEX).bytes(key.as_bytes());
                CHECK_INDEX
            }
            Operation::Backdate { rows } => {
                out.code(BACKDATE).array(2 * rows.len());
                for (key, ages) in rows {
                    out.bytes(key.as_bytes()).ages(ages);
                }
                BACKDATE
            }
            Operation::Due(due) => {
                out.code(DUE).keys(&due.bare).number(due.limit as u64);
                out.number(due.late.as_secs()).number(due.may_remove.into());
                DUE
            }
            Operation::Forget { records } => {
                out.code(FORGET).array(3 * records.len());
                for ForgetRequest { key, ballot, promise } in records {
                    out.bytes(key.as_bytes()).ballot(*ballot).bytes(&promise.get().to_be_bytes());
                }
                FORGET
            }
            Operation::Discard { key, incarnation } => {
                out.code(DISCARD).bytes(key.as_bytes()).incarnation(*incarnation);
                DISCARD
            }
            Operation::Report(report) => {
                encode_report(&mut out, report);
                REPORT
            }
            Operation::ReadReports { is_gated } => {
                out.code(READ_REPORTS).number((*is_gated).into());
                READ_REPORTS
            }
            Operation::Missed { node, done, limit, from } => {
                out.code(MISSED)
                    .number(node.0.into())
                    .keys(done)
                    .number(*limit as u64)
                    .number((*from).into());
                MISSED
            }
            Operation::Inventory { limit } => {
                out.code(INVENTORY).number(*limit as u64);
                INVENTORY
            }
        };
        let argument = match self {
            Operation::Accept(accept) => encode_record(accept),
            _ => out.0.into(),
        };
        let key = self.key().cloned();
        let full_key = key
            .as_ref()
            .map_or_else(Bytes::new, |key| [RECORD_PREFIX.as_bytes(), key.as_bytes()].concat().into());
        Encoded { code, key, full_key, argument, wake, reminder, adds: false, is_saved: true }
    }

    /// The rest of an operation that is [partly](crate::node::operation::Answer::Partly) done.
    pub fn without_rows(&self, done: usize) -> Self {
        let mut rest = self.clone();
        match &mut rest {
            Self::Merge { rows, .. } | Self::MergeAged { rows, .. } => _ = rows.drain(..done.min(rows.len())),
            Self::Backdate { rows } => _ = rows.drain(..done.min(rows.len())),
            _ => {}
        }
        rest
    }

    /// The register that it is about, if there is one.
    fn key(&self) -> Option<&RegisterKey> {
        match self {
            Operation::Read { key } | Operation::Prepare { key, .. } => Some(key),
            Operation::Accept(accept) => Some(&accept.key),
            _ => None,
        }
    }
}

/// The code of an accept.
fn code_of(accept: &Accept) -> u8 {
    let is_item = accept.key.as_bytes().first() == Some(&(KIND_ITEM as u8));
    // Delayed and blocked items are in a second index, and removed ones leave it.
    let is_special = is_item
        && accept
            .place
            .as_ref()
            .is_none_or(|place| matches!(place.set, IndexSet::Delayed | IndexSet::Blocked));
    let stamps = match accept.stamps[..] {
        // Without a higher promise, the script has to look whether this is a repetition.
        _ if is_special || accept.promise() == accept.ballot.token => OTHER_STAMPS,
        [] => 0,
        [stamp] if stamp.ballot == accept.ballot => ONE_NEW_STAMP,
        _ => OTHER_STAMPS,
    };
    ACCEPT + stamps + u8::from(is_item) * OF_ITEM + u8::from(accept.announce) * ANNOUNCED
}

fn encode_report(out: &mut Writer, report: &DaemonReport) {
    out.code(REPORT).array(4 * report.nodes.len());
    for news in &report.nodes {
        out.number(news.reached.into()).incarnation(news.incarnation);
        out.number(news.writes).number(news.saved_writes);
    }
    out.array(2 * report.missed.len());
    for (node, keys) in &report.missed {
        out.number(node.0.into()).keys(keys);
    }
    out.bytes(report.daemon.as_bytes()).sightings(&report.sightings).number(report.token.get());
    out.array(if report.duty.is_some() { 3 } else { 0 });
    if let Some(offer) = report.duty {
        out.bytes(&offer.daemon.0.to_be_bytes())
            .number(offer.roster_size as u64)
            .number(offer.is_unused.into());
    }
}

/// The range for ZRANGEBYLEX with names that start with `prefix` and come after `after`.
fn lex_range(prefix: &str, after: &str) -> (Vec<u8>, Vec<u8>) {
    let min = match (after.is_empty(), after >= prefix) {
        (false, true) => [b"(", after.as_bytes()].concat(),
        _ if prefix.is_empty() => b"-".to_vec(),
        _ => [b"[", prefix.as_bytes()].concat(),
    };
    // UTF-8 never contains the byte 0xff, so the prefix plus 0xff is after every name with this
    // prefix.
    let max = match prefix.as_bytes().split_last() {
        None => b"+".to_vec(),
        Some((last, start)) => [b"(", start, &[last + 1]].concat(),
    };
    (min, max)
}

/// Encodes a batch of a daemon with the member list `list`.
///
/// Operations on registers come first, each register once; the script reads and writes their records
/// together. Operations on the member list, on a register that occurred before, and all that follow
/// an operation of another kind run one by one.
///
/// The first argument has the vid of `list`, the lowest token of an accept, whether the batch must reach the disk, and
/// three lists: the positions of accepts that wake daemons, each followed by their ids; the `Places` of items; and
/// the reminders of the accepts.
pub fn encode<'a>(list: Ballot, operations: impl ExactSizeIterator<Item = &'a Encoded>) -> Batch {
    let count = operations.len();
    let mut keys = Vec::with_capacity(count + 1);
    keys.push(Bytes::from_static(NODE_KEY.as_bytes()));
    let mut args = Vec::with_capacity(count + 2);
    args.extend([Bytes::new(), Bytes::new()]);
    let mut codes = Vec::with_capacity(count);
    let mut seen = HashSet::with_capacity(count);
    let mut late = Vec::new();
    let mut wakes = Vec::new();
    let mut reminders = Vec::new();
    let mut lowest = None;
    let mut places = Places::default();
    let mut is_saved = false;
    for operation in operations {
        is_saved |= operation.is_saved;
        reminders.extend(&operation.reminder);
        let is_late = !late.is_empty()
            || operation.key.as_ref().is_none_or(|key| key.is_members() || !seen.insert(key.as_bytes()));
        if is_late {
            late.push(operation.late());
            continue;
        }
        lowest = lowest.into_iter().chain(operation.accepted_token()).min();
        codes.push(operation.code);
        if let Some(key) = operation.key().filter(|_| operation.is_quick_item()) {
            places.add(codes.len(), key, &operation.argument);
        }
        keys.push(operation.full_key.clone());
        args.push(operation.argument.clone());
        if !operation.wake.is_empty() {
            wakes.push((codes.len(), &operation.wake));
        }
    }
    let mut head = Writer(Vec::with_capacity(64));
    // No list is the empty string, as on a new node.
    let vid = list.to_bytes();
    head.bytes(if list == Ballot::ZERO { &[] } else { &vid });
    head.number(lowest.unwrap_or(0)).flag(is_saved).list(2 * wakes.len());
    for (position, daemons) in wakes {
        head.number(position as u64).bytes(daemons);
    }
    places.write(&mut head);
    head.list(reminders.len());
    for reminder in reminders {
        head.bytes(reminder);
    }
    (args[0], args[1]) = (head.0.into(), codes.into());
    args.extend(late);
    Batch { keys, args, is_saved }
}

/// Writes the values for `lua/clock.lua`.
fn write_expectation(out: &mut Writer, expected: &ClockExpectation) {
    let ClockExpectation { timeline: [line, era], lowest, is_vague, doubt, inherits, checkpoints } = expected;
    out.number(*line).number(*era).number(*lowest).flag(*inherits).flag(*is_vague);
    out.number(doubt[0]).number(doubt[1]).list(2 * checkpoints.len());
    checkpoints.iter().flatten().for_each(|number| _ = out.number(*number));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lex_range_depends_on_prefix_and_position() {
        let range = |prefix, after| {
            let (min, max) = lex_range(prefix, after);
            (String::from_utf8(min).unwrap(), String::from_utf8(max).unwrap())
        };
        assert_eq!(range("", ""), ("-".into(), "+".into()));
        assert_eq!(range("a/", ""), ("[a/".into(), "(a0".into()));
        assert_eq!(range("a/", "a/7"), ("(a/7".into(), "(a0".into()));
        assert_eq!(range("b", "a"), ("[b".into(), "(c".into()));
    }

    #[test]
    fn each_register_occurs_once_in_the_first_part() {
        let read = |name| Operation::Read { key: RegisterKey::new('l', name) }.encode();
        let members = Operation::Read { key: RegisterKey::members() }.encode();
        let list = Operation::Ballots { keys: Vec::new() }.encode();
        let codes = |operations: &[&Encoded]| {
            let batch = encode(Ballot::ZERO, operations.iter().copied());
            (batch.keys.len() - 1, batch.args[1].len(), batch.args.len() - 2 - batch.args[1].len())
        };
        let (a, b) = (read("a"), read("b"));
        assert_eq!(codes(&[&a, &b]), (2, 2, 0));
        assert_eq!(codes(&[&a, &a, &b]), (1, 1, 2), "the order stays");
        assert_eq!(codes(&[&members, &a]), (0, 0, 2));
        assert_eq!(codes(&[&a, &list, &b]), (1, 1, 2));
    }
}
