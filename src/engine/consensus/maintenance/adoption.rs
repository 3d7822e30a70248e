//! `majorityd cluster adopt`: makes the configured servers a cluster of their own, with the data that
//! they have. The daemons then recover it as after a power cut.
//!
//! `docs/internals/design/identity.md#adoption` has the reasons.

use std::collections::BTreeSet;

use futures::future;
use ring::digest;

use super::rounds;
use crate::consensus::members::lineage::Lineage;
use crate::consensus::members::witnesses::{Witness, Witnesses};
use crate::consensus::members::{Member, MemberList, MemberState, Servers};
use crate::node::connector::{Connector, ServerContent};
use crate::node::operation::Sighting;
use crate::node::wire::identity::StoredNode;
use crate::runtime::{Runtime, mutant};
use crate::types::ids::{ClusterId, Incarnation, NodeIndex, ProposerId};
use crate::types::level::Level;
use crate::types::token::{Ballot, TokenClock};

/// The data that a server brings into the new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdoptedData {
    /// All data of a member, as far as the other servers remember.
    Complete,
    /// Data that may lack writes.
    Incomplete,
    /// Nothing.
    Empty,
}

/// The new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Adoption {
    /// Its id.
    pub id: ClusterId,
    /// The locations of its servers, in order, with their data.
    pub servers: Vec<(String, AdoptedData)>,
    /// Whether a quorum of the old cluster's members is among them, with all its data.
    pub is_complete: bool,
}

/// Why the servers were not adopted. Only [`AdoptionError::Interrupted`] may have changed any.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptionError {
    /// A server can't be read.
    #[error("all servers must answer, but {location} can't be used: {problem}")]
    Unreachable {
        /// The server.
        location: String,
        /// Its problem.
        problem: String,
    },
    /// Two addresses lead to one server.
    #[error("{0} and {1} are the same server: list each one once in nodes.addresses")]
    Duplicate(String, String),
    /// There is nothing to adopt.
    #[error(
        "no server has data of a cluster: restore the files first, or start a new cluster with majorityd cluster bootstrap"
    )]
    NoData,
    /// This version can't work with a server's member list.
    #[error(
        "{0} has a member list that this version can't use: run the command with the version of the daemons"
    )]
    Unreadable(String),
    /// The data must not be merged.
    #[error(
        "{0} and {1} have data of different clusters, or of a cluster and its copy: correct nodes.addresses, or empty the wrong server with FLUSHDB"
    )]
    Mixed(String, String),
    /// Daemons use a server.
    #[error(
        "{0} belongs to a cluster that daemons are using: correct nodes.addresses. If it is the right server, its cluster works and needs no adoption. If it has lost its quorum just now, try again in 15 s"
    )]
    InUse(String),
    /// Daemons use a server together with others that are not configured, although they seem unable to serve.
    #[error(
        "daemons still use {member} together with {}, which nodes.addresses leaves out. That cluster seems to have no quorum, but a server that is left out may have a later member list. Add it to nodes.addresses, or stop the daemons and try again in 15 s",
        .others.join(" and ")
    )]
    LeavesNodeInUse {
        /// The configured server.
        member: String,
        /// The other nodes in use.
        others: Vec<String>,
    },
    /// A server is a member of a cluster that would go on without it.
    #[error(
        "{member} is a member of a cluster that has a quorum of other servers ({}): correct nodes.addresses, or, if those are not needed any more, stop them",
        .others.join(", ")
    )]
    LeavesQuorum {
        /// The configured server.
        member: String,
        /// The other members.
        others: Vec<String>,
    },
    /// A server could not be written.
    #[error("{location} could not be changed: {problem}. Nothing is lost: run the command again")]
    Interrupted {
        /// The server.
        location: String,
        /// Its problem.
        problem: String,
    },
}

/// A configured server.
struct Server {
    location: String,
    content: ServerContent,
    list: Option<(Ballot, MemberList)>,
}

