//! `majorityd completions`: generates shell completions.

use clap::{Args, Command};
use clap_complete::Shell;
use majorityd_command::exit_code::EXIT_OK;
use majorityd_command::output::print_bytes;

/// The command line of `majorityd completions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  source <(majorityd completions bash)    for this shell only

To install them for all users:
  majorityd completions bash > /usr/share/bash-completion/completions/majorityd
  majorityd completions fish > /usr/share/fish/vendor_completions.d/majorityd.fish
  majorityd completions zsh > /usr/local/share/zsh/site-functions/_majorityd")]
pub struct CompletionsArgs {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

impl CompletionsArgs {
    /// Prints the script for this command line. Returns the exit code.
    pub fn run(self, mut cli: Command) -> u8 {
        // Generate into memory: clap_complete panics if stdout is closed.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut cli, "majorityd", &mut script);
        print_bytes(&script);
        EXIT_OK
    }
}
