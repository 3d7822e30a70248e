//! [`Recovery`]: recovers a cluster after too many nodes have lost their data, as after a power
//! cut.
//!
//! This file decides when a recovery begins, with `attempt_watch`. `inquiry` collects the
//! [evidence](crate::consensus::members::evidence), `attempt` acts on its verdict, and [`command`] is the operator's
//! part. [`report`] tells operators about it. `docs/internals/protocol.md#when-a-majority-loses-its-data` has the
//! reasons.

mod attempt;
mod attempt_watch;
pub mod command;
mod inquiry;
mod progress;
pub mod report;

use std::sync::Arc;
use std::time::Duration;

use super::rounds;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::MemberList;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::witnesses::RecoveryDoubt;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};
use attempt::{Attempt, Permission};
use attempt_watch::AttemptWatch;
use inquiry::Inquiry;
use progress::MergeProgress;

/// How long to wait before a recovery. Nodes that restart together need a moment until all of them
/// answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// With [`RecoveryMode::Available`], how long to wait for nodes that do not answer.
const MISSING_PATIENCE: Duration = Duration::from_secs(30);
/// The longest pause before a recovery. It is random, so that several daemons do not collide.
const JITTER: Duration = Duration::from_secs(2);

const NEEDED: &str = "Too many nodes have restarted or lost data, so the cluster needs a recovery";
const COMMAND: &str = "run `majorityd cluster recover`, which first shows what may be lost";

/// What to do after too many nodes have lost their data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecoveryMode {
    /// Recover as soon as all N nodes answer and show that nothing is lost. Otherwise wait for an operator.
    Lossless,
    /// Recover as soon as all N nodes answer.
    #[default]
    Automatic,
    /// Recover as soon as all N nodes answer, or after half a minute with a quorum. Data that only
    /// the missing nodes had is lost then.
    Available,
    /// Wait for an operator's [`command`].
    Manual,
}

impl RecoveryMode {
    /// Whether a daemon accepts the loss of acknowledged writes without an operator.
    pub fn may_lose_data(self) -> bool {
        mutant!(LossNeedsNoConsent, return self != Self::Manual);
        match self {
            Self::Automatic | Self::Available => true,
            Self::Lossless | Self::Manual => false,
        }
    }
}

/// The recovery, from the point of view of one daemon.
pub struct Recovery {
    cluster: Arc<Cluster>,
    mode: RecoveryMode,
    /// Since when the cluster needs a recovery.
    since: Option<Moment>,
    attempts: AttemptWatch,
    /// Of another daemon's attempt.
    progress: MergeProgress,
    /// The ids that this daemon's attempt has made for joining nodes. No other daemon may begin these joins.
    pub(super) joins: Vec<Incarnation>,
}

/// Why a recovery does not go on, for operators.
pub enum Obstacle {
    /// It may go away by itself.
    Waiting(String),
    /// An operator has to act.
    Doubt(String),
}

impl Recovery {
    /// For a cluster that needs no recovery yet.
    pub fn new(cluster: Arc<Cluster>, mode: RecoveryMode) -> Self {
        Self {
            cluster,
            mode,
            since: None,
            attempts: AttemptWatch::default(),
            progress: MergeProgress::default(),
            joins: Vec::new(),
        }
    }

    /// The cluster is in use again.
    pub fn end(&mut self) {
        (self.since, self.attempts, self.progress) = Default::default();
        *self.cluster.recovery_requested.lock() = None;
    }

