//! [`Space`]: the names of a run in the cluster. Prepares them, and removes them again.

use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use majorityd_client::{Daemons, request, to_proto};
use majorityd_command::failure::{explain, reason};
use tonic::Status;

use super::caller::{TIMEOUT, inner, starting_at};
use super::checks::items::DONE_RETENTION;
use super::run::Run;

/// The queues of a run.
pub const ITEMS: &str = "items";
pub const DELAYS: &str = "delays";

/// If this process is killed, its keys and empty queues go away by themselves after this time.
pub const LEFT_FOR: Duration = Duration::from_secs(86_400);
/// How long the cluster may take to answer at the start, and at the end.
const START_WITHIN: Duration = Duration::from_secs(10);
const REMOVE_WITHIN: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// The times that the settings of the daemons allow.
pub struct Space {
    /// `None` if the daemons allow no TTL that is long enough.
    pub key_ttl: Option<prost_types::Duration>,
    /// A little shorter than the TTL of the run, if the daemons allow that. So an extension shows in the lock.
    pub short_ttl: Duration,
}

impl Space {
    /// Creates the queues, and tries each right that the run and its clean-up need.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn prepare(run: &Run, daemons: &Daemons) -> Result<Self, String> {
        let mut daemons = daemons.clone();
        let give_up = run.now() + START_WITHIN;
        loop {
            let status = match Self::try_to_prepare(run, &daemons).await {
                Ok(space) => return Ok(space),
                Err(status) => status,
            };
            let advice = match reason(&status) {
                Some(Reason::AccessDenied) => {
                    "\n`verify` needs all permissions on locks, queues and keys with its --prefix: see docs/guides/verify.md."
                }
                Some(Reason::InvalidTtl) => "\nChoose another --ttl.",
                Some(Reason::InvalidName) => "\nChoose another --prefix.",
                _ => "",
            };
            let may_pass = reason(&status).is_none_or(|reason| reason.retry_after().is_some());
            if !may_pass || run.now() >= give_up {
                return Err(format!("{}{advice}", explain(&status, daemons.address())));
            }
            daemons.advance(&status);
            run.sleep(PAUSE).await;
        }
    }

    async fn try_to_prepare(run: &Run, daemons: &Daemons) -> Result<Self, Status> {
        // These calls change nothing, so a missing right leaves nothing behind.
        let name = run.name("start");
        leftovers(run, daemons).await?;
        let delete = v1::DeleteQueueRequest { queue: name.clone(), ..Default::default() };
        allow(inner(daemons.queues().delete_queue(request(delete, TIMEOUT))).await, Reason::NoSuchQueue)?;
        let force = v1::ForceReleaseRequest { name: name.clone(), fencing_token: 1 };
        allow(inner(daemons.locks().force_release(request(force, TIMEOUT))).await, Reason::TokenNotHeld)?;
        let try_ttl = async |ttl| {
            let extend =
                v1::ExtendRequest { name: name.clone(), lease_id: "0".repeat(32), ttl: Some(to_proto(ttl)) };
            let extended = inner(daemons.locks().extend(request(extend, TIMEOUT))).await;
            allow(allow(extended, Reason::Recovering), Reason::LeaseLost)
        };
        try_ttl(run.plan.ttl).await?;
        let shorter = run.plan.ttl - Duration::from_millis(10);
        let short_ttl = allow(try_ttl(shorter).await, Reason::InvalidTtl)?.map_or(run.plan.ttl, |_| shorter);
        let nack = v1::NackRequest { queue: name.clone(), items: Vec::new() };
        inner(daemons.queues().nack(request(nack, TIMEOUT))).await?;
        let key_ttl = Some(to_proto(LEFT_FOR));
        let touch = v1::TouchRequest { key: name, ttl: key_ttl, ..Default::default() };
        let touched = allow(inner(daemons.keys().touch(request(touch, TIMEOUT))).await, Reason::InvalidTtl)?;

        configure(run, daemons, DELAYS).await?;
        configure(run, daemons, ITEMS).await?;
        Ok(Self { key_ttl: touched.and(key_ttl), short_ttl })
    }

    /// The request that writes a key of the run.
    pub fn set(&self, key: String, text: String) -> v1::SetRequest {
        v1::SetRequest {
            key,
            content: Some(v1::set_request::Content::Text(text)),
            ttl: self.key_ttl,
            ..Default::default()
        }
    }
}

