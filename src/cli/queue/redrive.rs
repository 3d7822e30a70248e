//! `majorityd queue redrive`.

use std::collections::HashSet;

use clap::Args;
use majorityd_command::failure::Failed;
use majorityd_command::output::Output;
use tonic::Status;

use super::changes::{Trial, print_dry_run, print_partial};
use super::core::{End, ask, sweep};
use super::search::{ItemFilter, ItemSearch};
use crate::client::{Daemons, QueueStub};
use crate::proto::v1;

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
    #[command(flatten)]
    trial: Trial,
}

impl Redrive {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        if self.trial.dry_run {
            return Ok(print_dry_run("redriven", self.find(daemons).await?, output));
        }
        let mut redriven = 0;
        let ended = self.redrive_all(daemons, &mut redriven).await;
        ended.inspect_err(|_| print_partial("redriven", redriven))?;
        output.print(v1::RedriveResponse { redriven }, |_| format!("{redriven} redriven"));
        Ok(End::Done)
    }

    async fn find(&self, daemons: &mut Daemons) -> Result<Vec<v1::Item>, Status> {
        if !self.ids.is_empty() {
            // Like a redrive, this fails if there is no such queue.
            let call = |mut client: QueueStub, message| async move { client.get_queue(message).await };
            ask(daemons, v1::GetQueueRequest { queue: self.queue.clone() }, call).await?;
            return self
                .trial
                .read(daemons, &self.queue, &self.ids, |state| state == v1::ItemState::Dead)
                .await;
        }
        self.search().up_to(daemons, self.trial.left_after(0)).await
    }

    fn search(&self) -> ItemSearch<'_> {
        ItemSearch::new(&self.queue, v1::ItemState::Dead.into(), &self.filter)
    }

    async fn redrive_all(&self, daemons: &mut Daemons, redriven: &mut u64) -> Result<(), Status> {
        if !self.ids.is_empty() {
            let mut rest = &self.ids[..];
            while !rest.is_empty() && self.trial.left_after(*redriven as usize) > 0 {
                *redriven +=
                    self.redrive(daemons, self.trial.take_batch(&mut rest, *redriven as usize)).await?;
            }
        } else if self.filter.is_set() || self.trial.is_set() {
            self.redrive_matches(daemons, redriven).await?;
        } else {
            // For the daemon, an empty list of ids means all dead items.
            *redriven += self.redrive(daemons, Vec::new()).await?;
        }
        Ok(())
    }

    async fn redrive_matches(&self, daemons: &mut Daemons, redriven: &mut u64) -> Result<(), Status> {
        let mut search = self.search();
        // An item of a group that dies again may come up on a later page.
        let mut seen = HashSet::new();
        while search.has_more && self.trial.left_after(seen.len()) > 0 {
            let items = search.next(daemons, self.trial.left_after(seen.len())).await?;
            let ids: Vec<_> =
                items.into_iter().map(|item| item.id).filter(|id| seen.insert(id.clone())).collect();
            if !ids.is_empty() {
                *redriven += self.redrive(daemons, ids).await?;
            }
        }
        Ok(())
    }

    async fn redrive(&self, daemons: &mut Daemons, ids: Vec<String>) -> Result<u64, Status> {
        let message = v1::RedriveRequest { queue: self.queue.clone(), ids };
        let call = |mut client: QueueStub, message| async move { client.redrive(message).await };
        Ok(sweep(daemons, &self.queue, message, call).await?.redriven)
    }
}
