//! Writes that are effects of an ack.

use super::change::{KeyAnswer, KeyChange};
use super::keys::{Keys, error_of};
use super::{KvError, Write};
use crate::consensus::register::RegisterError;
use crate::runtime::Moment;
use crate::types::ids::Key;
use crate::types::ticket::Ticket;

impl Keys {
    /// Gives the key a ticket for a write. The inner error says why the write is impossible.
    pub(crate) async fn stage(
        &self,
        key: &Key,
        ticket: Ticket,
        write: &Write,
        deadline: Moment,
    ) -> Result<Result<(), KvError>, RegisterError> {
        let change = KeyChange::Stage(ticket, write.clone());
        let answer = self.core.registers.change(key.as_str(), change, deadline).await?.answer;
        Ok(is_written(key, write, &answer).map(drop))
    }

    /// Writes the key if it still has the ticket. Returns whether it did.
    pub(crate) async fn redeem(
        &self,
        key: &Key,
        ticket: Ticket,
        write: &Write,
        deadline: Moment,
    ) -> Result<Result<bool, KvError>, RegisterError> {
        let change = KeyChange::Redeem(ticket, write.clone());
        let answer = self.core.registers.change(key.as_str(), change, deadline).await?.answer;
        Ok(is_written(key, write, &answer))
    }

    pub(crate) async fn discard(
        &self,
        key: &str,
        ticket: Ticket,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        self.core.registers.change(key, KeyChange::Discard(ticket), deadline).await.map(drop)
    }

    pub(crate) async fn tickets(&self, key: &str, deadline: Moment) -> Result<Vec<Ticket>, RegisterError> {
        Ok(self.core.registers.read(key, deadline).await?.value.tickets)
    }
}

fn is_written(key: &Key, write: &Write, answer: &KeyAnswer) -> Result<bool, KvError> {
    match answer {
        KeyAnswer::Written(_) => Ok(true),
        KeyAnswer::Read(_) => Ok(false),
        KeyAnswer::Refused(refused) => Err(error_of(key, &write.clone().into(), *refused)),
    }
}
