//! `majorityd lock ls`, `get` and `release`.

use clap::Subcommand;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::EXIT_OK;
use majorityd_command::failure::{exit_code, explain};
use majorityd_command::output::{Output, printable, table};
use tonic::Status;

use crate::cli::pages::{PAGE_SIZE, all_pages};
use crate::client::{CALL_TIMEOUT, LockStub, from_proto, request};
use crate::proto::v1;

#[derive(Debug, Subcommand)]
pub enum ManageCommand {
    /// List locks that are held or have waiters
    #[command(
        visible_alias = "list",
        after_help = "\
Examples:
  majorityd lock ls
  majorityd lock ls billing/"
    )]
    Ls {
        /// Only locks that start with this prefix
        #[arg(default_value = "", value_name = "PREFIX")]
        prefix: String,
    },
    /// Show the holders of a lock
    #[command(visible_aliases = ["show", "describe"], after_help = "\
Example:
  majorityd lock get report")]
    Get {
        /// The lock
        name: String,
    },
    /// Release a lock that another client holds
    ///
    /// The holder notices only when it next extends its lease, and may keep working until then.
    /// Resources that check fencing tokens reject its writes as soon as the next holder has
    /// written.
    #[command(visible_aliases = ["rm", "unlock"], after_help = "\
Example:
  majorityd lock release report --fencing-token 42")]
    Release {
        /// The lock
        name: String,
        /// Fencing token of the lease to end, from `lock get`; a later holder keeps the lock
        #[arg(long, value_name = "TOKEN")]
        fencing_token: u64,
    },
}

impl ManageCommand {
    /// Runs the subcommand. Returns the exit code.
    pub async fn run(self, client: &ClientFlags, output: Output) -> u8 {
        match self {
            Self::Ls { prefix } => list(client, prefix, output).await,
            Self::Get { name } => get(client, name, output).await,
            Self::Release { name, fencing_token } => release(client, name, fencing_token, output).await,
        }
    }
}

/// Makes a call. Prints its error. Returns the exit code.
async fn call<F: Future<Output = Result<(), Status>>>(
    client: &ClientFlags,
    call: impl FnOnce(LockStub) -> F,
) -> u8 {
    let daemons = match client.connect() {
        Ok(client) => client.daemons(),
        Err(code) => return code,
    };
    match call(daemons.locks()).await {
        Ok(()) => EXIT_OK,
        Err(status) => {
            eprintln!("majorityd: {}", explain(&status, daemons.address()));
            exit_code(&status)
        }
    }
}

async fn list(client: &ClientFlags, prefix: String, output: Output) -> u8 {
    call(client, async |mut client| {
        let locks = all_pages(async |page_token| {
            let message = v1::ListLocksRequest { prefix: prefix.clone(), page_size: PAGE_SIZE, page_token };
            let page = client.list_locks(request(message, CALL_TIMEOUT)).await?.into_inner();
            Ok((page.locks, page.next_page_token))
        });
        let listed = v1::ListLocksResponse { locks: locks.await?, ..Default::default() };
        output.print(listed, |listed| render_list(&listed.locks));
        Ok(())
    })
    .await
}

async fn get(client: &ClientFlags, name: String, output: Output) -> u8 {
    call(client, async |mut client| {
        let message = v1::GetLockRequest { name };
        let found = client.get_lock(request(message, CALL_TIMEOUT)).await?.into_inner();
        output.print(found, |found| render_one(&found.lock.unwrap_or_default()));
        Ok(())
    })
    .await
}

async fn release(client: &ClientFlags, name: String, fencing_token: u64, output: Output) -> u8 {
    call(client, async |mut client| {
        let message = v1::ForceReleaseRequest { name: name.clone(), fencing_token };
        let released = client.force_release(request(message, CALL_TIMEOUT)).await?.into_inner();
        output.print(released, |_| format!("released {name} (fencing token {fencing_token})"));
        Ok(())
    })
    .await
}

/// One row for each holder.
fn render_list(locks: &[v1::Lock]) -> String {
    let row = |lock: &v1::Lock, holder: Option<&v1::Holder>| {
        let show = |show: fn(&v1::Holder) -> String| holder.map_or("-".into(), show);
        vec![
            lock.name.clone(),
            show(|holder| holder.owner.clone()),
            show(how),
            show(|holder| holder.fencing_token.to_string()),
            show(|holder| seconds(holder.remaining)),
            show(acquired),
            lock.waiters.to_string(),
        ]
    };
    let mut rows = Vec::new();
    for lock in locks {
        match lock.holders.as_slice() {
            [] => rows.push(row(lock, None)),
            holders => rows.extend(holders.iter().map(|holder| row(lock, Some(holder)))),
        }
    }
    table(&["NAME", "OWNER", "HELD", "FENCING TOKEN", "REMAINING", "ACQUIRED", "WAITERS"], &rows)
}

/// How the client holds the lock.
fn how(holder: &v1::Holder) -> String {
    match (holder.released, holder.shared) {
        (true, _) => "reserved",
        (false, true) => "shared",
        (false, false) => "yes",
    }
    .to_owned()
}

fn acquired(holder: &v1::Holder) -> String {
    holder.acquire_time.map_or("-".into(), |time| time.to_string())
}

fn render_one(lock: &v1::Lock) -> String {
    let mut rows = vec![("name", lock.name.clone())];
    if lock.limit > 1 {
        rows.push(("holders", format!("{} of {}", lock.holders.len(), lock.limit)));
    }
    if lock.holders.is_empty() {
        rows.push(("owner", "- (not held)".into()));
    }
    for holder in &lock.holders {
        rows.push(("owner", holder.owner.clone()));
        if holder.shared || holder.released {
            rows.push(("held", how(holder)));
        }
        rows.push(("fencing token", holder.fencing_token.to_string()));
        rows.push(("ttl", seconds(holder.ttl)));
        rows.push(("remaining", seconds(holder.remaining)));
        rows.push(("acquired", acquired(holder)));
        let pairs = holder.attributes.iter();
        rows.extend(pairs.map(|(key, value)| ("attribute", format!("{key}={value}"))));
    }
    let nodes: Vec<String> = lock.nodes.iter().map(u32::to_string).collect();
    rows.push(("waiters", lock.waiters.to_string()));
    rows.push(("nodes", nodes.join(", ")));
    let lines = rows.iter().map(|(title, text)| format!("{:<15}{}", format!("{title}:"), printable(text)));
    lines.collect::<Vec<_>>().join("\n")
}

fn seconds(length: Option<prost_types::Duration>) -> String {
    let milliseconds = from_proto(length).as_millis();
    format!("{}.{}s", milliseconds / 1000, milliseconds % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::to_proto;

    #[test]
    fn text_output_shows_the_holder() {
        let holder = v1::Holder {
            owner: "ci\u{1b}[31m".into(),
            fencing_token: 7,
            remaining: Some(to_proto(Duration::from_millis(12_340))),
            attributes: [("job".to_owned(), "42".to_owned())].into(),
            ..v1::Holder::default()
        };
        let held = v1::Lock { name: "a".into(), limit: 1, holders: vec![holder], ..v1::Lock::default() };
        let free = v1::Lock { name: "b".into(), ..v1::Lock::default() };
        let one = render_one(&held);
        assert!(one.contains("fencing token: 7") && one.contains("12.3s") && one.contains("job=42"), "{one}");
        let list = render_list(&[held, free]);
        assert_eq!(list.lines().count(), 3, "{list}");
        assert!(!one.contains('\u{1b}') && !list.contains('\u{1b}'), "{list}");
    }
}
