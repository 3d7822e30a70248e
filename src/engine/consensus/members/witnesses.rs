//! [`Witnesses`]: the reports and sightings on the servers. They show whether a server
//! without an incarnation id is a member or only has its place. Pure.
//!
//! `docs/internals/design/identity.md#locations-and-nodes-in-use` has the reasons.

use std::time::Duration;

use super::{Member, MemberList, MemberState, RecoveryLoss};
use crate::node::connector::ServerContent;
use crate::node::operation::{ReportAnswer, Sighting};
use crate::runtime::mutant;
use crate::types::ids::{Incarnation, NodeIndex};

/// A node is in use if a daemon has reported it within this time: twice the longest pause between
/// two reports.
pub const IN_USE_WITHIN: Duration = Duration::from_secs(3);
/// A daemon in standby notices within this further time that other daemons have stopped reporting, and reports.
const STANDBY_CHECK_WITHIN: Duration = Duration::from_secs(8);
/// The most locations that one incarnation id inherits. All nodes together stay within what a server keeps.
const LOCATIONS_MAX: usize = 16;

/// What one server says.
#[derive(Clone, Debug)]
pub struct Witness {
    /// The node whose place it has.
    pub node: NodeIndex,
    /// Where this daemon reaches it.
    pub location: String,
    /// Its incarnation id.
    pub incarnation: Option<Incarnation>,
    /// What daemons have reported to it.
    pub reported: ReportAnswer,
}

/// What several servers say.
#[derive(Clone, Debug, Default)]
pub struct Witnesses(pub Vec<Witness>);

/// Why a recovery must not begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryDoubt {
    /// The cluster is alive, on other servers.
    #[error(
        "the server at {0} belongs to a cluster that other daemons are using, and this daemon lacks a quorum of its servers: correct nodes.addresses"
    )]
    InUse(String),
    /// These servers may not be members.
    #[error(
        "too many nodes have restarted or lost data, and the cluster has never had these servers as members: {}. Its real members may be elsewhere: correct nodes.addresses, or, if these servers replace them, run majorityd cluster adopt",
        .0.join(", ")
    )]
    Unknown(Vec<String>),
    /// The daemon's note names other servers.
    #[error(
        "these servers have old data of a cluster that has moved to {}: correct nodes.addresses, or, to make them a cluster of their own, run majorityd cluster adopt",
        .0.join(", ")
    )]
    Moved(Vec<String>),
}

impl Witness {
    /// A server that was read without a handshake.
    pub fn of(node: NodeIndex, location: &str, content: &ServerContent) -> Self {
        let incarnation = content.node.as_ref().and_then(|node| node.incarnation);
        Self { node, location: location.to_owned(), incarnation, reported: content.reported.clone() }
    }

    /// Whether it is a member with its incarnation, and daemons use a quorum of its cluster.
    pub fn shows_quorum_in_use(&self, list: &MemberList) -> bool {
        let size = list.size();
        size.indexes().filter(|node| self.shows_in_use(list, *node)).count() >= size.quorum()
    }

    /// The same without the nodes that join or are out, which can't serve.
    pub fn shows_quorum_of_members_in_use(&self, list: &MemberList) -> bool {
        let members = list.nodes().filter(|(_, entry)| entry.state == MemberState::Member);
        members.filter(|(node, _)| self.shows_in_use(list, *node)).count() >= list.size().quorum()
    }

    /// Whether daemons use that other server, as the node that the list names.
    pub fn shows_server_in_use(&self, list: &MemberList, other: &Witness) -> bool {
        self.shows_in_use(list, other.node)
            && other.incarnation == list.entry(other.node).map(|it| it.incarnation)
    }

    fn shows_in_use(&self, list: &MemberList, node: NodeIndex) -> bool {
        let peer = self.reported.nodes.get(usize::from(node.0)).zip(list.entry(node));
        list.counts(self.node, self.incarnation)
            && peer.is_some_and(|(peer, entry)| {
                peer.incarnation == Some(entry.incarnation) && peer.unreached < self.in_use_within()
            })
    }

    fn in_use_within(&self) -> Duration {
        mutant!(StandbyOverlooked, return IN_USE_WITHIN);
        if self.reported.has_standby { IN_USE_WITHIN + STANDBY_CHECK_WITHIN } else { IN_USE_WITHIN }
    }

    /// Whether it has data of its node, of any age.
    fn has_files(&self, list: &MemberList) -> bool {
        let index = usize::from(self.node.0);
        let mut entries = list.entries.get(index).into_iter().chain(list.before.get(index));
        entries.any(|entry| self.has_data_of(entry.incarnation))
    }

