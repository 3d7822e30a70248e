//! [`MemberList`]: the value of the register `members`. Pure.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::node::SyncPolicy;
use crate::node::key_loss::KeyLoss;
use crate::node::operation::Stamp;
use crate::types::duration::duration_as_text;
use crate::types::ids::{ClusterId, Incarnation, NodeIndex, ProposerId};
use crate::types::level::Level;
use crate::types::limits::NODE_INDEXES;
use crate::types::quorum::ClusterSize;

use super::LeaseLimits;
use crate::runtime::mutant;

/// How MessagePack begins an array with as many elements as [`MemberList`] has fields.
const FIELDS_HEADER: u8 = 0x90 + 13;
/// The same for the longest array that has a header of one byte.
const SHORT_ARRAY_MAX: u8 = 0x9f;

/// Whether a node takes part in agreement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// Its answers count, as long as it has the incarnation that the list names.
    Member,
    /// It lost its data. Its answers count again after it has got a copy of the other nodes'
    /// data.
    Joining,
    /// No daemon has reached it for long. It must join again when it is back.
    Out,
}

/// One node's entry in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Whether it takes part.
    pub state: MemberState,
    /// Names one unbroken life of the data of the node. Its answers count only with this incarnation.
    pub incarnation: Incarnation,
}

impl Member {
    /// The entry of a free index.
    pub const NONE: Self = Self { state: MemberState::Out, incarnation: Incarnation(0) };
}

/// The member list, with one entry for each node index. The order of the fields is part of the
/// stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberList {
    /// The cluster's id. It must be the first field, because the nodes' scripts read it.
    pub id: ClusterId,
    /// One entry for each node, by index.
    pub entries: Vec<Member>,
    /// The founding or recovery that made this list is not confirmed. Until then no daemon uses it.
    pub founding: bool,
    /// The longest TTL that the settings of any daemon allow, in milliseconds. Only an operator lowers it.
    pub ttl_max_ms: u64,
    /// How long leases are: those that are granted now, and those that may still run.
    pub leases: LeaseLimits,
    /// Set by a recovery, and by a founding without `cluster.bootstrap`. No locks are granted until
    /// this stamp is older than [`MemberList::wait`].
    pub recovery: Option<Stamp>,
    /// The longest lease that could run at the recovery, in milliseconds; `None` if that is not
    /// known.
    pub wait_ms: Option<u64>,
    /// The possible data loss of the last recovery.
    pub loss: RecoveryLoss,
    /// While a recovery is not confirmed, the entries from before this attempt. A node that it trusts is a member here,
    /// with the id under which it has its data. A node that it has found wanting is joining.
    pub before: Vec<Member>,
    /// Which daemons may serve. This field and the following ones may be absent.
    #[serde(default)]
    pub level: ClusterLevel,
    /// Where the nodes are. Left out until the first resize.
    #[serde(default, skip_serializing_if = "Servers::are_configured")]
    pub servers: Servers,
    /// The nodes that were put out although they had their data, or that no member needs any more. While a
    /// recovery is not confirmed, this belongs to `before`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absences: Vec<Absence>,
    /// The nodes that daemons last saw with a policy below [`SyncPolicy::Always`], or with a hidden one, which is noted
    /// as the weakest. A restart may bring back a stronger one from the configuration file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub weak_disks: Vec<(NodeIndex, SyncPolicy)>,
}

/// A node that is no member, and yet has not used up a failure that the cluster can bear.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The node.
    pub node: NodeIndex,
    /// The drain that has yet to bring everything to q members. Until then the node keeps its data, and no garbage
    /// is removed. `None` afterwards: the members have all that the node had.
    pub drain: Option<DrainOrder>,
}

/// Names one drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainOrder {
    /// The daemon that runs it.
    pub daemon: ProposerId,
    /// Random, so that a drain completes what it began for, and nothing later.
    pub mark: u64,
}

/// The servers of a cluster that was resized.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Servers {
    /// The [location](crate::node::connector) for each entry. `None` for an index that is free; its entry
    /// is `out`.
    pub locations: Vec<Option<String>>,
    /// The resize that is under way.
    pub resize: Option<Resize>,
}

impl Servers {
    /// Whether the cluster was never resized, so that each daemon has the servers from its configuration.
    pub fn are_configured(&self) -> bool {
        self.locations.is_empty()
    }

    /// The nodes with their locations.
    pub fn iter(&self) -> impl Iterator<Item = (NodeIndex, &str)> {
        (0..)
            .zip(&self.locations)
            .filter_map(|(index, location)| Some((NodeIndex(index), location.as_deref()?)))
    }

