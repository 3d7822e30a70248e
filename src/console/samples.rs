//! [`QueueSamples`]: reads the sizes of queues for metrics and charts, only on request.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::history::History;
use crate::queue::{QueueError, QueueView, Queues};
use crate::runtime::{Clock, Moment};
use crate::types::limits;

/// Readers that come this soon after another one get the same numbers.
const FRESH: Duration = Duration::from_secs(5);
/// How long a scrape or page waits for the nodes. Prometheus gives up after ten seconds.
const PATIENCE: Duration = Duration::from_secs(3);

/// The sizes of the queues that the metrics and the overview show.
pub struct QueueSamples {
    queues: Queues,
    clock: Arc<dyn Clock>,
    pub(super) history: Arc<History>,
    pub(super) metrics: Selection,
    pub(super) overview: Selection,
}

/// Some of the queues.
#[derive(Default)]
pub(super) struct Selection {
    pub most: usize,
    /// Whether to prefer the largest queues and those with dead items to the first names.
    is_by_size: bool,
    pub latest: Mutex<Sizes>,
    /// When they were read. Locked meanwhile, so that simultaneous readers read them once.
    read: tokio::sync::Mutex<Option<Moment>>,
}

/// Queues at one moment.
#[derive(Clone, Debug, Default)]
pub struct Sizes {
    /// The queues; `None` if they could not be read.
    pub queues: Option<Arc<Vec<QueueView>>>,
    /// Whether there are more queues.
    pub has_more: bool,
    /// The number of queues that were compared, if there was no time for the others.
    pub cut_after: Option<usize>,
}

impl QueueSamples {
    /// Metrics contain up to `most` queues.
    pub fn new(queues: Queues, clock: Arc<dyn Clock>, most: usize, is_by_size: bool) -> Self {
        let metrics = Selection { most, is_by_size, ..Selection::default() };
        let overview = Selection { most: limits::PAGE_SIZE_MAX, is_by_size: true, ..Selection::default() };
        Self { queues, clock, history: Arc::default(), metrics, overview }
    }

    /// Reads the queues, unless that happened a moment ago. Without a quorum there are no numbers, rather than old ones.
    pub(super) async fn refresh(&self, selection: &Selection) -> Sizes {
        let mut read = selection.read.lock().await;
        let now = self.clock.now();
        if selection.most > 0 && read.is_none_or(|read| now.since(read) >= FRESH) {
            let sizes = self.read(selection, now).await;
            let sizes =
                sizes.inspect_err(|error| tracing::debug!(%error, "could not read the sizes of queues"));
            (*selection.latest.lock(), *read) = (sizes.unwrap_or_default(), Some(now));
        }
        selection.latest.lock().clone()
    }

    async fn read(&self, selection: &Selection, now: Moment) -> Result<Sizes, QueueError> {
        let (queues, has_more, cut_after) = if selection.is_by_size {
            let found = self.queues.largest(selection.most, now + PATIENCE).await?;
            let cut_after = (!found.is_complete).then_some(found.compared);
            (found.queues, found.has_more, cut_after)
        } else {
            let page = self.queues.list("", selection.most, "", now + PATIENCE).await?;
            (page.queues, page.next.is_some(), None)
        };
        queues.iter().for_each(|view| self.history.note_queue(view, now));
        Ok(Sizes { queues: Some(Arc::new(queues)), has_more, cut_after })
    }
}
