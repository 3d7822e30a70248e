//! `majorityd cluster adopt`: makes restored or moved servers a cluster of their own.

use clap::Args;
use majorityd_command::exit_code::{EXIT_CONFIG, EXIT_FAILURE, EXIT_OK, EXIT_UNAVAILABLE};
use majorityd_command::output::{Output, print_json, print_line, printable, table};

use super::config_flags::{ConfigFlags, print_problems};
use crate::config::validate::NodesFrom;
use crate::server::adoption::{self, AdoptedData, Adoption, AdoptionError};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd cluster adopt --check --config /etc/majorityd/majorityd.toml
  majorityd cluster adopt --set nodes.addresses=trial-1:6379,trial-2:6379,trial-3:6379

Exit codes:
  0   the servers are a cluster of their own; with --check, they can become one
  1   refused; nothing was changed
  2   invalid configuration
  64  invalid command line
  69  a server does not answer; run the command again")]
pub(super) struct AdoptArgs {
    /// Only say what the servers have, and change nothing
    #[arg(long)]
    check: bool,

    /// The daemon's settings.
    #[command(flatten)]
    config: ConfigFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

impl AdoptArgs {
    /// Runs the command. Returns the exit code.
    pub(super) async fn run(self) -> u8 {
        let settings = match self.config.load(NodesFrom::Addresses) {
            Ok(settings) => settings,
            Err(problems) => {
                print_problems(&problems);
                return EXIT_CONFIG;
            }
        };
        match adoption::adopt(&settings, self.check).await {
            Ok(adoption) => {
                self.print(&adoption);
                EXIT_OK
            }
            Err(error) => {
                eprintln!("majorityd: {}", printable(&error.to_string()));
                let may_pass =
                    matches!(error, AdoptionError::Unreachable { .. } | AdoptionError::Interrupted { .. });
                if may_pass { EXIT_UNAVAILABLE } else { EXIT_FAILURE }
            }
        }
    }

    fn print(&self, adoption: &Adoption) {
        let nodes =
            (0..).zip(&adoption.servers).map(|(index, (address, data))| (index, address, word(*data)));
        if self.output == Output::Json {
            let node = |(index, address, data): (u32, _, _)| serde_json::json!({"index": index, "address": address, "data": data});
            return print_json(&serde_json::json!({
                "adopted": !self.check,
                "clusterId": adoption.id.to_string(),
                "complete": adoption.is_complete,
                "nodes": nodes.map(node).collect::<Vec<_>>(),
            }));
        }
        let rows: Vec<_> = nodes
            .map(|(index, address, data)| vec![index.to_string(), address.clone(), data.to_owned()])
            .collect();
        print_line(&printable(&table(&["NODE", "ADDRESS", "DATA"], &rows)));
        if !adoption.is_complete {
            print_line(
                "Too few servers have all their data: acknowledged writes may be lost, and deleted data may be back.",
            );
        }
        print_line(&if self.check {
            "These servers can become a cluster of their own. Nothing was changed.".to_owned()
        } else {
            format!(
                "These servers are now the cluster {}. Start a daemon with these addresses, and run `majorityd cluster \
                 recover --yes` at it. It grants locks when earlier leases have expired.",
                adoption.id
            )
        });
    }
}

fn word(data: AdoptedData) -> &'static str {
    match data {
        AdoptedData::Complete => "complete",
        AdoptedData::Incomplete => "incomplete",
        AdoptedData::Empty => "none",
    }
}