    /// The location of a node.
    pub fn location(&self, node: NodeIndex) -> Option<&str> {
        self.locations.get(usize::from(node.0))?.as_deref()
    }

    /// The problem of a configuration that has these locations, as a sentence without its subject.
    pub fn problem_of(&self, configured: Vec<String>) -> Option<String> {
        let (listed, left): (Vec<_>, Vec<_>) =
            configured.into_iter().partition(|location| self.iter().any(|(_, listed)| listed == location));
        let listed = listed.len();
        let all = self.iter().count();
        if !self.are_configured() && !left.is_empty() {
            return Some(format!("names servers that have left the cluster: {}", left.join(", ")));
        }
        (2 * listed < all).then(|| {
            format!("names only {listed} of {all} servers; a daemon that finds those empty may create a second cluster (split brain)")
        })
    }

    /// The node that is being added.
    pub fn adding(&self) -> Option<NodeIndex> {
        self.resize?.adding
    }

    /// The node that is being removed.
    pub fn removing(&self) -> Option<NodeIndex> {
        self.resize?.removing
    }
}

/// A resize under way: it adds a node, removes one, or both in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resize {
    /// Not one of the N nodes until it has joined.
    pub adding: Option<NodeIndex>,
    /// One of the N nodes until the drain has ended.
    pub removing: Option<NodeIndex>,
    /// The daemon that runs the drain.
    pub daemon: ProposerId,
    /// Random, so that a drain completes the resize that it began under, and no later one.
    pub mark: u64,
}

/// The cluster's level, and what a daemon needs that does not support it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterLevel {
    /// The level.
    pub number: Level,
    /// The first version that supports it.
    pub since: String,
}

impl ClusterLevel {
    /// The level that this version serves.
    pub fn latest() -> Self {
        Self { number: Level::LATEST, since: Level::LATEST_SINCE.to_owned() }
    }
}

/// The level of the cluster, and the running daemons that keep it from being raised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelStatus {
    /// The level.
    pub level: Level,
    /// Their hosts and versions.
    pub outdated: Vec<String>,
}

/// The possible data loss of a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecoveryLoss {
    /// There was no recovery.
    None,
    /// q nodes came back with their data, as far as the other nodes remember. Only writes that had
    /// not reached the disks can be lost.
    LatestWrites,
    /// Fewer than q nodes kept their data: writes may be lost, and removed data may be back.
    Anything,
    /// All nodes were empty, so everything is lost.
    Everything,
    /// Not all nodes answered, and the settings say to go on without them. What only they had is
    /// lost.
    NotAsked,
}

/// What may be lost.
impl fmt::Display for RecoveryLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "nothing",
            Self::LatestWrites => "the latest writes",
            Self::Anything => "any data",
            Self::Everything => "all data",
            Self::NotAsked => "data of nodes that did not answer",
        })
    }
}

impl MemberList {
    /// The entry of a node; `None` if the list has no node with this index.
    pub fn entry(&self, node: NodeIndex) -> Option<&Member> {
        let is_used = self.servers.are_configured() || self.servers.location(node).is_some();
        self.entries.get(usize::from(node.0)).filter(|_| is_used)
    }

