//! [`Founder`]: founds a new cluster. `docs/internals/design/identity.md#founding` has the steps and the
//! reasons.

use std::sync::Arc;
use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::settings::MembershipSettings;
use crate::consensus::maintenance::{noted_cluster, rounds};
use crate::consensus::members::change::{MemberChange, founding_list};
use crate::consensus::members::list_state::{ListState, founding_size};
use crate::consensus::members::{EventKind, LeaseLimits, MemberList, RecoveryLoss};
use crate::node::operation::{Answer, Operation, Stamp};
use crate::node::{Persistence, SyncPolicy};
use crate::runtime::{Moment, mutant};
use crate::types::duration::millis;

/// How long after a daemon saw that all nodes were clean it may finish a founding with
/// `cluster.bootstrap`, whichever daemon began it. Daemons that start together disturb each other's
/// foundings, and the operator should not have to wait because of that.
const CLEAN_FOR: Duration = Duration::from_secs(15);
/// The longest pause before a founding. It is random, so that daemons which start together do not
/// collide.
const JITTER: Duration = Duration::from_millis(150);

pub(super) struct Founder {
    cluster: Arc<Cluster>,
    settings: MembershipSettings,
    /// Whether this daemon has ever seen a member list. If so, a cluster without one is not new.
    pub(super) has_seen_list: bool,
    /// When this daemon last saw that all N nodes were without a list and without an incarnation.
    seen_clean: Option<Moment>,
}

impl Founder {
    pub(super) fn new(cluster: Arc<Cluster>, settings: MembershipSettings) -> Self {
        Self { cluster, settings, has_seen_list: false, seen_clean: None }
    }

    /// Whether a cluster without a list is not new, but has lost everything.
    fn has_lost_everything(&self) -> bool {
        mutant!(FoundsAgain, return false);
        self.has_seen_list
    }

    /// Why this daemon founds no cluster on empty servers by itself; `None` if it does.
    pub(super) fn refusal(&self) -> Option<String> {
        if self.cluster.runtime.clock.now() < *self.cluster.founding_requested.lock() {
            return None;
        }
        let note = noted_cluster::note_of(&self.cluster);
        let configured = self.cluster.connections.configured_locations();
        let command = "run majorityd cluster bootstrap";
        if let Some(note) = note.as_ref().filter(|note| !note.has_only(&configured)) {
            return Some(format!(
                "all servers are empty, but this daemon has belonged to a cluster on {}: correct nodes.addresses, or, \
                 if that cluster is gone for good and no client has a lease from it, {command}",
                note.servers.join(", ")
            ));
        }
        let is_manual = self.settings.founds_on_request;
        mutant!(FoundsUnasked, let is_manual = false);
        let has_served = self.cluster.views.current().is_some();
        let lost = format!(
            "all servers are empty, but they have had a cluster. If it has moved to other servers, correct \
             nodes.addresses; if its data is lost, stop all holders or wait for locks.ttl_max, and then {command}"
        );
        if self.has_lost_everything() {
            let founds_again = has_served && !is_manual && self.settings.recovery.may_lose_data();
            (!founds_again).then_some(lost)
        } else if self.settings.bootstrap {
            None
        } else if note.is_some() && !has_served {
            Some(lost)
        } else {
            is_manual.then(|| {
                format!(
                    "all servers are empty. If the cluster is new, {command}. Otherwise correct nodes.addresses, or give \
                     the servers their data back; if it is lost, first stop all holders, or wait for locks.ttl_max. With \
                     cluster.founding = \"automatic\", daemons found a cluster by themselves"
                )
            })
        }
    }

