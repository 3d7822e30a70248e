//! Groups: only one item of a group has the turn, and the others are blocked. A [`Group`] changes no item: it
//! says which one is next, and its caller begins the turn. See `docs/internals/design/groups.md#turns`.

mod next;
pub mod value;

#[cfg(test)]
mod value_tests;

use self::value::{GroupChange, GroupKind, GroupValue};
use super::index::Index;
use super::item::persist;
use crate::consensus::register::{RegisterError, Registers};
use crate::node::operation::QueuePosition;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{GroupName, QueueName};
use crate::types::token::Token;

pub use next::{Blocked, GROUP_DIGITS};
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
    pub group: &'a GroupName,
    /// The name of its register.
    name: String,
    pub deadline: Moment,
}

impl Groups {
    pub fn get<'a>(&'a self, queue: &'a QueueName, group: &'a GroupName, deadline: Moment) -> Group<'a> {
        let name = format!("{queue}{}{group}", QueuePosition::SEPARATOR);
        Group { registers: &self.registers, index: &self.index, queue, group, name, deadline }
    }
}

impl Group<'_> {
    /// Draws an order above those of all items that were put so far. An idle group gives this `turn` in advance.
    pub async fn draw(&self, turn: Option<GroupTurn>) -> Result<GroupValue, RegisterError> {
        let items = &self.index.items;
        let own = items.cluster().next_ballot().token;
        let began = items.now();
        let draw = || self.registers.change(&self.name, GroupChange::Draw(turn.clone()), self.deadline);
        let mut drawn = persist(items.runtime(), self.deadline, draw)
            .await
            .map_err(|error| items.harmless_since(began, error))?
            .answer;
        mutant!(OrderByClock, drawn.last = own);
        Ok(drawn)
    }

    /// Makes later puts draw orders above this one.
    pub async fn raise_order(&self, order: Token) -> Result<(), RegisterError> {
        mutant!(OrdersNotRaised, return Ok(()));
        self.registers.cluster().tokens.observe(order);
        // The promise that this daemon has may be for a lower ballot. The next one is not.
        while self.draw(None).await?.last <= order {}
        Ok(())
    }

    /// Whether an item had the turn when this daemon last changed the group.
    pub fn seems_busy(&self) -> bool {
        self.registers.is_idle_with(&self.name, |value| value.turn.is_some())
    }

    pub async fn turn(&self) -> Result<Option<GroupTurn>, RegisterError> {
        Ok(self.registers.query(&self.name, GroupChange::Get, self.deadline).await?.answer.turn)
    }

    /// Passes a turn that has ended, or none, unless another daemon has. Returns the group's turn afterwards.
    pub async fn pass(
        &self,
        from: Option<GroupTurn>,
        to: Option<GroupTurn>,
    ) -> Result<Option<GroupTurn>, RegisterError> {
        if from == to {
            return Ok(to);
        }
        Ok(self
            .registers
            .change(&self.name, GroupChange::Pass { from, to }, self.deadline)
            .await?
            .answer
            .turn)
    }
}