    /// All nodes with their entries, including one that is being added.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeIndex, &Member)> {
        (0..self.entries.len() as u8).map(NodeIndex).filter_map(|node| Some((node, self.entry(node)?)))
    }

    /// The nodes that quorums are made of.
    pub fn size(&self) -> ClusterSize {
        // A node that is being added raises no quorum while it can't answer.
        let adding = self.servers.adding();
        mutant!(NewNodeCountedEarly, let adding = None);
        ClusterSize::of(self.nodes().map(|(node, _)| node).filter(|node| Some(*node) != adding))
    }

    /// Whether a quorum of members is left without this node.
    pub fn has_quorum_besides(&self, node: NodeIndex) -> bool {
        mutant!(OutBelowQuorum, return true);
        self.members_besides(node) >= self.size().quorum()
    }

    /// The number of members besides this node.
    pub fn members_besides(&self, node: NodeIndex) -> usize {
        self.nodes().filter(|(other, entry)| *other != node && entry.state == MemberState::Member).count()
    }

    /// Takes a node out of the list, and frees its index.
    pub(super) fn remove(&mut self, node: NodeIndex) {
        self.servers.locations[usize::from(node.0)] = None;
        self.entries[usize::from(node.0)] = Member::NONE;
        self.absences.retain(|absence| absence.node != node);
        self.weak_disks.retain(|(weak, _)| *weak != node);
    }

    /// The drain that must end before the members can do without the data of a node that is out.
    pub fn drain_of(&self, node: NodeIndex) -> Option<DrainOrder> {
        self.absences.iter().find(|absence| absence.node == node)?.drain
    }

    /// Whether the members may still need the data of some node that is out.
    pub fn awaits_drain(&self) -> bool {
        self.absences.iter().any(|absence| absence.drain.is_some())
    }

    /// Whether q other nodes have got everything that this node had.
    pub fn is_drained(&self, node: NodeIndex) -> bool {
        self.absences.contains(&Absence { node, drain: None })
    }

    /// The strongest policy that a node can have had lately.
    pub fn noted_policy(&self, node: NodeIndex) -> SyncPolicy {
        self.weak_disks
            .iter()
            .find(|(weak, _)| *weak == node)
            .map_or(SyncPolicy::Always, |(_, policy)| *policy)
    }

    /// Notes the policy of a node.
    pub fn note_policy(&mut self, node: NodeIndex, policy: SyncPolicy) {
        self.weak_disks.retain(|(weak, _)| *weak != node);
        if policy < SyncPolicy::Always && self.entry(node).is_some() {
            self.weak_disks.push((node, policy));
            self.weak_disks.sort();
        }
    }

    /// Gives up the resize that is under way. The N nodes stay as they are.
    pub fn cancel_resize(&mut self) {
        if let Some(adding) = self.servers.resize.take().and_then(|resize| resize.adding) {
            self.remove(adding);
        }
    }

    /// Whether an answer of this node counts, if it gave the answer with this incarnation.
    pub fn counts(&self, node: NodeIndex, incarnation: Option<Incarnation>) -> bool {
        self.entry(node).is_some_and(|entry| {
            mutant!(IncarnationIgnored, let incarnation = Some(entry.incarnation));
            entry.state == MemberState::Member && incarnation == Some(entry.incarnation)
        })
    }

    /// How long no locks are granted after a recovery or founding, so that every lease from before
    /// has expired.
    pub fn wait(&self) -> Duration {
        Duration::from_millis(self.wait_ms.unwrap_or(self.ttl_max_ms))
    }

    /// For operators, if the cluster's `ttl_max` is above this setting: what that costs, and what to do.
    pub fn ttl_max_advice(&self, setting: Duration) -> Option<(String, &'static str)> {
        let recorded = Some(Duration::from_millis(self.ttl_max_ms)).filter(|recorded| *recorded > setting)?;
        let [recorded, setting] = [recorded, setting].map(duration_as_text);
        Some((
            format!(
                "locks.ttl_max is {setting} here, but a daemon has had {recorded}, so a recovery may stop locks for that long"
            ),
            "when no daemon has the higher value any more, run majorityd cluster lower-ttl-max --yes",
        ))
    }

    /// The stamp that a new cluster waits for. `None` without a wait, and after a recovery, when leases
    /// from before may still run.
    pub fn founding_wait(&self) -> Option<Stamp> {
        let is_new = self.loss == RecoveryLoss::None;
        mutant!(RecoveredIsNew, let is_new = true);
        self.recovery.filter(|_| is_new && !self.founding)
    }

    /// The ordinal in the stamp of a recovery that has lost nothing.
    pub const NOTHING_LOST: u8 = 1;

    /// The same if an earlier recovery may have lost data.
    pub const LOST_EARLIER: u8 = 128;

    /// The ordinal if neither this recovery nor a recent one has lost more than `appendfsync everysec` allows.
    pub const LOST_LAST_SECOND: u8 = 129;

    /// Whether at most the last second before a restart may be lost.
    pub fn has_lost_last_second(&self) -> bool {
        self.recovery.is_some_and(|stamp| stamp.ordinal == Self::LOST_LAST_SECOND)
    }

    /// Whether the latest recovery is known to have lost nothing.
    pub fn has_lost_nothing(&self) -> bool {
        self.loss == RecoveryLoss::LatestWrites
            && self
                .recovery
                .is_some_and(|stamp| matches!(stamp.ordinal, Self::NOTHING_LOST | Self::LOST_EARLIER))
    }

    /// Whether the latest recovery, or one before it, may have lost data.
    pub fn may_have_lost(&self) -> bool {
        self.loss != RecoveryLoss::None
            && self.recovery.is_none_or(|stamp| stamp.ordinal != Self::NOTHING_LOST)
    }

    /// The ordinal in the stamp of a recovery that was needed because nodes may have lost keys.
    pub fn ordinal_of(cause: KeyLoss) -> u8 {
        Self::NOTHING_LOST + cause as u8
    }

    /// Why the latest recovery did not trust some nodes, if they may have lost keys.
    pub fn key_loss(&self) -> Option<KeyLoss> {
        KeyLoss::of(self.recovery?.ordinal.checked_sub(Self::NOTHING_LOST)?.into())
    }

    /// Whether the list is that of a recovery which is not confirmed yet.
    pub fn is_recovering(&self) -> bool {
        self.founding && !self.before.is_empty()
    }

    /// The entries that say which nodes' data a recovery may rely on.
    pub fn entries_before_recovery(&self) -> &[Member] {
        if self.is_recovering() { &self.before } else { &self.entries }
    }

    /// Encodes the list as it is stored.
    pub fn encode(&self) -> Vec<u8> {
        let Self { id, entries, founding, ttl_max_ms, leases, recovery, wait_ms, loss, before, .. } = self;
        let Self { level, servers, absences, weak_disks, .. } = self;
        let encoded = if absences.is_empty() && weak_disks.is_empty() {
            rmp_serde::to_vec(self)
        } else {
            // Fields have no names, so none can be left out before another.
            rmp_serde::to_vec(&(
                id, entries, founding, ttl_max_ms, leases, recovery, wait_ms, loss, before, level, servers,
                absences, weak_disks,
            ))
        };
        encoded.expect("a member list has nothing that MessagePack can't hold")
    }

    /// Decodes a stored list. Fields that later versions have added at the end are ignored; the level
    /// says whether this version may do that.
    ///
    /// # Errors
    /// The parser's message.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let mut bytes = bytes.to_vec();
        if let Some(header @ (FIELDS_HEADER..=SHORT_ARRAY_MAX)) = bytes.first_mut() {
            *header = FIELDS_HEADER;
        }
        let list: Self = rmp_serde::from_slice(&bytes).map_err(|error| error.to_string())?;
        let entries = list.entries.len();
        let servers = &list.servers;
        let mut resized = servers.adding().into_iter().chain(servers.removing());
        let is_consistent = entries <= NODE_INDEXES
            && list.absences.iter().all(|absence| list.entry(absence.node).is_some())
            && [0, entries].contains(&servers.locations.len())
            && resized.all(|node| servers.location(node).is_some())
            && list.size().nodes() > 0;
        if is_consistent { Ok(list) } else { Err("its servers don't match its entries".to_owned()) }
    }
}

