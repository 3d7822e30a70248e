//! [`Agreement`]: which value a set of answers shows, and whether it is committed. Pure.
//!
//! A value is committed if q answers have one and the same ballot and none has a higher one. Copied
//! records do not count: their nodes took no part in the round that agreed on the value. A value with a
//! [fast ballot](Ballot::is_fast) needs all N answers.

use std::time::Duration;

use crate::node::operation::{Record, StoredRecord};
use crate::runtime::mutant;
use crate::types::quorum::{ClusterSize, QuorumStatus, Tally};
use crate::types::token::Ballot;

/// The value that the answers of one read or prepare show together.
#[derive(Debug)]
pub struct Agreement<'a, R> {
    /// The record with the highest ballot; `None` if no node has a value.
    pub highest: Option<&'a R>,
    /// Whether the value, or its absence, is committed.
    pub committed: bool,
}

impl<R> Agreement<'_, R> {
    /// A read returns only what is committed.
    pub fn may_answer_read(&self) -> bool {
        mutant!(AnswersUnfinished, return true);
        mutant!(ReadsFromOne, return true);
        self.committed
    }
}

impl<'a> Agreement<'a, Record> {
    /// The value that a round must go on from, given the same records as answers to its prepare. A value with
    /// a fast ballot that one of these nodes lacks can never be agreed on, and its token may be below a floor.
    pub fn to_finish(&self, mut records: impl Iterator<Item = Option<&'a Record>>) -> Option<&'a Record> {
        mutant!(FinishesAnyCreation, return self.highest);
        self.highest.filter(|highest| {
            let has_it =
                |record: Option<&Record>| record.is_some_and(|record| record.ballot == highest.ballot);
            !highest.ballot.is_fast() || records.all(has_it)
        })
    }
}

/// A record with a ballot, whether it is decoded or still as a node stores it.
pub trait Balloted {
    /// The ballot of the accepted value; [`Ballot::ZERO`] if there is only a promise.
    fn ballot(&self) -> Ballot;

    /// Whether the value was copied from another node, and not accepted in a round.
    fn copied(&self) -> bool;
}

impl Balloted for Record {
    fn ballot(&self) -> Ballot {
        self.ballot
    }

    fn copied(&self) -> bool {
        self.copied
    }
}

impl Balloted for StoredRecord {
    fn ballot(&self) -> Ballot {
        self.ballot
    }

    fn copied(&self) -> bool {
        self.copied
    }
}

/// Compares the records of the answers. `None` stands for a node without a record.
pub fn agree<'a, R: Balloted>(
    records: impl Iterator<Item = Option<&'a R>> + Clone,
    size: ClusterSize,
) -> Agreement<'a, R> {
    let ballot_of = |record: &Option<&R>| record.map_or(Ballot::ZERO, Balloted::ballot);
    let ballot = records.clone().map(|record| ballot_of(&record)).max().unwrap_or(Ballot::ZERO);
    let agreeing = records.clone().filter(|record| {
        let is_copied = record.is_some_and(|record| record.copied());
        mutant!(CopiedCounts, let is_copied = false);
        ballot_of(record) == ballot && !is_copied
    });

    let needed = if ballot.is_fast() { size.nodes() } else { size.quorum() };
    mutant!(FastReadByQuorum, let needed = size.quorum());
    let committed = agreeing.count() >= needed;
    let mut written = records.flatten().filter(|record| record.ballot() != Ballot::ZERO);
    mutant!(NotTheHighest, return Agreement { highest: written.next(), committed });
    let highest = written.find(|record| record.ballot() == ballot);
    Agreement { highest, committed }
}

/// A read needs the answers of q nodes.
pub fn read_status(tally: &Tally) -> QuorumStatus {
    mutant!(
        ReadsFromOne,
        if tally.yes() > 0 {
            return QuorumStatus::Reached;
        }
    );
    tally.status()
}

/// How long to wait for the other nodes if a fast ballot needs them all, and q have answered after `took`.
/// The alternative costs one or two more round trips.
pub fn wait_for_all(took: Duration) -> Duration {
    (took * 2).clamp(Duration::from_millis(3), Duration::from_millis(50))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;
    use crate::types::token::Token;

    fn record(token: u64, copied: bool) -> Option<Record> {
        let ballot = Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) };
        Some(Record {
            promise: ballot,
            ballot,
            value: "v".into(),
            vid: ballot,
            recent: vec![],
            ages: vec![],
            measure: Default::default(),
            copied,
            listed: true,
            guard: std::time::Duration::ZERO,
            place: None,
        })
    }

    #[test]
    fn committed_needs_quorum_with_highest_ballot() {
        let size = ClusterSize::new(3).unwrap();
        let bare = Some(Record { ballot: Ballot::ZERO, ..record(9, false).unwrap() });
        // Records, the highest ballot, whether the value is committed.
        for (records, highest, committed) in [
            (vec![record(5, false), record(5, false)], 5, true),
            (vec![record(5, false), record(5, true)], 5, false),
            (vec![record(5, false), record(6, false)], 6, false),
            (vec![record(5, false), record(5, false), record(6, false)], 6, false),
            (vec![None, None], 0, true),
            (vec![None, bare.clone()], 0, true),
            (vec![None, record(5, false)], 5, false),
            (vec![record(5, false)], 5, false),
            // Fast ballots.
            (vec![record(0, false), record(0, false)], 0, false),
            (vec![record(0, false), record(0, false), None], 0, false),
            (vec![record(0, false), record(0, false), record(0, true)], 0, false),
            (vec![record(0, false), record(0, false), record(0, false)], 0, true),
            (vec![record(0, false), record(5, false), record(5, false)], 5, true),
        ] {
            let agreement = agree(records.iter().map(Option::as_ref), size);
            assert_eq!(agreement.highest.map_or(0, |r| r.ballot.token.get()), highest, "{records:?}");
            assert_eq!(agreement.committed, committed, "{records:?}");
        }
    }
}
