//! [`ViewKeeper`]: makes a committed list the one that the daemon uses, and tells operators what has changed.

use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::noted_cluster;
use crate::consensus::maintenance::recovery::report::{self, Knowledge};
use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::{
    ClusterNote, EventKind, ListLoss, MemberList, MemberState, RecoveryLoss, View,
};
use crate::node::operation::{Record, Stamp};
use crate::runtime::mutant;
use crate::types::ids::ClusterId;
use crate::types::token::Ballot;

#[derive(Default)]
pub(super) struct ViewKeeper {
    /// The cluster and the list of the latest view.
    used: Option<(ClusterId, Ballot)>,
    /// The last recovery after which locks were granted again: q nodes said that the wait was over.
    /// This daemon remembers it, because nodes that join later have held the stamp for less long.
    /// The length is that of the wait.
    recovered: Option<(Stamp, Duration)>,
    /// A recovery that lacked the list which this daemon used before, and the longest lease by that list.
    owed_wait: Option<(Stamp, u64)>,
    /// A recovery that has certainly lost that list.
    proven_loss: Option<Stamp>,
}

impl ViewKeeper {
    /// Checks that a committed list continues what this daemon has served.
    pub(super) async fn allow(
        &self,
        cluster: &Cluster,
        vid: Ballot,
        list: &MemberList,
    ) -> Result<(), String> {
        let has_gone_back = self.used.is_some_and(|(id, used)| id == list.id && vid < used);
        mutant!(ListGoesBack, let has_gone_back = false);
        if has_gone_back {
            return Err(
                "the data of the servers was rolled back without a restart (were their machines restored \
                        from snapshots?): restart all Redis servers, and the cluster recovers"
                    .to_owned(),
            );
        }
        noted_cluster::allow(cluster, list).await
    }

    /// The change that makes a wait long enough. A daemon that has just started can't know that the files lack the
    /// latest list, and may have been the one that recovered.
    pub(super) fn prolong(
        &mut self,
        cluster: &Cluster,
        record: &Record,
        list: &MemberList,
    ) -> Option<MemberChange> {
        mutant!(WaitNotProlonged, return None);
        let is_handled = self.owed_wait.is_some_and(|(recovery, _)| list.recovery == Some(recovery));
        if let Some(note) = noted_cluster::of_these_servers(cluster).filter(|_| !is_handled)
            && let loss @ (ListLoss::Possible | ListLoss::Certain) = note.loss_in(list, &record.recent)
        {
            self.owed_wait = list.recovery.map(|recovery| (recovery, note.last.running_ms));
            self.proven_loss = list.recovery.filter(|_| loss == ListLoss::Certain);
            if loss == ListLoss::Certain && (list.loss == RecoveryLoss::None || list.has_lost_nothing()) {
                let text = "the servers lack a member list that this daemon has used. So acknowledged writes may be \
                            lost, although the daemon that founded or recovered the cluster saw no loss";
                tracing::error!("{text}");
                cluster.record_event(EventKind::PossibleLoss, None, text.to_owned());
            }
        }
        self.prolongation(list)
    }

    fn prolongation(&self, list: &MemberList) -> Option<MemberChange> {
        let (recovery, running_ms) = self.owed_wait?;
        let change = MemberChange::ProlongWait { recovery, running_ms };
        change.apply(list).map(|_| change)
    }

    /// The view of a list. If this daemon knows that the wait after a recovery is over and the nodes don't, it also
    /// returns the change that tells them.
    pub(super) fn view_of(
        &mut self,
        cluster: &Cluster,
        vid: Ballot,
        list: MemberList,
        wait: Duration,
    ) -> (View, Option<MemberChange>) {
        if wait.is_zero() {
            self.recovered = list.recovery.map(|stamp| (stamp, list.wait()));
        }
        // A daemon that knows better, or allows longer leases, may prolong a wait that has ended.
        self.recovered.take_if(|(_, length)| list.wait() > *length);
        let grants =
            self.recovered.map(|(stamp, _)| stamp) == list.recovery && self.prolongation(&list).is_none();
        let waited = self.recovered.filter(|(_, length)| grants && !wait.is_zero() && list.wait() <= *length);
        if !grants {
            cluster.views.expect_grants(cluster.runtime.clock.now() + wait);
        }
        mutant!(WaitRepeats, let waited = None);
        let change = waited.map(|(recovery, length)| MemberChange::NoteWaited { recovery, length });
        (View { vid, grants, list }, change)
    }

