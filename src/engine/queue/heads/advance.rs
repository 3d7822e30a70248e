//! [`Advance`]: the steps that give the turn of a group to its first blocked item. Pure; `group_heads` takes them.
//!
//! ```text
//! Read --> Check --> Pass --> Begin --> Done
//!            ^---------'--------'    another daemon has passed the turn, or its item was removed
//! ```

use crate::queue::group::{Blocked, GroupTurn};
use crate::types::ids::ItemId;
use crate::types::token::Token;

/// Facts that the caller of `GroupHeads::advance` has about the group.
#[derive(Debug, PartialEq)]
pub enum GroupNews {
    None,
    /// The group had this turn a moment ago.
    Seen(GroupTurn),
    /// This turn has ended. Perhaps the caller has found the next item already.
    Ended(GroupTurn, Option<Blocked>),
    /// An item with this order was imported. Imports come in any order.
    Imported(Token),
    /// Seconds have passed, so an item that is on its way is not waited for.
    Overdue,
}

/// The state of a group after `GroupHeads::advance`.
#[derive(Debug, PartialEq)]
pub enum GroupProgress {
    /// An item has the turn, or none is blocked.
    Complete,
    /// The turn ends when the effects of this item's ack have happened.
    AwaitsEffects(ItemId),
    /// The turn was given in advance, and its item may still come.
    AwaitsItem,
}

/// What to do next.
#[derive(Debug, PartialEq)]
pub enum AdvanceStep {
    /// Read the group's turn.
    Read,
    /// Find out whether this turn goes on.
    Check(GroupTurn),
    /// Pass on this turn, or none, to the first blocked item, which may be known.
    Pass(Option<GroupTurn>, Option<Blocked>),
    /// Unblock the item that has just got the turn.
    Begin(GroupTurn),
    Done(GroupProgress),
}

/// One attempt to advance a group.
#[derive(Default)]
pub struct Advance {
    /// The caller's turn, if it has ended. It needs no further check.
    ended: Option<GroupTurn>,
    /// The turn under check is the caller's, so the group may have a later one.
    is_hearsay: bool,
}

impl Advance {
    pub fn start(&mut self, news: &GroupNews) -> AdvanceStep {
        match news {
            GroupNews::Ended(turn, next) => {
                self.ended = Some(turn.clone());
                AdvanceStep::Pass(self.ended.clone(), next.clone())
            }
            GroupNews::Seen(turn) => {
                self.is_hearsay = true;
                AdvanceStep::Check(turn.clone())
            }
            GroupNews::None | GroupNews::Imported(_) | GroupNews::Overdue => AdvanceStep::Read,
        }
    }

    /// The group has this turn.
    pub fn on_turn(&self, turn: Option<GroupTurn>) -> AdvanceStep {
        match turn {
            Some(turn) if self.ended.as_ref() != Some(&turn) => AdvanceStep::Check(turn),
            ended => AdvanceStep::Pass(ended, None),
        }
    }

    /// A check has found that this turn has ended.
    pub fn on_end(&mut self, turn: GroupTurn) -> AdvanceStep {
        if std::mem::take(&mut self.is_hearsay) {
            self.ended = Some(turn);
            return AdvanceStep::Read;
        }
        AdvanceStep::Pass(Some(turn), None)
    }

    /// This daemon has tried to pass the turn `to` an item or to none, and the group has `turn` now.
    pub fn on_pass(&self, to: Option<GroupTurn>, turn: Option<GroupTurn>) -> AdvanceStep {
        if to != turn {
            return self.on_turn(turn);
        }
        turn.map_or(AdvanceStep::Done(GroupProgress::Complete), AdvanceStep::Begin)
    }
}

#[cfg(test)]
mod tests {
    use super::AdvanceStep::{Begin, Check, Done, Pass, Read};
    use super::*;

    fn turn(id: &str) -> GroupTurn {
        GroupTurn { id: ItemId::parse(id).unwrap(), entry: Token::ZERO }
    }

    #[test]
    fn turn_from_the_caller_is_checked_once_and_then_read() {
        let mut advance = Advance::default();
        assert_eq!(advance.start(&GroupNews::Seen(turn("a"))), Check(turn("a")));
        assert_eq!(advance.on_end(turn("a")), Read);
        assert_eq!(advance.on_turn(Some(turn("a"))), Pass(Some(turn("a")), None));
        assert_eq!(advance.on_turn(Some(turn("b"))), Check(turn("b")));
        assert_eq!(advance.on_end(turn("b")), Pass(Some(turn("b")), None));
    }

    #[test]
    fn only_the_daemon_whose_pass_succeeded_begins_without_a_check() {
        let (a, b) = (|| Some(turn("a")), || Some(turn("b")));
        for (to, found, step) in [
            (a(), a(), Begin(turn("a"))),
            (a(), b(), Check(turn("b"))),
            (None, b(), Check(turn("b"))),
            (a(), None, Pass(None, None)),
            (None, None, Done(GroupProgress::Complete)),
        ] {
            assert_eq!(Advance::default().on_pass(to, found), step);
        }
    }
}
