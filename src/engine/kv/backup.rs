//! Export and import of one key.

use std::time::Duration;

use super::change::{KeyAnswer, KeyChange};
use super::keys::Keys;
use super::value::KeyBackup;
use crate::consensus::register::RegisterError;
use crate::consensus::register::backup::Restored;
use crate::runtime::Moment;
use crate::types::ids::Key;

impl Keys {
    /// `None` if the key has no value.
    pub(crate) async fn export(
        &self,
        key: &Key,
        deadline: Moment,
    ) -> Result<Option<KeyBackup>, RegisterError> {
        let read = self.core.registers.read(key.as_str(), deadline).await?;
        let entry = read.value.entry(&read.ages).filter(|_| !read.value.has_expired(&read.ages));
        Ok(entry.map(|entry| KeyBackup { entry, fences: read.value.fences }))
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
        let (version, change) = (backup.entry.version, KeyChange::Restore { backup, overwrite });
        match self.core.registers.change_above(key.as_str(), change, version, deadline).await?.answer {
            KeyAnswer::Written(_) => Ok(Restored::Stored),
            KeyAnswer::Refused(_) => Ok(Restored::Existing),
            KeyAnswer::Read(_) => unreachable!("a restore is answered like a write"),
        }
    }
}
