//! PostgreSQL: advisory locks, and a table as a queue. Each caller has a connection of its own, because an
//! advisory lock belongs to its session.

use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use tokio::sync::Semaphore;
use tokio_postgres::{Client, NoTls, Row, Statement};

use crate::generator::jobs::QueueClient;
use crate::generator::{LoadReport, Work};
use crate::{Error, Load};

/// Operation that each caller repeats.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Operation {
    Locks,
    Queue,
    Jobs,
    Drain,
}

const TABLE: &str = "
    CREATE TABLE items (id bigserial PRIMARY KEY, payload bytea, due timestamptz NOT NULL DEFAULT now());
    CREATE INDEX ON items (due)";
const PUT: &str = "INSERT INTO items (payload) VALUES ($1)";
/// A lease, as in majorityd: no transaction stays open while the consumer works.
const RESERVE: &str = "
    UPDATE items SET due = now() + interval '30 seconds'
    WHERE id = (SELECT id FROM items WHERE due <= now() ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED)
    RETURNING id, payload";
const ACK: &str = "DELETE FROM items WHERE id = $1";
const PUT_BACKLOG: &str = "INSERT INTO items (payload) SELECT $1::bytea FROM generate_series(1, $2::bigint)";

/// How long a worker waits for an item.
const WAIT: Duration = Duration::from_secs(5);

struct Locker {
    client: Client,
    lock: Statement,
    unlock: Statement,
    load: Load,
    /// The number of the next name. It advances by the number of callers, as in `majorityd bench`.
    next: u64,
}

impl Work for Locker {
    async fn once(&mut self) -> Result<(), String> {
        let name = (self.next % self.load.names) as i64;
        self.next += self.load.callers;
        self.client.execute(&self.lock, &[&name]).await.map_err(why)?;
        self.client.execute(&self.unlock, &[&name]).await.map(drop).map_err(why)
    }
}

struct Table {
    client: Client,
    put: Statement,
    reserve: Statement,
    ack: Statement,
    payload: Vec<u8>,
    /// A permit for each item, which wakes one worker. That favours PostgreSQL: real workers poll, or need `NOTIFY`.
    items: Arc<Semaphore>,
}

impl QueueClient for Table {
    async fn put(&mut self, payload: Vec<u8>) -> Result<(), String> {
        self.client.execute(&self.put, &[&payload]).await.map_err(why)?;
        self.items.add_permits(1);
        Ok(())
    }

    async fn work(&mut self, delivered: impl FnOnce(&[u8]) + Send) -> Result<bool, String> {
        let Ok(Ok(permit)) = tokio::time::timeout(WAIT, self.items.acquire()).await else { return Ok(false) };
        permit.forget();
        let row: Row = loop {
            if let Some(row) = self.client.query_opt(&self.reserve, &[]).await.map_err(why)? {
                break row;
            }
        };
        delivered(row.get(1));
        self.client.execute(&self.ack, &[&row.get::<_, i64>(0)]).await.map(|_| true).map_err(why)
    }
}

impl Work for Table {
    async fn once(&mut self) -> Result<(), String> {
        QueueClient::put(self, self.payload.clone()).await?;
        self.work(|_| ()).await?.then_some(()).ok_or_else(|| "no item came".to_owned())
    }
}

pub async fn run(operation: Operation, server: &str, load: &Load) -> Result<LoadReport, Error> {
    if operation == Operation::Locks {
        let mut lockers = Vec::new();
        for next in 0..load.callers {
            let client = connect(server).await?;
            let lock = client.prepare("SELECT pg_advisory_lock($1::bigint)").await?;
            let unlock = client.prepare("SELECT pg_advisory_unlock($1::bigint)").await?;
            lockers.push(Locker { client, lock, unlock, load: *load, next });
        }
        return Ok(load.put_on(lockers).await);
    }
    let payload = crate::generator::payload(load.payload);
    let backlog = if operation == Operation::Drain { load.backlog } else { 0 };
    let owner = connect(server).await?;
    owner.batch_execute(TABLE).await?;
    owner.execute(PUT_BACKLOG, &[&payload, &i64::from(backlog)]).await?;
    let items = Arc::new(Semaphore::new(backlog as usize));
    let mut tables = Vec::new();
    for _ in 0..load.callers * if operation == Operation::Jobs { 2 } else { 1 } {
        let client = connect(server).await?;
        let put = client.prepare(PUT).await?;
        let reserve = client.prepare(RESERVE).await?;
        let ack = client.prepare(ACK).await?;
        tables.push(Table { client, put, reserve, ack, payload: payload.clone(), items: items.clone() });
    }
    Ok(match operation {
        Operation::Jobs => load.put_jobs_on(tables).await,
        Operation::Drain => load.drain(tables).await,
        Operation::Queue | Operation::Locks => load.put_on(tables).await,
    })
}

async fn connect(server: &str) -> Result<Client, Error> {
    let (client, connection) = tokio_postgres::connect(server, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

fn why(error: tokio_postgres::Error) -> String {
    error.to_string()
}
