//! `majorityd cluster migrate`: brings the data of earlier formats to the present one.

use clap::{Args, ValueEnum};
use majorityd_command::exit_code::{EXIT_CONFIG, EXIT_FAILURE, EXIT_OK};
use majorityd_command::output::{print_line, table};

use super::config_flags::{ConfigFlags, print_problems};
use crate::config::validate::NodesFrom;
use crate::server::migration::{KeptFormat, MigrationOutcome, RegisterCounts, migrate};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd cluster migrate --check --config /etc/majorityd.toml
  majorityd cluster migrate --config /etc/majorityd.toml

Exit codes:
  0   all servers that answered are up to date
  1   something could not be migrated
  2   invalid configuration
  64  invalid command line")]
pub(super) struct MigrateArgs {
    /// Only check the data, and change nothing
    #[arg(long)]
    check: bool,

    /// Which data to keep on servers that have both formats; the other one is deleted
    #[arg(long, value_enum)]
    keep: Option<KeepArg>,

    /// The daemon's settings.
    #[command(flatten)]
    config: ConfigFlags,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KeepArg {
    /// The earlier format
    Earlier,
    /// The present format
    Present,
}

impl MigrateArgs {
    pub(super) async fn run(self) -> u8 {
        let settings = match self.config.load(NodesFrom::Addresses) {
            Ok(settings) => settings,
            Err(problems) => {
                print_problems(&problems);
                return EXIT_CONFIG;
            }
        };
        let keep = self.keep.map(|keep| match keep {
            KeepArg::Earlier => KeptFormat::Earlier,
            KeepArg::Present => KeptFormat::Present,
        });
        let progress = |step: &str| eprintln!("majorityd: {step}");
        match migrate(&settings, self.check, keep, progress).await {
            Ok(outcomes) => {
                let rows: Vec<Vec<String>> = (0..).zip(&outcomes).map(row).collect();
                print_line(&table(&["NODE", "ADDRESS", "RESULT", "LOCKS", "KEYS", "QUEUES", "ITEMS"], &rows));
                EXIT_OK
            }
            Err(problems) => {
                for problem in problems {
                    eprintln!("majorityd: {problem}");
                }
                EXIT_FAILURE
            }
        }
    }
}

fn row((index, (address, outcome)): (usize, &(String, MigrationOutcome))) -> Vec<String> {
    let (result, counts) = match outcome {
        MigrationOutcome::Migratable(counts) => ("can be migrated".to_owned(), Some(counts)),
        MigrationOutcome::Migrated(counts) => ("migrated".to_owned(), Some(counts)),
        MigrationOutcome::UpToDate => ("up to date".to_owned(), None),
        MigrationOutcome::Unreachable(reason) => (format!("missing, migrate it later: {reason}"), None),
    };
    let numbers = |counts: &RegisterCounts| {
        [counts.locks, counts.keys, counts.queues, counts.items].map(|count| count.to_string())
    };
    let numbers = counts.map_or_else(|| [(); 4].map(|()| "-".to_owned()), numbers);
    [index.to_string(), address.clone(), result].into_iter().chain(numbers).collect()
}
