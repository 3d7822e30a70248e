//! Finds out whether a worker that drains its queue can get more items.

use std::collections::BTreeSet;
use std::time::Duration;

use tonic::{Code, Status};

use crate::call::{CALL_TIMEOUT, before, request};
use crate::daemons::QueueStub;
use crate::proto::v1;
use crate::runtime::Runtime;

/// The largest page of items.
const PAGE_SIZE: i32 = 500;
/// Daemons postpone a suspect for up to its TTL. That is at most this by default.
const POSTPONED_MAX: Duration = Duration::from_secs(300);

/// The questions of one check.
pub(super) struct DrainCheck {
    pub runtime: Runtime,
    pub queues: QueueStub,
    pub queue: String,
}

impl DrainCheck {
    /// Whether an item is ready, a postponed suspect, or blocked in a group that waits for no delay. A
    /// pause and limits only hold items back, so they make no difference.
    pub(super) async fn can_more_come(mut self) -> Result<bool, Status> {
        match self.has_items().await {
            // A queue that does not exist has no items.
            Err(status) if status.code() == Code::NotFound => Ok(false),
            answer => answer,
        }
    }

    async fn has_items(&mut self) -> Result<bool, Status> {
        let call =
            self.queues.get_queue(request(v1::GetQueueRequest { queue: self.queue.clone() }, CALL_TIMEOUT));
        let answer = before(&self.runtime, self.runtime.clock.now() + CALL_TIMEOUT, call).await?;
        let queue =
            answer.into_inner().queue.ok_or_else(|| Status::internal("the daemon's answer has no queue"))?;
        if queue.ready > 0 || queue.delayed == 0 {
            return Ok(queue.ready + queue.blocked() > 0);
        }
        let mut delayed = BTreeSet::new();
        let mut has_suspect = false;
        let mut count = 0;
        self.any(v1::ItemState::Delayed, |item| {
            let is_near = crate::call::from_proto(item.remaining) <= POSTPONED_MAX;
            (has_suspect, count) = (is_near && item.expired_leases() >= 2, count + 1);
            delayed.extend(item.group);
            // Those that are due first come first.
            has_suspect || (queue.blocked() == 0 && (!is_near || count >= PAGE_SIZE))
        })
        .await?;
        // An item may have become ready after it was counted.
        if has_suspect || count == 0 {
            return Ok(has_suspect || self.any(v1::ItemState::Ready, |_| true).await? || queue.blocked() > 0);
        }
        Ok(queue.blocked() > 0
            && self.any(v1::ItemState::Blocked, |item| !delayed.contains(item.group())).await?)
    }

    /// Whether an item in this state matches.
    async fn any(
        &mut self,
        state: v1::ItemState,
        mut matches: impl FnMut(v1::Item) -> bool,
    ) -> Result<bool, Status> {
        let queue = self.queue.clone();
        let state = state.into();
        let mut message = v1::ListItemsRequest { queue, state, page_size: PAGE_SIZE, ..Default::default() };
        loop {
            let call = self.queues.list_items(request(message.clone(), CALL_TIMEOUT));
            let page =
                before(&self.runtime, self.runtime.clock.now() + CALL_TIMEOUT, call).await?.into_inner();
            if page.items.into_iter().any(&mut matches) {
                return Ok(true);
            }
            if page.next_page_token.is_empty() {
                return Ok(false);
            }
            message.page_token = page.next_page_token;
        }
    }
}
