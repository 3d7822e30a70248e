//! `majorityd cluster ls`, `add`, `remove` and `replace`: the Redis servers of the cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_USAGE};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, print_line, print_message, printable};

use super::status;
use crate::client::{CALL_TIMEOUT, ClusterStub, Daemons, text};
use crate::proto::v1;
use crate::runtime::system;

/// Time between two questions for the status.
const POLL: Duration = Duration::from_millis(200);
/// Time between two lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long the status may show neither the plan nor its result: another daemon than the one that made the
/// plan may not have read it yet.
const PATIENCE: Duration = Duration::from_secs(5);

fn help(example: &str) -> String {
    format!(
        "\
Examples:
  majorityd cluster {example}

The daemons go on if this command is interrupted.

Exit codes:
  0   done; with --no-wait, begun
  1   refused, or canceled meanwhile
  64  invalid command line
  69  no daemon answers, or it has no quorum"
    )
}

#[derive(Debug, Subcommand)]
pub(super) enum NodesCommand {
    /// List the Redis servers
    #[command(visible_alias = "list", after_help = "Examples:\n  majorityd cluster ls")]
    Ls(ListFlags),
    /// Add an empty Redis server
    ///
    /// The server gets a copy of all data before it counts. Daemons reach it with the password and TLS
    /// settings of their configuration. Adding a server that is being removed cancels the removal.
    #[command(after_help = help("add redis://redis-4:6379"))]
    Add {
        /// Address of the server, without a password
        address: String,
        #[command(flatten)]
        password: PasswordFlag,
        #[command(flatten)]
        flags: ResizeFlags,
    },
    /// Remove a Redis server
    ///
    /// The other servers first get the data that they lack. The server may be down. Removing a server that
    /// is being added cancels the addition.
    #[command(visible_alias = "rm", after_help = help("remove redis://redis-4:6379"))]
    Remove {
        /// Address of the server, as `majorityd cluster ls` shows it
        address: String,
        #[command(flatten)]
        flags: ResizeFlags,
    },
    /// Add an empty Redis server, and then remove another one
    #[command(after_help = help("replace redis://redis-1:6379 redis://redis-4:6379"))]
    Replace {
        /// Address of the server to remove, which may be down
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        old: String,
        /// Address of the server to add, without a password
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        new: String,
        #[command(flatten)]
        password: PasswordFlag,
        #[command(flatten)]
        flags: ResizeFlags,
    },
}

#[derive(Debug, Args)]
pub(super) struct ListFlags {
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, Args)]
pub(super) struct ResizeFlags {
    /// Return when the change has begun
    #[arg(long)]
    no_wait: bool,

    #[command(flatten)]
    list: ListFlags,
}

#[derive(Debug, Default, Args)]
pub(super) struct PasswordFlag {
    /// File with the daemons' Redis password, or /dev/stdin; needed without access rules
    #[arg(long, value_name = "FILE")]
    redis_password_file: Option<PathBuf>,
}

impl PasswordFlag {
    /// The password to send to these daemons; empty without the flag.
    fn read(&self, client: &ClientFlags, daemons: &Daemons) -> Result<String, String> {
        let Some(file) = &self.redis_password_file else { return Ok(String::new()) };
        client.check_encryption(daemons, "the Redis password")?;
        let shown = text::shown_path(file);
        let content =
            text::read(file).map_err(|error| format!("can't read the password file {shown}: {error}"))?;
        let password = text::only_line(&content).map(str::to_owned);
        password.ok_or_else(|| format!("the password file {shown} must contain one line with the password"))
    }
}

