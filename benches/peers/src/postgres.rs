//! PostgreSQL: advisory locks, and a table as a queue. Each caller has a connection of its own, because an
//! advisory lock belongs to its session.

use clap::ValueEnum;
use tokio_postgres::{Client, NoTls, Statement};

use crate::generator::{LoadReport, Work};
use crate::{Error, Load};

/// Operation that each caller repeats.
#[derive(Clone, Copy, ValueEnum)]
pub enum Operation {
    Locks,
    Queue,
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

enum Steps {
    Locks { lock: Statement, unlock: Statement },
    Queue { put: Statement, reserve: Statement, ack: Statement },
}

struct Caller {
    client: Client,
    steps: Steps,
    load: Load,
    payload: Vec<u8>,
    /// The number of the next name. It advances by the number of callers, as in `majorityd bench`.
    next: u64,
}

impl Caller {
    async fn call(&mut self) -> Result<(), tokio_postgres::Error> {
        match &self.steps {
            Steps::Locks { lock, unlock } => {
                let name = (self.next % self.load.names) as i64;
                self.next += self.load.callers;
                self.client.execute(lock, &[&name]).await?;
                self.client.execute(unlock, &[&name]).await?;
            }
            Steps::Queue { put, reserve, ack } => {
                self.client.execute(put, &[&self.payload]).await?;
                let id: i64 = loop {
                    if let Some(row) = self.client.query_opt(reserve, &[]).await? {
                        break row.get(0);
                    }
                };
                self.client.execute(ack, &[&id]).await?;
            }
        }
        Ok(())
    }
}

impl Work for Caller {
    async fn once(&mut self) -> Result<(), String> {
        self.call().await.map_err(|error| error.to_string())
    }
}

pub async fn run(operation: Operation, server: &str, load: &Load) -> Result<LoadReport, Error> {
    let mut callers = Vec::new();
    for number in 0..load.callers {
        let (client, connection) = tokio_postgres::connect(server, NoTls).await?;
        tokio::spawn(connection);
        if number == 0 {
            client.batch_execute(TABLE).await?;
        }
        let steps = match operation {
            Operation::Locks => Steps::Locks {
                lock: client.prepare("SELECT pg_advisory_lock($1::bigint)").await?,
                unlock: client.prepare("SELECT pg_advisory_unlock($1::bigint)").await?,
            },
            Operation::Queue => Steps::Queue {
                put: client.prepare(PUT).await?,
                reserve: client.prepare(RESERVE).await?,
                ack: client.prepare(ACK).await?,
            },
        };
        let payload = crate::generator::payload(load.payload);
        callers.push(Caller { client, steps, load: *load, payload, next: number });
    }
    Ok(load.put_on(callers).await)
}
