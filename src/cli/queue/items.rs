//! The subcommands of `majorityd queue` for single items: `items`, `dead`, `item` and `reschedule`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, ValueEnum};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, print_bytes, print_json, print_line, print_message};
use serde_json::json;
use tonic::Status;

use super::changes::{corrected, end_of, print_results};
use super::core::{End, ask, change_items};
use super::search::{ItemFilter, ItemSearch};
use super::show::{item_text, items_table, reasons_table, removal_text, state_name};
use crate::client::{Daemons, QueueStub, to_proto};
use crate::proto::v1;
use crate::types::limits;

/// How many items `queue items` shows to a person. A program can't notice the note that some are left out.
const TERMINAL_ITEMS: usize = 1_000;

/// The states in which items can be listed and purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum State {
    Ready,
    Delayed,
    Blocked,
    Leased,
    Dead,
}

#[derive(Debug, Args)]
pub(super) struct Items {
    /// The queue
    queue: String,
    /// List the items in this state
    #[arg(long, value_enum, default_value = "ready")]
    state: State,
    /// Maximum number of items [default: 1000 on a terminal, otherwise all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Also print the payloads
    #[arg(long)]
    payloads: bool,
    #[command(flatten)]
    filter: ItemFilter,
}

#[derive(Debug, Args)]
pub(super) struct Dead {
    /// The queue
    queue: String,
    /// Maximum number of items [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Also print the payloads
    #[arg(long)]
    payloads: bool,
    /// Count the items for each reason, instead of listing them
    #[arg(long, conflicts_with_all = ["limit", "payloads"])]
    by_reason: bool,
    #[command(flatten)]
    filter: ItemFilter,
}

#[derive(Debug, Args)]
pub(super) struct OneItem {
    /// The queue
    queue: String,
    /// Id of the item
    id: String,
    /// Write only the payload, as exact bytes
    #[arg(long, conflicts_with_all = ["output", "json"])]
    raw: bool,
    /// Write only the result, as exact bytes; fails if the item has none
    #[arg(long, conflicts_with_all = ["output", "json", "raw"])]
    result: bool,
    /// Wait up to this long until the item is done or dead; exit code 75 if it is not, and 1 if it
    /// was cancelled or purged, or has expired
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
}

#[derive(Debug, Args)]
pub(super) struct Reschedule {
    /// The queue
    queue: String,
    /// Ids of the items
    #[arg(required = true)]
    ids: Vec<String>,
    /// Time from now on until the items can be delivered
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration)]
    delay: Duration,
}

impl State {
    pub(super) fn proto(self) -> i32 {
        match self {
            Self::Ready => v1::ItemState::Ready.into(),
            Self::Delayed => v1::ItemState::Delayed.into(),
            Self::Blocked => v1::ItemState::Blocked.into(),
            Self::Leased => v1::ItemState::Leased.into(),
            Self::Dead => v1::ItemState::Dead.into(),
        }
    }
}

impl Items {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let payloads = self.payloads;
        let limit =
            self.limit.unwrap_or(if io::stdout().is_terminal() { TERMINAL_ITEMS } else { usize::MAX });
        let mut search = ItemSearch::new(&self.queue, self.state.proto(), &self.filter);
        search.request.with_payloads = payloads;
        let items = search.up_to(daemons, limit).await?;
        if search.has_more {
            eprintln!("majorityd: there may be more than {} items; --limit shows more", items.len());
        }
        output.print(
            v1::ListItemsResponse { items, next_page_token: search.request.page_token, is_front_whole: None },
            |list| items_table(&list.items, payloads),
        );
        Ok(End::Done)
    }
}

impl Dead {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let Self { queue, limit, payloads, by_reason, filter } = self;
        if !by_reason {
            let limit = limit.or(Some(usize::MAX));
            return Items { queue, state: State::Dead, limit, payloads, filter }.run(daemons, output).await;
        }
        let mut search = ItemSearch::new(&queue, State::Dead.proto(), &filter);
        let mut counts = BTreeMap::<String, u64>::new();
        while search.has_more {
            for item in search.next(daemons, usize::MAX).await? {
                *counts.entry(item.reason).or_default() += 1;
            }
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| Reverse(*count));
        match output {
            Output::Text => print_line(&reasons_table(&counts)),
            Output::Json => {
                let rows = counts.iter().map(|(reason, count)| json!({ "reason": reason, "count": count }));
                print_json(&json!({ "reasons": Vec::from_iter(rows) }));
            }
        }
        Ok(End::Done)
    }
}

impl OneItem {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let answer = match self.wait {
            None => {
                let call = |mut client: QueueStub, message| async move { client.get_item(message).await };
                ask(daemons, v1::GetItemRequest { queue: self.queue, id: self.id }, call).await?
            }
            Some(wait) => {
                v1::GetItemResponse { item: Some(daemons.wait_for_item(&self.queue, &self.id, wait).await?) }
            }
        };
        let item = answer.item.as_ref();
        let item = item.ok_or_else(|| Status::internal("the daemon's answer contains no item"))?;
        match output {
            _ if self.raw => print_bytes(&item.payload),
            _ if self.result => print_bytes(item.result()),
            Output::Json => print_message(&answer),
            Output::Text => print_line(&item_text(item)),
        }
        let id = &item.id;
        let state = state_name(item.state());
        if !self.result && self.wait.is_none() {
            return Ok(End::Done);
        }
        let is_over = matches!(item.state(), v1::ItemState::Done | v1::ItemState::Dead);
        Ok(match removal_text(item.ending) {
            Some(removal) => End::Refused(format!("the item {id:?} {removal}")),
            None if !is_over => End::Nothing(format!("the item {id:?} is still {state}")),
            None if self.wait.is_some() && item.effects_pending() => {
                End::Nothing(format!("the item {id:?} is done, but some of its effects are still to come"))
            }
            None if self.result && item.result.is_none() => {
                End::Refused(format!("the item {id:?} is {state} and has no result"))
            }
            None => End::Done,
        })
    }
}

impl Reschedule {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let mut results = Vec::new();
        for ids in self.ids.chunks(limits::BATCH_ITEMS_MAX) {
            let message = v1::RescheduleRequest {
                queue: self.queue.clone(),
                ids: ids.to_vec(),
                delay: Some(to_proto(self.delay)),
            };
            let call = |mut client: QueueStub, message| async move { client.reschedule(message).await };
            let (answer, doubt) = change_items(daemons, message, call).await?;
            results.extend(answer.results.into_iter().map(|result| corrected(result, doubt)));
        }
        match output {
            Output::Json => print_message(&v1::RescheduleResponse { results: results.clone() }),
            Output::Text => print_results("rescheduled", &results),
        }
        Ok(end_of(&results))
    }
}
