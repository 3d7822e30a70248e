//! The subcommands of `majorityd queue` for whole queues: `get`, `ls`, `configure`, `pause`,
//! `resume`, `purge` and `delete`.

use clap::Args;
use serde_json::json;

use super::core::{End, SWEEP_TIMEOUT, ask, ask_for};
use super::items::State;
use super::settings::Settings;
use super::show::{block, queue_table, queue_text, settings_rows};
use crate::cli::failure::Failed;
use crate::cli::output::{Output, print_answer, print_line, print_message, printable};
use crate::client::{Daemons, QueueStub};
use crate::proto::v1;
use crate::types::limits;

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
    /// Confirm that the items are to be deleted
    #[arg(long, required = true)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct Delete {
    /// The queue
    queue: String,
    /// Confirm that the queue is to be deleted
    #[arg(long, required = true)]
    yes: bool,
}

impl OneQueue {
    pub(super) async fn stats(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::GetQueueRequest { queue: self.queue };
        let call = |mut client: QueueStub, message| async move { client.get_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        match output {
            Output::Json => print_message(&answer),
            Output::Text => print_line(&queue_text(&answer.queue.unwrap_or_default())),
        }
        Ok(End::Done)
    }

    pub(super) async fn pause(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::PauseQueueRequest { queue: self.queue.clone() };
        let call = |mut client: QueueStub, message| async move { client.pause_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        match output {
            Output::Json => print_message(&answer),
            Output::Text => {
                print_line(&format!("paused {:?}: its items stay in the queue", printable(&self.queue)))
            }
        }
        Ok(End::Done)
    }

    pub(super) async fn resume(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::ResumeQueueRequest { queue: self.queue.clone() };
        let call = |mut client: QueueStub, message| async move { client.resume_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        match output {
            Output::Json => print_message(&answer),
            Output::Text => print_line(&format!("resumed {:?}", printable(&self.queue))),
        }
        Ok(End::Done)
    }
}

fn page_size() -> i32 {
    i32::try_from(limits::PAGE_SIZE_MAX).unwrap_or(i32::MAX)
}

impl List {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let mut queues = Vec::new();
        let mut page_token = String::new();
        // Stop if a page returns the token that it was asked with: the loop would never end.
        loop {
            let message = v1::ListQueuesRequest {
                prefix: self.prefix.clone(),
                page_size: page_size(),
                page_token: page_token.clone(),
            };
            let call = |mut client: QueueStub, message| async move { client.list_queues(message).await };
            let page = ask(daemons, message, call).await?;
            queues.extend(page.queues);
            if page.next_page_token.is_empty() || page.next_page_token == page_token {
                break;
            }
            page_token = page.next_page_token;
        }
        match output {
            Output::Json => print_message(&v1::ListQueuesResponse { queues, next_page_token: String::new() }),
            Output::Text => print_line(&queue_table(&queues)),
        }
        Ok(End::Done)
    }
}

impl Configure {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = self.settings.request(self.queue);
        let call = |mut client: QueueStub, message| async move { client.configure_queue(message).await };
        let answer = ask(daemons, message, call).await?;
        match output {
            Output::Json => print_message(&answer),
            Output::Text => print_line(&block(&settings_rows(&answer.settings.unwrap_or_default()))),
        }
        Ok(End::Done)
    }
}

impl Purge {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        // `ready` includes `blocked`, which earlier daemons would refuse.
        let all = [State::Ready, State::Delayed, State::Leased, State::Dead];
        let states = if self.states.is_empty() { &all[..] } else { &self.states };
        let states = states.iter().map(|state| state.proto()).collect();
        let message = v1::PurgeRequest { queue: self.queue, states };
        let call = |mut client: QueueStub, message| async move { client.purge(message).await };
        let answer = ask_for(daemons, SWEEP_TIMEOUT, message, call).await?;
        match output {
            Output::Json => print_message(&answer),
            Output::Text => print_line(&format!("{} deleted", answer.purged)),
        }
        Ok(End::Done)
    }
}

impl Delete {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::DeleteQueueRequest { queue: self.queue.clone() };
        let call = |mut client: QueueStub, message| async move { client.delete_queue(message).await };
        let answer = ask_for(daemons, SWEEP_TIMEOUT, message, call).await?;
        match output {
            Output::Json => print_answer(&answer, json!({ "queue": self.queue })),
            Output::Text => {
                let items = answer.items;
                print_line(&format!("deleted the queue {:?} with {items} items", printable(&self.queue)));
            }
        }
        Ok(End::Done)
    }
}