/// Adopts the configured servers as the cluster `name`. With `is_check`, changes nothing.
///
/// # Errors
/// An [`AdoptionError`].
pub async fn adopt(
    connector: &dyn Connector,
    name: &str,
    runtime: &Runtime,
    is_check: bool,
) -> Result<Adoption, AdoptionError> {
    let servers = read_all(connector).await?;
    for server in &servers {
        mutant!(AdoptsMembers, break);
        server.check_unused(&servers)?;
    }
    let (ballot, list) =
        match lists_of(&servers).next().filter(|(_, (_, list))| is_adopted(list, name, &servers)) {
            Some((_, written)) => written.clone(),
            None => plan(connector, &servers, runtime).await?,
        };
    if !is_check {
        write_all(connector, name, &servers, (ballot, &list)).await?;
    }
    Ok(adoption(&list, &servers))
}

/// The new list with its ballot, if some server still has a list of the old cluster.
async fn plan(
    connector: &dyn Connector,
    servers: &[Server],
    runtime: &Runtime,
) -> Result<(Ballot, MemberList), AdoptionError> {
    let lists = || lists_of(servers);
    // An interrupted command has given some servers the new id already.
    let is_done = |server: &Server| lists().any(|(_, (_, old))| server.id() == Some(new_id(old.id, servers)));
    let (done, rest): (Vec<_>, Vec<_>) = lists().partition(|(server, _)| is_done(server));
    let (holder, (ballot, old)) =
        rest.iter().max_by_key(|(_, (ballot, _))| *ballot).ok_or(AdoptionError::NoData)?;
    let is_other = |list: &MemberList| {
        list.id != old.id || Lineage::of(list) != Lineage::of(old) && !old.is_recovering()
    };
    if let Some((other, _)) = rest.iter().find(|(_, (_, list))| is_other(list)) {
        return Err(AdoptionError::Mixed(holder.location.clone(), other.location.clone()));
    }
    let witnesses = Witnesses(rest.iter().filter_map(|(server, _)| server.witness()).collect());
    check_left_behind(connector, servers, old, &witnesses).await?;

    Ok(match done.first() {
        Some((_, written)) => (*written).clone(),
        None => (ballot_above(*ballot, runtime), new_list(old, servers, &witnesses)),
    })
}

fn lists_of(servers: &[Server]) -> impl Iterator<Item = (&Server, &(Ballot, MemberList))> {
    servers.iter().filter_map(|server| Some((server, server.list.as_ref()?)))
}

fn adoption(list: &MemberList, servers: &[Server]) -> Adoption {
    let data = |(server, entry): (&Server, &Member)| match server.data() {
        None => (server.location.clone(), AdoptedData::Empty),
        Some(incarnation) if incarnation == entry.incarnation => {
            (server.location.clone(), AdoptedData::Complete)
        }
        Some(_) => (server.location.clone(), AdoptedData::Incomplete),
    };
    let servers: Vec<_> = servers.iter().zip(&list.entries).map(data).collect();
    Adoption {
        id: list.id,
        is_complete: servers.iter().any(|(_, data)| *data == AdoptedData::Complete),
        servers,
    }
}

/// Whether the servers are as an earlier command has left them: no daemon has served from them since. If that
/// command was interrupted, some may have no list yet.
fn is_adopted(list: &MemberList, name: &str, servers: &[Server]) -> bool {
    mutant!(
        AdoptedAgain,
        if lists_of(servers).count() < servers.len() {
            return false;
        }
    );
    list.entries.len() == servers.len()
        && list.nodes().zip(servers).all(|((node, entry), server)| {
            if server.list.is_none() {
                // Any other id shows that the server had complete data, and has lost it since.
                return entry.incarnation == untrusted_id(list.id, node);
            }
            let reported = &server.content.reported;
            server.id() == Some(list.id)
                && server
                    .content
                    .node
                    .as_ref()
                    .is_some_and(|node| node.cluster == name && node.incarnation.is_none())
                && reported.sightings == sightings(list, servers)
                && reported.nodes.iter().all(|peer| peer.incarnation.is_none())
        })
}

