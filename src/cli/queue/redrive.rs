//! `majorityd queue redrive`.

use std::collections::HashSet;

use clap::Args;
use majorityd_command::failure::Failed;
use majorityd_command::output::Output;
use tonic::Status;

use super::changes::{Trial, count_text, find_item, print_dry_run, print_partial};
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
        let end = if self.ids.is_empty() {
            self.redrive_all(daemons, &mut redriven).await.map(|()| End::Done)
        } else {
            self.redrive_ids(daemons, &mut redriven).await
        };
        let end = end.inspect_err(|_| print_partial("redriven", redriven))?;
        output.print(v1::RedriveResponse { redriven }, |_| format!("{redriven} redriven"));
        Ok(end)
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

    async fn redrive_ids(&self, daemons: &mut Daemons, redriven: &mut u64) -> Result<End, Status> {
        let mut seen = HashSet::new();
        let ids: Vec<_> = self.ids.iter().filter(|id| seen.insert(*id)).cloned().collect();
        let mut rest = &ids[..];
        while !rest.is_empty() && self.trial.left_after(*redriven as usize) > 0 {
            *redriven += self.redrive(daemons, self.trial.take_batch(&mut rest, *redriven as usize)).await?;
        }
        let asked = &ids[..ids.len() - rest.len()];
        let missed = asked.len().saturating_sub(*redriven as usize);
        if missed == 0 {
            return Ok(End::Done);
        }
        // The answer is only a count. An item that is not dead looks like one that was just redriven.
        for id in asked {
            match find_item(daemons, &self.queue, id).await {
                Ok(Some(_)) => {}
                Ok(None) => eprintln!("majorityd: there is no item {id:?}"),
                Err(_) => break,
            }
        }
        Ok(End::Refused(format!(
            "{missed} of {} did not exist, or had not died. To list the dead items: majorityd queue dead {:?}",
            count_text(asked.len()),
            self.queue
        )))
    }

    async fn redrive_all(&self, daemons: &mut Daemons, redriven: &mut u64) -> Result<(), Status> {
        if self.filter.is_set() || self.trial.is_set() {
            return self.redrive_matches(daemons, redriven).await;
        }
        let message = v1::RedriveRequest { queue: self.queue.clone(), ids: Vec::new(), all: true };
        *redriven += self.send(daemons, message).await?;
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
        self.send(daemons, v1::RedriveRequest { queue: self.queue.clone(), ids, all: false }).await
    }

    async fn send(&self, daemons: &mut Daemons, message: v1::RedriveRequest) -> Result<u64, Status> {
        let call = |mut client: QueueStub, message| async move { client.redrive(message).await };
        Ok(sweep(daemons, &self.queue, message, call).await?.redriven)
    }
}
