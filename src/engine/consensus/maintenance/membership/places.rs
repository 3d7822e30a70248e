//! [`Places`]: keeps one server in each place of the member list. It records where this daemon finds the
//! members, and keeps a server from joining while other daemons use another one as that node.
//!
//! `docs/internals/design/identity.md#locations-and-nodes-in-use` has the reasons.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::maintenance::rounds;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::past_locations::PastLocations;
use crate::consensus::members::witnesses::Witnesses;
use crate::consensus::members::{MemberList, MemberState};
use crate::node::handshake::ServerRefusal;
use crate::node::operation::DaemonReport;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{Incarnation, NodeIndex};

/// A daemon that has made a server a member reports it within this time.
const FIRST_REPORT_WITHIN: Duration = Duration::from_secs(2);

/// What this daemon knows about its servers.
#[derive(Default)]
pub(super) struct Places {
    /// The latest listed incarnation id that each server has shown.
    shown: BTreeMap<NodeIndex, Incarnation>,
    /// The servers that had their listed incarnation ids when the sightings were last stored.
    sighted: Vec<(NodeIndex, Incarnation)>,
    /// The locations in the list at that time.
    listed: Vec<Option<String>>,
    /// Listed incarnation ids that a server has never shown, and since when.
    missing: BTreeMap<NodeIndex, (Incarnation, Moment)>,
}

/// Servers that must not join now. Those with a refusal are certainly not the members.
pub(super) type Rivals = BTreeMap<NodeIndex, Option<ServerRefusal>>;

impl Places {
    /// Compares the answers with a committed list.
    pub(super) async fn check(
        &mut self,
        cluster: &Cluster,
        list: &MemberList,
        answers: &[ListAnswer],
    ) -> Rivals {
        let now = cluster.runtime.clock.now();
        let listed = answers.iter().filter_map(|answer| Some((answer, list.entry(answer.node)?.incarnation)));
        let (present, absent): (Vec<_>, Vec<_>) =
            listed.partition(|(answer, incarnation)| answer.incarnation == Some(*incarnation));
        let [present, mut absent] = [present, absent].map(|nodes| {
            nodes.into_iter().map(|(answer, incarnation)| (answer.node, incarnation)).collect::<Vec<_>>()
        });
        self.shown.extend(present.iter().copied());
        // If a server has shown the incarnation id before, it is that member and has lost its data.
        absent.retain(|(node, incarnation)| self.shown.get(node) != Some(incarnation));
        if self.listed != list.servers.locations {
            (self.sighted, self.listed) = (Vec::new(), list.servers.locations.clone());
        }
        self.sighted.retain(|sighted| present.contains(sighted));
        if self.sighted == present && absent.is_empty() {
            return Rivals::new();
        }
        let witnesses = rounds::witnesses(cluster, rounds::nodes_of(answers)).await;
        if self.sighted != present && store_sightings(cluster, list, &witnesses, &present).await {
            self.sighted = present;
        }
        let mut rivals = Rivals::new();
        for (node, incarnation) in absent {
            let missing = self.missing.entry(node).or_insert((incarnation, now));
            if missing.0 != incarnation {
                *missing = (incarnation, now);
            }
            let waited = now.since(missing.1);
            let is_new = cluster.views.current().is_some() || !witnesses.have_heard_of(node, incarnation);
            mutant!(NewPlaceTakenOver, let is_new = cluster.views.current().is_some());
            let is_unreported =
                is_new && waited < FIRST_REPORT_WITHIN && list.counts(node, Some(incarnation));
            let own = witnesses.of(node).map(|witness| &*witness.location);
            let known_as = own.and_then(|own| known_as_other(list, &witnesses, node, own));
            mutant!(PlaceTakenOver, continue);
            if known_as.is_none() && !witnesses.is_in_use(list, node) && !is_unreported {
                continue;
            }
            let found_at = witnesses
                .locations_of(incarnation)
                .find(|location| Some(*location) != own)
                .map(str::to_owned);
            let refusal = match known_as {
                Some(other) => Some(ServerRefusal::WrongPlace { known_as: other.0 }),
                // After a restart, the member seems to be in use for a moment.
                None => (waited > witnesses.in_use_within() + FIRST_REPORT_WITHIN)
                    .then_some(ServerRefusal::PlaceTaken { found_at }),
            };
            rivals.insert(node, refusal);
        }
        rivals
    }
}

/// The other node that is known at a location, unless this node is known there, too.
fn known_as_other(
    list: &MemberList,
    witnesses: &Witnesses,
    node: NodeIndex,
    location: &str,
) -> Option<NodeIndex> {
    let is_known = |node: &NodeIndex| witnesses.is_known_at(list, *node, location);
    // Without an answer of the other node, its server may be this one.
    let is_elsewhere = |other: &NodeIndex| {
        witnesses.of(*other).is_some_and(|witness| list.counts(*other, witness.incarnation))
    };
    list.nodes()
        .map(|(other, _)| other)
        .find(|other| is_known(other) && !is_elsewhere(other))
        .filter(|_| !is_known(&node))
}

/// Stores the locations of the nodes that are `present`, and again the other and past ones, which a
/// new server lacks. Returns whether all these nodes have answered.
async fn store_sightings(
    cluster: &Cluster,
    list: &MemberList,
    witnesses: &Witnesses,
    present: &[(NodeIndex, Incarnation)],
) -> bool {
    let mut past = PastLocations::of(witnesses.0.iter().flat_map(|witness| &witness.reported.sightings));
    past.add(list.servers.iter().map(|(_, location)| location.to_owned()), list.servers.are_configured());
    let mut sightings: Vec<_> = past.sightings().collect();
    for (node, entry) in list.nodes().filter(|(_, entry)| entry.state != MemberState::Out) {
        sightings.extend(match witnesses.of(node).filter(|own| own.incarnation == Some(entry.incarnation)) {
            Some(own) => witnesses.sighted(node, entry.incarnation, &own.location),
            None => witnesses.sighted_before(node, entry.incarnation),
        });
    }
    let daemon = cluster.introduction.get().cloned().unwrap_or_default();
    let report = DaemonReport { daemon, sightings, ..DaemonReport::default() };
    let stored = rounds::reports(cluster, present.iter().map(|(node, _)| *node).collect(), report).await;
    stored.len() == present.len() && present.iter().all(|(node, _)| witnesses.of(*node).is_some())
}
