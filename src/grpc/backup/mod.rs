//! `BackupService`, over [`Backups`]. Records have times instead of lengths, so that TTLs and delays go on
//! while a backup lies in a file.

pub mod export;
pub mod import;

use super::call::Api;
use crate::backup::Backups;

impl Api {
    fn backups(&self) -> Backups {
        Backups {
            locks: self.locks.clone(),
            queues: self.queues.clone(),
            keys: self.keys.clone(),
            workflows: self.workflows.clone(),
        }
    }
}
