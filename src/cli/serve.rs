//! `majorityd serve`: runs the daemon.

use std::path::PathBuf;

use clap::Args;
use futures::FutureExt;
use majorityd_command::exit_code::{EXIT_CONFIG, EXIT_FAILURE, EXIT_OK};
use majorityd_command::output::chain;
use tokio::signal::unix::{SignalKind, signal};

use super::config_flags::{ConfigFlags, print_problems};
use super::hangup;
use crate::config::Settings;
use crate::config::load::ignored_variables;
use crate::config::validate::NodesFrom;
use crate::runtime::system;
use crate::server::{self, NodesKind, ServeError, Stop};
use crate::telemetry::{log, stderr};

/// The exit codes in `--help`, shared with `majorityd dev`.
pub(super) const EXIT_CODES: &str = "\
Exit codes:
  0   stopped by SIGTERM or SIGINT
  1   the daemon can't serve
  2   invalid configuration; every error is printed
  64  invalid command line";

/// The command line of `majorityd serve`.
#[derive(Debug, Args)]
#[command(after_help = format!("\
Examples:
  majorityd serve --config /etc/majorityd.toml
  majorityd serve --set nodes.addresses=redis://a:6379,redis://b:6379,redis://c:6379

{EXIT_CODES}"))]
pub struct ServeArgs {
    /// The daemon's settings.
    #[command(flatten)]
    pub config: ConfigFlags,
}

impl ServeArgs {
    /// Serves until SIGTERM or SIGINT. Returns the exit code.
    pub async fn run(self) -> u8 {
        match self.config.load(NodesFrom::Addresses) {
            Ok(settings) => serve(settings, self.config.config, NodesKind::Redis, |_| ()).await,
            Err(problems) => {
                print_problems(&problems);
                EXIT_CONFIG
            }
        }
    }
}

/// Sets up logging and serves until SIGTERM or SIGINT. Calls `listening` once the ports are open.
/// `file` is the configuration file.
/// Returns the exit code.
pub(super) async fn serve(
    settings: Settings,
    file: Option<PathBuf>,
    nodes: NodesKind,
    listening: impl FnOnce(&Settings),
) -> u8 {
    // At the size limit of its file (ulimit -f), a write to the log must fail, not end the process.
    let _file_too_large = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()));
    majorityd_command::os::disable_huge_pages();
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let instance =
        settings.grpc.listen.map_or_else(|| host.clone(), |listen| format!("{host}:{}", listen.port()));
    let telemetry = match log::init(&settings.log, &settings.tracing, &instance) {
        Ok(telemetry) => telemetry,
        Err(error) => {
            eprintln!("majorityd: {}", chain(&error));
            return EXIT_FAILURE;
        }
    };
    stderr::buffer_panics();
    if let Some(file) = file {
        let runtime = system::runtime();
        runtime
            .spawner
            .spawn(server::log_filter::follow(file, settings.log.filter.clone(), runtime.clone()).boxed());
    }
    let code = serve_logged(settings, nodes, listening).await;
    // Wait for the last spans and log lines. The process ends now, whether that succeeded or not.
    let _ = tokio::task::spawn_blocking(|| telemetry.end()).await;
    code
}

async fn serve_logged(settings: Settings, nodes: NodesKind, listening: impl FnOnce(&Settings)) -> u8 {
    // Only `dev` starts with these.
    for variable in ignored_variables(&std::env::vars_os().collect::<Vec<_>>()) {
        tracing::warn!(%variable, "ignored an environment variable that looks like a setting");
    }
    let shutdown = match shutdown_signal() {
        Ok(shutdown) => shutdown,
        Err(error) => {
            tracing::error!(error = chain(&error), "can't listen for signals");
            return EXIT_FAILURE;
        }
    };
    match server::run(settings, nodes, listening, shutdown).await {
        Ok(()) => EXIT_OK,
        Err(error) => {
            tracing::error!(error = chain(&error), advice = advice(&error), "can't serve");
            EXIT_FAILURE
        }
    }
}

fn advice(error: &ServeError) -> Option<&'static str> {
    let (ServeError::Listen { source, .. } | ServeError::ListenHttp { source, .. }) = error else {
        return None;
    };
    let is_taken = source.kind() == std::io::ErrorKind::AddrInUse;
    is_taken.then_some("another daemon or program uses this port: stop it, or choose another port")
}

/// Completes at the first SIGTERM or SIGINT. Signals are caught from the moment this function
/// returns.
fn shutdown_signal() -> std::io::Result<impl Future<Output = Stop> + Send + 'static> {
    hangup::catch()?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        let (name, stop) = tokio::select! {
            _ = terminate.recv() => ("SIGTERM", Stop::Lingering),
            _ = interrupt.recv() => ("SIGINT", Stop::Promptly),
        };
        tracing::info!(signal = name, "stopping");
        stop
    })
}