    /// The id under which it has its data. That is the one which it keeps aside when a merge begins, or when it restarts.
    pub fn whole_incarnation(&self) -> Option<Incarnation> {
        self.incarnation.filter(|_| self.reported.join.is_none()).or(self.reported.aside)
    }

    /// Whether the id that an attempt has given it stands for all that it had before.
    fn has_data_for_new_id(&self, list: &MemberList) -> bool {
        // After a greater loss, the attempt also merges nodes that it does not trust.
        let were_sources_trusted = list.loss <= RecoveryLoss::LatestWrites;
        mutant!(
            MergedSourceDistrusted,
            if !were_sources_trusted {
                return false;
            }
        );
        // In a stored list, `before` may lack the attempt's verdict and the id kept aside.
        self.reported.join.is_none() || were_sources_trusted && self.reported.aside.is_some()
    }

    fn has_data_of(&self, incarnation: Incarnation) -> bool {
        [self.incarnation, self.reported.aside].contains(&Some(incarnation))
    }
}

impl Witnesses {
    /// The server that has the place of a node.
    pub fn of(&self, node: NodeIndex) -> Option<&Witness> {
        self.0.iter().find(|witness| witness.node == node)
    }

    /// Whether some daemon reaches the node with its listed incarnation id.
    pub fn is_in_use(&self, list: &MemberList, node: NodeIndex) -> bool {
        self.0.iter().any(|witness| witness.shows_in_use(list, node))
    }

    /// For how long after its last report a node may seem to be in use.
    pub fn in_use_within(&self) -> Duration {
        self.0.iter().map(Witness::in_use_within).max().unwrap_or(IN_USE_WITHIN)
    }

    /// Whether any daemon has reported the node with this incarnation id.
    pub fn have_heard_of(&self, node: NodeIndex, incarnation: Incarnation) -> bool {
        let mut peers = self.0.iter().filter_map(|witness| witness.reported.nodes.get(usize::from(node.0)));
        peers.any(|peer| peer.incarnation == Some(incarnation))
    }

    /// The known locations of a node. If it has yet to get its listed incarnation id, these are the
    /// locations that it had last.
    pub fn locations<'a>(&'a self, list: &'a MemberList, node: NodeIndex) -> Vec<&'a str> {
        let Some(entry) = list.entry(node) else { return Vec::new() };
        let mut locations: Vec<&str> = self.locations_of(entry.incarnation).collect();
        if locations.is_empty() && entry.state != MemberState::Member {
            let latest = self.0.iter().filter_map(|witness| {
                witness.reported.sightings.iter().rfind(|sighting| sighting.node == node)
            });
            locations.extend(latest.flat_map(|latest| self.locations_of(latest.incarnation)));
        }
        locations.extend(list.servers.location(node));
        locations
    }

    /// Whether this is a known location of the node.
    pub fn is_known_at(&self, list: &MemberList, node: NodeIndex, location: &str) -> bool {
        self.locations(list, node).contains(&location)
    }

    /// Whether the server has its listed incarnation id, or is at a known location of its node.
    pub fn is_original(&self, list: &MemberList, witness: &Witness) -> bool {
        list.entry(witness.node).is_some_and(|entry| witness.incarnation == Some(entry.incarnation))
            || self.is_known_at(list, witness.node, &witness.location)
    }

    /// The nodes that still have all data that they had as members, as far as the others remember.
    pub fn trusted(&self, list: &MemberList) -> Vec<NodeIndex> {
        let trusted = self.0.iter().filter(|witness| self.has_kept_all(list, witness));
        trusted.map(|witness| witness.node).collect()
    }

    /// Whether a server still has all data that it had as a member.
    pub fn has_kept_all(&self, list: &MemberList, witness: &Witness) -> bool {
        self.kept_incarnation(list, witness).is_some()
    }

    /// Whether a server has files, of any age, of a node whose data the members rely on.
    pub fn has_files_of_member(&self, list: &MemberList, witness: &Witness) -> bool {
        witness.has_files(list) && !list.is_drained(witness.node)
    }

