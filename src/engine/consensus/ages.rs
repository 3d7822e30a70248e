//! [`Ages`]: how old the stamps in a value are, by the answers of q nodes. Pure.
//!
//! A stamp marks the start of something that ends by itself, such as a lease. It is older than d
//! when q members answer the change's own prepare with "older than d". That is safe because one of
//! any q nodes has a clock that did not jump, and that node received the stamp more than d ago. See
//! `docs/internals/protocol.md#expiry`. For some [kinds](StampKind), all clocks may jump: each age is first
//! reduced to what daemons have [measured](crate::node::stopwatch).

use std::cell::{Cell, RefCell};
use std::time::Duration;

use crate::node::operation::{Record, Stamp, StampAges};
use crate::node::stopwatch::Measure;
use crate::runtime::mutant;
use crate::types::kind::StampKind;
use crate::types::quorum::ClusterSize;

/// The ages of stamps in the answers of one round.
#[derive(Debug)]
pub struct Ages {
    size: ClusterSize,
    /// One list for each answer. Empty on the warm path, where no node was asked.
    answers: Vec<Vec<(Stamp, Duration)>>,
    /// One for each answer, or none if all are taken as they are.
    measures: Vec<Measure>,
    /// The ages by this daemon's own clock, if no node was asked. No decision depends on them.
    estimates: Vec<(Stamp, Duration)>,
    /// How many nodes may still answer.
    outstanding: usize,
    /// Whether more answers might have made a difference to [`Ages::has_expired`].
    undecided: Cell<bool>,
    /// Whether a change has called [`Ages::lease_left_at_most`].
    needed: Cell<bool>,
    is_cautious: bool,
    /// The stamps that [`Ages::has_expired`] has found overdue, with their lengths.
    overdue: RefCell<Vec<(Stamp, Duration)>>,
}

impl Ages {
    /// Ages for the warm path, where no node was asked: no stamp counts as old. Every change must
    /// be correct with that answer, because nodes with slow clocks may give it at any time. The
    /// estimates are only for [`Ages::remaining`].
    pub fn estimated(size: ClusterSize, estimates: Vec<(Stamp, Duration)>) -> Self {
        Self { estimates, ..Self::of(size, Vec::new(), 0) }
    }

    /// The same without estimates.
    pub fn unknown(size: ClusterSize) -> Self {
        Self::estimated(size, Vec::new())
    }

    /// Ages from the answers so far. `outstanding` more nodes may still answer.
    pub fn of(size: ClusterSize, answers: Vec<Vec<(Stamp, Duration)>>, outstanding: usize) -> Self {
        let (measures, estimates, undecided, needed, is_cautious, overdue) = Default::default();
        Self { size, answers, measures, estimates, outstanding, undecided, needed, is_cautious, overdue }
    }

    /// The same from the records in the answers.
    pub fn in_records<'a>(
        size: ClusterSize,
        records: impl Iterator<Item = &'a Record>,
        outstanding: usize,
    ) -> Self {
        let timed = records.filter(|record| !record.ages.is_empty());
        let (answers, measures) = timed.map(|record| (record.ages.clone(), record.measure.clone())).unzip();
        Self { measures, ..Self::of(size, answers, outstanding) }
    }

    /// Whether q members have held the stamp for longer than `length`, so that what it stands for has expired.
    pub fn has_expired(&self, kind: StampKind, stamp: Stamp, length: Duration) -> bool {
        mutant!(ExpiredEarly, let length = length / 2);
        let quorum = self.size.quorum();
        mutant!(ExpiredByOne, let quorum = 1);
        let longer = |is_measured| self.ages(stamp, is_measured).filter(|age| *age > length).count();
        let confirmed = longer(kind.is_measured());
        if confirmed >= quorum {
            return true;
        }
        // Some nodes say yes and others no. Their clocks differ a little, so more answers may help.
        if confirmed > 0 && confirmed + self.outstanding >= quorum {
            self.undecided.set(true);
        }
        if kind.is_measured() && longer(false) >= quorum {
            self.overdue.borrow_mut().push((stamp, length));
        }
        false
    }

    /// Says that the stamps which have not [expired](Ages::has_expired) keep a caller from its work. If they are
    /// *overdue*, which is expired by q wall clocks, the daemon will linger to measure them.
    pub fn note_wait(&self) {
        for (stamp, length) in self.overdue.take() {
            for (ages, measure) in self.answers.iter().zip(&self.measures) {
                let age = age_in(ages, stamp).filter(|age| *age > length);
                age.into_iter().for_each(|age| measure.note_overdue(age, length));
            }
        }
    }

    /// How long it takes until the stamp has expired, by the node that has held it longest. An estimate for
    /// people and for timers. Decisions need [`Ages::has_expired`].
    pub fn remaining(&self, kind: StampKind, stamp: Stamp, length: Duration) -> Duration {
        if self.is_cautious {
            return self.left_at_most(kind, stamp, length);
        }
        let known = self.ages(stamp, kind.is_measured()).chain(age_in(&self.estimates, stamp));
        length.saturating_sub(known.max().unwrap_or_default())
    }

    /// The longest time for which a client may still rely on a lease of this length.
    pub fn lease_left_at_most(&self, stamp: Stamp, length: Duration) -> Duration {
        self.needed.set(true);
        self.left_at_most(StampKind::Lease, stamp, length)
    }

    fn left_at_most(&self, kind: StampKind, stamp: Stamp, length: Duration) -> Duration {
        let mut ages: Vec<_> = self.ages(stamp, kind.is_measured()).collect();
        ages.sort_unstable_by(|one, other| other.cmp(one));
        length.saturating_sub(ages.get(self.size.quorum() - 1).copied().unwrap_or_default())
    }

    /// The age of a stamp in each answer that has it.
    fn ages(&self, stamp: Stamp, is_measured: bool) -> impl Iterator<Item = Duration> {
        self.answers.iter().enumerate().filter_map(move |(at, ages)| {
            let age = age_in(ages, stamp)?;
            let measure = self.measures.get(at).filter(|_| is_measured);
            Some(measure.map_or(age, |measure| measure.at_least(age)))
        })
    }

    /// Whether a change would have stored a shorter time if nodes had been asked.
    pub fn are_needed(&self) -> bool {
        self.needed.get()
    }

    /// For each stamp that q nodes hold, the highest age that q of them confirm by their wall clocks.
    pub fn proven(&self) -> StampAges {
        let mut held: Vec<_> = self.answers.iter().flatten().copied().collect();
        held.sort_unstable_by(|one, other| other.cmp(one));
        let of_stamps = held.chunk_by(|(one, _), (other, _)| one == other);
        let witnesses = self.size.quorum();
        mutant!(AgeFromOne, let witnesses = 1);
        of_stamps.filter_map(|ages| ages.get(witnesses - 1).copied()).collect()
    }

    /// Ages by which [`Ages::remaining`] is never too short, because q nodes confirm them.
    pub fn cautious(self) -> Self {
        Self { is_cautious: true, ..self }
    }

    /// Whether [`Ages::has_expired`] has said "no" where more answers might say "yes".
    pub fn is_undecided(&self) -> bool {
        self.undecided.get()
    }
}

