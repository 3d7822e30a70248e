//! [`Backups`]: exports and imports the data of all services, while the cluster serves.
//! `docs/internals/design/backup.md` has the reasons.

mod lease;

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt, future};

use self::lease::ExportLease;
use crate::consensus::register::RegisterError;
use crate::consensus::register::backup::RegisterScan;
pub use crate::consensus::register::backup::Restored;
use crate::kv::{KeyBackup, Keys};
use crate::lock::Locks;
use crate::node::operation::RegisterKey;
use crate::queue::{ItemBackup, QueueOptions, Queues};
use crate::runtime::Moment;
use crate::types::ids::{Key, LockName, QueueName, ScheduleName};
use crate::types::kind::{AFTER_HIDDEN_KEYS, KIND_ITEM, KIND_KEY, KIND_LOCK, KIND_SCHEDULE};
use crate::types::token::Token;
use crate::workflow::{ExportPlans, Schedule, Workflows};

/// How long a step of an export is tried. A long export should outlast the failure of a node.
const PATIENCE: Duration = Duration::from_secs(10);
/// The most registers that are read or written at a time: one batch for each node.
const AT_ONCE: usize = 128;
/// About how many bytes of values are read at a time.
const READ_BYTES: usize = 4 << 20;

/// One record of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupRecord {
    /// An upper bound for the tokens of registers that have no record.
    HighestToken(Token),
    /// A lock and its highest fencing token.
    Lock(LockName, Token),
    /// A key with a value.
    Key(Key, KeyBackup),
    /// The settings of a queue.
    Queue(QueueName, QueueOptions),
    /// An item of a queue.
    Item(QueueName, ItemBackup),
    /// A schedule.
    Schedule(ScheduleName, Schedule),
}

/// Why an export has ended without all records.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ExportError {
    /// It has read all registers, but acks may not have kept their items for it.
    #[error(
        "the export may lack jobs that were finished while it ran, because the servers did not keep its lease: they \
         refused writes or lost data, their clocks jumped, or this daemon could not reach them for a minute"
    )]
    Incomplete,
    /// It could not read a register.
    #[error(transparent)]
    Register(#[from] RegisterError),
}

/// For each service the prefix of the names to export; `None` to leave it out.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// For locks.
    pub locks: Option<String>,
    /// For queues with their items, and for schedules.
    pub queues: Option<String>,
    /// For keys.
    pub keys: Option<String>,
}

impl Selection {
    fn contains(&self, key: &RegisterKey) -> bool {
        let (prefix, name) = match key.parts() {
            Some((KIND_LOCK, name)) => (&self.locks, name),
            Some((KIND_ITEM | KIND_SCHEDULE, name)) => (&self.queues, name),
            Some((KIND_KEY, name)) if name >= AFTER_HIDDEN_KEYS => (&self.keys, name),
            Some(_) | None => return false,
        };
        prefix.as_ref().is_some_and(|prefix| name.starts_with(prefix))
    }
}

/// The services of a daemon.
#[derive(Clone)]
pub struct Backups {
    /// Has the tokens.
    pub locks: Locks,
    /// Has settings and items.
    pub queues: Queues,
    /// Has the values.
    pub keys: Keys,
    /// Has schedules, and effects that have not happened yet.
    pub workflows: Workflows,
}

/// An export that is under way.
struct Export {
    backups: Backups,
    selection: Selection,
    stage: Stage,
    scan: RegisterScan,
    /// Registers that the scan has found.
    unread: Vec<RegisterKey>,
    /// How many of them to read next. It follows the size of their values.
    step: usize,
    plans: ExportPlans,
    /// `None` if the export has no queues, or could not store its lease.
    lease: Option<ExportLease>,
}

enum Stage {
    Start,
    /// Acks have to keep their items before the scan begins.
    Lease(Token),
    /// The queues after this name are next.
    Queues(String),
    Registers,
    /// All records are sent.
    Proof,
}