    /// The incarnation of which a server still has all data, if the members rely on that.
    pub fn kept_incarnation(&self, list: &MemberList, witness: &Witness) -> Option<Incarnation> {
        let index = usize::from(witness.node.0);
        let is_relied_on = |entry: &&Member| match entry.state {
            MemberState::Member => true,
            MemberState::Joining => false,
            MemberState::Out => list.drain_of(witness.node).is_some(),
        };
        let before = list.entries_before_recovery().get(index).filter(is_relied_on);
        // A source of an interrupted attempt has its data under that attempt's id, too. Any other node has only what
        // the attempt has copied to it.
        let was_source = before.is_some() && witness.has_data_for_new_id(list);
        mutant!(HalfFilledTrusted, let was_source = list.loss <= RecoveryLoss::LatestWrites);
        let merged = list.entries.get(index).filter(|entry| was_source && entry.state == MemberState::Member);
        let mut candidates = [before, merged].into_iter().flatten();
        let kept = candidates.find(|entry| {
            let reports = self.0.iter().filter_map(|other| other.reported.nodes.get(index));
            let remembered = reports.filter(|report| report.incarnation == Some(entry.incarnation));
            let remembered = remembered.map(|report| report.saved_writes).max().unwrap_or(0);
            mutant!(CountsIgnored, let remembered = 0);
            witness.has_data_of(entry.incarnation) && witness.reported.writes >= remembered
        });
        kept.map(|entry| entry.incarnation)
    }

    /// Whether this server shows a quorum in use, with a node that is none of these servers. Daemons also report nodes
    /// that join or are out, so such a quorum may be unable to serve. If all of it takes part, none is left behind.
    pub fn lack_part_of_a_quorum_in_use(&self, list: &MemberList, witness: &Witness) -> bool {
        mutant!(OwnReportsBlockRecovery, return witness.shows_quorum_in_use(list));
        witness.shows_quorum_in_use(list) && !self.lacking_nodes_in_use(list, witness).is_empty()
    }

    /// The nodes that this server shows in use, and that are none of these servers.
    pub fn lacking_nodes_in_use(&self, list: &MemberList, witness: &Witness) -> Vec<NodeIndex> {
        let is_here =
            |node| self.of(node).and_then(|own| own.incarnation) == list.entry(node).map(|it| it.incarnation);
        list.size().indexes().filter(|node| witness.shows_in_use(list, *node) && !is_here(*node)).collect()
    }

    /// Checks that a recovery with these servers leaves no quorum of the real members behind.
    ///
    /// # Errors
    /// A [`RecoveryDoubt`].
    pub fn allow_recovery(&self, list: &MemberList) -> Result<(), RecoveryDoubt> {
        let alive = self.0.iter().find(|witness| self.lack_part_of_a_quorum_in_use(list, witness));
        mutant!(LivingClusterTaken, let alive = None);
        if let Some(witness) = alive {
            return Err(RecoveryDoubt::InUse(witness.location.clone()));
        }
        let is_member = |witness: &Witness| {
            list.entry(witness.node).is_some_and(|entry| entry.state == MemberState::Member)
        };
        // A member may have no sighting.
        let may_pass = |witness: &Witness| {
            self.locations(list, witness.node).is_empty() && (witness.has_files(list) || !is_member(witness))
        };
        let (known, unknown): (Vec<_>, Vec<_>) = self.0.iter().partition(|witness| {
            mutant!(RecoversAnywhere, return true);
            self.is_original(list, witness) || may_pass(witness)
        });
        let quorum = list.size().quorum();
        let are_members = known.len() >= quorum && !unknown.iter().any(|witness| is_member(witness));
        let have_all_data = known.iter().filter(|witness| self.has_kept_all(list, witness)).count() >= quorum;
        let is_copy = !self.0.iter().any(|witness| self.is_original(list, witness))
            && self.0.iter().filter(|witness| witness.has_files(list)).count() >= quorum;
        if are_members || have_all_data || is_copy || unknown.is_empty() {
            return Ok(());
        }
        Err(RecoveryDoubt::Unknown(unknown.iter().map(|witness| witness.location.clone()).collect()))
    }

    /// The sightings that say that a node has this incarnation id at this location, and at the other
    /// locations that the server had under its incarnation id before.
    pub fn sighted(&self, node: NodeIndex, incarnation: Incarnation, location: &str) -> Vec<Sighting> {
        let is_here = |sighting: &&Sighting| sighting.node == node && sighting.location == location;
        let before = self.0.iter().filter_map(|witness| witness.reported.sightings.iter().rfind(is_here));
        let inherited = before.flat_map(|before| self.locations_of(before.incarnation));
        let mut locations = vec![location];
        for other in self.locations_of(incarnation).chain(inherited) {
            if locations.len() < LOCATIONS_MAX && !locations.contains(&other) {
                locations.push(other);
            }
        }
        locations
            .into_iter()
            .map(|location| Sighting { node, incarnation, location: location.to_owned() })
            .collect()
    }

    /// The stored sightings of a node's incarnation id, to store them again.
    pub fn sighted_before(&self, node: NodeIndex, incarnation: Incarnation) -> Vec<Sighting> {
        let latest = self.locations_of(incarnation).next();
        latest.map_or_else(Vec::new, |location| self.sighted(node, incarnation, location))
    }

