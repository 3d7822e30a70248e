//! [`Marks`]: the items of one queue on which this daemon needs the nodes' marks
//! (`docs/internals/design/queues.md#marks`). Plain data.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::node::operation::ItemOrder;
use crate::runtime::{Moment, mutant};

/// How long a node marks a claimed item for this daemon. Longer than it takes to lease the item.
pub const MARK_TTL: Duration = Duration::from_secs(1);
/// The most items that keep their marks because they were not ready.
const NOT_READY_MAX: usize = 512;

/// The places of claimed items. They keep their marks for as long as this exists.
pub type InUse = Arc<[ItemOrder]>;

#[derive(Default)]
pub struct Marks {
    leasing: Vec<Weak<[ItemOrder]>>,
    /// Items that a node has suggested too early or too late, and when their marks end. Without these, it would suggest
    /// them again at once.
    not_ready: VecDeque<(ItemOrder, Moment)>,
    /// The nodes may have other marks of this daemon, which hide items from all daemons.
    has_spare: bool,
}

impl Marks {
    /// These items are about to be leased.
    pub fn use_for(&mut self, items: impl Iterator<Item = ItemOrder>) -> InUse {
        let in_use = items.collect();
        self.leasing.push(Arc::downgrade(&in_use));
        in_use
    }

    /// The number of claimed items that are being leased.
    pub fn count_leasing(&mut self) -> usize {
        self.leasing.retain(|items| items.strong_count() > 0);
        self.leasing.iter().filter_map(Weak::upgrade).map(|items| items.len()).sum()
    }

    pub fn note_not_ready(&mut self, item: ItemOrder, now: Moment) {
        self.not_ready.truncate(NOT_READY_MAX - 1);
        self.not_ready.push_front((item, now + MARK_TTL));
    }

    /// A node may have marked items that this daemon has not leased.
    pub fn note_spare(&mut self) {
        self.has_spare = true;
    }

    pub fn has_spare(&self) -> bool {
        self.has_spare
    }

    /// A claim ends the spare marks. Returns the items that keep theirs.
    pub fn end_spare(&mut self, now: Moment) -> Vec<ItemOrder> {
        self.has_spare = false;
        self.not_ready.retain(|(_, until)| now < *until);
        let mut kept: Vec<_> = self.not_ready.iter().map(|(item, _)| *item).collect();
        self.leasing.iter().filter_map(Weak::upgrade).for_each(|items| kept.extend_from_slice(&items));
        kept
    }

    /// No call waits. Whether the daemon should end all its marks now, because it has some and needs none. Says so once.
    pub fn end_all(&mut self, now: Moment) -> bool {
        mutant!(SpareMarksStay, return false);
        if self.count_leasing() > 0 {
            return false;
        }
        let has_not_ready = std::mem::take(&mut self.not_ready).iter().any(|(_, until)| now < *until);
        std::mem::take(&mut self.has_spare) || has_not_ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::token::Token;

    fn at(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    fn item(number: usize) -> ItemOrder {
        ItemOrder::new(0, Token::ZERO.plus(number as u64))
    }

    #[test]
    fn kept_marks_are_spare_once_the_leasing_has_ended() {
        let mut marks = Marks::default();
        let in_use = marks.use_for([item(1), item(2)].into_iter());
        marks.note_not_ready(item(1), at(5));
        assert!(!marks.end_all(at(10)));
        drop(in_use);
        assert!(marks.end_all(at(60)), "the item stays hidden from other daemons");
        assert!(!marks.end_all(at(60)));
    }

    #[test]
    fn only_items_in_use_keep_their_marks() {
        let mut marks = Marks::default();
        let in_use = marks.use_for([item(1)].into_iter());
        marks.note_not_ready(item(2), at(100));
        assert_eq!(marks.end_spare(at(200)), [item(2), item(1)]);
        drop(in_use);
        assert_eq!(marks.end_spare(at(200)), [item(2)]);
        assert_eq!(marks.end_spare(at(1_100)), [], "its mark has expired");
    }

    #[test]
    fn items_that_were_not_ready_have_a_limit() {
        let mut marks = Marks::default();
        (0..=NOT_READY_MAX).for_each(|number| marks.note_not_ready(item(number), at(0)));
        let kept = marks.end_spare(at(0));
        assert_eq!((kept.len(), kept.contains(&item(0))), (NOT_READY_MAX, false));
    }
}
