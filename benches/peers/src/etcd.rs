//! etcd: locks, and keys.

use std::time::Duration;

use clap::ValueEnum;
use etcd_client::{Client, LockOptions};

use crate::generator::{LoadReport, Work};
use crate::{Error, LEASE, Load};

/// Operation that each caller repeats.
#[derive(Clone, Copy, ValueEnum)]
pub enum Operation {
    Locks,
    Get,
    Set,
}

struct Caller {
    client: Client,
    operation: Operation,
    load: Load,
    /// The number of the next name. It advances by the number of callers, as in `majorityd bench`.
    next: u64,
    timeout: Option<Duration>,
    lease: i64,
    payload: Vec<u8>,
}

impl Caller {
    async fn call(&mut self) -> Result<(), etcd_client::Error> {
        let name = self.load.name(self.next);
        self.next += self.load.callers;
        match self.operation {
            Operation::Locks => {
                let lock = self.client.lock(name, Some(LockOptions::new().with_lease(self.lease))).await?;
                self.client.unlock(lock.key()).await.map(drop)
            }
            Operation::Get => self.client.get(name, None).await.map(drop),
            Operation::Set => self.client.put(name, self.payload.clone(), None).await.map(drop),
        }
    }
}

impl Work for Caller {
    async fn once(&mut self) -> Result<(), String> {
        let done = match self.timeout {
            Some(timeout) => tokio::time::timeout(timeout, self.call()).await.map_err(|_| "timed out")?,
            None => self.call().await,
        };
        done.map_err(|error| error.to_string())
    }
}

/// Callers are distributed over the members.
pub async fn run(
    operation: Operation,
    endpoints: &[String],
    timeout: Option<Duration>,
    load: &Load,
) -> Result<LoadReport, Error> {
    let mut clients = Vec::new();
    for number in 0..load.connections as usize {
        clients.push(Client::connect([&endpoints[number % endpoints.len()]], None).await?);
    }
    let mut callers = Vec::new();
    for number in 0..load.callers {
        let mut client = clients[number as usize % clients.len()].clone();
        let payload = crate::generator::payload(load.payload);
        if matches!(operation, Operation::Get) {
            client.put(load.name(number), payload.clone(), None).await?;
        }
        // Locked keys must be deleted when their lease expires.
        let lease = client.lease_grant(10 * LEASE.as_secs() as i64, None).await?.id();
        callers.push(Caller { client, operation, load: *load, next: number, timeout, lease, payload });
    }
    Ok(load.put_on(callers).await)
}