    /// Founds a new cluster. With `stuck`, starts a founding over that no daemon has confirmed, and
    /// whose cluster no daemon has used.
    pub(super) async fn found(&mut self, stuck: Option<&MemberList>) {
        let runtime = self.cluster.runtime.clone();
        // Before the pause, because another daemon may begin a founding meanwhile that this one has to finish.
        let has_seen_clean = stuck.is_none() && !self.has_lost_everything();
        mutant!(CleanNodesUnnoted, let has_seen_clean = false);
        if has_seen_clean {
            self.seen_clean = Some(runtime.clock.now());
        }
        let jitter = runtime.entropy.jitter(JITTER);
        runtime.sleep(jitter).await;
        let (answers, _) = rounds::read(&self.cluster).await;
        let state = ListState::of(&answers, self.cluster.connections.configured);
        let is_clean = matches!(state, ListState::Absent { new_cluster: true });
        if is_clean != stuck.is_none() || self.cluster.connections.listed().is_some() {
            return;
        }
        let disks = rounds::persistence(&self.cluster, rounds::nodes_of(&answers)).await;
        let ballot = self.cluster.next_ballot();
        let promised = rounds::promises(&self.cluster, ballot).await;
        let all = founding_size(self.cluster.connections.configured);
        if promised.len() < all {
            return;
        }
        // Check again with the promises of all N nodes. From here on no other founding can give out
        // an incarnation.
        let Some(base) = ListState::of(&promised, self.cluster.connections.configured).founding_base() else {
            return;
        };
        let (kept, base) = base.unzip();
        let fresh = self
            .cluster
            .connections
            .configured
            .indexes()
            .map(|_| rounds::fresh_incarnation(&self.cluster))
            .collect();
        let has_lost_everything =
            kept.as_ref().map_or(self.has_lost_everything(), |kept| kept.loss == RecoveryLoss::Everything);
        // `cluster.bootstrap` means that no client can hold a lock. That is true for clean nodes.
        // If they have a list, it is true only if this daemon saw a moment ago that they were
        // clean, because no cluster can have been in use since.
        let seen_clean = self.seen_clean.is_some_and(|at| runtime.clock.now().since(at) < CLEAN_FOR);
        let was_clean = kept.is_none() || seen_clean;
        mutant!(FoundingTrusted, let was_clean = true);
        let grants_at_once = self.settings.bootstrap && was_clean && !has_lost_everything;
        let recovery = (!grants_at_once).then_some(Stamp { ballot, ordinal: 0 });
        // The leases of a lost cluster may be as long as its list allowed.
        let known = self.cluster.views.current().map_or(0, |view| view.list.ttl_max_ms);
        let ttl_max_ms = millis(self.settings.ttl_max).max(known);
        let id = rounds::fresh_cluster(&self.cluster);
        let granted = self.settings.ttl_default;
        let running = if grants_at_once { granted } else { Duration::from_millis(ttl_max_ms) };
        let leases = LeaseLimits::new(granted, running, LeaseLimits::first_mark(ballot));
        let kept = kept.as_ref().map(|list| (list, &promised[..]));
        let mut list = founding_list(id, fresh, kept, ttl_max_ms, leases, recovery);
        if has_lost_everything {
            list.loss = RecoveryLoss::Everything;
        }
        for node in list.size().indexes() {
            let disk = disks
                .iter()
                .find(|(other, _)| *other == node)
                .map_or(Persistence::UNKNOWN, |(_, disk)| *disk);
            list.note_policy(node, disk.policy_after(SyncPolicy::Always));
        }
        let accept = rounds::accept_of(ballot, ballot, base.as_ref(), &list);
        let runs: Vec<_> = promised.iter().map(|answer| rounds::run_of(&self.cluster, answer.node)).collect();
        let accepted = self.cluster.ask_all(&Operation::Accept(Arc::new(accept))).await;
        if accepted.iter().filter(|(_, _, answer)| *answer == Answer::Accepted).count() < all {
            return;
        }
        // Each node is sent its incarnation once and never again.
        let without_incarnation =
            promised.iter().zip(runs).filter(|(answer, _)| !list.counts(answer.node, answer.incarnation));
        let found = without_incarnation.filter_map(|(answer, run)| {
            let entry = list.entry(answer.node)?;
            let run = run?.to_string();
            mutant!(AttemptOutlastsRestart, let run = String::new());
            let found = Operation::Found { founding: ballot, incarnation: entry.incarnation.0, run };
            Some((answer.node, found.encode()))
        });
        let given = self.cluster.ask(found).await;
        let have_incarnation =
            promised.iter().filter(|answer| list.counts(answer.node, answer.incarnation)).count();
        let got_incarnation = given.iter().filter(|(_, _, answer)| *answer == Answer::Accepted).count();
        if have_incarnation + got_incarnation < all {
            // Another daemon came in between. The founding is started over for the nodes without a
            // incarnation.
            return;
        }
        if rounds::change(&self.cluster, Some(MemberChange::ConfirmFounding)).await {
            let nodes = self.cluster.connections.configured.nodes();
            tracing::info!(nodes, waiting = !grants_at_once, "a new cluster was founded");
            let text = format!("a cluster of {nodes} nodes was founded");
            self.cluster.record_event(EventKind::Founded, None, text);
        }
    }
}