    /// Makes this the list that the daemon uses. It follows from the lists in `history`, the latest first. Returns
    /// whether it is new.
    pub(super) fn install(
        &mut self,
        cluster: &Cluster,
        view: &View,
        history: &[Ballot],
        answers: &[ListAnswer],
        wait: Duration,
    ) -> bool {
        if cluster.views.current().as_deref() == Some(view) {
            return false;
        }
        log(cluster, view, wait);
        cluster.list_backoff.reset();
        self.used = Some((view.list.id, view.vid));
        record_events(cluster, view);
        self.record_recovery(cluster, view, history, answers);
        record_resize(cluster, view);
        let mut note = cluster.note.lock();
        match note.as_mut().filter(|_| self.prolongation(&view.list).is_some()) {
            // The daemon or the servers may restart before the list has its longer wait.
            Some(old) => old.last.running_ms = old.last.running_ms.max(view.list.leases.running_ms),
            None => {
                *note = Some(ClusterNote::of(view, cluster.connections.configured_locations(), note.as_ref()))
            }
        }
        drop(note);
        cluster.views.install(view.clone());
        true
    }

    fn record_recovery(&self, cluster: &Cluster, view: &View, history: &[Ballot], answers: &[ListAnswer]) {
        let before = cluster.views.current();
        let recovery = view.list.recovery;
        if view.list.loss == RecoveryLoss::None
            || before.as_ref().is_some_and(|it| it.list.recovery == recovery)
        {
            return;
        }
        let step = recovery.zip(before.as_ref()).map(|(stamp, before)| [stamp.ballot, before.vid]);
        let known = Knowledge {
            is_old: before.is_none() && report::is_old(view, answers),
            knows_earlier: step.is_some_and(|step| history.windows(2).any(|pair| pair == step)),
            is_loss_proven: recovery.is_some() && self.proven_loss == recovery,
        };
        report::report_loss(cluster, &view.list, known);
    }
}

fn log(cluster: &Cluster, view: &View, wait: Duration) {
    let members = view.list.entries.iter().filter(|entry| entry.state == MemberState::Member).count();
    tracing::info!(list = %view.vid, members, grants = view.grants, "using a new member list");
    let was_waiting = cluster.views.current().is_some_and(|before| !before.grants);
    let is_new = view.list.founding_wait().is_some();
    match (was_waiting, view.grants) {
        (false, false) if is_new => tracing::warn!(
            "no locks are granted for another {} s, in case a client has one from before. If the cluster is new, run \
                 `majorityd cluster bootstrap`",
            wait.as_secs() + 1
        ),
        (false, false) => tracing::warn!(
            "no locks are granted for another {} s: leases from before the recovery may still be running",
            wait.as_secs() + 1
        ),
        (true, true) => tracing::info!("locks are granted again: no lease from before is valid"),
        (true, false) | (false, true) => {}
    }
}

/// Records what a new list changes for the nodes, for operators.
fn record_events(cluster: &Cluster, view: &View) {
    let before = cluster.views.current();
    for (node, entry) in view.list.nodes() {
        if !view.list.size().contains(node)
            || before.as_ref().is_some_and(|before| !before.list.size().contains(node))
        {
            continue;
        }
        let was = before.as_ref().and_then(|before| before.list.entry(node)).copied();
        let cause = cluster.history.notes(node).key_loss;
        let (kind, text) = match (was.map(|was| was.state), entry.state) {
            (was, MemberState::Joining) if was != Some(MemberState::Joining) => (
                EventKind::DataLost,
                match cause {
                    Some(cause) => format!("its server {cause}. It gets a copy of the data from the others"),
                    None => "it has restarted, was out, or has lost data. It gets a copy of the data from the others".into(),
                },
            ),
            (was, MemberState::Out) if was != Some(MemberState::Out) => (
                EventKind::PutOut,
                "it was unusable for too long, or while garbage filled the others, and must join again".into(),
            ),
            (Some(MemberState::Joining | MemberState::Out), MemberState::Member) => {
                cluster.history.note(node, |notes| notes.join = None);
                (EventKind::Joined, "it is a member again".into())
            }
            _ => continue,
        };
        cluster.record_event(kind, Some(node), text);
    }
    for node in view.members().filter(|node| cluster.is_reachable(view, *node)) {
        cluster.history.note(node, |notes| notes.key_loss = None);
    }
}

/// Records which nodes a new list adds or removes, and warns if the configuration is out of date now.
fn record_resize(cluster: &Cluster, view: &View) {
    let before = cluster.views.current().map(|before| before.list.size());
    let size = view.list.size();
    if before == Some(size) {
        return;
    }
    let before = before.unwrap_or(size);
    for node in
        before.indexes().chain(size.indexes()).filter(|node| before.contains(*node) != size.contains(*node))
    {
        let change = if size.contains(node) { "added" } else { "removed" };
        tracing::info!(%node, nodes = size.nodes(), "a node was {change}");
        cluster.history.note(node, |notes| notes.join = None);
        cluster.record_event(
            EventKind::Resized,
            Some(node),
            format!("it was {change}; the size of the cluster is {}", size.nodes()),
        );
    }
    if let Some(advice) = cluster.connections.outdated(&view.list.servers) {
        tracing::warn!("{advice}");
    }
}
