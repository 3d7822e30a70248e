//! `majorityd probe`: the health check for containers, whose image has no shell.

use std::time::Duration;

use clap::Args;
use futures::future::{self, Either};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_USAGE};
use majorityd_command::failure::explain;
use tonic::Status;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::client::Daemons;
use crate::grpc::{LIVENESS, READINESS};
use crate::proto::v1::lock_service_server;
use crate::runtime::system;

/// The command line of `majorityd probe`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd probe --endpoint unix:///run/majorityd/majorityd.sock
  majorityd probe --ready

Exit codes:
  0   the daemon answers; with --ready or --quorum, it is ready
  1   it does not answer, or is not ready
  64  invalid command line")]
pub struct ProbeArgs {
    #[command(flatten)]
    client: ClientFlags,

    /// Also fail if the daemon is stopping, or if another daemon could serve clients better
    #[arg(long)]
    ready: bool,

    /// Also fail if the daemon is stopping, or reaches no majority of the nodes
    #[arg(long, conflicts_with = "ready")]
    quorum: bool,

    /// Time for the answer
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration, default_value = "3s")]
    timeout: Duration,
}

impl ProbeArgs {
    /// Asks the daemon once. Returns the exit code.
    pub async fn run(self) -> u8 {
        if self.client.endpoint.len() > 1 {
            eprintln!("majorityd: a probe checks one daemon: give --endpoint a single address");
            return EXIT_USAGE;
        }
        let daemons = match self.client.connect() {
            Ok(client) => client.daemons(),
            Err(code) => return code,
        };
        let address = daemons.address();
        let problem =
            match future::select(Box::pin(self.ask(&daemons)), system::runtime().sleep(self.timeout)).await {
                Either::Left((Ok(ServingStatus::Serving), _)) => return EXIT_OK,
                Either::Left((Ok(_), _)) => {
                    format!("the daemon at {address} is not ready: its log and `majorityd status` say why")
                }
                Either::Left((Err(status), _)) => explain(&status, address),
                Either::Right(_) => {
                    format!(
                        "the daemon at {address} did not answer within {}",
                        humantime::format_duration(self.timeout)
                    )
                }
            };
        eprintln!("majorityd: {problem}");
        EXIT_FAILURE
    }

    async fn ask(&self, daemons: &Daemons) -> Result<ServingStatus, Status> {
        let service = match (self.ready, self.quorum) {
            (true, _) => READINESS,
            (false, true) => lock_service_server::SERVICE_NAME,
            (false, false) => LIVENESS,
        }
        .to_owned();
        let answer = HealthClient::new(daemons.connection()).check(HealthCheckRequest { service }).await?;
        Ok(answer.into_inner().status())
    }
}
