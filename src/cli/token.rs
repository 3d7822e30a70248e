//! `majorityd token`: creates a bearer token and the configuration line with which a daemon accepts
//! it.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use majorityd_command::connect::read_token;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK};
use majorityd_command::output::print_line;

use crate::runtime::system;
use crate::security::access::bearer;

/// The command line of `majorityd token`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd token                                create a token and print it
  majorityd token --write /etc/billing.token     create a token in a file

Exit codes:
  0   success
  1   can't read or write the file
  64  invalid command line")]
pub struct TokenArgs {
    /// Write the token to a new file (mode 0600) instead of printing it
    #[arg(long, value_name = "FILE", conflicts_with = "hash")]
    pub write: Option<PathBuf>,

    /// Print the `token_sha256` line for the existing token in FILE
    #[arg(long, value_name = "FILE")]
    pub hash: Option<PathBuf>,
}

impl TokenArgs {
    /// Creates or reads the token and prints its line. Returns the exit code.
    pub async fn run(self) -> u8 {
        let token = match &self.hash {
            Some(file) => match read_token(file) {
                Ok(token) => token,
                Err(error) => return failed(&error),
            },
            None => random_token(),
        };
        match &self.write {
            Some(file) => {
                if let Err(error) = write(file, &token) {
                    return failed(&format!("can't write {}: {error}", file.display()));
                }
            }
            None if self.hash.is_none() => print_line(&token),
            None => {}
        }
        print_line(&format!("token_sha256 = [\"{}\"]", bearer::hash_text(&bearer::hash(&token))));
        EXIT_OK
    }
}

fn random_token() -> String {
    let entropy = system::runtime().entropy;
    bearer::of([0; 4].map(|_: u64| entropy.next_u64()))
}

fn failed(what: &str) -> u8 {
    eprintln!("majorityd: {what}");
    EXIT_FAILURE
}

/// Fails if the file exists: it may hold a token that is in use.
fn write(file: &Path, token: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
    writeln!(file, "{token}")
}
