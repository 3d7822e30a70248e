//! `majorityd queue cancel`. With a filter, it follows items that consumers move from one state to another
//! (`docs/internals/design/queues.md#commands-with-a-filter`).

use std::collections::{BTreeMap, HashSet};

use clap::Args;
use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, print_message};
use tonic::{Code, Status};

use super::changes::{
    Trial, corrected, count_text, end_of, find_item, is_changed, print_dry_run, print_partial, print_results,
};
use super::core::{End, ask, change_items};
use super::items::State;
use super::search::{ItemFilter, ItemSearch};
use super::show::removal_text;
use crate::client::{Daemons, Doubt, QueueStub};
use crate::proto::v1;
use crate::proto::v1::item_result::Result as Outcome;
use crate::types::limits;

/// How often the command searches for further matches.
const PASSES_MAX: u32 = 10;
const REPEAT_ADVICE: &str =
    "the group may have gaps near its end; repeat this command before a worker gets there";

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
    /// Free the ids, so that a put with one of them makes a new item
    #[arg(long)]
    forget_ids: bool,
    #[command(flatten)]
    trial: Trial,
}

impl Cancel {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let mut run = CancelRun::new(&self, daemons);
        let ended = if self.filter.is_set() { run.cancel_matches().await } else { run.cancel_ids().await };
        let CancelRun { mut results, running, would_cancel, is_proven, has_gap, .. } = run;
        let cancelled = results.iter().filter(|result| is_changed(result)).count();
        ended.inspect_err(|_| print_partial("cancelled", cancelled as u64))?;
        if self.trial.dry_run {
            running.keys().for_each(|id| eprintln!("majorityd: the item {id:?} is leased"));
            return Ok(print_dry_run("cancelled", would_cancel, output));
        }
        let may_leave_matches = !is_proven || !running.is_empty();
        results.extend(running.into_values());
        match output {
            Output::Json => print_message(&v1::CancelResponse { results: results.clone() }),
            Output::Text => print_results("cancelled", &results),
        }
        match results.len() - cancelled {
            0 if cancelled == 0 && is_proven => eprintln!("majorityd: no item matches"),
            0 => eprintln!("majorityd: {} cancelled", count_text(cancelled)),
            others => eprintln!("majorityd: {} cancelled, and {others} not", count_text(cancelled)),
        }
        if may_leave_matches {
            eprintln!(
                "majorityd: workers have items that match, or may have. Run `majorityd queue pause {:?}`, wait for \
                 their jobs, and repeat this command",
                self.queue
            );
        }
        Ok(if may_leave_matches || has_gap { End::Code(EXIT_FAILURE) } else { end_of(&results) })
    }

    /// Whether only the item with its group's turn can match. Once that is cancelled, the next one would match.
    fn is_for_group_head(&self) -> bool {
        self.filter.has_group() && matches!(self.state, Some(State::Ready | State::Delayed | State::Leased))
    }

    fn would_cancel(&self, state: v1::ItemState) -> bool {
        (state != v1::ItemState::Done || self.forget_ids)
            && (state != v1::ItemState::Leased || self.even_if_leased)
    }
}

/// One run of the command.
struct CancelRun<'a> {
    flags: &'a Cancel,
    daemons: &'a mut Daemons,
    results: Vec<v1::ItemResult>,
    /// Takes the place of `results` in a dry run.
    would_cancel: Vec<v1::Item>,
    /// The ids in those two lists.
    handled: HashSet<String>,
    /// Matches that a consumer had at the last try.
    running: BTreeMap<String, v1::ItemResult>,
    /// An item of the group may be left, so those before it must stay, too.
    is_stopped: bool,
    /// An item of the group has run without its predecessor.
    has_gap: bool,
    /// No match can have escaped by changing its state.
    is_proven: bool,
}

/// The items that workers move, as of one moment.
struct Front {
    /// Each id with its latest fencing token.
    tokens: Vec<(String, u64)>,
    is_whole: bool,
}

impl<'a> CancelRun<'a> {
    fn new(flags: &'a Cancel, daemons: &'a mut Daemons) -> Self {
        Self {
            flags,
            daemons,
            results: Vec::new(),
            would_cancel: Vec::new(),
            handled: HashSet::new(),
            running: BTreeMap::new(),
            is_stopped: false,
            has_gap: false,
            is_proven: true,
        }
    }

    /// How many more items the run may cancel.
    fn left(&self) -> usize {
        if self.is_stopped { 0 } else { self.flags.trial.left_after(self.handled.len()) }
    }

    async fn cancel_ids(&mut self) -> Result<(), Status> {
        let Cancel { queue, ids, trial, .. } = self.flags;
        if trial.dry_run {
            self.would_cancel =
                trial.read(self.daemons, queue, ids, |state| self.flags.would_cancel(state)).await?;
            return Ok(());
        }
        let mut rest = &ids[..];
        let mut cancelled = 0;
        while !rest.is_empty() && trial.left_after(cancelled) > 0 {
            let (results, _) = self.call(trial.take_batch(&mut rest, cancelled)).await?;
            // An error may hide a change.
            cancelled += results.iter().filter(|result| is_changed(result) || may_be_left(result)).count();
            self.results.extend(results);
        }
        Ok(())
    }

