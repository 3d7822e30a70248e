//! The subcommands of `majorityd queue` for single items: `items`, `item`, `redrive`, `reschedule`
//! and `cancel`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, print_bytes, print_line, print_message, printable};
use tonic::Status;

use super::core::{End, ask, change_items, sweep};
use super::search::{ItemFilter, ItemSearch};
use super::show::{item_result_text, item_text, items_table, removal_text, state_name};
use crate::client::{Daemons, Doubt, QueueStub, to_proto};
use crate::proto::v1;
use crate::types::limits;

/// How often `cancel` searches one state.
const CANCEL_PASSES_MAX: u32 = 10;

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
    /// Maximum number of items
    #[arg(long, value_name = "COUNT", default_value_t = 1000)]
    limit: usize,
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
pub(super) struct Redrive {
    /// The queue
    queue: String,
    /// Ids of the items
    #[arg(required_unless_present_any = ["all", "filter"], conflicts_with_all = ["all", "filter"])]
    ids: Vec<String>,
    /// Redrive all dead items
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    filter: ItemFilter,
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

#[derive(Debug, Args)]
pub(super) struct Cancel {
    /// The queue
    queue: String,
    /// Ids of the items
    #[arg(required_unless_present = "filter", conflicts_with_all = ["filter", "state"])]
    ids: Vec<String>,
    #[command(flatten)]
    filter: ItemFilter,
    /// With a filter: only items in this state [default: all states]
    #[arg(long, value_enum)]
    state: Option<State>,
    /// Also remove items that a consumer is working on
    #[arg(long)]
    even_if_leased: bool,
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
        let Self { limit, payloads, .. } = self;
        let mut items = Vec::new();
        let mut search = ItemSearch::new(&self.queue, self.state.proto(), &self.filter);
        search.request.with_payloads = payloads;
        while search.has_more && items.len() < limit {
            items.extend(search.next(daemons, limit - items.len()).await?);
        }
        if search.has_more {
            eprintln!("majorityd: there may be more than {} items; --limit shows more", items.len());
        }
        output.print(v1::ListItemsResponse { items, next_page_token: search.request.page_token }, |list| {
            items_table(&list.items, payloads)
        });
        Ok(End::Done)
    }
}

impl From<Dead> for Items {
    fn from(Dead { queue, limit, payloads, filter }: Dead) -> Self {
        Self { queue, state: State::Dead, limit: limit.unwrap_or(usize::MAX), payloads, filter }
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
        let (id, state) = (&item.id, state_name(item.state()));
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

impl Redrive {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let mut redriven = 0;
        let mut redrive = async |daemons: &mut Daemons, ids| {
            let message = v1::RedriveRequest { queue: self.queue.clone(), ids };
            let call = |mut client: QueueStub, message| async move { client.redrive(message).await };
            sweep(daemons, &self.queue, message, call).await.map(|answer| redriven += answer.redriven)
        };
        let ended: Result<(), Status> = async {
            if self.filter.is_set() {
                let mut search = ItemSearch::new(&self.queue, State::Dead.proto(), &self.filter);
                while let Some(ids) = search.next_ids(daemons).await? {
                    redrive(daemons, ids).await?;
                }
            } else if self.all {
                // For the daemon, an empty list of ids means all dead items.
                redrive(daemons, Vec::new()).await?;
            }
            for ids in self.ids.chunks(limits::BATCH_ITEMS_MAX) {
                redrive(daemons, ids.to_vec()).await?;
            }
            Ok(())
        }
        .await;
        ended.inspect_err(|_| print_partial("redriven", redriven))?;
        output.print(v1::RedriveResponse { redriven }, |_| format!("{redriven} redriven"));
        Ok(End::Done)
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

impl Cancel {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let mut results = Vec::new();
        let ended = match self.filter.is_set() {
            true => self.cancel_matches(daemons, &mut results).await,
            false => self.cancel(daemons, &self.ids, &mut results).await,
        };
        ended.inspect_err(|_| {
            print_partial("cancelled", results.iter().filter(|it| is_changed(it)).count() as u64)
        })?;
        match output {
            Output::Json => print_message(&v1::CancelResponse { results: results.clone() }),
            Output::Text if results.is_empty() => eprintln!("majorityd: no item matches"),
            Output::Text => print_results("cancelled", &results),
        }
        Ok(end_of(&results))
    }

    async fn cancel_matches(
        &self,
        daemons: &mut Daemons,
        results: &mut Vec<v1::ItemResult>,
    ) -> Result<(), Status> {
        // Blocked items come first. Otherwise each would become ready when the one before it is gone.
        let all = [State::Blocked, State::Delayed, State::Ready, State::Leased, State::Dead];
        for state in all.into_iter().filter(|state| self.state.is_none_or(|only| only == *state)) {
            for pass in 1.. {
                let (mut search, before) =
                    (ItemSearch::new(&self.queue, state.proto(), &self.filter), results.len());
                while let Some(ids) = search.next_ids(daemons).await? {
                    self.cancel(daemons, &ids, results).await?;
                }
                // While a node lags, a list that is not sorted by puts can skip items.
                if matches!(state, State::Ready | State::Dead) || !results[before..].iter().any(is_changed) {
                    break;
                } else if pass == CANCEL_PASSES_MAX {
                    return Err(Status::aborted(
                        "more and more items match; stop their producer, and repeat this command",
                    ));
                }
            }
        }
        Ok(())
    }

    async fn cancel(
        &self,
        daemons: &mut Daemons,
        ids: &[String],
        results: &mut Vec<v1::ItemResult>,
    ) -> Result<(), Status> {
        for ids in ids.chunks(limits::BATCH_ITEMS_MAX) {
            let message = v1::CancelRequest {
                queue: self.queue.clone(),
                ids: ids.to_vec(),
                even_if_leased: self.even_if_leased,
            };
            let call = |mut client: QueueStub, message| async move { client.cancel(message).await };
            let (answer, doubt) = change_items(daemons, message, call).await?;
            results.extend(answer.results.into_iter().map(|result| corrected(result, doubt)));
        }
        Ok(())
    }
}

/// An error may say that nothing happened, which is true only of the last call.
fn print_partial(done: &str, count: u64) {
    if count > 0 {
        eprintln!("majorityd: {count} items were {done} before the following error");
    }
}

fn is_changed(result: &v1::ItemResult) -> bool {
    matches!(&result.result, Some(v1::item_result::Result::Found(found)) if found.changed)
}

fn corrected(mut result: v1::ItemResult, doubt: Doubt) -> v1::ItemResult {
    if let Some(v1::item_result::Result::Error(error)) = &mut result.result {
        doubt.correct_item(error);
    }
    result
}

/// Prints the result for each item. `done` says what happened to those that were changed.
fn print_results(done: &str, results: &[v1::ItemResult]) {
    for result in results {
        print_line(&format!("{}: {}", printable(&result.id), item_result_text(done, result)));
    }
}

/// The command fails if any item was not changed.
fn end_of(results: &[v1::ItemResult]) -> End {
    if results.iter().all(is_changed) { End::Done } else { End::Code(EXIT_FAILURE) }
}