    /// Takes the next step. Returns a message for operators if the recovery can't go on yet.
    pub async fn step(&mut self, list: &MemberList, answers: &[ListAnswer]) -> Option<Obstacle> {
        let cluster = self.cluster.clone();
        let now = self.now();
        let size = list.size();
        let waited = now.since(*self.since.get_or_insert(now));
        self.attempts.observe(answers, now);
        let answers: Vec<_> = answers.iter().filter(|answer| size.contains(answer.node)).cloned().collect();
        let requested = command::requested_plan(&cluster);
        let awaited = self.awaited(list, &answers, waited).filter(|_| requested.is_none());
        let advice = awaited.clone().unwrap_or_else(|| self.progress.describe());
        let needs_recovery = answers.iter().any(|answer| !list.counts(answer.node, answer.incarnation));
        cluster.history.set_recovery_advice((needs_recovery || list.is_recovering()).then(|| advice.clone()));
        if answers.len() < size.quorum() || answers.len() < size.nodes() && awaited.is_some() {
            let answered = answers.len();
            let problems = cluster.describe_nodes();
            let advice = if needs_recovery { &advice } else { "" };
            return Some(Obstacle::Waiting(format!(
                "{answered} of {} nodes answer: {problems}. {advice}",
                size.nodes()
            )));
        }
        if waited < PATIENCE && requested.is_none() {
            return None;
        }
        let inquiry = Inquiry::of(&cluster, list, &answers).await?;
        match inquiry.doubt(&cluster) {
            // Nodes that have just lost their data still seem to be in use.
            Some(RecoveryDoubt::InUse(_)) if waited < PATIENCE + inquiry.witnesses.in_use_within() => {
                return None;
            }
            Some(doubt) => return Some(Obstacle::Doubt(doubt.to_string())),
            None => {}
        }
        if let Some(awaited) = awaited {
            return Some(Obstacle::Doubt(awaited));
        }
        if inquiry.is_merging_now() {
            self.attempts.note_merge(now);
        }
        if inquiry.is_under_way() {
            self.progress.update(&cluster, &rounds::nodes_of(&answers), inquiry.ballot).await;
            return Some(Obstacle::Waiting("a recovery is under way".to_owned()));
        }
        if self.attempts.is_busy(now) {
            return None;
        }
        self.progress = MergeProgress::default();
        let may_lose_data = self.mode.may_lose_data();
        let needs_consent = self
            .awaited(list, &answers, waited)
            .or_else(|| (!may_lose_data && inquiry.may_lose_data()).then(|| ask_for_consent(&inquiry)));
        let plan = match (requested, needs_consent) {
            (None, Some(question)) => return Some(Obstacle::Doubt(question)),
            (plan, Some(_)) => plan,
            (_, None) => None,
        };
        cluster.history.set_problem(None);
        let permission = match plan {
            Some(plan) => Permission::Plan(plan),
            None => {
                self.pause().await?;
                Permission::Settings { nodes: rounds::nodes_of(&answers), may_lose_data }
            }
        };
        let failed = Attempt { cluster: &cluster, size, permission }.run(&mut self.joins).await.err();
        // After a failure, give other daemons some time.
        self.since = Some(self.now());
        failed
            .map(|reason| Obstacle::Waiting(format!("a recovery failed and will be started over: {reason}")))
    }

    /// Pauses for a random time. Returns `None` if another daemon has begun an attempt meanwhile.
    async fn pause(&mut self) -> Option<()> {
        let runtime = &self.cluster.runtime;
        runtime.sleep(runtime.entropy.jitter(JITTER)).await;
        mutant!(NoSecondLook, return Some(()));
        let (answers, _) = rounds::read(&self.cluster).await;
        (!self.attempts.observe(&answers, self.now())).then_some(())
    }

    /// Says why the settings make a recovery wait, with advice for operators; `None` if it may begin.
    fn awaited(&self, list: &MemberList, answers: &[ListAnswer], waited: Duration) -> Option<String> {
        let size = list.size();
        let has_answered = |node: &NodeIndex| answers.iter().any(|answer| answer.node == *node);
        let missing: Vec<_> =
            size.indexes().filter(|node| !has_answered(node)).map(|it| format!("node {it}")).collect();
        let missing = missing.join(" and ");
        let mode = self.mode;
        mutant!(RecoversWithQuorum, let mode = RecoveryMode::Available);
        Some(match (mode, answers.len()) {
            (_, answered) if answered < size.quorum() => format!(
                "{NEEDED}. Start {missing}, or repair the network. `majorityd cluster recover` needs {} nodes that answer.",
                size.quorum()
            ),
            (RecoveryMode::Manual, _) => format!("{NEEDED}, and healing.recovery is \"manual\": {COMMAND}."),
            (_, answered) if answered == size.nodes() => return None,
            (RecoveryMode::Available, _) if waited >= MISSING_PATIENCE => return None,
            (RecoveryMode::Available, _) => {
                format!(
                    "{NEEDED}. It waits half a minute for {missing} (healing.recovery). To go on now, {COMMAND}."
                )
            }
            (RecoveryMode::Lossless | RecoveryMode::Automatic, _) => format!(
                "{NEEDED}. It waits until all nodes answer (healing.recovery): start {missing}, or repair the network. If \
                 you can't, {COMMAND}."
            ),
        })
    }

    fn now(&self) -> Moment {
        self.cluster.runtime.clock.now()
    }
}

fn ask_for_consent(inquiry: &Inquiry) -> String {
    let evidence = &inquiry.evidence;
    let mut facts: Vec<_> = evidence.nodes.iter().map(|node| format!("Node {} {node}.", node.node)).collect();
    if evidence.lacks_known_list {
        facts.push("But none has the last member list that this daemon has used: their files are older, or of another cluster.".to_owned());
    }
    if evidence.earlier.is_some() {
        facts.push("An earlier attempt to recover was interrupted.".to_owned());
    }
    format!(
        "{NEEDED}, which may lose acknowledged writes. Give the servers their data back if you can, or {COMMAND}. With \
         nodes.allow_data_loss = true, daemons don't wait for that. {}",
        facts.join(" ")
    )
}
