//! Tries a new connection to each server now and then, and after the password or certificates changed.
//!
//! A server checks credentials only when a connection begins, and connections last for months. Without
//! these trials, a wrong password would show when the connections break, perhaps all at once. They also
//! read the servers' certificates.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future;

use super::connector::RedisConnector;
use crate::config::Settings;
use crate::consensus::{NodeConnection, NodeStatus, Observer};
use crate::node::connector::Connector;
use crate::redis::LiveCredentials;
use crate::redis::probe::{self, Login};
use crate::runtime::{Moment, Runtime};
use crate::telemetry::access::{AccessMeter, Certificate};

/// How often the nodes and the files are compared with those of the last trials.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a trial that succeeded.
const TRIAL_INTERVAL: Duration = Duration::from_secs(300);
/// Pause after a trial that failed, so that the metric soon follows a repair.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The last trial of a node.
struct Trial {
    address: String,
    /// `None` if the credentials have changed since.
    next: Option<Moment>,
    has_failed: bool,
}

/// Runs the trials for as long as it is polled.
pub(super) async fn try_regularly(
    settings: &Settings,
    mut credentials: LiveCredentials,
    observer: &Observer,
    meter: &AccessMeter,
    runtime: &Runtime,
) -> Infallible {
    let connector = RedisConnector::new(settings, Arc::new(|_, _| {}), runtime).with(&credentials);
    let mut trials: BTreeMap<u8, Trial> = BTreeMap::new();
    loop {
        let nodes = observer.status().nodes;
        trials.retain(|index, trial| {
            let stays = nodes.iter().any(|node| node.index.0 == *index && node.address == trial.address);
            if !stays {
                meter.forget_node(*index);
            }
            stays
        });
        if credentials.take_change() {
            trials.values_mut().for_each(|trial| trial.next = None);
        }
        let now = runtime.clock.now();
        // A node without a connection tries all the time, and reports why it fails.
        let is_due = |node: &&NodeStatus| {
            let next = trials.get(&node.index.0).and_then(|trial| trial.next);
            node.connection == NodeConnection::Ready && next.is_none_or(|next| next <= now)
        };
        let due = nodes.iter().filter(is_due).filter_map(|node| {
            let options = connector.options(&connector.locate(&node.address).ok()?)?;
            let has_credentials = options.password.is_some() || options.address.tls;
            has_credentials.then_some(async move { (node, probe::login(&options, runtime).await) })
        });
        for (node, login) in future::join_all(due.collect::<Vec<_>>()).await {
            let trial = record(node, login, trials.get(&node.index.0), meter, now);
            trials.insert(node.index.0, trial);
        }
        runtime.clock.sleep_until(runtime.clock.now() + CHECK_INTERVAL).await;
    }
}

fn record(
    status: &NodeStatus,
    login: Login,
    last: Option<&Trial>,
    meter: &AccessMeter,
    now: Moment,
) -> Trial {
    let node = status.index.0;
    let address = status.address.clone();
    let has_failed = login.failure.is_some();
    let is_news = last.map_or(has_failed, |last| last.next.is_none() || last.has_failed != has_failed);
    match login.failure {
        _ if !is_news => {}
        Some(reason) => tracing::warn!(
            node,
            address,
            reason,
            "a new connection to the node fails; it stays available until its open connection breaks"
        ),
        None => tracing::info!(node, address, "node accepts the current credentials"),
    }
    meter.set_login_fails(node, has_failed);
    if let Some(expiry) = login.certificate_expiry_unix_s {
        meter.set_expiry(Certificate::Node(node), expiry);
    }
    let pause = if has_failed { RETRY_INTERVAL } else { TRIAL_INTERVAL };
    Trial { address, next: Some(now + pause), has_failed }
}
