//! The commands of the binary, on a daemon in the test's process, or on a fake one that misbehaves
//! as each test needs.

mod access;
mod backup;
mod bench;
mod commands;
#[cfg(target_os = "linux")]
mod descendants;
mod hosts;
mod kv;
mod lock;
mod proxies;
mod queue;
mod queue_failures;
mod queue_pipeline;
mod queue_search;
mod queue_url;
mod queue_work;
mod repeats;
mod saved_files;
mod schedule;
mod status;
#[cfg(target_os = "linux")]
mod truth;
mod verify;
#[cfg(target_os = "linux")]
mod watchdog;
mod words;
#[cfg(target_os = "linux")]
mod wrappers;

use std::net::SocketAddr;
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;

use harness::fake_queue::SECRET;
use harness::in_process::{InProcess, told};
use majorityd::config::Settings;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::Routes;

/// A daemon with three embedded nodes.
fn daemon() -> InProcess {
    InProcess::embedded(&Settings::default())
}

/// The address of a server that does not run. The port is reserved, so no other program gets it.
fn no_server() -> &'static str {
    static PORT: LazyLock<(TcpSocket, String)> = LazyLock::new(|| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        (socket, address)
    });
    &PORT.1
}

/// The URL of a daemon that does not run.
fn no_daemon() -> &'static str {
    static URL: LazyLock<String> = LazyLock::new(|| format!("http://{}", no_server()));
    &URL
}

/// Threads for a fake daemon.
fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Serves a fake daemon for as long as the runtime exists.
fn serve(routes: Routes) -> (SocketAddr, Runtime) {
    let runtime = runtime();
    let address = runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        start(async move {
            let server = tonic::transport::Server::builder().add_routes(routes);
            server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
        });
        address
    });
    (address, runtime)
}

/// Runs a task in the background.
fn start(task: impl Future<Output = ()> + Send + 'static) {
    majorityd::runtime::system::runtime().spawner.spawn(Box::pin(task));
}

/// A command line of the binary, without settings from the environment of the test.
fn majorityd(arguments: &[&str]) -> Command {
    let mut command = harness::majorityd();
    command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the command. Checks its exit code and a part of its output.
fn expect(mut command: Command, code: i32, expected: &str) {
    let (found, out, err) = told(command.output().unwrap());
    assert_eq!(found, code, "{command:?}: {out} {err}");
    assert!(out.contains(expected) || err.contains(expected), "{command:?}: {out} {err}");
}

/// Runs the command, which has to succeed. Returns its output as JSON.
fn json_of(mut command: Command) -> serde_json::Value {
    let (code, out, err) = told(command.args(["--output", "json"]).output().unwrap());
    assert_eq!(code, 0, "{command:?}: {err}");
    serde_json::from_str(&out).unwrap()
}

/// The exit code and all output. Checks that no lease id of a fake daemon, a secret, is printed.
fn printed(output: Output) -> (i32, String) {
    let (code, out, err) = told(output);
    let text = out + &err;
    assert!(!text.contains(SECRET), "{text}");
    (code, text)
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}
