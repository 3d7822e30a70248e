//! Runs the load generator of `majorityd bench` against other systems, serves a minimal gRPC
//! service, and delays traffic. `benches/compare` starts it and reads its JSON output.

mod etcd;
// By path, so that this package need not compile the daemon once more.
#[path = "../../../src/tools/bench/generator/mod.rs"]
#[allow(dead_code)]
mod generator;
mod nats;
mod postgres;
mod rabbitmq;
mod relay;
mod rslock;

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use generator::jobs::QueueClient;
use generator::{LoadReport, Plan, Work};
use majorityd_runtime::system;
use serde_json::json;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Length of leases. No lock is held for that long.
const LEASE: Duration = Duration::from_secs(30);

/// Load tests for systems that are similar to majorityd.
#[derive(Parser)]
struct Command {
    #[command(subcommand)]
    peer: Peer,
}

#[derive(Subcommand)]
enum Peer {
    /// Serve only gRPC health checks
    Serve {
        /// Address to listen on
        listen: SocketAddr,
    },
    /// Forward TCP connections with a delay
    Relay {
        /// Address to listen on
        listen: SocketAddr,
        /// Address to connect to
        target: SocketAddr,
        /// Milliseconds to add to each round trip
        round_trip_ms: u64,
    },
    /// Call etcd
    Etcd {
        /// Operation that each caller repeats
        #[arg(value_enum)]
        operation: etcd::Operation,
        /// Addresses of the members
        #[arg(long, required = true)]
        endpoint: Vec<String>,
        /// Give up a call after this many milliseconds
        #[arg(long)]
        timeout_ms: Option<u64>,
        #[command(flatten)]
        load: Load,
    },
    /// Take advisory locks in PostgreSQL, or work off a table with SKIP LOCKED
    Postgres {
        /// Operation that each caller repeats
        #[arg(value_enum)]
        operation: postgres::Operation,
        /// Address of the primary: postgres://…
        server: String,
        #[command(flatten)]
        load: Load,
    },
    /// Lock with rslock, which calls the Redis servers directly
    Rslock {
        /// Addresses of the servers
        #[arg(long, required = true)]
        server: Vec<String>,
        #[command(flatten)]
        load: Load,
    },
    /// Publish, consume and ack messages in a RabbitMQ quorum queue
    Rabbitmq {
        /// Addresses of the nodes: amqp://…
        #[arg(required = true)]
        servers: Vec<String>,
        #[command(flatten)]
        load: Load,
    },
    /// Publish, fetch and ack messages in a NATS JetStream stream
    Nats {
        /// Operation that each caller repeats
        #[arg(value_enum)]
        operation: nats::Operation,
        /// Addresses of the servers: nats://… Each keeps a copy of the messages.
        #[arg(required = true)]
        servers: Vec<String>,
        #[command(flatten)]
        load: Load,
    },
}

#[derive(Args, Clone, Copy)]
struct Load {
    #[arg(long)]
    callers: u64,
    #[arg(long)]
    connections: u64,
    #[arg(long)]
    names: u64,
    #[arg(long)]
    seconds: f64,
    #[arg(long)]
    warm_up: f64,
    #[arg(long)]
    rate: Option<f64>,
    #[arg(long, default_value_t = 100)]
    payload: usize,
    #[arg(long, default_value_t = 100_000)]
    backlog: u32,
}

impl Load {
    async fn put_on<W: Work>(&self, callers: Vec<W>) -> LoadReport {
        generator::run(&system::runtime(), &self.plan(), callers, |_| ()).await
    }

    /// Half of the clients put jobs, and the others work.
    async fn put_jobs_on<C: QueueClient>(&self, mut clients: Vec<C>) -> LoadReport {
        let pairs = std::iter::from_fn(|| Some([clients.pop()?, clients.pop()?])).collect();
        let payload = generator::payload(self.payload);
        generator::jobs::run(&system::runtime(), &self.plan(), &payload, pairs, |_| ()).await
    }

    /// The backlog has been put.
    async fn drain<C: QueueClient>(&self, clients: Vec<C>) -> LoadReport {
        eprintln!("the backlog is ready");
        self.put_on(clients.into_iter().map(Draining).collect()).await
    }

    fn plan(&self) -> Plan {
        let [warm_up, duration] = [self.warm_up, self.seconds].map(Duration::from_secs_f64);
        Plan { warm_up, duration, rate: self.rate }
    }

    fn name(&self, turn: u64) -> String {
        format!("bench/{}", turn % self.names)
    }
}

struct Draining<C>(C);

impl<C: QueueClient> Work for Draining<C> {
    async fn once(&mut self) -> Result<(), String> {
        self.0.work(|_| ()).await?.then_some(()).ok_or_else(|| "no item is left: raise --backlog".to_owned())
    }
}

fn print(outcome: &LoadReport) {
    let micros = |part| outcome.quantile(part).as_micros() as u64;
    let report = json!({
        "per_second": outcome.per_second(),
        "failed": outcome.failed,
        "latency_us": { "p50": micros(0.5), "p99": micros(0.99), "max": micros(1.0) },
        "longest_gap_us": outcome.longest_gap.as_micros() as u64,
    });
    println!("{report}");
}

// As `majorityd bench` does.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    match Command::parse().peer {
        Peer::Serve { listen } => {
            let (reporter, health) = tonic_health::server::health_reporter();
            reporter.set_service_status("", tonic_health::ServingStatus::Serving).await;
            let connections = TcpListenerStream::new(TcpListener::bind(listen).await?);
            Server::builder().tcp_nodelay(true).add_service(health).serve_with_incoming(connections).await?;
        }
        Peer::Relay { listen, target, round_trip_ms } => {
            relay::run(listen, target, Duration::from_millis(round_trip_ms))?;
        }
        Peer::Etcd { operation, endpoint, timeout_ms, load } => {
            print(&etcd::run(operation, &endpoint, timeout_ms.map(Duration::from_millis), &load).await?);
        }
        Peer::Postgres { operation, server, load } => print(&postgres::run(operation, &server, &load).await?),
        Peer::Rslock { server, load } => print(&rslock::run(&server, &load).await),
        Peer::Rabbitmq { servers, load } => print(&rabbitmq::run(&servers, &load).await?),
        Peer::Nats { operation, servers, load } => print(&nats::run(operation, &servers, &load).await?),
    }
    Ok(())
}
