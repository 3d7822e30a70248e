//! `majorityd cluster`: maintains the cluster.

use clap::{Args, Subcommand};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, json_of, print_json, print_line};
use tonic::{Request, Response, Status};

use super::adopt::AdoptArgs;
use super::migrate::MigrateArgs;
use super::nodes::NodesCommand;
use super::recover::RecoverArgs;
use crate::client::{CALL_TIMEOUT, ClusterStub, Daemons};
use crate::proto::v1;
use crate::types::duration::duration_as_text;

/// The command line of `majorityd cluster`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd cluster ls
  majorityd cluster add redis://redis-4:6379
  majorityd cluster bootstrap
  majorityd cluster recover
  majorityd cluster adopt --config /etc/majorityd.toml
  majorityd cluster migrate --check --config /etc/majorityd.toml
  majorityd cluster upgrade

docs/guides/deploying.md describes `bootstrap`, docs/guides/operations.md `recover` and
`lower-ttl-max`, docs/guides/backup.md `adopt`, docs/guides/upgrading.md `upgrade`,
docs/reference/old-data.md `migrate`, and docs/guides/resizing.md the other commands.")]
pub struct ClusterArgs {
    /// The command to run.
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    #[command(flatten)]
    Nodes(NodesCommand),
    /// Start a new cluster, and let it grant locks at once
    ///
    /// Run this once after you have started a new cluster. Its servers are empty, and a daemon can't tell
    /// whether they had data before. In case clients still have leases from then, it grants no locks for
    /// as long as a lease can last (5 minutes by default). This command tells it that the servers are new
    /// and no client has a lease. A daemon that founds no cluster by itself (cluster.founding), or has
    /// belonged to one before, founds it now.
    ///
    /// It works at any daemon, and at any time. In a cluster that grants locks already it does nothing.
    /// After a recovery the wait is necessary, and the command refuses to end it.
    Bootstrap(BootstrapArgs),
    /// Recover after too many servers have restarted or lost data
    ///
    /// By default the daemons recover the cluster when all servers answer, and nothing is lost. This command
    /// does it now, with the majority that answers, and also if writes may be lost. It first shows what each
    /// server has and what may be lost, and changes nothing without --yes.
    ///
    /// After a recovery, no locks are granted until all leases from before have expired. --end-wait ends
    /// that wait. Use it only after you have stopped every client that holds a lock or an item.
    Recover(RecoverArgs),
    /// Shorten recoveries after you have lowered locks.ttl_max
    ///
    /// The cluster records the highest locks.ttl_max that any daemon has had, and a recovery may stop locks
    /// for that long. This command sets it to the value of the daemon that it calls. First lower the setting
    /// of all daemons, also of those that run only now and then.
    LowerTtlMax(LowerArgs),
    /// Make restored or moved servers a cluster of their own
    ///
    /// The servers in nodes.addresses keep their data, and get a new identity with these addresses. Use
    /// this after you have restored the files of a cluster on other servers, or when most servers were
    /// lost and their replacements have other addresses. Some may be empty. The command talks to the
    /// servers directly; daemons with these addresses may be running, and go on by themselves.
    ///
    /// The new cluster knows nothing of the old one. If that still runs, you have a split brain:
    /// both grant the same locks.
    Adopt(AdoptArgs),
    /// Migrate data of an earlier version to the current format
    ///
    /// Stop all daemons first. Locks, keys, queues and items stay as they are, and leases go on. The
    /// command checks all data before it changes anything. If it is interrupted, run it again. It
    /// needs a majority of the servers; run it again for one that was missing.
    ///
    /// Back up the servers first: earlier versions can't read the new format.
    Migrate(MigrateArgs),
    /// Finalize a rolling upgrade
    ///
    /// Succeeds if the cluster has the highest level that the daemon supports. Daemons of version 2.0
    /// raise a lower level by themselves, as soon as no daemon runs that is too old for it. A daemon
    /// of version 1.2 raises it when you run this command.
    Upgrade(UpgradeArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd cluster bootstrap

Exit codes:
  0   locks are granted
  1   the cluster is not new: it has lost data and waits, or it runs on other servers
  64  invalid command line
  69  no daemon answers, or it has no quorum")]
struct BootstrapArgs {
    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd cluster upgrade

Exit codes:
  0   the cluster has the highest level that the daemon supports
  1   some daemons are too old; they are named
  64  invalid command line
  69  no daemon answers, or it has no quorum")]
struct UpgradeArgs {
    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd cluster lower-ttl-max --yes

Exit codes:
  0   the cluster's value is not above the daemon's
  1   --yes is missing, longer leases may still run, or another daemon has raised it again at once
  64  invalid command line
  69  no daemon answers, or it has no quorum")]
struct LowerArgs {
    /// Confirm that no daemon has a higher locks.ttl_max
    #[arg(long)]
    yes: bool,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

impl ClusterArgs {
    /// Runs the command. Returns the exit code.
    pub async fn run(self) -> u8 {
        match self.command {
            ClusterCommand::Nodes(command) => command.run().await,
            ClusterCommand::Bootstrap(command) => command.run().await,
            ClusterCommand::Recover(command) => command.run().await,
            ClusterCommand::LowerTtlMax(command) => command.run().await,
            ClusterCommand::Adopt(command) => command.run().await,
            ClusterCommand::Migrate(command) => command.run().await,
            ClusterCommand::Upgrade(command) => command.run().await,
        }
    }
}

impl BootstrapArgs {
    async fn run(self) -> u8 {
        let call = |mut client: ClusterStub, request| async move { client.bootstrap_cluster(request).await };
        let answer = match ask(&self.client, v1::BootstrapClusterRequest {}, call).await {
            Ok(answer) => answer,
            Err(code) => return code,
        };
        match self.output {
            Output::Json => print_json(&json_of(&answer)),
            Output::Text if answer.ended_wait => print_line("The cluster grants locks now."),
            Output::Text => print_line("The cluster grants locks already."),
        }
        EXIT_OK
    }
}

impl UpgradeArgs {
    async fn run(self) -> u8 {
        let call = |mut client: ClusterStub, request| async move { client.upgrade_cluster(request).await };
        let answer = match ask(&self.client, v1::UpgradeClusterRequest {}, call).await {
            Ok(answer) => answer,
            Err(code) => return code,
        };
        let level = answer.level;
        let before = answer.previous_level;
        match self.output {
            Output::Json => print_json(&json_of(&answer)),
            Output::Text if level == before => {
                print_line(&format!("The cluster already has level {level}."));
            }
            Output::Text => {
                print_line(&format!("The cluster now has level {level}. Before, it had {before}."));
            }
        }
        EXIT_OK
    }
}

impl LowerArgs {
    async fn run(self) -> u8 {
        if !self.yes {
            eprintln!(
                "majorityd: nothing was changed. If a daemon returns with a higher locks.ttl_max and most servers then \
                 lose data, a lock can get two holders. Lower the setting of all daemons, and then add --yes"
            );
            return EXIT_FAILURE;
        }
        let call = |mut client: ClusterStub, request| async move { client.lower_ttl_max(request).await };
        let answer = match ask(&self.client, v1::LowerTtlMaxRequest {}, call).await {
            Ok(answer) => answer,
            Err(code) => return code,
        };
        let [now, before] = [answer.ttl_max, answer.previous_ttl_max]
            .map(|length| duration_as_text(length.unwrap_or_default().try_into().unwrap_or_default()));
        match self.output {
            Output::Json => print_json(&json_of(&answer)),
            Output::Text if now == before => print_line(&format!("The cluster's ttl_max is {now} already.")),
            Output::Text => {
                print_line(&format!("The cluster's ttl_max is now {now}. Before, it was {before}."))
            }
        }
        EXIT_OK
    }
}

/// Calls a daemon. An error is printed, and becomes the exit code.
async fn ask<M: Clone, A, F>(
    client: &ClientFlags,
    message: M,
    call: impl Fn(ClusterStub, Request<M>) -> F,
) -> Result<A, u8>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let mut daemons = client.connect()?.daemons();
    let answer = daemons.ask(Daemons::cluster, message, CALL_TIMEOUT, call).await;
    answer.map_err(|status| Failed::Call(status).print(&daemons))
}
