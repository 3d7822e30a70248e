//! [`RawServer`]: single commands for a server, outside of the protocol. Only for migrations,
//! adoptions and new servers, while no daemon serves from it.

use std::time::Duration;

use bytes::Bytes;
use fred::prelude::{ClientLike, FromValue};
use fred::types::{CustomCommand, Value};
use futures::future::{self, Either};

use super::client::{self, Connected, Failure};
use super::options::RedisOptions;
use crate::node::Persistence;
use crate::node::handshake::{self, Inspection};
use crate::runtime::Runtime;

/// How long a command may take. A server that answers to nothing must not block a migration for ever.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to one server.
pub struct RawServer {
    connected: Connected,
    runtime: Runtime,
    /// The server's report about itself.
    pub found: Inspection,
}

impl RawServer {
    /// Connects, and checks that a daemon could use the server.
    ///
    /// # Errors
    /// Why the server can't be reached or must not be used.
    pub async fn connect(options: &RedisOptions, runtime: &Runtime) -> Result<Self, String> {
        let connect = async {
            let connected = client::connect(options).await?;
            let (found, _) = client::inspect(&connected.client, options.assume_noeviction).await?;
            handshake::inspect(&found).map_err(Failure::Refused)?;
            Ok(Self { connected, runtime: runtime.clone(), found })
        };
        match in_time(runtime, connect).await? {
            Ok(server) => Ok(server),
            Err(Failure::Unreachable(reason)) => Err(reason.to_string()),
            Err(Failure::Refused(refusal)) => Err(refusal.to_string()),
        }
    }

    /// When the server syncs its writes; `None` if it does not answer.
    pub async fn persistence(&self) -> Option<Persistence> {
        in_time(&self.runtime, super::aof::persistence(&self.connected.client, &Default::default()))
            .await
            .ok()?
            .ok()
    }

    /// Runs a command.
    ///
    /// # Errors
    /// The server's message.
    pub async fn run<R: FromValue>(&self, command: &'static str, arguments: Vec<Bytes>) -> Result<R, String> {
        let arguments: Vec<Value> = arguments.into_iter().map(Value::Bytes).collect();
        let sent =
            self.connected.client.custom(CustomCommand::new_static(command, None::<u16>, false), arguments);
        in_time(&self.runtime, sent).await?.map_err(|error| format!("{command}: {}", client::words(&error)))
    }

    /// The server's clock, in microseconds of Unix time.
    ///
    /// # Errors
    /// The server's message.
    pub async fn time_us(&self) -> Result<u64, String> {
        let (seconds, micros): (u64, u64) = self.run("TIME", Vec::new()).await?;
        Ok(client::unix_us(seconds, micros))
    }
}

async fn in_time<T>(runtime: &Runtime, work: impl Future<Output = T>) -> Result<T, String> {
    let timer = runtime.clock.sleep_until(runtime.clock.now() + COMMAND_TIMEOUT);
    futures::pin_mut!(work);
    match future::select(work, timer).await {
        Either::Left((done, _)) => Ok(done),
        Either::Right(_) => Err(format!("no reply within {} s", COMMAND_TIMEOUT.as_secs())),
    }
}
