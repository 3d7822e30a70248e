//! What an operator can do about a recovery: see its plan, begin it, and end the wait after it.
//!
//! Each call that changes something names what it was meant for. So a late copy can't begin a later recovery, or end a
//! later wait.

use std::time::Duration;

use super::inquiry::Inquiry;
use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::rounds;
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::evidence::{NodeEvidence, RecoveryOutcome, Wait};
use crate::consensus::members::list_state::ListState;
use crate::consensus::members::witnesses::RecoveryDoubt;
use crate::consensus::members::{MemberList, RecoveryLoss};
use crate::node::operation::Stamp;
use crate::runtime::mutant;

/// For how long after a request the daemon begins attempts. One that has begun goes on.
const REQUESTED_FOR: Duration = Duration::from_secs(30);
/// How long a call tries while the list is changing.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time between two tries.
const RETRY: Duration = Duration::from_millis(200);
/// Daemons read the member list every second. After this time, all of them know that the wait is over.
const ALL_HAVE_READ: Duration = Duration::from_millis(1_200);

/// Where the cluster stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryState {
    /// It serves, and no recovery keeps it from granting locks.
    Serving,
    /// It has recovered, and grants no locks yet.
    Waiting {
        /// Names this wait.
        id: String,
        /// About how long it still takes.
        left: Duration,
        /// The loss and the wait of the recovery.
        outcome: RecoveryOutcome,
    },
    /// It needs a recovery.
    Needed(RecoveryPlan),
}

/// The plan for a recovery that begins now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// Names this outage and this plan.
    pub id: String,
    /// The N nodes.
    pub nodes: Vec<PlannedNode>,
    /// Its loss and its wait.
    pub outcome: RecoveryOutcome,
    /// Whether the nodes that answer have each acknowledged write that had reached the disks.
    pub has_enough_data: bool,
    /// For how long no locks would be granted afterwards.
    pub wait: Duration,
    /// Why it must not begin.
    pub obstacle: Option<String>,
    /// Whether it has begun, or this daemon is about to begin it.
    pub is_under_way: bool,
}

impl RecoveryPlan {
    /// What may be lost, for operators.
    pub fn describe_loss(&self) -> String {
        match self.outcome.loss {
            RecoveryLoss::None => "nothing, if the servers have synced each write and have no files from a backup".to_owned(),
            RecoveryLoss::NotAsked if self.has_enough_data => {
                "only writes that a restarted server had not synced, because the nodes that answer have all others. The \
                 recovery is still reported as a possible loss"
                    .to_owned()
            }
            _ => self.outcome.to_string(),
        }
    }
}

/// The part of a node in a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedNode {
    /// Its address, without secrets.
    pub address: String,
    /// The state of its data.
    pub evidence: NodeEvidence,
    /// Whether its data is kept. Other nodes are emptied, and get a copy.
    pub is_source: bool,
}

/// Why an operator's call has changed nothing, or may not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The servers don't allow a recovery.
    #[error("the cluster can't be recovered: {0}")]
    Obstacle(String),
    /// The call was meant for another plan or wait.
    #[error("the cluster has changed since this call was planned: run `majorityd cluster recover` again")]
    Outdated,
    /// The change was sent, and too few nodes have confirmed it.
    #[error("no quorum of nodes has confirmed the end of the wait, so it may have ended or not")]
    OutcomeUnknown,
    /// Too few nodes have answered.
    #[error("no quorum of nodes has answered with a member list: {detail}")]
    Unconfirmed {
        /// The problems of the nodes.
        detail: String,
    },
}

/// Asks the servers. Changes nothing.
///
/// # Errors
/// [`RecoveryError::Unconfirmed`].
pub async fn state(cluster: &Cluster) -> Result<RecoveryState, RecoveryError> {
    let give_up = cluster.runtime.clock.now() + PATIENCE;
    loop {
        let is_last = cluster.runtime.clock.now() >= give_up;
        match read_state(cluster, is_last).await {
            Some(state) => return Ok(state),
            None if is_last => return Err(unconfirmed(cluster)),
            None => cluster.runtime.sleep(RETRY).await,
        }
    }
}

/// Lets this daemon begin the recovery of this plan now. Returns `false` if the cluster needs none.
///
/// # Errors
/// A [`RecoveryError`].
pub async fn begin(cluster: &Cluster, plan_id: &str) -> Result<bool, RecoveryError> {
    match state(cluster).await? {
        RecoveryState::Serving | RecoveryState::Waiting { .. } => Ok(false),
        RecoveryState::Needed(RecoveryPlan { obstacle: Some(obstacle), .. }) => {
            Err(RecoveryError::Obstacle(obstacle))
        }
        RecoveryState::Needed(plan) if plan.id != plan_id => Err(RecoveryError::Outdated),
        RecoveryState::Needed(plan) => {
            tracing::warn!(plan = plan.id, loss = %plan.outcome.loss, "an operator has asked for a recovery");
            *cluster.recovery_requested.lock() = Some((plan.id, cluster.runtime.clock.now() + REQUESTED_FOR));
            cluster.views.request_refresh();
            Ok(true)
        }
    }
}

