//! `majorityd locks`: the earlier form of `majorityd lock ls`, `get` and `release`.

use clap::Args;
use majorityd_command::connect::ClientFlags;
use majorityd_command::output::Output;

use super::manage::{Form, ManageCommand};

/// The command line of `majorityd locks`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  majorityd locks list --prefix billing/")]
pub struct LocksArgs {
    #[command(subcommand)]
    command: ManageCommand,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t, global = true)]
    output: Output,
}

impl LocksArgs {
    /// Runs the subcommand. Returns the exit code.
    pub async fn run(self) -> u8 {
        self.command.run(&self.client, self.output, Form::Earlier).await
    }
}
