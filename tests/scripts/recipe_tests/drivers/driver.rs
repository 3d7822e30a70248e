//! Uses the Rust client for tests/scripts/recipes. See ../clients.py.

#![allow(clippy::disallowed_methods, reason = "this program is never simulated")]

use std::cell::Cell;
use std::env::{args, var};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use majorityd_client::proto::v1::ReservedItem;
use majorityd_client::{Client, LockOptions, Refused, Settlement, WorkOptions};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

const STEP: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (job, name) = args().nth(1).zip(args().nth(2)).ok_or("usage: driver JOB NAME")?;
    let client = Client::new(var("MAJORITYD_ADDRESS")?.split(',').map(|it| format!("http://{it}")))?;
    let ttl = Some(Duration::from_secs(var("TTL")?.parse()?));
    let mut terminated = signal(SignalKind::terminate())?;
    let stop = async move {
        terminated.recv().await;
    };
    if job == "worker" {
        let max_in_flight = var("CONCURRENCY")?.parse()?;
        let options = WorkOptions { max_in_flight, lease_ttl: ttl, ..WorkOptions::default() };
        let handler = |item: ReservedItem, _| work(item.fencing_token);
        return Ok(client.worker(&name, options).run(handler, |_| {}, stop).await?);
    }

    let wait = Duration::from_secs(var("WAIT")?.parse()?);
    let options = LockOptions { ttl, wait, ..LockOptions::default() };
    let has_begun = Cell::new(false);
    let begin = |token| {
        has_begun.set(true);
        work(token)
    };
    let hold = async {
        if job == "leader" {
            client.lead(&name, options, begin).await?;
            return Ok(());
        }
        let lock = client.lock(&name, options).await?;
        tokio::select! {
            biased;
            _ = lock.lost() => return Err("the lock is lost".into()),
            _ = begin(lock.fencing_token()) => lock.release().await,
        };
        Ok(())
    };
    // A stop cancels only the wait.
    tokio::select! {
        biased;
        false = async { stop.await; has_begun.get() } => {}
        result = hold => return result,
    }
    // A dropped future can clean up only in the background, which needs the runtime.
    while !Path::new("finish").exists() {
        sleep(STEP).await;
    }
    Ok(())
}

async fn work(token: u64) -> Settlement {
    let actor = var("ACTOR").unwrap_or_default();
    loop {
        println!("{actor} {token} step");
        sleep(STEP).await;
        if Path::new("abort").exists() {
            return Settlement::Return(Refused { reason: "aborted".to_owned(), delay: Some(Duration::ZERO) });
        }
        if Path::new("finish").exists() {
            println!("{actor} {token} done");
            return Settlement::Ack;
        }
    }
}