async fn configure(run: &Run, daemons: &Daemons, queue: &str) -> Result<(), Status> {
    let message = v1::ConfigureQueueRequest {
        queue: run.name(queue),
        max_attempts: Some(0),
        backoff_min: Some(to_proto(Duration::ZERO)),
        backoff_max: Some(to_proto(Duration::ZERO)),
        done_retention: Some(to_proto(DONE_RETENTION)),
        idle_expiry: Some(to_proto(LEFT_FOR)),
        ..Default::default()
    };
    inner(daemons.queues().configure_queue(request(message, TIMEOUT))).await.map(drop)
}

/// `None` if the call was refused for this reason.
fn allow<A>(result: Result<A, Status>, allowed: Reason) -> Result<Option<A>, Status> {
    match result {
        Err(status) if reason(&status) == Some(allowed) => Ok(None),
        result => result.map(Some),
    }
}

/// Removes all names of the run. It asks each daemon, because they may not be one cluster.
///
/// # Errors
/// A message for the user, if no daemon confirms that nothing is left.
pub async fn remove(run: &Run, daemons: &Daemons) -> Result<(), String> {
    let give_up = run.now() + REMOVE_WITHIN;
    loop {
        let each =
            (0..daemons.count()).map(async |position| remove_at(run, &starting_at(daemons, position)).await);
        let results = future::join_all(each).await;
        let is_clean = |result: &Result<bool, Status>| matches!(result, Ok(true));
        if results.iter().any(is_clean) && results.iter().all(|result| is_clean(result) || result.is_err()) {
            return Ok(());
        }
        if run.now() >= give_up {
            let why = results.iter().find_map(|result| result.as_ref().err()).map_or("", Status::message);
            return Err(left_behind(run) + &format!(" {why}"));
        }
        run.sleep(PAUSE).await;
    }
}

/// What to tell the user if [`remove`] has not finished.
pub fn left_behind(run: &Run) -> String {
    let prefix = &run.plan.prefix;
    format!(
        "Keys and queues that start with {prefix:?} may be left: remove them with `kv del` and `queue delete`."
    )
}

/// Returns whether there was nothing to remove.
async fn remove_at(run: &Run, daemons: &Daemons) -> Result<bool, Status> {
    let (locks, queues, keys) = leftovers(run, daemons).await?;
    let is_clean = locks.is_empty() && queues.is_empty() && keys.is_empty();
    for (name, fencing_token) in locks {
        let force = v1::ForceReleaseRequest { name, fencing_token };
        allow(inner(daemons.locks().force_release(request(force, TIMEOUT))).await, Reason::TokenNotHeld)?;
    }
    for queue in queues {
        let delete = request(v1::DeleteQueueRequest { queue, ..Default::default() }, REMOVE_WITHIN / 3);
        allow(inner(daemons.queues().delete_queue(delete)).await, Reason::NoSuchQueue)?;
    }
    for key in keys {
        inner(daemons.keys().delete(request(v1::DeleteRequest { key, ..Default::default() }, TIMEOUT)))
            .await?;
    }
    Ok(is_clean)
}

/// The leases, queues and keys of the run. A run has far fewer names than fit on one page.
async fn leftovers(
    run: &Run,
    daemons: &Daemons,
) -> Result<(Vec<(String, u64)>, Vec<String>, Vec<String>), Status> {
    let prefix = || run.plan.prefix.clone();
    let page_size = 1_000;
    let locks = v1::ListLocksRequest { prefix: prefix(), page_size, ..Default::default() };
    let locks = inner(daemons.locks().list_locks(request(locks, TIMEOUT))).await?.locks;
    let queues = v1::ListQueuesRequest { prefix: prefix(), page_size, ..Default::default() };
    let queues = inner(daemons.queues().list_queues(request(queues, TIMEOUT))).await?.queues;
    let keys = v1::ListKeysRequest { prefix: prefix(), page_size, ..Default::default() };
    let keys = inner(daemons.keys().list_keys(request(keys, TIMEOUT))).await?.keys;
    let leases = locks
        .iter()
        .flat_map(|lock| lock.holders.iter().map(|holder| (lock.name.clone(), holder.fencing_token)));
    Ok((
        leases.collect(),
        queues.into_iter().map(|queue| queue.name).collect(),
        keys.into_iter().map(|key| key.key).collect(),
    ))
}
