//! The register of a group: which item has the turn. Pure.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use crate::consensus::register::stored::{self, StoredForm};
use crate::consensus::register::{Attempt, Kind, MemoryNeed, Verdict};
use crate::node::operation::{Record, Stamp};
use crate::runtime::mutant;
use crate::types::ids::ItemId;
use crate::types::kind::KIND_GROUP;
use crate::types::limits;
use crate::types::token::{Ballot, Token};

/// The kind of register that stores a group.
pub struct GroupKind;

/// The only item of a group that may be delivered.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupTurn {
    pub id: ItemId,
    /// See [`Standing`](crate::queue::item::value::Standing).
    pub entry: Token,
}

/// Each change answers with the value after it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupValue {
    pub turn: Option<GroupTurn>,
    /// The order that was drawn last. It can be forgotten, because the nodes accept no lower ballot
    /// afterwards.
    pub last: Token,
    /// When the turn began.
    since: Option<Stamp>,
}

#[derive(Clone, Debug)]
pub enum GroupChange {
    Get,
    /// Draw the order for a put. If no item has the turn, this one gets it in advance.
    Draw(Option<GroupTurn>),
    Pass {
        from: Option<GroupTurn>,
        to: Option<GroupTurn>,
    },
}

#[derive(Clone, PartialEq, Message)]
struct StoredGroup {
    #[prost(string, optional, tag = "1")]
    id: Option<String>,
    #[prost(uint64, tag = "2")]
    entry: u64,
    #[prost(uint64, tag = "3")]
    last: u64,
}

impl StoredGroup {
    fn load(self, record: &Record) -> Option<GroupValue> {
        let turn = match self.id {
            None => None,
            Some(id) => Some(GroupTurn { id: ItemId::parse(&id).ok()?, entry: Token::new(self.entry)? }),
        };
        Some(GroupValue { turn, last: Token::new(self.last)?, since: StoredForm::of(record).stamp(0) })
    }
}

impl GroupValue {
    /// Of the daemons that pass on the same turn, only the first one does.
    fn has_turn(&self, turn: Option<&GroupTurn>) -> bool {
        mutant!(TurnUnchecked, return true);
        self.turn.as_ref() == turn
    }
}

impl Kind for GroupKind {
    const LETTER: char = KIND_GROUP;
    type Value = GroupValue;
    type Change = GroupChange;
    type Answer = GroupValue;

    fn apply(
        change: &GroupChange,
        old: &GroupValue,
        attempt: &Attempt<'_>,
    ) -> Verdict<GroupValue, GroupValue> {
        let new = match change {
            GroupChange::Draw(turn @ Some(_)) if old.turn.is_none() => {
                GroupValue { turn: turn.clone(), last: attempt.token(), since: Some(attempt.stamp()) }
            }
            GroupChange::Draw(_) => GroupValue { last: attempt.token(), ..old.clone() },
            GroupChange::Pass { from, to } if old.has_turn(from.as_ref()) => {
                GroupValue { turn: to.clone(), since: to.as_ref().map(|_| attempt.stamp()), ..*old }
            }
            GroupChange::Get | GroupChange::Pass { .. } => old.clone(),
        };
        Verdict::of(old, new.clone(), new)
    }

    fn encode(value: &GroupValue, _: Ballot) -> Bytes {
        let (id, entry) = value.turn.as_ref().map(|turn| (turn.id.to_string(), turn.entry.get())).unzip();
        stored::write(&StoredGroup { id, entry: entry.unwrap_or_default(), last: value.last.get() })
    }

    fn decode(record: &Record) -> Result<GroupValue, String> {
        let what = "a group";
        stored::read::<StoredGroup>(record, what)?
            .unwrap_or_default()
            .load(record)
            .ok_or_else(|| stored::damaged(what))
    }

    fn is_read(change: &GroupChange) -> bool {
        matches!(change, GroupChange::Get)
    }

    fn stamps(value: &GroupValue) -> Vec<(Stamp, Duration)> {
        value.since.iter().map(|stamp| (*stamp, limits::RECHECK_AFTER)).collect()
    }

    fn is_guarded(value: &GroupValue) -> bool {
        value.since.is_some()
    }

    fn is_listed(value: &GroupValue) -> bool {
        value.turn.is_some()
    }

    /// Consumers must be able to empty the queues of full nodes.
    fn need(_: &str, _: &GroupChange, _: &GroupValue, _: &GroupValue) -> MemoryNeed {
        MemoryNeed::Nothing
    }
}
