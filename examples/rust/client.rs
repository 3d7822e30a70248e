//! Holds a lock and works on a queue with `majorityd_client`. Copy and change it.
//!
//! Start `majorityd dev`, then run `cargo run -p majorityd-client --example client -- [ENDPOINT…]`.
//!
//! The environment variables `MAJORITYD_TLS_CA`, `MAJORITYD_TLS_CERT`, `MAJORITYD_TLS_KEY` and
//! `MAJORITYD_TOKEN_FILE` name files, as they do for `majorityd` itself.

use std::time::Duration;

use majorityd_client::proto::v1;
use majorityd_client::{Client, ClientCertificate, ClientError, LockOptions, Refused, Security};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut endpoints: Vec<String> = std::env::args().skip(1).collect();
    if endpoints.is_empty() {
        endpoints.push("http://127.0.0.1:7480".to_owned());
    }
    let client = Client::secured(endpoints, &security()?)?;
    Ok(run(&client).await?)
}

/// Reads the files that the environment names.
fn security() -> Result<Security, std::io::Error> {
    let file = |variable: &str| std::env::var_os(variable).map(std::fs::read).transpose();
    let certificate = match (file("MAJORITYD_TLS_CERT")?, file("MAJORITYD_TLS_KEY")?) {
        (Some(chain), Some(key)) => Some(ClientCertificate { chain, key }),
        _ => None,
    };
    let token = file("MAJORITYD_TOKEN_FILE")?.map(|text| String::from_utf8_lossy(&text).trim().to_owned());
    Ok(Security { authorities: file("MAJORITYD_TLS_CA")?, certificate, token, ..Security::default() })
}

/// Runs both examples.
pub async fn run(client: &Client) -> Result<(), ClientError> {
    nightly(client).await?;
    mail(client).await
}

/// A job that only one process may run at a time.
async fn nightly(client: &Client) -> Result<(), ClientError> {
    let options = LockOptions { wait: Duration::from_secs(10), ..LockOptions::default() };
    let lock = client.lock("nightly", options).await?;
    println!("acquired with fencing token {}", lock.fencing_token());
    tokio::select! {
        // If the lock is lost, this drops the future of the job.
        loss = lock.lost() => println!("lost: {loss:?}"),
        () = report(lock.fencing_token()) => println!("done"),
    }
    println!("still held at the end: {}", lock.release().await);
    Ok(())
}

/// The job. A real one sends the fencing token with every write.
async fn report(fencing_token: u64) {
    println!("writing with fencing token {fencing_token}");
}

/// Puts three items, and works on them.
async fn mail(client: &Client) -> Result<(), ClientError> {
    let items = ["ann", "", "bob"].map(|to| v1::NewItem {
        content: Some(v1::new_item::Content::Text(to.to_owned())),
        ..Default::default()
    });
    // Each item has its own result.
    for result in client.put("mail", items.into()).await? {
        result?;
    }
    let (sent, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let send = |item: v1::ReservedItem| {
        let sent = sent.clone();
        async move {
            let to = String::from_utf8_lossy(&item.payload).into_owned();
            // This fails only if the worker is already stopping.
            let _ = sent.send(());
            if to.is_empty() {
                return Err(Refused {
                    reason: "no recipient".to_owned(),
                    delay: Some(Duration::from_secs(3_600)),
                });
            }
            println!("sent to {to}, attempt {}", item.attempt);
            Ok(())
        }
    };
    // Stop after three items. A real worker stops when the process gets a signal.
    let stop = async {
        for _ in 0..3 {
            seen.recv().await;
        }
    };
    client.work("mail", 4, send, stop).await?;
    println!("stopped");
    Ok(())
}
