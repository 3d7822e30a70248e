//! The subcommands of `majorityd queue` for whole queues: `get`, `ls`, `configure`, `pause`,
//! `resume`, `purge` and `delete`.

use clap::{Args, ValueEnum as _};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, print_line, printable};

use super::core::{End, ask, sweep};
use super::items::State;
use super::settings::Settings;
use super::show::{block, queue_table, queue_text, settings_rows};
use crate::cli::pages::all_pages;
use crate::client::{Daemons, QueueStub};
use crate::proto::v1;

#[derive(Debug, Args)]
pub(super) struct OneQueue {
    /// The queue
    queue: String,
}

#[derive(Debug, Args)]
pub(super) struct List {
    /// Only queues that start with this prefix
    #[arg(default_value = "")]
    prefix: String,
}

#[derive(Debug, Args)]
pub(super) struct Configure {
    /// The queue
    queue: String,
    /// The settings to change, at least one.
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Args)]
pub(super) struct Purge {
    /// The queue
    queue: String,
    /// Delete only items in this state; repeatable, or separated by commas; `ready` includes
    /// `blocked` [default: all states]
    #[arg(long = "state", value_enum, value_delimiter = ',')]
    states: Vec<State>,
    /// Also drop the ids and results of all done items, which frees their memory within a minute; a
    /// repeated put with such an id then runs again
    #[arg(long)]
    forget_ids: bool,
    /// Confirm that the items are to be deleted
    #[arg(long, required = true)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct Delete {
    /// The queue
    queue: String,
    /// Also drop the ids and results of all done items, which frees their memory within a minute; a
    /// repeated put with such an id then runs again
    #[arg(long)]
    forget_ids: bool,
    /// Confirm that the queue is to be deleted
    #[arg(long, required = true)]
    yes: bool,
}

impl OneQueue {
    pub(super) async fn stats(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::GetQueueRequest { queue: self.queue };
        let call = |mut client: QueueStub, message| async move { client.get_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        output.print(answer, |answer| queue_text(&answer.queue.unwrap_or_default()));
        Ok(End::Done)
    }

    pub(super) async fn pause(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::PauseQueueRequest { queue: self.queue.clone() };
        let call = |mut client: QueueStub, message| async move { client.pause_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        output.print(answer, |_| format!("paused {:?}: its items stay in the queue", printable(&self.queue)));
        Ok(End::Done)
    }

    pub(super) async fn resume(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::ResumeQueueRequest { queue: self.queue.clone() };
        let call = |mut client: QueueStub, message| async move { client.resume_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        output.print(answer, |_| format!("resumed {:?}", printable(&self.queue)));
        Ok(End::Done)
    }
}

impl List {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let call = |mut client: QueueStub, message| async move { client.list_queues(message).await };
        let queues = all_pages(async |page_token| {
            // The daemon counts the items of each queue, so the largest page could outlast the call's time limit.
            let message = v1::ListQueuesRequest { prefix: self.prefix.clone(), page_size: 0, page_token };
            ask(daemons, message, call).await.map(|page| (page.queues, page.next_page_token))
        });
        let list = v1::ListQueuesResponse { queues: queues.await?, ..Default::default() };
        output.print(list, |list| queue_table(&list.queues));
        Ok(End::Done)
    }
}

impl Configure {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = self.settings.request(self.queue);
        let call = |mut client: QueueStub, message| async move { client.configure_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        output.print(answer, |answer| block(&settings_rows(&answer.settings.unwrap_or_default())));
        Ok(End::Done)
    }
}

impl Purge {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let states = if self.states.is_empty() { State::value_variants() } else { &self.states };
        let states = states.iter().map(|state| state.proto()).collect();
        let message = v1::PurgeRequest { queue: self.queue.clone(), states, forget_ids: self.forget_ids };
        let call = |mut client: QueueStub, message| async move { client.purge(message).await };
        let answer = sweep(daemons, &self.queue, message, call).await?;
        output.print(answer, |answer| format!("{} deleted", answer.purged));
        print_forgotten(answer.forgotten, output);
        Ok(End::Done)
    }
}

impl Delete {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::DeleteQueueRequest { queue: self.queue.clone(), forget_ids: self.forget_ids };
        let call = |mut client: QueueStub, message| async move { client.delete_queue(message).await };
        let answer = sweep(daemons, &self.queue, message, call).await?;
        output.print(answer, |answer| {
            format!("deleted the queue {:?} with {} items", printable(&self.queue), answer.items)
        });
        print_forgotten(answer.forgotten, output);
        Ok(End::Done)
    }
}

fn print_forgotten(forgotten: Option<u64>, output: Output) {
    if let (Some(count), Output::Text) = (forgotten, output) {
        print_line(&format!("{count} done items forgotten"));
    }
}
