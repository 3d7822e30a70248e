//! [`RegisterRow`]: the records that several nodes have for one register, and what they show together. Pure.

use bytes::Bytes;

use super::backdating;
use crate::consensus::comparison::{HeaderRules, have_same_content};
use crate::consensus::register::agreement::agree;
use crate::node::operation::{Record, RecordPage, RegisterKey, StampAges};
use crate::node::wire::damage::{Damage, decode_checked, stand_in, stub_above};
use crate::node::wire::for_merge;
use crate::runtime::mutant;
use crate::types::quorum::ClusterSize;
use crate::types::token::Ballot;

pub(super) struct RegisterRow {
    pub key: RegisterKey,
    /// For each node: its record as it is stored, and decoded.
    copies: Vec<Option<(Bytes, Result<Record, Damage>)>>,
    /// The highest floor of the nodes without a record. They may have promised anything up to that.
    floor: Ballot,
}

/// The merge of a register's intact records.
pub(super) struct MergedRecord<'a> {
    /// The first record with the highest ballot.
    pub highest: &'a Record,
    raw: &'a Bytes,
    promise: Ballot,
    /// The ages that q nodes confirm.
    pub ages: StampAges,
    /// Whether a read with these answers would return the value.
    pub is_committed: bool,
}

impl RegisterRow {
    /// Removes those of `keys` that all these pages cover, and returns their rows. Nodes cut large pages at different
    /// keys, and a record that was not sent is not absent.
    pub fn take(keys: &mut Vec<RegisterKey>, pages: &[RecordPage]) -> Vec<Self> {
        let count = pages.iter().map(|page| page.examined).fold(keys.len(), usize::min);
        let row = |(at, key): (usize, RegisterKey)| {
            let copy = |page: &RecordPage| {
                let raw = page.rows[at].1.clone()?;
                let record = decode_checked(&key, &raw, page.now_us);
                Some((raw, record.map(|record| Record { measure: page.measure.clone(), ..record })))
            };
            // The member list is never removed, so no floor applies to it.
            let lacking = pages.iter().filter(|page| page.rows[at].1.is_none() && !key.is_members());
            let floor = lacking.map(|page| page.floor).max().unwrap_or(Ballot::ZERO);
            mutant!(MergeIgnoresFloors, let floor = Ballot::ZERO);
            Self { copies: pages.iter().map(copy).collect(), floor, key }
        };
        keys.drain(..count).enumerate().map(row).collect()
    }

    /// Compares the records. `None` if none is intact.
    pub fn merged(&self, size: ClusterSize) -> Option<MergedRecord<'_>> {
        let compared = self.copies.len();
        mutant!(JoinsByFirstValues, let compared = 1);
        let candidates = || self.intact().take(compared);
        let (raw, highest) = candidates().min_by_key(|(_, record)| std::cmp::Reverse(record.ballot))?;
        let promise = candidates().map(|(_, record)| record.promise).fold(self.floor, Ballot::max);
        let ages = self.records().map(|record| backdating::ages_in(&self.key, record));
        let ages =
            if highest.ages.is_empty() { Vec::new() } else { backdating::proven(size, ages.collect()) };
        let is_committed = !self.has_damage() && agree(self.records(), size).committed;
        mutant!(EqualBallotsSuffice, let is_committed = self.has_one_ballot());
        Some(MergedRecord { highest, raw, promise, ages, is_committed })
    }

    /// The intact record of each node.
    pub fn records(&self) -> impl Iterator<Item = Option<&Record>> + Clone {
        self.copies.iter().map(|copy| copy.as_ref()?.1.as_ref().ok())
    }

    fn intact(&self) -> impl Iterator<Item = (&Bytes, &Record)> {
        self.copies.iter().flatten().filter_map(|(raw, record)| Some((raw, record.as_ref().ok()?)))
    }

    /// The nodes whose records fail their checks, by position.
    pub fn damaged(&self) -> impl Iterator<Item = (usize, Damage)> {
        self.copies.iter().enumerate().filter_map(|(at, copy)| Some((at, *copy.as_ref()?.1.as_ref().err()?)))
    }

    /// Whether a record fails its checks, or two have the same ballot with different contents.
    pub fn has_damage(&self) -> bool {
        self.damaged().next().is_some() || contradict(self.records().flatten())
    }

    pub fn has_one_ballot(&self) -> bool {
        let mut ballots = self.records().map(|record| record.map_or(Ballot::ZERO, |record| record.ballot));
        ballots.next().is_none_or(|first| ballots.all(|ballot| ballot == first))
    }

    /// The length of the longest record.
    pub fn bytes(&self) -> usize {
        self.copies.iter().flatten().map(|(raw, _)| raw.len()).max().unwrap_or(0)
    }

    /// The records that a joining node gets for damaged ones, after the merged record.
    pub fn stand_ins(&self, rules: &HeaderRules) -> Vec<Bytes> {
        let are_same = self.has_one_ballot() && !self.has_damage();
        mutant!(JoinsUncompared, let are_same = self.has_one_ballot() && self.damaged().next().is_none());
        if are_same || self.key.is_members() {
            return Vec::new();
        }
        let intact: Vec<_> = self.intact().map(|(raw, _)| raw).collect();
        let damaged = self.copies.iter().flatten().filter(|(_, record)| record.is_err());
        let mut stand_ins: Vec<_> = damaged.map(|(raw, _)| stand_in(&self.key, raw, &intact)).collect();
        // Records without a seal pass their checks with a flipped bit. A repair decides between them.
        let records = || self.records().flatten();
        let highest = records().map(|record| record.ballot).max().unwrap_or(Ballot::ZERO);
        let right = rules.intact(&self.key, highest, records());
        let is_right = |record: &Record| right.as_ref().is_some_and(|right| have_same_content(right, record));
        if highest != Ballot::ZERO && !records().filter(|record| record.ballot == highest).all(is_right) {
            stand_ins.push(stub_above(highest));
        }
        stand_ins
    }
}

impl MergedRecord<'_> {
    /// Whether a node with this record would gain nothing from a merge.
    pub fn is_in(&self, own: Option<&Record>) -> bool {
        own.is_some_and(|own| (own.promise, own.ballot) == (self.promise, self.highest.ballot))
    }

    /// The bytes to send. Only a committed value may lack the flag "copied", and only if `was_read_by_quorum`.
    pub fn encode(&self, was_read_by_quorum: bool) -> Bytes {
        let is_copied = !(self.is_committed && was_read_by_quorum);
        mutant!(MergeUnmarked, let is_copied = false);
        for_merge(self.raw, self.highest, self.promise, is_copied, &self.ages)
    }
}

/// Whether two of these records have the same ballot with different contents.
pub(super) fn contradict<'a>(mut records: impl Iterator<Item = &'a Record> + Clone) -> bool {
    while let Some(one) = records.next() {
        if records.clone().any(|other| one.ballot == other.ballot && !have_same_content(one, other)) {
            return true;
        }
    }
    false
}
