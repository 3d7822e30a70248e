//! Export and import of one key.

use std::time::Duration;

use super::Write;
use super::change::{KeyAnswer, KeyChange};
use super::keys::Keys;
use super::value::KeyBackup;
use crate::consensus::register::RegisterError;
use crate::consensus::register::backup::Restored;
use crate::runtime::Moment;
use crate::types::ids::Key;
use crate::types::ticket::Ticket;

impl Keys {
    /// The key as it is after these effects, `None` if it has no value; and its remaining tickets.
    pub(crate) async fn export(
        &self,
        key: &Key,
        effects: Vec<(Ticket, Write)>,
        deadline: Moment,
    ) -> Result<(Option<KeyBackup>, Vec<Ticket>), RegisterError> {
        let registers = &self.core.registers;
        let read = registers.read_timers(key.as_str(), deadline).await?;
        let value = effects.into_iter().fold(read.value, |value, (ticket, write)| {
            registers.preview(&KeyChange::Redeem(ticket, write), value, &read.ages)
        });
        let entry = value.entry(&read.ages).filter(|_| !value.has_expired(&read.ages));
        let floor = value.floor.map(|floor| floor.token);
        Ok((entry.map(|entry| KeyBackup { entry, fences: value.fences, floor }), value.tickets))
    }

    pub(crate) async fn import(
        &self,
        key: &Key,
        backup: KeyBackup,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<Restored, RegisterError> {
        if backup.entry.remaining == Some(Duration::ZERO) {
            return Ok(Restored::Expired);
        }
        let version = backup.entry.version;
        let change = KeyChange::Restore { backup, overwrite };
        match self.core.registers.change_above(key.as_str(), change, version, deadline).await?.answer {
            KeyAnswer::Written(_) => Ok(Restored::Stored),
            KeyAnswer::Refused(_) => Ok(Restored::Existing),
            KeyAnswer::Read(_) | KeyAnswer::Forgotten | KeyAnswer::Needs(_) => {
                unreachable!("a restore is written or refused")
            }
        }
    }
}