#[cfg(test)]
pub(in crate::consensus) mod testing {
    use std::num::NonZeroU64;
    use std::time::Duration;

    use super::*;
    use crate::node::operation::Record;
    use crate::types::token::{Ballot, Token};

    pub fn ballot(token: u64) -> Ballot {
        Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(1) }
    }

    pub fn record(token: u64, list: &MemberList) -> Record {
        Record {
            promise: ballot(token),
            ballot: ballot(token),
            value: list.encode().into(),
            vid: ballot(token),
            recent: vec![],
            ages: list.recovery.map(|stamp| (stamp, Duration::from_millis(1500))).into_iter().collect(),
            measure: Default::default(),
            copied: false,
            listed: true,
            guard: Duration::ZERO,
            place: None,
        }
    }

    pub fn cluster(id: u64) -> ClusterId {
        ClusterId(NonZeroU64::new(id).expect("not zero"))
    }

    pub fn list() -> MemberList {
        let entries =
            (1..=3).map(|id| Member { state: MemberState::Member, incarnation: Incarnation(id) }).collect();
        MemberList {
            id: cluster(1),
            entries,
            founding: false,
            ttl_max_ms: 1000,
            leases: LeaseLimits::new(Duration::from_secs(1), Duration::from_secs(1), 0),
            recovery: None,
            wait_ms: None,
            loss: RecoveryLoss::None,
            before: Vec::new(),
            level: ClusterLevel::latest(),
            servers: Default::default(),
            absences: Vec::new(),
            weak_disks: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_at_the_end_may_be_absent() {
        let raised = testing::list();
        let mut nine_fields = raised.encode();
        nine_fields[0] = 0x99;
        assert_eq!(MemberList::decode(&nine_fields).unwrap().level, ClusterLevel::default());
        assert_eq!(raised.encode()[0], 0x9a, "a cluster that was never resized has no servers in its list");
        let servers = Servers { locations: vec![Some("a:1".into()), None, None], resize: None };
        let raised = MemberList { servers, ..raised };
        assert_eq!((raised.encode()[0], MemberList::decode(&raised.encode())), (0x9b, Ok(raised.clone())));
        let mut raised = MemberList { servers: Servers::default(), ..raised };
        raised.note_policy(NodeIndex(1), SyncPolicy::Never);
        let mut bytes = raised.encode();
        assert_eq!((bytes[0], MemberList::decode(&bytes)), (FIELDS_HEADER, Ok(raised.clone())));
        // A later version has added a field.
        bytes[0] += 1;
        bytes.push(0xc0);
        assert_eq!(MemberList::decode(&bytes), Ok(raised));
    }
}