/// Ends this wait after a recovery. Returns `false` if there is none.
///
/// # Errors
/// A [`RecoveryError`].
pub async fn end_wait(cluster: &Cluster, wait_id: &str) -> Result<bool, RecoveryError> {
    let runtime = &cluster.runtime;
    let give_up = runtime.clock.now() + PATIENCE;
    let mut has_tried = false;
    loop {
        let (answers, _) = rounds::read(cluster).await;
        if let ListState::Committed { list, wait, .. } =
            ListState::of(&answers, cluster.connections.configured)
            && !list.founding
        {
            let Some(recovery) = waited_for(&list, wait) else { break };
            let wait_id = wait_id.to_owned();
            mutant!(AnyWaitEnded, let wait_id = id_of(recovery));
            if id_of(recovery) != wait_id {
                return Err(RecoveryError::Outdated);
            }
            has_tried = true;
            let change = MemberChange::CutWait { recovery, mark: runtime.entropy.next_u64() };
            if rounds::change(cluster, Some(change.clone())).await {
                tracing::warn!(%change, "the member list was changed");
                break;
            }
        }
        if !runtime.may_retry(RETRY, give_up).await {
            return Err(if has_tried { RecoveryError::OutcomeUnknown } else { unconfirmed(cluster) });
        }
    }
    if has_tried {
        cluster.views.request_refresh();
        runtime.sleep(ALL_HAVE_READ).await;
    }
    Ok(has_tried)
}

/// The plan that an operator has asked this daemon to carry out.
pub(super) fn requested_plan(cluster: &Cluster) -> Option<String> {
    let requested = cluster.recovery_requested.lock().clone();
    requested.filter(|(_, until)| cluster.runtime.clock.now() < *until).map(|(plan, _)| plan)
}

/// `None` if it is worth asking again: the answers show no list, or one that is changing.
async fn read_state(cluster: &Cluster, is_last: bool) -> Option<RecoveryState> {
    let (mut answers, _) = rounds::read(cluster).await;
    let list = match ListState::of(&answers, cluster.connections.configured) {
        ListState::Committed { list, wait, .. } if !list.founding => {
            let waiting = waited_for(&list, wait);
            let outcome = RecoveryOutcome::of(&list);
            return Some(waiting.map_or(RecoveryState::Serving, |stamp| RecoveryState::Waiting {
                id: id_of(stamp),
                left: wait,
                outcome,
            }));
        }
        ListState::Committed { list, .. } | ListState::Unfinished { list, .. } if list.is_recovering() => {
            list
        }
        ListState::TooFew { list, .. } if !list.founding || list.is_recovering() => list,
        _ => return None,
    };
    answers.retain(|answer| list.size().contains(answer.node));
    let inquiry = Inquiry::of(cluster, &list, &answers).await?;
    match inquiry.doubt(cluster) {
        // Nodes that have just lost their data still seem to be in use.
        Some(RecoveryDoubt::InUse(_)) if !is_last => None,
        doubt => Some(RecoveryState::Needed(plan_of(cluster, &inquiry, doubt.as_ref()))),
    }
}

fn plan_of(cluster: &Cluster, inquiry: &Inquiry, doubt: Option<&RecoveryDoubt>) -> RecoveryPlan {
    let list = &inquiry.list;
    let verdict = inquiry.evidence.verdict();
    let id = inquiry.plan_id();
    let size = list.size();
    let answered = inquiry.witnesses.0.len();
    let too_few = (answered < size.quorum()).then(|| {
        let nodes = size.nodes();
        let quorum = size.quorum();
        format!(
            "only {answered} of {nodes} nodes answer, and a recovery needs {quorum}: {}",
            cluster.describe_nodes()
        )
    });
    let node = |evidence: &NodeEvidence| PlannedNode {
        address: cluster
            .batcher(evidence.node)
            .map(|link| link.node().address().to_owned())
            .unwrap_or_default(),
        evidence: *evidence,
        is_source: verdict.sources.contains(&evidence.node),
    };
    RecoveryPlan {
        nodes: inquiry.evidence.nodes.iter().map(node).collect(),
        outcome: verdict.outcome,
        has_enough_data: verdict.are_enough,
        wait: Duration::from_millis(match verdict.outcome.wait {
            Wait::Recorded => list.leases.running_ms,
            Wait::Longest => list.ttl_max_ms,
        }),
        obstacle: too_few.or(doubt.map(|doubt| match doubt {
            RecoveryDoubt::InUse(_) => {
                format!("{doubt}. If the servers have failed just now, try again in 10 s")
            }
            RecoveryDoubt::Unknown(_) | RecoveryDoubt::Moved(_) => doubt.to_string(),
        })),
        is_under_way: inquiry.is_under_way() || requested_plan(cluster).is_some(),
        id,
    }
}

/// The stamp of the recovery whose wait is running. The wait of a new cluster is none.
fn waited_for(list: &MemberList, wait: Duration) -> Option<Stamp> {
    list.recovery.filter(|_| !wait.is_zero() && list.founding_wait().is_none())
}

fn id_of(recovery: Stamp) -> String {
    recovery.ballot.to_string()
}

fn unconfirmed(cluster: &Cluster) -> RecoveryError {
    RecoveryError::Unconfirmed { detail: cluster.describe_problems() }
}