impl Backups {
    /// All records of a selection. Their timers count from the moment in which the stream yields them. The
    /// stream ends after an error.
    pub fn export(self, selection: Selection) -> BoxStream<'static, Result<BackupRecord, ExportError>> {
        let scan = RegisterScan::new(Arc::clone(self.locks.registers().cluster()));
        let export = Export {
            backups: self,
            selection,
            stage: Stage::Start,
            scan,
            unread: Vec::new(),
            step: 1,
            plans: ExportPlans::default(),
            lease: None,
        };
        // Each step ends before its records are sent, so no round waits for a slow client.
        let steps = stream::try_unfold(export, |mut export| async move {
            let records = export.next().await?;
            let backups = export.backups.clone();
            let read = export.backups.now();
            let aged = move |record: BackupRecord| Ok(record.after(backups.now().since(read)));
            Ok::<_, ExportError>(records.map(|records| (stream::iter(records).map(aged), export)))
        });
        steps.try_flatten().boxed()
    }

    /// Stores the records that the cluster lacks; with `overwrite`, all keys and settings.
    ///
    /// # Errors
    /// The first [`RegisterError`]. Other records may be stored. It is safe to repeat the call.
    pub async fn import(
        &self,
        records: Vec<BackupRecord>,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<Vec<Restored>, RegisterError> {
        // An item would create its queue with default settings.
        let (items, others): (Vec<_>, Vec<_>) = records
            .into_iter()
            .partition(|record| matches!(record, BackupRecord::Item(..) | BackupRecord::Schedule(..)));
        let replaced = others.iter().filter(|_| overwrite).find_map(|record| match record {
            BackupRecord::Queue(queue, _) => Some(queue.clone()),
            _ => None,
        });
        let mut results = Vec::new();
        for records in [others, items] {
            let imports = stream::iter(records).map(|record| self.import_one(record, overwrite, deadline));
            results.extend(imports.buffer_unordered(AT_ONCE).try_collect::<Vec<_>>().await?);
        }
        if let Some(queue) = replaced {
            // One wait serves all queues.
            self.queues
                .wait_for_daemons(&queue, deadline)
                .await
                .map_err(|_| RegisterError::OutcomeUnknown)?;
        }
        Ok(results)
    }

    async fn import_one(
        &self,
        record: BackupRecord,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<Restored, RegisterError> {
        let locks = self.locks.registers();
        match record {
            BackupRecord::HighestToken(token) => {
                locks.raise_floor(token, deadline).await.map(|()| Restored::Stored)
            }
            BackupRecord::Lock(name, token) => {
                locks.raise_promise(name.as_str(), token, deadline).await.map(|()| Restored::Stored)
            }
            BackupRecord::Key(key, backup) => self.keys.import(&key, backup, overwrite, deadline).await,
            BackupRecord::Queue(queue, options) => {
                self.workflows.import_settings(&queue, options, overwrite, deadline).await
            }
            BackupRecord::Schedule(name, schedule) => {
                self.workflows.schedules.import(&name, schedule, overwrite, deadline).await
            }
            BackupRecord::Item(queue, backup) => self.queues.import_item(&queue, backup, deadline).await,
        }
    }

    async fn read(
        &self,
        key: &RegisterKey,
        plans: &ExportPlans,
        deadline: Moment,
    ) -> Result<Option<BackupRecord>, RegisterError> {
        let Some((kind, name)) = key.parts() else { return Ok(None) };
        loop {
            match self.read_once(kind, name, plans, deadline).await {
                Err(RegisterError::NoQuorum { .. }) if self.now() < deadline => {}
                Err(RegisterError::Unreadable { detail }) => {
                    return Err(RegisterError::Unreadable { detail: format!("{kind}:{name:?}: {detail}") });
                }
                result => return result,
            }
        }
    }

    async fn read_once(
        &self,
        kind: char,
        name: &str,
        plans: &ExportPlans,
        deadline: Moment,
    ) -> Result<Option<BackupRecord>, RegisterError> {
        if kind == KIND_ITEM {
            Ok(self
                .workflows
                .export_item(name, plans, deadline)
                .await?
                .map(|(queue, item)| BackupRecord::Item(queue, item)))
        } else if kind == KIND_KEY
            && let Ok(key) = Key::parse(name)
        {
            Ok(self
                .workflows
                .export_key(&key, plans, deadline)
                .await?
                .map(|backup| BackupRecord::Key(key, backup)))
        } else if kind == KIND_SCHEDULE
            && let Ok(name) = ScheduleName::parse(name)
        {
            let schedule = self.workflows.schedules.read(&name, deadline).await?.schedule;
            Ok(schedule.map(|schedule| BackupRecord::Schedule(name, schedule)))
        } else if kind == KIND_LOCK
            && let Ok(lock) = LockName::parse(name)
        {
            let token = self.locks.registers().read(name, deadline).await?.value.highest_token;
            Ok((token != Token::ZERO).then_some(BackupRecord::Lock(lock, token)))
        } else {
            Ok(None)
        }
    }

    fn now(&self) -> Moment {
        self.locks.registers().cluster().runtime.clock.now()
    }
}

impl Export {
    /// The next records, perhaps none. `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<BackupRecord>>, ExportError> {
        let deadline = self.backups.now() + PATIENCE;
        let records = match (&self.stage, &self.selection.queues) {
            (Stage::Start, _) => self.highest_token(Stage::Lease, deadline).await?,
            (Stage::Lease(now), Some(prefix)) => {
                let Backups { keys, queues, .. } = &self.backups;
                // Servers that take no writes can still be read. The export then ends as incomplete.
                let runtime = queues.items.runtime().clone();
                self.lease = ExportLease::begin(keys.clone(), runtime, prefix.clone(), *now).await.ok();
                self.plans.ticket = self.lease.as_ref().map(|lease| lease.ticket);
                self.stage = Stage::Queues(String::new());
                Vec::new()
            }
            (Stage::Queues(after), Some(prefix)) => {
                let (queues, next) = self.backups.queues.export_settings(prefix, after, deadline).await?;
                self.stage = next.map_or(Stage::Registers, Stage::Queues);
                queues.into_iter().map(|(queue, options)| BackupRecord::Queue(queue, options)).collect()
            }
            (Stage::Lease(_) | Stage::Queues(_) | Stage::Registers, _) => self.registers(deadline).await?,
            (Stage::Proof, Some(_)) => {
                let has_lasted = self.lease.take().ok_or(ExportError::Incomplete)?.end().await;
                return if matches!(has_lasted, Ok(true)) { Ok(None) } else { Err(ExportError::Incomplete) };
            }
            (Stage::Proof, None) => return Ok(None),
        };
        Ok(Some(records))
    }

    /// Sent at the start for a file that is cut off, and at the end for locks that were forgotten meanwhile.
    async fn highest_token(
        &mut self,
        next: impl FnOnce(Token) -> Stage,
        deadline: Moment,
    ) -> Result<Vec<BackupRecord>, RegisterError> {
        let token = self.backups.locks.registers().highest_token(deadline).await?;
        self.stage = next(token);
        Ok(vec![BackupRecord::HighestToken(token)])
    }

    async fn registers(&mut self, deadline: Moment) -> Result<Vec<BackupRecord>, RegisterError> {
        if self.unread.is_empty() {
            match self.scan.next(|key| self.selection.contains(key), deadline).await? {
                Some(keys) => self.unread = keys,
                None => return self.highest_token(|_| Stage::Proof, deadline).await,
            }
            return Ok(Vec::new());
        }
        let keys = self.unread.split_off(self.unread.len().saturating_sub(self.step));
        let records =
            future::try_join_all(keys.iter().map(|key| self.backups.read(key, &self.plans, deadline)))
                .await?;
        let records: Vec<_> = records.into_iter().flatten().collect();
        let bytes: usize = records.iter().map(BackupRecord::bytes).sum();
        self.step = (READ_BYTES * keys.len() / bytes.max(1)).clamp(1, AT_ONCE.min(2 * self.step));
        Ok(records)
    }
}

impl BackupRecord {
    /// The record after it has waited for a slow client.
    fn after(mut self, waited: Duration) -> Self {
        let timers = match &mut self {
            Self::Key(_, backup) => vec![&mut backup.entry.remaining],
            Self::Item(_, ItemBackup { view, .. }) => vec![&mut view.remaining, &mut view.expires_in],
            Self::HighestToken(_) | Self::Lock(..) | Self::Queue(..) | Self::Schedule(..) => Vec::new(),
        };
        timers.into_iter().flatten().for_each(|remaining| *remaining = remaining.saturating_sub(waited));
        self
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Key(_, backup) => backup.entry.data.len(),
            Self::Item(_, backup) => backup.view.content.payload.len(),
            Self::Schedule(_, schedule) => schedule.spec.item.content.payload.len(),
            Self::HighestToken(_) | Self::Lock(..) | Self::Queue(..) => 0,
        }
    }
}
