//! [`OptionsCache`]: the settings of queues, as this daemon last read them.
//!
//! The settings of each queue are in a register of their own, so they are the same for all daemons.
//! Every daemon reads them again when its copy is older than [`MAX_AGE`], so a change that has waited for that long
//! holds everywhere (`docs/internals/design/queues.md#changes-of-settings`).

use std::collections::HashMap;
use std::time::Duration;

use futures::future;
use parking_lot::Mutex;

use super::change::{QueueAnswer, QueueChange, QueueKind};
use super::value::{QueueOptions, QueueOptionsPatch};
use crate::consensus::register::{Names, RegisterError, Registers, StampKind};
use crate::queue::exports::RunningExports;
use crate::runtime::Moment;
use crate::types::ids::QueueName;
use crate::types::token::Token;

/// After this time all daemons use changed settings.
pub const MAX_AGE: Duration = Duration::from_secs(2);
/// The most queues whose settings are cached.
const QUEUES_MAX: usize = 10_000;

/// A cache in front of the registers with the settings.
pub(crate) struct OptionsCache {
    registers: Registers<QueueKind>,
    /// Read in the same round trip as the settings.
    pub exports: RunningExports,
    /// The settings, and when their read began. A queue that does not exist has no entry, so the settings of a
    /// new one hold at once. The order does not matter.
    cached: Mutex<HashMap<QueueName, (QueueOptions, Moment)>>,
}

impl OptionsCache {
    pub fn new(registers: Registers<QueueKind>, exports: RunningExports) -> Self {
        Self { registers, exports, cached: Mutex::default() }
    }