fn age_in(ages: &[(Stamp, Duration)], stamp: Stamp) -> Option<Duration> {
    mutant!(ExpiredByAnyStamp, let stamp = ages.first()?.0);
    ages.iter().find(|(held, _)| *held == stamp).map(|(_, age)| *age)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;
    use crate::types::token::{Ballot, Token};

    fn stamp(token: u64) -> Stamp {
        Stamp { ballot: Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) }, ordinal: 0 }
    }

    #[test]
    fn quorum_must_hold_the_stamp_for_longer() {
        let size = ClusterSize::new(3).unwrap();
        let d = Duration::from_secs(10);
        let held = |seconds: u64| vec![(stamp(1), Duration::from_secs(seconds))];
        let other = || vec![(stamp(2), Duration::from_secs(99))];
        // Answers, nodes that may still answer, whether the stamp is old enough, whether that is
        // undecided.
        for (answers, outstanding, aged, undecided) in [
            (vec![held(11), held(11)], 1, true, false),
            (vec![held(10), held(11)], 0, false, false),
            (vec![held(10), held(11)], 1, false, true),
            (vec![held(0), held(11)], 1, false, true),
            (vec![held(0), held(11), held(11)], 0, true, false),
            (vec![held(3), held(3)], 1, false, false),
            (vec![other(), held(11)], 0, false, false),
            (vec![other(), other()], 1, false, false),
        ] {
            let ages = Ages::of(size, answers.clone(), outstanding);
            assert_eq!(ages.has_expired(StampKind::Ttl, stamp(1), d), aged, "{answers:?}");
            assert_eq!(ages.is_undecided(), undecided, "{answers:?}");
        }
    }

    #[test]
    fn age_is_proven_by_a_quorum() {
        let held = |ages: &[(u64, u64)]| -> StampAges {
            ages.iter().map(|(token, seconds)| (stamp(*token), Duration::from_secs(*seconds))).collect()
        };
        let answers = vec![held(&[(1, 900), (2, 5)]), held(&[(1, 7), (3, 4)]), held(&[(1, 2), (3, 6)])];
        let ages = Ages::of(ClusterSize::new(3).unwrap(), answers, 0);
        assert_eq!(ages.proven(), held(&[(3, 4), (1, 7)]));
        let ages = ages.cautious();
        let remaining =
            |token| ages.remaining(StampKind::Ttl, stamp(token), Duration::from_secs(10)).as_secs();
        assert_eq!([remaining(1), remaining(2), remaining(3)], [3, 10, 6]);
    }

    #[test]
    fn unknown_ages_are_never_old() {
        let ages = Ages::unknown(ClusterSize::new(3).unwrap());
        assert!(!ages.has_expired(StampKind::Ttl, stamp(1), Duration::ZERO));
        assert!(!ages.is_undecided());
    }

    #[test]
    fn estimates_decide_nothing() {
        let size = ClusterSize::new(3).unwrap();
        let d = Duration::from_secs(10);
        let ages = Ages::estimated(size, vec![(stamp(1), Duration::from_secs(7)), (stamp(2), 2 * d)]);
        assert!(!ages.has_expired(StampKind::Ttl, stamp(2), d));
        let remaining = |token| ages.remaining(StampKind::Ttl, stamp(token), d).as_secs();
        assert_eq!([remaining(1), remaining(2), remaining(3)], [3, 0, 10]);
    }
}