    /// The locations of an incarnation id, the latest first.
    pub fn locations_of(&self, incarnation: Incarnation) -> impl Iterator<Item = &str> {
        let all = self.0.iter().flat_map(|witness| witness.reported.sightings.iter().rev());
        all.filter(move |sighting| sighting.incarnation == incarnation).map(|sighting| &*sighting.location)
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;
    use crate::node::operation::PeerReport;

    /// Servers for the three nodes of the test list, whose members were sighted at a, b and c. Each
    /// word is a location and a sign: `+` with its incarnation, `!` also in use, `~` restarted with its
    /// files, `-` empty.
    pub fn witnesses(words: &str) -> Witnesses {
        let incarnation = |node: u8| Incarnation(u64::from(node) + 1);
        let witness = |(node, word): (u8, &str)| {
            let (location, sign) = word.split_at(1);
            let sighting = |(node, location): (u8, &str)| Sighting {
                node: NodeIndex(node),
                incarnation: incarnation(node),
                location: location.to_owned(),
            };
            let unreached = if sign == "!" { Duration::ZERO } else { IN_USE_WITHIN };
            let peer = |node| PeerReport {
                unreached,
                incarnation: Some(incarnation(node)),
                writes: 0,
                saved_writes: 0,
                notes: 0,
            };
            let reported = match sign {
                "-" => ReportAnswer::default(),
                _ => ReportAnswer {
                    nodes: (0..3).map(peer).collect(),
                    aside: (sign == "~").then(|| incarnation(node)),
                    sightings: (0..).zip(["a", "b", "c"]).map(sighting).collect(),
                    ..ReportAnswer::default()
                },
            };
            let incarnation = "+!".contains(sign).then(|| incarnation(node));
            Witness { node: NodeIndex(node), location: location.to_owned(), incarnation, reported }
        };
        Witnesses((0..).zip(words.split(' ')).map(witness).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::list;
    use super::testing::witnesses;
    use super::*;

    #[test]
    fn recovery_needs_the_right_servers() {
        let unknown =
            |locations: &str| Err(RecoveryDoubt::Unknown(locations.chars().map(String::from).collect()));
        for (servers, expected) in [
            ("a~ b~ c~", Ok(())),
            ("a+ b- c-", Ok(())),
            ("z+ b- c-", Ok(())),
            ("a~ b~ x-", Ok(())),
            ("x~ y~ z~", Ok(())),
            ("x~ y~ z-", Ok(())),
            ("a! b- c-", Err(RecoveryDoubt::InUse("a".into()))),
            ("a+ x- y-", unknown("xy")),
            ("a+ x~ y~", unknown("xy")),
            ("a~ x~ y~", unknown("xy")),
            ("a~ b- x-", unknown("x")),
            ("x~ y- z-", unknown("xyz")),
        ] {
            assert_eq!(witnesses(servers).allow_recovery(&list()), expected, "{servers}");
        }
    }

    #[test]
    fn quorum_in_use_is_recovered_only_if_all_of_it_takes_part() {
        for state in [MemberState::Out, MemberState::Joining] {
            let in_use = Err(RecoveryDoubt::InUse("a".into()));
            for (servers, expected) in [("a! b+ c-", Ok(())), ("a! b- c-", in_use)] {
                let mut witnesses = witnesses(servers);
                let mut list = list();
                witnesses.0[0].reported.nodes[2].unreached = IN_USE_WITHIN;
                list.entries[1].state = state;
                assert_eq!(witnesses.allow_recovery(&list), expected, "{servers}, {state:?}");
            }
        }
    }

    #[test]
    fn files_pass_for_members_without_sightings() {
        for (servers, is_allowed) in [("a+ x~ y~", true), ("a~ b~ c-", true), ("a+ b- c-", false)] {
            let mut witnesses = witnesses(servers);
            witnesses.0.iter_mut().for_each(|witness| witness.reported.sightings.clear());
            assert_eq!(witnesses.allow_recovery(&list()).is_ok(), is_allowed, "{servers}");
        }
    }

    #[test]
    fn new_incarnation_inherits_locations_only_at_a_known_one() {
        let mut witnesses = witnesses("a+ b+ c-");
        let alias = Sighting { node: NodeIndex(2), incarnation: Incarnation(3), location: "alias".into() };
        witnesses.0[1].reported.sightings.push(alias);
        let sighted = |location| {
            let sightings = witnesses.sighted(NodeIndex(2), Incarnation(9), location);
            sightings.into_iter().map(|sighting| sighting.location).collect::<Vec<_>>()
        };
        assert_eq!(sighted("c"), ["c", "alias"]);
        assert_eq!(sighted("x"), ["x"]);
    }
}
