//! Follows the status of each daemon, and notes what changes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use majorityd_client::{Daemons, request};
use majorityd_command::failure::reason;
use tonic::Status;

use super::call::length;
use super::caller::{TIMEOUT, inner, starting_at};
use super::run::{Run, show};

/// The subject of the fact that says which calls the cluster serves.
const SERVICE: &str = "service";
const INTERVAL: Duration = Duration::from_millis(250);
/// If a sleep of this process takes so much longer than it should, the gaps around it are its own.
const OWN_PAUSE: Duration = Duration::from_secs(1);

/// Facts about the cluster by their subject, each as a sentence.
type Facts = BTreeMap<String, String>;

/// The latest answer of a daemon.
#[derive(Clone, Default)]
enum View {
    /// It was not asked yet, or the client may not read its status.
    #[default]
    Hidden,
    Silent,
    Status(Box<v1::ClusterStatus>),
}

struct Follower<'a> {
    run: &'a Run,
    /// With the name of each daemon.
    views: Vec<(String, View)>,
    shown: Facts,
}

/// Runs until it is dropped.
pub async fn follow(run: &Run, daemons: &Daemons) {
    let daemons: Vec<_> = (0..daemons.count()).map(|position| starting_at(daemons, position)).collect();
    let views =
        daemons.iter().map(|daemon| (format!("daemon {}", run.short(daemon.address())), View::Hidden));
    let follower = RefCell::new(Follower { run, views: views.collect(), shown: Facts::new() });
    let is_told = Cell::new(false);
    let each = daemons.iter().enumerate().map(async |(position, daemon)| {
        loop {
            let view = match status_of(daemon).await {
                Ok(status) => View::Status(Box::new(status)),
                Err(status) if reason(&status) == Some(Reason::AccessDenied) => {
                    if !is_told.replace(true) {
                        show("Without the permission `read` on the cluster, events of its servers are not shown.");
                    }
                    View::Hidden
                }
                Err(_) => View::Silent,
            };
            follower.borrow_mut().update(position, view);
            run.sleep(INTERVAL).await;
        }
    });
    future::join(future::join_all(each), notice_own_pauses(run)).await;
}

async fn notice_own_pauses(run: &Run) {
    loop {
        let before = run.now();
        run.sleep(INTERVAL).await;
        let late = (run.now() - before).saturating_sub(INTERVAL);
        if late > OWN_PAUSE {
            run.event(&format!("`verify` itself stood still for {}", length(late)), false);
        }
    }
}

impl Follower<'_> {
    fn update(&mut self, position: usize, view: View) {
        let (daemon, old) = &mut self.views[position];
        // A daemon counts as one that answers until it does not.
        self.shown.entry(daemon.clone()).or_insert_with(|| format!("{daemon} answers"));
        if let (View::Status(old), View::Status(new)) = (&*old, &view) {
            for (subject, text) in notable_events(self.run, old, new) {
                if self.shown.insert(subject, text.clone()).as_ref() != Some(&text) {
                    self.run.event(&text, false);
                }
            }
        }
        *old = view;
        let is_known = self.shown.contains_key(SERVICE);
        for (subject, text) in self.facts() {
            let before = self.shown.insert(subject.clone(), text.clone());
            // The state at the start is no event, but a new server is.
            if before.map_or(is_known && subject.starts_with("server "), |before| before != text) {
                self.run.event(&text, false);
            }
        }
    }

    /// The daemon that reaches most servers speaks for the cluster. Others may be cut off, or just starting.
    fn facts(&self) -> Facts {
        let statuses = self.views.iter().filter_map(|(_, view)| match view {
            View::Status(status) => Some(status),
            View::Hidden | View::Silent => None,
        });
        let best = statuses.max_by_key(|status| (status.counting, status.grants_locks));
        let mut facts = best.map(|best| cluster_facts(self.run, best)).unwrap_or_default();
        for (daemon, view) in &self.views {
            let state = match view {
                View::Silent => "does not answer",
                View::Status(status) if !status.serves && best.is_some_and(|best| best.serves) => {
                    "has no quorum"
                }
                View::Status(_) | View::Hidden => "answers",
            };
            facts.insert(daemon.clone(), format!("{daemon} {state}"));
            if let View::Status(status) = view
                && let Some(v1::DaemonStatus { version, .. }) = &status.daemon
            {
                facts.insert(format!("version of {daemon}"), format!("{daemon} has version {version}"));
            }
        }
        facts
    }
}

/// The status of the current daemon.
///
/// # Errors
/// The error of the call.
pub async fn status_of(daemon: &Daemons) -> Result<v1::ClusterStatus, Status> {
    let message = v1::GetStatusRequest { events_max: Some(8) };
    Ok(inner(daemon.cluster().get_status(request(message, TIMEOUT / 2))).await?.status.unwrap_or_default())
}

fn cluster_facts(run: &Run, status: &v1::ClusterStatus) -> Facts {
    let service = match (status.counting >= status.quorum, status.serves, status.grants_locks) {
        (false, ..) => "the cluster has no quorum",
        (true, false, _) => "the cluster stores nothing new: it is out of memory, or does not sync",
        (true, true, false) => "the cluster serves keys, but grants no leases yet",
        (true, true, true) => "the cluster serves all calls",
    };
    let level = status
        .level
        .as_ref()
        .map(|level| ("level".to_owned(), format!("the cluster has level {}", level.level)));
    let nodes = status.nodes.iter().map(|node| {
        let state = match (node.counts, node.connection(), node.change()) {
            (_, _, v1::NodeChange::Removing) => "is being removed",
            (false, _, v1::NodeChange::Adding) => "is being added",
            (true, ..) => "is available",
            (false, v1::ConnectionState::Ready, _) => "is catching up",
            (false, v1::ConnectionState::Refused, _) => "is refused",
            (false, ..) => "is unreachable",
        };
        (format!("server {}", node.index), format!("server {} {state}", run.short(&node.address)))
    });
    nodes.chain(level).chain([(SERVICE.to_owned(), service.to_owned())]).collect()
}

/// The events that a daemon has noted between two answers, with a subject for each. Those of joins would only
/// repeat a fact.
fn notable_events(run: &Run, old: &v1::ClusterStatus, new: &v1::ClusterStatus) -> Vec<(String, String)> {
    use v1::ClusterEventKind::{Joined, MemoryLost, PutOut};
    // Behind one address, each daemon counts its own events.
    if old.daemon.as_ref().map(|daemon| &daemon.proposer_id)
        != new.daemon.as_ref().map(|daemon| &daemon.proposer_id)
    {
        return Vec::new();
    }
    let seen = old.events.last().map_or(0, |event| event.number);
    let events = new
        .events
        .iter()
        .filter(|event| event.number > seen && !matches!(event.kind(), Joined | MemoryLost | PutOut));
    let describe = |event: &v1::ClusterEvent| match new
        .nodes
        .iter()
        .chain(&old.nodes)
        .find(|node| Some(node.index) == event.node)
    {
        Some(node) => (
            format!("event of {}", node.index),
            format!("server {}: {}", run.short(&node.address), event.text),
        ),
        None => ("event".to_owned(), event.text.clone()),
    };
    events.map(describe).collect()
}