fn sightings(list: &MemberList, servers: &[Server]) -> Vec<Sighting> {
    let sighting = |((node, entry), server): ((_, &Member), &Server)| Sighting {
        node,
        incarnation: entry.incarnation,
        location: server.location.clone(),
    };
    list.nodes().zip(servers).map(sighting).collect()
}

impl Server {
    fn id(&self) -> Option<ClusterId> {
        self.list.as_ref().map(|(_, list)| list.id)
    }

    /// The server in the place that it has in its own cluster.
    fn witness(&self) -> Option<Witness> {
        Some(Witness::of(self.content.node.as_ref()?.index, &self.location, &self.content))
    }

    /// Refuses a server that shows a quorum in use which can serve, or which is not all among the `servers`.
    fn check_unused(&self, servers: &[Server]) -> Result<(), AdoptionError> {
        let Some((witness, own @ (_, list))) = self.witness().zip(self.list.as_ref()) else { return Ok(()) };
        // This server's member list may be out of date, because daemons can't update it without a quorum. They follow
        // the list with the highest ballot among the servers that they use, so we do the same. Say this server lists
        // nodes 1, 2 and 3 as members, but a later list on node 2 has node 3 out. Daemons that reach only nodes 2 and 3
        // then can't serve, although the older list counts two members.
        let in_use =
            servers.iter().filter(|it| it.witness().is_some_and(|it| witness.shows_server_in_use(list, &it)));
        let lists =
            in_use.filter_map(|it| it.list.as_ref()).filter(|(_, it)| Lineage::of(it) == Lineage::of(list));
        let (_, latest) =
            lists.fold(own, |one, other| std::cmp::max_by_key(one, other, |(ballot, _)| *ballot));
        let all = Witnesses(servers.iter().filter_map(Server::witness).collect());
        if witness.shows_quorum_of_members_in_use(latest) {
            return Err(AdoptionError::InUse(self.location.clone()));
        }
        if !all.lack_part_of_a_quorum_in_use(list, &witness) {
            return Ok(());
        }
        let describe = |node| match all.locations(list, node).first() {
            Some(location) => format!("node {node} at {location}"),
            None => format!("node {node}"),
        };
        let others = all.lacking_nodes_in_use(list, &witness).into_iter().map(describe).collect();
        Err(AdoptionError::LeavesNodeInUse { member: self.location.clone(), others })
    }

    /// The incarnation id whose data it has.
    fn data(&self) -> Option<Incarnation> {
        self.content.node.as_ref().and_then(|node| node.incarnation.or(node.aside))
    }
}

async fn read_all(connector: &dyn Connector) -> Result<Vec<Server>, AdoptionError> {
    let locations = connector.configured();
    let contents = future::join_all(locations.iter().map(|location| connector.inspect(location))).await;
    let mut servers: Vec<Server> = Vec::new();
    for (location, content) in locations.into_iter().zip(contents) {
        let content =
            content.map_err(|problem| AdoptionError::Unreachable { location: location.clone(), problem })?;
        if let Some(same) = servers.iter().find(|other| other.content.run_id == content.run_id) {
            return Err(AdoptionError::Duplicate(same.location.clone(), location));
        }
        let list = match content.members.as_ref().filter(|record| record.ballot != Ballot::ZERO) {
            None => None,
            Some(record) => match MemberList::decode(&record.value) {
                Ok(list) if list.level.number <= Level::LATEST => Some((record.ballot, list)),
                Ok(_) | Err(_) => return Err(AdoptionError::Unreadable(location)),
            },
        };
        servers.push(Server { location, content, list });
    }
    Ok(servers)
}

