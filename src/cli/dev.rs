//! `majorityd dev`: a daemon whose nodes run in the same process, for trying things out.

use std::net::SocketAddr;

use clap::Args;
use majorityd_command::exit_code::EXIT_CONFIG;

use super::config_flags::{ConfigFlags, print_problems};
use super::serve::{EXIT_CODES, serve};
use crate::config::Settings;
use crate::config::validate::NodesFrom;
use crate::server::NodesKind;
use crate::telemetry::stderr;

/// The command line of `majorityd dev`.
#[derive(Debug, Args)]
#[command(after_help = format!("\
Examples:
  majorityd dev
  majorityd dev --listen 127.0.0.1:7580 --set http.listen=off     # beside another daemon

{EXIT_CODES}"))]
pub struct DevArgs {
    /// Number of nodes: 1, 3, 5 or 7
    #[arg(long, default_value_t = 3, value_parser = parse_nodes)]
    pub nodes: usize,

    /// The daemon's settings.
    #[command(flatten)]
    pub config: ConfigFlags,
}

fn parse_nodes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(nodes @ (1 | 3 | 5 | 7)) => Ok(nodes),
        _ => Err("must be 1, 3, 5 or 7".to_owned()),
    }
}

impl DevArgs {
    /// Serves until SIGTERM or SIGINT. Returns the exit code.
    pub async fn run(self) -> u8 {
        let mut settings = match self.config.load(NodesFrom::Embedded) {
            Ok(settings) => settings,
            Err(problems) => {
                print_problems(&problems);
                return EXIT_CONFIG;
            }
        };
        // New nodes have no earlier leases, so there is nothing to wait for.
        settings.cluster.bootstrap = true;
        // The nodes have no disks, as the greeting says.
        settings.nodes.allow_data_loss = true;
        let greet = |settings: &Settings| stderr::print(greeting(self.nodes, settings) + "\n");
        serve(settings, self.config.config, NodesKind::Embedded(self.nodes), greet).await
    }
}

fn greeting(nodes: usize, settings: &Settings) -> String {
    let grpc = &settings.grpc;
    let http = settings.http.listen;
    let (encryption, plaintext, scheme) = match grpc.listen.and(grpc.tls.cert_file.as_ref()) {
        Some(_) => ("with TLS", "", "https://"),
        None => ("without encryption", "-plaintext ", if grpc.listen.is_some() { "http://" } else { "" }),
    };
    let plural = if nodes == 1 { "" } else { "s" };
    let socket = format!("unix://{}", grpc.unix_socket.clone().unwrap_or_default().display());
    let (listen, reachable) =
        grpc.listen.map_or((socket.clone(), socket), |listen| (listen.to_string(), reachable(listen)));
    let page = http.map(|http| {
        format!("\n  Console: http://{0}/   Metrics: http://{0}/metrics\n", self::reachable(http))
    });
    let page = page.unwrap_or_default();
    format!(
        "\
majorityd dev: {nodes} node{plural} in this process. ALL DATA IS LOST when it ends.

  gRPC on {listen}, {encryption}. To hold a lock until Ctrl-C:

    grpcurl {plaintext}-d '{{\"name\": \"demo\"}}' {reachable} majority.v1.LockService/Hold

  To hold it while a command runs:

    majorityd lock --endpoint {scheme}{reachable} demo -- sleep 60
{page}"
    )
}

/// The address at which a client on this machine reaches a listener.
fn reachable(listen: SocketAddr) -> String {
    if listen.ip().is_unspecified() { format!("127.0.0.1:{}", listen.port()) } else { listen.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greeting_has_commands_to_paste() {
        let mut settings = Settings::default();
        settings.grpc.listen = "0.0.0.0:7480".parse().ok();
        settings.http.listen = "[::]:7481".parse().ok();
        let text = greeting(3, &settings);
        assert!(text.contains("ALL DATA IS LOST"), "{text}");
        assert!(text.contains("http://127.0.0.1:7481/ "), "{text}");
        settings.http.listen = None;
        settings.grpc.tls.cert_file = Some("x".into());
        let encrypted = greeting(1, &settings);
        assert!(!encrypted.contains("Console") && !encrypted.contains("-plaintext"), "{encrypted}");
        assert!(encrypted.contains("--endpoint https://"), "{encrypted}");
        assert!(
            text.contains(r#"-d '{"name": "demo"}' 127.0.0.1:7480 majority.v1.LockService/Hold"#),
            "{text}"
        );
    }
}