    /// The settings, at most [`MAX_AGE`] old; `None` if the queue does not exist.
    pub async fn recent(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<Option<QueueOptions>, RegisterError> {
        match self.copy(queue) {
            Some(options) => Ok(Some(options)),
            None => Box::pin(self.refresh(queue, deadline)).await,
        }
    }

    /// Like [`Self::or_default`], but it reads a pause again: the queue may just have been resumed.
    pub async fn for_delivery(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<QueueOptions, RegisterError> {
        match self.copy(queue) {
            Some(options) if !options.is_paused => Ok(options),
            Some(_) | None => Ok(Box::pin(self.refresh(queue, deadline)).await?.unwrap_or_default()),
        }
    }

    fn copy(&self, queue: &QueueName) -> Option<QueueOptions> {
        let now = self.now();
        self.cached
            .lock()
            .get(queue)
            .filter(|(_, read)| now < *read + MAX_AGE)
            .map(|(options, _)| options.clone())
    }

    /// Reads the settings, and notes that the queue is in use if it can expire.
    async fn refresh(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<Option<QueueOptions>, RegisterError> {
        let (options, ()) = future::join(self.current(queue, deadline), self.exports.refresh(deadline)).await;
        let options = options?;
        if options.as_ref().is_some_and(QueueOptions::can_expire) {
            match self.change(queue, QueueChange::Touch, deadline).await {
                Ok(touched) => return Ok(touched.options),
                // The next call tries again.
                Err(error) => tracing::debug!(%queue, %error, "could not note the use of a queue"),
            }
        }
        Ok(options)
    }

    /// Deletes the queue if it has expired. Returns when to check again; `None` for never.
    pub async fn expire(
        &self,
        queue: &QueueName,
        is_empty: impl Future<Output = Result<bool, RegisterError>>,
        deadline: Moment,
    ) -> Result<Option<Duration>, RegisterError> {
        let read = self.registers.read(queue.as_str(), deadline).await?;
        let Some((used, options)) = read.value.used.zip(read.value.options) else { return Ok(None) };
        // A daemon notes no use while it has the settings in its cache.
        let length = options.idle_expiry + MAX_AGE;
        if !read.ages.has_expired(StampKind::Ttl, used, length) {
            return Ok(Some(read.ages.remaining(StampKind::Ttl, used, length).max(MAX_AGE)));
        }
        if is_empty.await? {
            let answer =
                self.registers.change(queue.as_str(), QueueChange::Expire(used), deadline).await?.answer;
            if answer.before.is_some() && answer.options.is_none() {
                tracing::info!(%queue, "an unused queue has expired");
                return Ok(None);
            }
        }
        Ok(Some(length))
    }

    /// Like [`Self::recent`], but the defaults if the queue does not exist.
    pub async fn or_default(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<QueueOptions, RegisterError> {
        Ok(self.recent(queue, deadline).await?.unwrap_or_default())
    }

    /// The settings, read from a quorum. This does not count as a use of the queue.
    pub async fn current(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<Option<QueueOptions>, RegisterError> {
        let now = self.now();
        let observed = self.registers.read(queue.as_str(), deadline).await?;
        let options = observed.value.options;
        if !options.as_ref().is_some_and(QueueOptions::can_expire) {
            self.store(queue, options.clone(), now);
        }
        Ok(options)
    }

    /// The settings of a queue, which is created if it does not exist.
    pub async fn of_created(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<QueueOptions, RegisterError> {
        match self.recent(queue, deadline).await? {
            Some(options) => Ok(options),
            None => Ok(self.configure(queue, QueueOptionsPatch::default(), deadline).await?.0),
        }
    }

    /// Creates the queue for items that are stored or committed already, if it does not exist.
    pub async fn create_for_items(&self, queue: &QueueName, deadline: Moment) -> Result<(), RegisterError> {
        if self.recent(queue, deadline).await?.is_none() {
            self.change(queue, QueueChange::Create, deadline).await?;
        }
        Ok(())
    }

    /// Returns the new settings. With a token, some daemons may still use older ones.
    pub async fn configure(
        &self,
        queue: &QueueName,
        patch: QueueOptionsPatch,
        deadline: Moment,
    ) -> Result<(QueueOptions, Option<Token>), RegisterError> {
        let QueueAnswer { options, spreading, .. } =
            self.change(queue, QueueChange::Configure(patch), deadline).await?;
        Ok((options.expect("this change creates the queue"), spreading))
    }

    /// Notes that all daemons use the change with this token. If that fails, the next call waits for them again.
    pub async fn note_spread(&self, queue: &QueueName, token: Token, deadline: Moment) {
        _ = self.change(queue, QueueChange::Spread(token), deadline).await;
    }

    /// Stores exported settings. Returns whether it did.
    pub async fn restore(
        &self,
        queue: &QueueName,
        options: QueueOptions,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<bool, RegisterError> {
        let before = self
            .registers
            .change(queue.as_str(), QueueChange::Restore { options, overwrite }, deadline)
            .await?;
        self.cached.lock().remove(queue);
        Ok(overwrite || before.answer.before.is_none())
    }

    /// Pauses or resumes a queue. Returns whether it exists.
    pub async fn pause(
        &self,
        queue: &QueueName,
        is_paused: bool,
        deadline: Moment,
    ) -> Result<bool, RegisterError> {
        Ok(self.change(queue, QueueChange::Pause(is_paused), deadline).await?.options.is_some())
    }

    /// Deletes the settings.
    pub async fn remove(&self, queue: &QueueName, deadline: Moment) -> Result<(), RegisterError> {
        self.change(queue, QueueChange::Remove, deadline).await.map(drop)
    }

    /// The names of queues, from the indexes.
    pub async fn names(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
        deadline: Moment,
    ) -> Result<Names, RegisterError> {
        self.registers.list(prefix, after, limit, deadline).await
    }

    /// Caches the settings after the change.
    async fn change(
        &self,
        queue: &QueueName,
        change: QueueChange,
        deadline: Moment,
    ) -> Result<QueueAnswer, RegisterError> {
        let now = self.now();
        let answer = self.registers.change(queue.as_str(), change, deadline).await?.answer;
        self.store(queue, answer.options.clone(), now);
        Ok(answer)
    }

    fn now(&self) -> Moment {
        self.registers.cluster().runtime.clock.now()
    }

    fn store(&self, queue: &QueueName, options: Option<QueueOptions>, read: Moment) {
        let mut cached = self.cached.lock();
        let Some(options) = options else {
            _ = cached.remove(queue);
            return;
        };
        if cached.len() >= cached.capacity().min(QUEUES_MAX) && !cached.contains_key(queue) {
            // The map grows only for queues that are in use.
            let is_full = cached.len() >= QUEUES_MAX;
            cached.retain(|_, (_, at)| !is_full && read < *at + MAX_AGE);
            let kept = cached.len();
            cached.reserve(kept);
        }
        cached.insert(queue.clone(), (options, read));
    }
}
