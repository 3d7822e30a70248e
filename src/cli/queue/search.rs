//! [`ItemSearch`]: lists the items of a queue that match `--reason` and `--group`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use tonic::Status;

use super::core::ask;
use super::show::state_name;
use crate::cli::pages::has_next_page;
use crate::client::{Daemons, QueueStub};
use crate::proto::v1;
use crate::types::limits;

/// A search reports its progress after each this many items.
const PROGRESS_ITEMS: usize = 5_000;

// An empty text is refused: it would match everything, and usually comes from a variable that is not set.
#[derive(Debug, Args)]
#[group(id = "filter")]
pub(super) struct ItemFilter {
    /// Only items whose reason contains this text, in this case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    /// Only items of this group
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
}

impl ItemFilter {
    pub fn is_set(&self) -> bool {
        self.reason.is_some() || self.group.is_some()
    }

    pub fn has_group(&self) -> bool {
        self.group.is_some()
    }

    pub fn matches(&self, item: &v1::Item) -> bool {
        self.reason.as_ref().is_none_or(|text| item.reason.contains(text))
            && (self.group.is_none() || self.group == item.group)
    }
}

pub(super) struct ItemSearch<'a> {
    filter: &'a ItemFilter,
    /// The request for the next page.
    pub request: v1::ListItemsRequest,
    pub has_more: bool,
    seen: usize,
    found: usize,
}

impl<'a> ItemSearch<'a> {
    pub fn new(queue: &str, state: i32, filter: &'a ItemFilter) -> Self {
        let request = v1::ListItemsRequest { queue: queue.to_owned(), state, ..Default::default() };
        Self { filter, request, has_more: true, seen: 0, found: 0 }
    }

    /// The matches of the next page: perhaps none, and at most `most`, which must not be zero.
    pub async fn next(&mut self, daemons: &mut Daemons, most: usize) -> Result<Vec<v1::Item>, Status> {
        let mut size = limits::ITEMS_PAGE_SIZE_MAX.min(if self.filter.is_set() { usize::MAX } else { most });
        let mut page = loop {
            self.request.page_size = size as i32;
            let call = |mut client: QueueStub, message| async move { client.list_items(message).await };
            let page = ask(daemons, self.request.clone(), call).await?;
            // The page's token must not lead past a match.
            match (0..size).zip(&page.items).filter(|(_, item)| self.filter.matches(item)).nth(most) {
                Some((surplus, _)) => size = surplus,
                None => break page,
            }
        };
        self.has_more = has_next_page(&self.request.page_token, &page.next_page_token)?;
        self.request.page_token = page.next_page_token;
        let reports = self.seen / PROGRESS_ITEMS;
        self.seen += page.items.len();
        page.items.retain(|item| self.filter.matches(item));
        self.found += page.items.len();
        if self.seen / PROGRESS_ITEMS > reports && self.filter.is_set() {
            let state = state_name(self.request.state());
            eprintln!("majorityd: {} of {} {state} items match so far", self.found, self.seen);
        }
        Ok(page.items)
    }

    /// The next `most` matches, or all that are left.
    pub async fn up_to(&mut self, daemons: &mut Daemons, most: usize) -> Result<Vec<v1::Item>, Status> {
        let mut items = Vec::new();
        while self.has_more && items.len() < most {
            items.extend(self.next(daemons, most - items.len()).await?);
        }
        Ok(items)
    }
}
