//! Groups: only one item of a group has the turn, and the others are blocked. A [`Group`] changes no item: it
//! says which one is next, and its caller begins the turn. See "Groups" in `docs/internals/protocol.md`.

mod next;
pub mod value;

#[cfg(test)]
mod value_tests;

use self::value::{GroupChange, GroupKind};
use super::index::Index;
use super::item::persist;
use super::switches;
use crate::consensus::register::{RegisterError, Registers};
use crate::node::operation::QueuePosition;
use crate::runtime::Moment;
use crate::types::ids::{GroupName, QueueName};
use crate::types::token::Token;

pub use value::GroupTurn;

/// The registers of all groups.
pub struct Groups {
    pub registers: Registers<GroupKind>,
    pub index: Index,
}

/// One group, for the time of one call.
pub struct Group<'a> {
    registers: &'a Registers<GroupKind>,
    index: &'a Index,
    pub queue: &'a QueueName,
    group: &'a GroupName,
    /// The name of its register.
    name: String,
    pub deadline: Moment,
}

/// What the caller of [`Group::pass`] has to do next.
pub enum NextTurn {
    /// Nothing: no item is blocked.
    Idle,
    /// Begin this turn.
    Begin(GroupTurn),
    /// Another daemon has passed the turn. Check whether it goes on.
    Check(Option<GroupTurn>),
}

impl Groups {
    pub fn get<'a>(&'a self, queue: &'a QueueName, group: &'a GroupName, deadline: Moment) -> Group<'a> {
        let name = format!("{queue}{}{group}", QueuePosition::SEPARATOR);
        Group { registers: &self.registers, index: &self.index, queue, group, name, deadline }
    }
}

impl Group<'_> {
    /// An order above those of all items that were put so far.
    pub async fn draw(&self) -> Result<Token, RegisterError> {
        let items = &self.index.items;
        if !switches::orders_by_group() {
            return Ok(items.cluster().next_ballot().token);
        }
        let draw = || self.registers.change(&self.name, GroupChange::Draw, self.deadline);
        let drawn = persist(items.runtime(), self.deadline, draw).await;
        Ok(drawn.map_err(|error| items.harmless(error))?.answer.last)
    }

    pub async fn turn(&self) -> Result<Option<GroupTurn>, RegisterError> {
        Ok(self.registers.query(&self.name, GroupChange::Get, self.deadline).await?.answer.turn)
    }

    /// Passes a turn that has ended, or none, to the first blocked item.
    pub async fn pass(&self, mut turn: Option<GroupTurn>) -> Result<NextTurn, RegisterError> {
        let next = self.next().await?;
        if next != turn {
            let pass = GroupChange::Pass { from: turn, to: next.clone() };
            turn = self.registers.change(&self.name, pass, self.deadline).await?.answer.turn;
        }
        Ok(if turn == next { next.map_or(NextTurn::Idle, NextTurn::Begin) } else { NextTurn::Check(turn) })
    }
}