    async fn cancel_matches(&mut self) -> Result<(), Status> {
        let mut last_front = None;
        for _ in 0..PASSES_MAX {
            let before = self.handled.len();
            let is_complete = match self.flags.state {
                Some(state) => {
                    self.cancel_in(state).await?;
                    // These lists are sorted by puts, so they skip no item that stays.
                    self.flags.is_for_group_head()
                        || matches!(state, State::Ready | State::Dead)
                        || self.flags.trial.dry_run
                        || self.handled.len() == before
                }
                None => self.pass(&mut last_front).await?,
            };
            if self.left() == 0 {
                self.running.clear();
                return Ok(());
            } else if is_complete {
                return Ok(());
            }
        }
        Err(Status::aborted("more and more items match; stop their producer, and repeat this command"))
    }

    /// Goes through all states. Returns whether further passes would find nothing more.
    async fn pass(&mut self, last_front: &mut Option<Front>) -> Result<bool, Status> {
        let before = self.handled.len();
        // Blocked items come first. Otherwise each would become ready when the one before it is gone.
        self.cancel_in(State::Blocked).await?;
        let reads_all = last_front.as_ref().is_none_or(|front| !front.is_whole);
        if reads_all {
            for state in [State::Leased, State::Delayed, State::Ready] {
                self.cancel_in(state).await?;
            }
        }
        let front = self.cancel_in_front().await?;
        // Items may have left the front before it was listed.
        self.cancel_in(State::Delayed).await?;
        self.cancel_in(State::Dead).await?;
        if self.flags.trial.dry_run {
            return Ok(true);
        }
        // Their jobs may have failed since.
        let running = self.running.keys().map(|id| v1::Item { id: id.clone(), ..Default::default() });
        self.cancel(running.collect()).await?;
        let is_quiet = last_front.is_some() && self.handled.len() == before;
        let is_complete = is_quiet && (front.is_whole || reads_all);
        if is_complete && !front.is_whole {
            let stands_still = last_front.as_ref().is_some_and(|last| last.tokens == front.tokens);
            self.is_proven = stands_still || self.is_paused().await?;
        }
        *last_front = Some(front);
        Ok(is_complete)
    }

    async fn cancel_in_front(&mut self) -> Result<Front, Status> {
        let queue = self.flags.queue.clone();
        let message = v1::ListItemsRequest {
            queue,
            state: State::Leased.proto(),
            whole_front: true,
            ..Default::default()
        };
        let call = |mut client: QueueStub, message| async move { client.list_items(message).await };
        let mut list = ask(self.daemons, message, call).await?;
        let tokens = list.items.iter().map(|item| (item.id.clone(), item.fencing_token)).collect();
        let front = Front { tokens, is_whole: list.is_front_whole() };
        list.items.retain(|item| self.flags.filter.matches(item));
        self.cancel(list.items).await?;
        Ok(front)
    }

    async fn is_paused(&mut self) -> Result<bool, Status> {
        let message = v1::GetQueueRequest { queue: self.flags.queue.clone() };
        let call = |mut client: QueueStub, message| async move { client.get_queue(message).await };
        let queue = ask(self.daemons, message, call).await?.queue;
        Ok(queue.and_then(|queue| queue.settings).is_some_and(|settings| settings.paused))
    }

    /// Cancels the matches in one state.
    async fn cancel_in(&mut self, state: State) -> Result<(), Status> {
        let mut search = ItemSearch::new(&self.flags.queue, state.proto(), &self.flags.filter);
        if state == State::Blocked && self.flags.filter.has_group() && self.left() > 0 {
            let items = search.up_to(self.daemons, usize::MAX).await?;
            return self.cancel_from_back(items).await;
        }
        if self.flags.is_for_group_head() {
            let items = search.up_to(self.daemons, usize::MAX).await?;
            return self.cancel(items).await;
        }
        while search.has_more && self.left() > 0 {
            let items = match state {
                // A list by time continues exactly only after an item that stays.
                State::Delayed | State::Leased => search.up_to(self.daemons, self.left()).await?,
                State::Ready | State::Blocked | State::Dead => search.next(self.daemons, usize::MAX).await?,
            };
            self.cancel(items).await?;
        }
        Ok(())
    }

