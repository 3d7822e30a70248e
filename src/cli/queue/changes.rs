//! What `redrive`, `reschedule` and `cancel` share: the flags for a trial, and the result for each item.

use std::num::NonZeroUsize;

use clap::Args;
use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::output::{Output, print_line, printable};
use tonic::{Code, Status};

use super::core::{End, ask};
use super::show::{item_result_text, items_table, state_name};
use crate::client::{Daemons, Doubt, QueueStub};
use crate::proto::v1;
use crate::types::limits;

#[derive(Debug, Args)]
pub(super) struct Trial {
    /// Change nothing, and list the items that would be changed
    #[arg(long)]
    pub dry_run: bool,
    /// Change at most this many items [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<NonZeroUsize>,
}

impl Trial {
    pub fn is_set(&self) -> bool {
        self.dry_run || self.limit.is_some()
    }

    /// How many items may still be changed after this many.
    pub fn left_after(&self, changed: usize) -> usize {
        self.limit.map_or(usize::MAX, |limit| limit.get().saturating_sub(changed))
    }

    /// Removes and returns the ids for the next call.
    pub fn take_batch(&self, ids: &mut &[String], changed: usize) -> Vec<String> {
        let (batch, rest) =
            ids.split_at(ids.len().min(self.left_after(changed)).min(limits::BATCH_ITEMS_MAX));
        *ids = rest;
        batch.to_vec()
    }

    /// For a dry run: reads the items with these ids that are in a state which `would_change`.
    pub async fn read(
        &self,
        daemons: &mut Daemons,
        queue: &str,
        ids: &[String],
        would_change: impl Fn(v1::ItemState) -> bool,
    ) -> Result<Vec<v1::Item>, Status> {
        let mut items: Vec<v1::Item> = Vec::new();
        for id in ids {
            if self.left_after(items.len()) == 0 {
                break;
            }
            match find_item(daemons, queue, id).await? {
                Some(item) if items.iter().any(|earlier| earlier.id == item.id) => {}
                Some(item) if would_change(item.state()) => {
                    items.push(v1::Item { payload: Default::default(), ..item });
                }
                Some(item) => eprintln!("majorityd: the item {id:?} is {}", state_name(item.state())),
                None => eprintln!("majorityd: there is no item {id:?}"),
            }
        }
        Ok(items)
    }
}

pub(super) async fn find_item(
    daemons: &mut Daemons,
    queue: &str,
    id: &str,
) -> Result<Option<v1::Item>, Status> {
    let message = v1::GetItemRequest { queue: queue.to_owned(), id: id.to_owned() };
    let call = |mut client: QueueStub, message| async move { client.get_item(message).await };
    match ask(daemons, message, call).await {
        Ok(answer) => Ok(answer.item),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status),
    }
}

/// Prints the items of a dry run, as `queue items` does.
pub(super) fn print_dry_run(done: &str, items: Vec<v1::Item>, output: Output) -> End {
    let count = count_text(items.len());
    output
        .print(v1::ListItemsResponse { items, ..Default::default() }, |list| items_table(&list.items, false));
    eprintln!("majorityd: {count} would be {done}; nothing was changed");
    End::Done
}

pub(super) fn count_text(count: usize) -> String {
    if count == 1 { "1 item".to_owned() } else { format!("{count} items") }
}

/// An error may say that nothing happened, which is true only of the last call.
pub(super) fn print_partial(done: &str, count: u64) {
    if count > 0 {
        eprintln!("majorityd: {count} items were {done} before the following error");
    }
}

pub(super) fn is_changed(result: &v1::ItemResult) -> bool {
    matches!(&result.result, Some(v1::item_result::Result::Found(found)) if found.changed)
}

pub(super) fn corrected(mut result: v1::ItemResult, doubt: Doubt) -> v1::ItemResult {
    if let Some(v1::item_result::Result::Error(error)) = &mut result.result {
        doubt.correct_item(error);
    }
    result
}

/// Prints the result for each item. `done` says what happened to those that were changed.
pub(super) fn print_results(done: &str, results: &[v1::ItemResult]) {
    for result in results {
        print_line(&format!("{}: {}", printable(&result.id), item_result_text(done, result)));
    }
}

/// The command fails if any item was not changed.
pub(super) fn end_of(results: &[v1::ItemResult]) -> End {
    if results.iter().all(is_changed) { End::Done } else { End::Code(EXIT_FAILURE) }
}
