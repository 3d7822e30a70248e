//! `majorityd man`: manual pages, generated from the help texts.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK};
use majorityd_command::output::print_bytes;

/// The command line of `majorityd man`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd man | man -l -                       read the page
  majorityd man --all /usr/local/share/man/man1  install the pages of all commands

Exit codes:
  0   success
  1   can't write the pages
  64  invalid command line")]
pub struct ManArgs {
    /// Write one page per command to this directory
    #[arg(long, value_name = "DIRECTORY")]
    all: Option<PathBuf>,
}

impl ManArgs {
    /// Prints one page or writes all, for this command line. Returns the exit code.
    pub fn run(self, cli: Command) -> u8 {
        let Some(directory) = self.all else {
            print_bytes(&page(cli));
            return EXIT_OK;
        };
        match write_all(cli, &directory) {
            Ok(()) => EXIT_OK,
            Err(error) => {
                eprintln!("majorityd: can't write to {}: {error}", directory.display());
                EXIT_FAILURE
            }
        }
    }
}

/// The page of `majorityd` itself.
fn page(cli: Command) -> Vec<u8> {
    let mut page = Vec::new();
    clap_mangen::Man::new(cli).render(&mut page).expect("writing to memory can't fail");
    page
}

fn write_all(cli: Command, directory: &Path) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    clap_mangen::generate_to(cli, directory)
}
