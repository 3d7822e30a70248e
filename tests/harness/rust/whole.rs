//! A daemon in the test process, started as the binary starts it, with both of its ports.

use std::net::SocketAddr;

use majorityd::config::Settings;
use majorityd::server::{self, NodesKind};
use tokio::sync::oneshot;
use tonic::transport::{Channel, Endpoint};

use crate::http;
use crate::waiting::beside;

/// A daemon with three embedded nodes. It ends with the runtime of the test.
pub struct Daemon {
    grpc: SocketAddr,
    http: SocketAddr,
}

/// An answer of the HTTP port.
pub struct Answer {
    pub code: u16,
    pub body: String,
}

impl Daemon {
    /// Starts a daemon that every client may use, and waits until it serves all calls.
    pub async fn start() -> Self {
        let mut settings = Settings::default();
        settings.cluster.bootstrap = true;
        settings.nodes.allow_data_loss = true;
        settings.grpc.listen = "127.0.0.1:0".parse().ok();
        settings.http.listen = Some("127.0.0.1:0".parse().unwrap());
        let (sender, ports) = oneshot::channel();
        let listening = |settings: &Settings| {
            sender.send((settings.grpc.listen.unwrap(), settings.http.listen.unwrap())).unwrap();
        };
        let run = server::run(settings, NodesKind::Embedded(3), listening, std::future::pending());
        beside(run);
        let (grpc, http) = ports.await.unwrap();
        let daemon = Self { grpc, http };
        while daemon.get("/readyz", "").await.code != 200 {
            tokio::task::yield_now().await;
        }
        daemon
    }

    /// The address for clients.
    pub fn url(&self) -> String {
        format!("http://{}", self.grpc)
    }

    pub async fn channel(&self) -> Channel {
        Endpoint::from_shared(self.url()).unwrap().connect().await.unwrap()
    }

    /// Requests a page. `headers` end with a line break each.
    pub async fn get(&self, path: &str, headers: &str) -> Answer {
        let host = if headers.contains("Host: ") { "" } else { "Host: localhost\r\n" };
        let text = http::get(self.http, path, &format!("{host}{headers}")).await;
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        Answer { code: head.split(' ').nth(1).unwrap().parse().unwrap(), body: body.to_owned() }
    }
}
