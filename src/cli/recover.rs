//! `majorityd cluster recover`: shows the plan of a recovery, carries it out, and ends the wait after it.

use std::time::Duration;

use clap::Args;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, json_of, print_json, print_line, printable, table};
use tonic::Status;

use crate::client::{CALL_TIMEOUT, ClusterStub, Daemons};
use crate::proto::v1;
use crate::runtime::system;

/// Time between two looks at a recovery that is under way.
const POLL_EVERY: Duration = Duration::from_millis(300);

const END_WAIT_WARNING: &str = "With --end-wait, locks and items are granted at once, although leases from before may \
                                still be valid. Stop all holders and workers first. ";

const OTHER_RECOVERY: &str = "the wait goes on, because the cluster had recovered already, and may not have followed \
                              that plan. Read what may be lost. To end the wait all the same, leave out --plan";

/// The command line of `majorityd cluster recover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd cluster recover
  majorityd cluster recover --yes --plan 3f9c0a17d2e4b865
  majorityd cluster recover --end-wait --yes

Exit codes:
  0   the cluster needs no recovery, or no longer; with --end-wait, no recovery delays locks
      (the wait of a new cluster ends by `majorityd cluster bootstrap`)
  1   --yes is missing, the servers don't allow a recovery, or they have changed meanwhile
  64  invalid command line
  69  no daemon answers, or it can't read the member list")]
pub struct RecoverArgs {
    /// Carry it out. Without this, the command only shows what it would do
    #[arg(long)]
    yes: bool,

    /// Carry out only the plan with this id, which the command shows without --yes [default: the present plan]
    #[arg(long, value_name = "ID", requires = "yes")]
    plan: Option<String>,

    /// Also grant locks and items at once. Stop all holders and workers first, or there will be two
    #[arg(long)]
    end_wait: bool,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format. JSON shows only the state at the end
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

impl RecoverArgs {
    /// Runs the command. Returns the exit code.
    pub async fn run(self) -> u8 {
        let mut daemons = match self.client.connect() {
            Ok(connection) => connection.daemons(),
            Err(code) => return code,
        };
        let mut state = match get_recovery(&mut daemons).await {
            Ok(state) => state,
            Err(status) => return Failed::Call(status).print(&daemons),
        };
        let result = self.recover(&mut daemons, &mut state).await;
        if let Output::Json = self.output {
            print_json(&json_of(&state));
        }
        match result {
            Ok(None) => EXIT_OK,
            Ok(Some(problem)) => {
                eprintln!("majorityd: {}", printable(&problem));
                EXIT_FAILURE
            }
            Err(status) => Failed::Call(status).print(&daemons),
        }
    }

    /// Returns why the work is not done, if it is not. `state` is kept up to date.
    async fn recover(
        &self,
        daemons: &mut Daemons,
        state: &mut v1::GetRecoveryResponse,
    ) -> Result<Option<String>, Status> {
        self.show(state);
        let mut has_begun = false;
        if let Some(plan) = state.plan.clone() {
            if let Some(obstacle) = plan.obstacle {
                return Ok(Some(format!("the cluster can't be recovered: {obstacle}")));
            }
            if !self.yes {
                let warning = if self.end_wait { END_WAIT_WARNING } else { "" };
                let advice = format!("To recover the cluster like this, add --yes --plan {}", plan.id);
                return Ok(Some(format!("nothing was changed. {warning}{advice}")));
            }
            (has_begun, *state) = carry_out(daemons, self.plan.clone().unwrap_or(plan.id)).await?;
            self.show(state);
            if state.plan.is_some() {
                let problem =
                    "the recovery has not finished; the daemon's log says why. Run the command again";
                return Ok(Some(problem.to_owned()));
            }
        }
        match state.wait.clone().filter(|_| self.end_wait) {
            None => Ok(None),
            Some(_) if !self.yes => {
                Ok(Some(format!("nothing was changed. {END_WAIT_WARNING}Then add --yes")))
            }
            Some(_) if self.plan.is_some() && !has_begun => Ok(Some(OTHER_RECOVERY.to_owned())),
            Some(wait) => {
                let call =
                    |mut client: ClusterStub, request| async move { client.end_recovery_wait(request).await };
                let request = v1::EndRecoveryWaitRequest { wait_id: wait.id };
                daemons.ask(Daemons::cluster, request, CALL_TIMEOUT, call).await?;
                state.wait = None;
                self.say("The wait has ended: the cluster grants locks now.");
                Ok(None)
            }
        }
    }

    fn show(&self, state: &v1::GetRecoveryResponse) {
        match (&state.plan, &state.wait) {
            (Some(plan), _) => self.say(&plan_text(plan)),
            (None, Some(wait)) => self.say(&format!(
                "The cluster has recovered: {}.\nIt grants no locks for another {}, because leases from before may \
                 still be valid.",
                printable(&wait.loss),
                seconds(wait.time_left)
            )),
            (None, None) => self.say("The cluster needs no recovery."),
        }
    }

    fn say(&self, text: &str) {
        if let Output::Text = self.output {
            print_line(text);
        }
    }
}

async fn get_recovery(daemons: &mut Daemons) -> Result<v1::GetRecoveryResponse, Status> {
    let call = |mut client: ClusterStub, request| async move { client.get_recovery(request).await };
    daemons.ask(Daemons::cluster, v1::GetRecoveryRequest {}, CALL_TIMEOUT, call).await
}

/// Begins the recovery, and waits while it is under way. Also returns whether the cluster still needed it.
async fn carry_out(
    daemons: &mut Daemons,
    plan_id: String,
) -> Result<(bool, v1::GetRecoveryResponse), Status> {
    let call = |mut client: ClusterStub, request| async move { client.recover_cluster(request).await };
    let answer =
        daemons.ask(Daemons::cluster, v1::RecoverClusterRequest { plan_id }, CALL_TIMEOUT, call).await?;
    loop {
        system::runtime().sleep(POLL_EVERY).await;
        let state = get_recovery(daemons).await?;
        if !state.plan.as_ref().is_some_and(|plan| plan.under_way) {
            return Ok((answer.begun, state));
        }
    }
}

fn plan_text(plan: &v1::RecoveryPlan) -> String {
    let row = |node: &v1::RecoveryNode| {
        let kept = if node.kept { "yes" } else { "no" };
        vec![node.index.to_string(), printable(&node.address), kept.to_owned(), printable(&node.data)]
    };
    let nodes =
        table(&["NODE", "ADDRESS", "KEPT", "SERVER"], &plan.nodes.iter().map(row).collect::<Vec<_>>());
    if plan.obstacle.is_some() {
        return nodes;
    }
    format!(
        "{nodes}\n\nWhat may be lost: {}.\nA server whose data is not kept is emptied, and gets a copy from the \
         others. No locks would be granted for {}.",
        printable(&plan.loss),
        seconds(plan.wait)
    )
}

fn seconds(length: Option<prost_types::Duration>) -> String {
    format!("{} s", length.map_or(0, |length| length.seconds.saturating_add((length.nanos > 0).into())))
}