/// Refuses to take a member away from a cluster that has a quorum without it. The members of a copy's
/// original are not asked.
async fn check_left_behind(
    connector: &dyn Connector,
    servers: &[Server],
    list: &MemberList,
    witnesses: &Witnesses,
) -> Result<(), AdoptionError> {
    let Some(member) = witnesses.0.iter().find(|witness| witnesses.is_original(list, witness)) else {
        return Ok(());
    };
    let mut others = Vec::new();
    for node in list.size().indexes() {
        let locations = BTreeSet::from_iter(witnesses.locations(list, node));
        let contents = future::join_all(locations.iter().map(|location| connector.inspect(location))).await;
        let is_member = |content: &ServerContent| {
            let id = content.members.as_ref().and_then(|record| MemberList::decode(&record.value).ok());
            id.is_some_and(|theirs| theirs.id == list.id)
                && servers.iter().all(|server| server.content.run_id != content.run_id)
        };
        let found =
            locations.iter().zip(&contents).find(|(_, content)| content.as_ref().is_ok_and(is_member));
        others.extend(found.map(|(location, _)| (*location).to_owned()));
    }
    mutant!(AdoptsMembers, return Ok(()));
    if others.len() >= list.size().quorum() {
        Err(AdoptionError::LeavesQuorum { member: member.location.clone(), others })
    } else {
        Ok(())
    }
}

fn new_id(old: ClusterId, servers: &[Server]) -> ClusterId {
    let locations: Vec<&str> = servers.iter().map(|server| &*server.location).collect();
    let digest = digest::digest(&digest::SHA256, format!("{old} {}", locations.join(" ")).as_bytes());
    let number = digest.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes);
    ClusterId::random(|| number | 1)
}

/// The listed id of a node without complete data. No server has it, and a repeat of the command recognises it.
fn untrusted_id(cluster: ClusterId, node: NodeIndex) -> Incarnation {
    Incarnation((cluster.0.get() ^ (u64::from(node.0) << 1)) | 1)
}

fn ballot_above(ballot: Ballot, runtime: &Runtime) -> Ballot {
    let tokens = TokenClock::default();
    tokens.observe(ballot.token);
    Ballot {
        token: tokens.next(runtime.clock.wall_unix_ms()),
        proposer: ProposerId(runtime.entropy.next_u64()),
    }
}

/// A list in which no node has the listed incarnation. If the servers have all data of the old cluster, those with
/// complete data are listed with its incarnation id, so that the recovery trusts them.
fn new_list(old: &MemberList, servers: &[Server], witnesses: &Witnesses) -> MemberList {
    let id = new_id(old.id, servers);
    let size = old.size();
    let trusted = BTreeSet::from_iter(witnesses.trusted(old).into_iter().filter(|node| size.contains(*node)));
    let entry = |(node, server): (NodeIndex, &Server)| {
        let is_trusted = trusted.len() >= size.quorum()
            && server.witness().is_some_and(|witness| witnesses.has_kept_all(old, &witness));
        let incarnation = server.data().filter(|_| is_trusted).unwrap_or(untrusted_id(id, node));
        Member { state: MemberState::Member, incarnation }
    };
    MemberList {
        id,
        entries: (0..).map(NodeIndex).zip(servers).map(entry).collect(),
        founding: false,
        before: Vec::new(),
        servers: Servers::default(),
        absences: Vec::new(),
        weak_disks: Vec::new(),
        ..old.clone()
    }
}

async fn write_all(
    connector: &dyn Connector,
    name: &str,
    servers: &[Server],
    (ballot, list): (Ballot, &MemberList),
) -> Result<(), AdoptionError> {
    let accept = rounds::accept_of(ballot, ballot, None, list);
    let sightings = sightings(list, servers);
    let mut unwritten: Vec<_> = (0..).map(NodeIndex).zip(servers).collect();
    unwritten.retain(|(_, server)| server.id() != Some(list.id));
    // After an interruption, a quorum of empty servers must not recover without the data.
    unwritten.sort_by_key(|(_, server)| server.list.is_none());
    mutant!(AdoptedInOrder, unwritten.sort_by_key(|(index, _)| *index));
    for (index, server) in unwritten {
        let run = server.content.run.clone();
        let node = StoredNode {
            cluster: name.to_owned(),
            index,
            run,
            incarnation: None,
            aside: server.data(),
            is_joining: false,
        };
        let written =
            connector.overwrite(&server.location, node.encode((list.id, servers.len()), &accept, &sightings));
        written
            .await
            .map_err(|problem| AdoptionError::Interrupted { location: server.location.clone(), problem })?;
    }
    Ok(())
}