impl NodesCommand {
    /// Runs the command. Returns the exit code.
    pub(super) async fn run(self) -> u8 {
        let (change, password, flags) = match self {
            Self::Ls(list) => (None, PasswordFlag::default(), ResizeFlags { no_wait: true, list }),
            Self::Add { address, password, flags } => (Some((address, String::new())), password, flags),
            Self::Remove { address, flags } => {
                (Some((String::new(), address)), PasswordFlag::default(), flags)
            }
            Self::Replace { old, new, password, flags } => (Some((new, old)), password, flags),
        };
        let mut daemons = match flags.list.client.connect() {
            Ok(client) => client.daemons(),
            Err(code) => return code,
        };
        let redis_password = match password.read(&flags.list.client, &daemons) {
            Ok(password) => password,
            Err(message) => {
                eprintln!("majorityd: {message}");
                return EXIT_USAGE;
            }
        };
        let request = change.map(|(add, remove)| v1::ResizeClusterRequest { add, remove, redis_password });
        flags.run(&mut daemons, request).await.unwrap_or_else(|failed| failed.print(&daemons))
    }
}

impl ResizeFlags {
    async fn run(
        &self,
        daemons: &mut Daemons,
        request: Option<v1::ResizeClusterRequest>,
    ) -> Result<u8, Failed> {
        // Fails before anything has changed if the caller may not read the status.
        let mut status = status::ask(daemons, 0).await?;
        if let Some(request) = request {
            let call = |mut client: ClusterStub, request| async move { client.resize_cluster(request).await };
            let started = daemons.ask(Daemons::cluster, request, CALL_TIMEOUT, call).await?;
            for daemon in &started.outdated_daemons {
                eprintln!("majorityd: update the settings of {}", printable(daemon));
            }
            let goes_on = |_: &_| {
                eprintln!("majorityd: the change has begun and goes on; `majorityd cluster ls` shows it")
            };
            if !self.no_wait && !wait(daemons, started).await.inspect_err(goes_on)? {
                eprintln!(
                    "majorityd: another command or a recovery has canceled the change; see `majorityd status`"
                );
                return Ok(EXIT_FAILURE);
            }
            status = status::ask(daemons, 0).await.inspect_err(goes_on)?;
        }
        let nodes = status.node_count;
        let is_resizing = status.nodes.iter().any(|node| node.change.is_some());
        match self.list.output {
            Output::Json => print_message(&v1::GetStatusResponse { status: Some(status) }),
            Output::Text => print_line(&status::nodes_table(&status)),
        }
        if nodes > 0 && nodes.is_multiple_of(2) && !is_resizing {
            eprintln!(
                "majorityd: {nodes} nodes tolerate no more failures than {}: add or remove one more",
                nodes - 1
            );
        }
        Ok(EXIT_OK)
    }
}

/// Waits until a resize has ended. Returns `false` if it was canceled.
async fn wait(daemons: &mut Daemons, started: v1::ResizeClusterResponse) -> Result<bool, tonic::Status> {
    let clock = system::runtime().clock;
    let mut planned_at = clock.now();
    let mut printed_at = clock.now();
    loop {
        let status = status::ask(daemons, 0).await?;
        let [added, removed] = [started.added, started.removed]
            .map(|index| status.nodes.iter().find(|node| Some(node.index) == index));
        match added.into_iter().chain(removed).find(|node| node.change.is_some()) {
            Some(node) => {
                planned_at = clock.now();
                if planned_at.since(printed_at) >= PROGRESS_INTERVAL {
                    printed_at = planned_at;
                    eprintln!("majorityd: {}", printable(&progress(node, &status)));
                }
            }
            // A daemon that has read no member list shows its configuration.
            None if status.level.is_none() => return Err(tonic::Status::unavailable(status.summary)),
            None if added.is_some() == started.added.is_some() && removed.is_none() => return Ok(true),
            None if clock.now().since(planned_at) > PATIENCE => return Ok(false),
            None => {}
        }
        clock.sleep_until(clock.now() + POLL).await;
    }
}

fn progress(node: &v1::NodeStatus, status: &v1::ClusterStatus) -> String {
    match (node.change(), &node.join) {
        (v1::NodeChange::Adding, Some(join)) if node.connection() == v1::ConnectionState::Ready => {
            format!("adding {}: {} records copied", node.address, join.merged_records)
        }
        (v1::NodeChange::Adding, _) => format!("adding {}: {}", node.address, node.problem),
        _ => format!("removing {}: comparing the records of the nodes. {}", node.address, status.summary),
    }
}