    /// Cancels the blocked items of a group so that its consumer never gets one whose predecessor was cancelled.
    async fn cancel_from_back(&mut self, mut items: Vec<v1::Item>) -> Result<(), Status> {
        let mut front = 0;
        while !items.is_empty() && self.left() > 0 {
            if items.len() > front + limits::GROUP_REMOVAL_MARGIN && !self.flags.trial.dry_run {
                front += self.count_unblocked(&items[front..]).await?;
            }
            let count = match items.len().saturating_sub(front) {
                0 => items.len(),
                blocked => limits::removable_at_once(blocked),
            };
            let last: Vec<_> =
                items.drain(items.len() - count.min(limits::BATCH_ITEMS_MAX)..).rev().collect();
            let ids: Vec<_> = last.iter().map(|item| item.id.clone()).collect();
            let before = self.results.len();
            self.cancel(last).await.inspect_err(|_| eprintln!("majorityd: {REPEAT_ADVICE}"))?;
            self.check_for_gaps(&ids, before).await?;
        }
        Ok(())
    }

    /// Tells the user if one of these items may run without an earlier one. The last of the group comes first, and
    /// their results begin at `before`.
    async fn check_for_gaps(&mut self, ids: &[String], before: usize) -> Result<(), Status> {
        if self.results[before..].iter().any(may_be_left) {
            eprintln!("majorityd: {REPEAT_ADVICE}");
            self.is_stopped = true;
        }
        let earliest_cancelled = ids.iter().rposition(|id| self.handled.contains(id)).unwrap_or(0);
        if let Some(id) = ids[..earliest_cancelled].iter().rfind(|id| !self.handled.contains(*id))
            && self.has_had_turn(id).await?
        {
            self.has_gap = true;
            eprintln!(
                "majorityd: the item {id:?} may have run, although an earlier one of its group was cancelled"
            );
        }
        Ok(())
    }

    /// An item that another command has removed says nothing about the group's consumer.
    async fn has_had_turn(&mut self, id: &str) -> Result<bool, Status> {
        let item = find_item(self.daemons, &self.flags.queue, id).await?;
        Ok(item
            .is_none_or(|item| item.state() != v1::ItemState::Blocked && removal_text(item.ending).is_none()))
    }

    /// How many of the first of these items have had their turn since they were listed.
    async fn count_unblocked(&mut self, items: &[v1::Item]) -> Result<usize, Status> {
        let mut unknown = 0..items.len();
        while !unknown.is_empty() {
            let middle = unknown.start.midpoint(unknown.end);
            if self.has_had_turn(&items[middle].id).await? {
                unknown.start = middle + 1;
            } else {
                unknown.end = middle;
            }
        }
        Ok(unknown.start)
    }

    /// Cancels these matches, as far as the limit allows.
    async fn cancel(&mut self, items: Vec<v1::Item>) -> Result<(), Status> {
        let mut items = items.into_iter();
        loop {
            let new = items.by_ref().filter(|item| !self.handled.contains(&item.id));
            let some: Vec<_> = new.take(self.left().min(limits::BATCH_ITEMS_MAX)).collect();
            if some.is_empty() {
                return Ok(());
            } else if self.flags.trial.dry_run {
                some.into_iter().for_each(|item| self.note_match(item));
            } else {
                let (results, doubt) = self.call(some.into_iter().map(|item| item.id).collect()).await?;
                results.into_iter().for_each(|result| self.note_result(result, doubt));
            }
        }
    }

    fn note_match(&mut self, item: v1::Item) {
        if !self.flags.would_cancel(item.state()) {
            self.running.insert(item.id, v1::ItemResult::default());
        } else if self.handled.insert(item.id.clone()) {
            self.running.remove(&item.id);
            self.would_cancel.push(item);
        }
    }

    fn note_result(&mut self, result: v1::ItemResult, doubt: Doubt) {
        self.running.remove(&result.id);
        let (is_running, has_ended) = match &result.result {
            Some(Outcome::Found(found)) if !found.changed => {
                (found.state() == v1::ItemState::Leased, found.state() == v1::ItemState::Done)
            }
            Some(Outcome::Error(error)) => (false, error.code == Code::NotFound as i32),
            Some(Outcome::Found(_)) | None => (false, false),
        };
        // An item that has ended by itself is no longer a match. After a repeated call, the first may have ended it.
        let is_no_match = has_ended && !doubt.exists();
        if is_running {
            self.running.insert(result.id.clone(), result);
        } else if !is_no_match && self.handled.insert(result.id.clone()) {
            self.results.push(result);
        }
    }

    async fn call(&mut self, ids: Vec<String>) -> Result<(Vec<v1::ItemResult>, Doubt), Status> {
        let Cancel { ref queue, even_if_leased, forget_ids, .. } = *self.flags;
        let message = v1::CancelRequest { queue: queue.clone(), ids, even_if_leased, forget_ids };
        let call = |mut client: QueueStub, message| async move { client.cancel(message).await };
        let (answer, doubt) = change_items(self.daemons, message, call).await?;
        Ok((answer.results.into_iter().map(|result| corrected(result, doubt)).collect(), doubt))
    }
}

fn may_be_left(result: &v1::ItemResult) -> bool {
    matches!(&result.result, Some(Outcome::Error(error)) if error.code != Code::NotFound as i32)
}
