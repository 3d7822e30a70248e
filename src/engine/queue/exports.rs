//! [`RunningExports`]: the exports for which acks keep their items
//! (`docs/internals/design/backup.md#jobs-that-move`). Each has a hidden key, whose name says all that an ack needs.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::item::Items;
use crate::consensus::register::{RegisterError, merge_names};
use crate::node::operation::{Answer, Operation};
use crate::runtime::Moment;
use crate::types::ids::Key;
use crate::types::kind::{EXPORT_PREFIX, KIND_KEY};
use crate::types::ticket::Ticket;
use crate::types::token::Token;

/// A daemon reads the list together with the settings of a queue, but at most this often.
const READ_EVERY: Duration = Duration::from_millis(250);
/// A copy of the list outlasts the copies of settings, so that an ack needs no round trip for it.
pub const EXPORTS_MAX_AGE: Duration = Duration::from_millis(2_250);
const PAGE: usize = 64;

/// An export that is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningExport {
    /// Keeps an item for this export.
    pub ticket: Ticket,
    /// It needs no item with a later order.
    pub until: Token,
    /// Of the names of its queues.
    pub prefix: String,
}

impl RunningExport {
    /// The key that exists while it runs.
    pub fn key(&self) -> Key {
        Key::hidden(format!("{EXPORT_PREFIX}{:x} {} {}", self.ticket.plan, self.until, self.prefix))
    }

    fn parse(name: &str) -> Option<Self> {
        let (id, rest) = name.strip_prefix(EXPORT_PREFIX)?.split_once(' ')?;
        let (until, prefix) = rest.split_once(' ')?;
        let ticket = Ticket::of_export(u128::from_str_radix(id, 16).ok()?);
        Some(Self { ticket, until: Token::new(until.parse().ok()?)?, prefix: prefix.to_owned() })
    }
}

type ExportList = Arc<[RunningExport]>;

pub struct RunningExports {
    items: Items,
    /// With the moment when its read began.
    copy: Mutex<Option<(ExportList, Moment)>>,
}

impl RunningExports {
    pub fn new(items: Items) -> Self {
        Self { items, copy: Mutex::default() }
    }

    /// All exports that have been running for [`EXPORTS_MAX_AGE`], and perhaps others.
    pub async fn recent(&self, deadline: Moment) -> Result<ExportList, RegisterError> {
        match self.copy_within(EXPORTS_MAX_AGE) {
            Some(exports) => Ok(exports),
            None => Box::pin(self.read(deadline)).await,
        }
    }

    /// Renews the copy. After an error, [`Self::recent`] tries again.
    pub async fn refresh(&self, deadline: Moment) {
        if self.copy_within(READ_EVERY).is_none() {
            _ = self.read(deadline).await;
        }
    }

    fn copy_within(&self, age: Duration) -> Option<ExportList> {
        let now = self.items.now();
        self.copy.lock().as_ref().filter(|(_, read)| now < *read + age).map(|(exports, _)| exports.clone())
    }

    /// Any index of a quorum counts: an export that has ended only keeps some items for longer.
    async fn read(&self, deadline: Moment) -> Result<ExportList, RegisterError> {
        let began = self.items.now();
        let mut exports = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let list = Operation::List {
                index: KIND_KEY.to_string(),
                prefix: EXPORT_PREFIX.to_owned(),
                after,
                limit: PAGE,
            };
            let pick = |answer| if let Answer::Listing(names) = answer { Some(names) } else { None };
            let lists = self.items.registers.ask(&list, pick, |_| Duration::ZERO, deadline).await?;
            let page = merge_names(lists, PAGE);
            exports.extend(page.names.iter().filter_map(|name| RunningExport::parse(name)));
            next = page.next;
        }
        let exports = ExportList::from(exports);
        *self.copy.lock() = Some((exports.clone(), began));
        Ok(exports)
    }
}
