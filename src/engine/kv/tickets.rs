//! Writes that are effects of an ack.

use super::change::{KeyAnswer, KeyChange, length};
use super::keys::{Keys, error_of};
use super::{KvError, Write};
use crate::consensus::register::{RECORD_BYTES, RegisterError};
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

    /// Writes the key if it still has the ticket. Returns whether it did; `None` if the write is left out.
    pub(crate) async fn redeem(
        &self,
        key: &Key,
        ticket: Ticket,
        write: &Write,
        deadline: Moment,
    ) -> Result<Option<bool>, RegisterError> {
        let change = KeyChange::Redeem(ticket, write.clone());
        let answer = self.core.registers.change(key.as_str(), change, deadline).await?.answer;
        Ok(is_written(key, write, &answer).ok())
    }

    pub(crate) async fn discard(
        &self,
        key: &str,
        ticket: Ticket,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        self.core.registers.change(key, KeyChange::Discard(ticket), deadline).await.map(drop)
    }

    /// The memory that a write would add, in bytes.
    pub(crate) async fn growth(
        &self,
        key: &Key,
        write: &Write,
        deadline: Moment,
    ) -> Result<usize, RegisterError> {
        let registers = &self.core.registers;
        let change = KeyChange::Write(write.clone().into());
        let read = registers.read(key.as_str(), deadline).await?;
        let bytes = |value| length(value).map_or(0, |length| RECORD_BYTES + 2 * key.as_str().len() + length);
        let new = registers.preview(&change, read.value.clone(), &read.ages);
        Ok(bytes(&new).saturating_sub(bytes(&read.value)))
    }

    pub(crate) async fn tickets(&self, key: &str, deadline: Moment) -> Result<Vec<Ticket>, RegisterError> {
        Ok(self.core.registers.read(key, deadline).await?.value.tickets)
    }
}

fn is_written(key: &Key, write: &Write, answer: &KeyAnswer) -> Result<bool, KvError> {
    match answer {
        KeyAnswer::Written(_) => Ok(true),
        KeyAnswer::Read(_) => Ok(false),
        KeyAnswer::Forgotten | KeyAnswer::Needs(_) => {
            unreachable!("an effect has no request id and no fence")
        }
        KeyAnswer::Refused(refused) => Err(error_of(key, &write.clone().into(), *refused)),
    }
}
