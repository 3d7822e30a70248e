//! Strict order within groups, whatever their clients cancel and repeat, and no group that stands still. Items
//! are known by numbers. One client puts all items of a group, call after call.

use std::collections::BTreeMap;
use std::time::Duration;

use majorityd_engine::runtime::Moment;

/// The longest time for which a group may have blocked items and none with the turn, while nothing fails.
const STANDSTILL_MAX: Duration = Duration::from_secs(5);

/// What clients have done and seen. All moments are by the world's clock.
#[derive(Debug, Default)]
pub struct GroupNotes {
    /// The items, by their numbers.
    pub items: Vec<GroupItem>,
    /// For each group without a turn: its first blocked item, and since when that is so.
    standing: BTreeMap<u64, (usize, Moment)>,
}

/// An item of a group.
#[derive(Clone, Debug, Default)]
pub struct GroupItem {
    /// Its group.
    pub group: u64,
    /// The number of the first item of its call.
    pub call: usize,
    /// The number of its puts that have not failed for certain.
    pub tries: u32,
    /// A put of it was acknowledged.
    pub is_put: bool,
    /// An operator may have redriven it.
    pub is_redriven: bool,
    /// An operator may have removed it.
    pub is_removed: bool,
    /// A consumer has received it.
    pub is_delivered: bool,
    /// An ack of it has succeeded.
    pub is_acked: bool,
    /// Until when a consumer relies on its lease.
    pub held_until: Moment,
}

impl GroupNotes {
    /// A consumer has received an item, with a lease that is still valid.
    ///
    /// # Errors
    /// The violation.
    pub fn delivered(&mut self, number: usize, until: Moment, now: Moment) -> Result<(), String> {
        let item = self.items[number].clone();
        (self.items[number].is_delivered, self.items[number].held_until) = (true, until);
        if item.tries == 0 || item.is_acked {
            return Err(format!("item {number} was delivered, but was never put or is done: {item:?}"));
        }
        let others =
            self.items.iter().enumerate().filter(|(at, other)| *at != number && other.group == item.group);
        for (at, other) in others {
            if now < other.held_until {
                return Err(format!("items {at} and {number} of one group are in flight"));
            }
            // A put that its client has given up may still happen after later calls.
            let comes_later = at > number && (other.call == item.call || item.is_put);
            if comes_later && other.is_delivered && !item.is_redriven {
                return Err(format!("item {at} has overtaken item {number} of its group"));
            }
        }
        Ok(())
    }

    /// Notes the groups in which no item has the turn, each with its first blocked item.
    ///
    /// # Errors
    /// The violation.
    pub fn without_turn(&mut self, groups: BTreeMap<u64, usize>, now: Moment) -> Result<(), String> {
        let since = |group, first| {
            self.standing.get(&group).filter(|(same, _)| *same == first).map_or(now, |(_, at)| *at)
        };
        self.standing =
            groups.into_iter().map(|(group, first)| (group, (first, since(group, first)))).collect();
        match self.standing.values().find(|(_, since)| now.since(*since) > STANDSTILL_MAX) {
            Some((first, _)) => {
                Err(format!("item {first} is blocked for too long, and no item has the turn"))
            }
            None => Ok(()),
        }
    }

    /// Checks the items when the queue is empty.
    ///
    /// # Errors
    /// The violation.
    pub fn judge(&self) -> Result<(), String> {
        let lost = self.items.iter().position(|item| item.is_put && !item.is_delivered && !item.is_removed);
        lost.map_or(Ok(()), |number| Err(format!("item {number} of a group was put, and is lost")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disorder_and_standstills_are_reported() {
        let second = |seconds| Moment::ZERO + Duration::from_secs(seconds);
        let notes = |call| {
            let item = GroupItem { tries: 1, ..GroupItem::default() };
            GroupNotes { items: vec![item.clone(), GroupItem { call, ..item }], ..GroupNotes::default() }
        };
        for (call, held_until, is_right) in [(0, 1, false), (1, 1, true), (1, 9, false)] {
            let mut notes = notes(call);
            assert_eq!(notes.delivered(1, second(held_until), second(0)), Ok(()));
            assert_eq!(notes.delivered(0, second(3), second(2)).is_ok(), is_right, "{call} {held_until}");
        }
        let mut notes = notes(0);
        let checks = [(0, 0), (1, 4), (1, 8), (1, 10)]
            .map(|(first, at)| notes.without_turn([(0, first)].into(), second(at)));
        assert_eq!(checks.map(|check| check.is_ok()), [true, true, true, false]);
    }
}
