//! [`follow_up`]: decides what a put into a group has left to do after it has written its first item. Pure.

use crate::queue::group::GroupTurn;
use crate::queue::heads::GroupNews;
use crate::queue::item::{ItemValue, Standing};
use crate::types::token::Token;

/// Which item had the turn when the put drew its order.
pub enum DrawnTurn {
    None,
    /// The group was idle, and gave the turn to the put's first item in advance.
    Ours(GroupTurn),
    Other(GroupTurn),
}

/// The first item of a put, after its write.
#[derive(Clone, Copy)]
pub struct FirstItem {
    standing: Standing,
    /// It is not done.
    is_alive: bool,
    /// It was acked, and the effects of the ack are still to come. Its turn lasts until then.
    has_commit: bool,
}

impl FirstItem {
    pub fn of(value: &ItemValue) -> Self {
        Self { standing: value.standing(), is_alive: value.alive().is_some(), has_commit: value.has_commit() }
    }
}

#[derive(Debug, PartialEq)]
pub struct FollowUp {
    /// The item has the turn, at this place in the queue, so consumers can have it.
    pub ready_at: Option<Token>,
    /// The starting point for advancing the group.
    pub news: GroupNews,
    /// The group may stand still, so the put advances it before it answers.
    pub is_urgent: bool,
}

/// `first` is `None` if the write has failed, or its outcome is unknown.
pub fn follow_up(turn: DrawnTurn, first: Option<FirstItem>) -> FollowUp {
    let urgent = |news| FollowUp { ready_at: None, news, is_urgent: true };
    match (turn, first) {
        (
            DrawnTurn::Ours(turn),
            Some(FirstItem { standing: Standing::First { entry, place }, is_alive: true, .. }),
        ) if entry == turn.entry => {
            FollowUp { ready_at: Some(place), news: GroupNews::Seen(turn), is_urgent: false }
        }
        // The item has not taken the turn and never will, or it has finished already.
        (DrawnTurn::Ours(turn), Some(FirstItem { has_commit: false, .. })) => {
            urgent(GroupNews::Ended(turn, None))
        }
        (DrawnTurn::Ours(_) | DrawnTurn::None, _) => urgent(GroupNews::None),
        (DrawnTurn::Other(turn), _) => {
            FollowUp { ready_at: None, news: GroupNews::Seen(turn), is_urgent: false }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ItemId;

    #[test]
    fn group_is_advanced_unless_an_item_has_the_turn() {
        let entry = Token::ZERO.plus(5);
        let place = Token::ZERO.plus(9);
        let turn = || GroupTurn { id: ItemId::unique(1), entry };
        let ours = || DrawnTurn::Ours(turn());
        let other = || DrawnTurn::Other(turn());
        let seen = || GroupNews::Seen(turn());
        let ended = || GroupNews::Ended(turn(), None);
        let alive =
            FirstItem { standing: Standing::First { entry, place }, is_alive: true, has_commit: false };
        let done = FirstItem { is_alive: false, ..alive };
        let blocked = FirstItem { standing: Standing::Blocked { entry }, ..alive };
        let earlier = FirstItem { standing: Standing::First { entry: Token::ZERO, place }, ..alive };
        let committing = FirstItem { has_commit: true, ..done };
        for (case, turn, first, ready_at, news, is_urgent) in [
            ("took the turn", ours(), Some(alive), Some(place), seen(), false),
            ("came too late for the turn", ours(), Some(blocked), None, ended(), true),
            ("had an earlier turn", ours(), Some(earlier), None, ended(), true),
            ("is done already", ours(), Some(done), None, ended(), true),
            ("awaits its effects", ours(), Some(committing), None, GroupNews::None, true),
            ("may have taken the turn", ours(), None, None, GroupNews::None, true),
            ("no item has the turn", DrawnTurn::None, Some(blocked), None, GroupNews::None, true),
            ("another item has the turn", other(), Some(blocked), None, seen(), false),
            ("failed behind another item", other(), None, None, seen(), false),
        ] {
            assert_eq!(follow_up(turn, first), FollowUp { ready_at, news, is_urgent }, "{case}");
        }
    }
}
