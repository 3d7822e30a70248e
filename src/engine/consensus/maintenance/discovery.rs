//! Finds the servers of a cluster that was resized. The member list names them, and the configured
//! addresses only have to lead to a list. A copy of a server has that list, too, and must lead nowhere.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future;

use crate::consensus::cluster::Cluster;
use crate::consensus::connections::NodeLink;
use crate::consensus::members::MemberList;
use crate::consensus::members::lineage::Lineage;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::past_locations::PastLocations;
use crate::node::DaemonIdentity;
use crate::node::connector::{Connector, ServerContent};
use crate::runtime::mutant;
use crate::types::token::Ballot;

/// Shortest time between two searches. Each one opens new connections.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// Why the configured servers lead to no cluster, although they have a list that names servers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscoveryDoubt {
    /// They have the files of members, but are not those.
    #[error(
        "the servers at {} have the files of a cluster whose servers are {}, so they are a copy of it, or were moved: correct nodes.addresses, or, to make them a cluster of their own, run majorityd cluster adopt",
        .copies.join(", "), .listed.join(", ")
    )]
    Copy {
        /// The configured servers.
        copies: Vec<String>,
        /// The servers that their list names.
        listed: Vec<String>,
    },
    /// Most of them were never servers of the cluster.
    #[error(
        "the server at {member} belongs to a cluster that has never had the servers at {}: correct nodes.addresses",
        .strangers.join(", ")
    )]
    Minority {
        /// A configured server of the cluster.
        member: String,
        /// The others.
        strangers: Vec<String>,
    },
    /// No cluster has most of them.
    #[error(
        "the servers at {} belong to different clusters, or to a cluster and its copy: correct nodes.addresses",
        .0.join(", ")
    )]
    Divided(Vec<String>),
}

/// Connects to the servers that the latest list in the answers names. Returns whether the answers, which
/// came over `links`, are from these servers. With `has_strangers`, other answers were left out.
pub(super) async fn follow(
    cluster: &Cluster,
    links: &[NodeLink],
    answers: &[ListAnswer],
    has_strangers: bool,
) -> bool {
    let holder = answers.iter().max_by_key(|answer| answer.ballot());
    let latest = holder.and_then(|holder| Some((holder, holder.list()?)));
    if let Some((holder, list)) = &latest {
        follow_undone_resize(cluster, holder.ballot(), list, links, answers);
    }
    let latest = latest.filter(|(_, list)| !list.servers.are_configured());
    let may_be_resized = latest.is_some()
        || has_strangers
        || cluster.connections.listed().is_some()
        || links.iter().any(NodeLink::is_misconfigured);
    let is_listed = |list: &MemberList, link: &NodeLink| {
        list.servers.location(link.index()).map(|listed| *listed == *link.location)
    };
    let is_ours = latest.as_ref().is_some_and(|(holder, list)| {
        let counting = answers.iter().filter(|answer| list.counts(answer.node, answer.incarnation));
        // The files on a server that this daemon follows may have been replaced meanwhile.
        let is_member = holder.incarnation.is_some()
            || links.iter().any(|link| link.index() == holder.node && is_listed(list, link) == Some(true));
        let goes_on =
            cluster.connections.lineage().is_some_and(|ours| is_member || ours == Lineage::of(list));
        mutant!(FollowsCopies, let goes_on = true);
        (goes_on || counting.count() >= list.size().quorum()) && connect(cluster, holder.ballot(), list)
    });
    let with_incarnation = answers.iter().filter(|answer| answer.incarnation.is_some()).count();
    if may_be_resized && with_incarnation < cluster.size().quorum() || latest.is_some() && !is_ours {
        search(cluster, is_ours || latest.is_none() && cluster.connections.listed().is_some()).await;
    } else {
        cluster.connections.search.lock().doubt = None;
    }
    let Some((_, list)) = latest else { return true };
    let mut answering = links.iter().filter(|link| answers.iter().any(|answer| answer.node == link.index()));
    is_ours && answering.all(|link| is_listed(&list, link) != Some(false))
}

/// Goes back to the servers of an older list if a quorum has none that is later: a power cut has undone a resize.
/// A recovery would otherwise wait for a server that this daemon has dropped.
fn follow_undone_resize(
    cluster: &Cluster,
    ballot: Ballot,
    list: &MemberList,
    links: &[NodeLink],
    answers: &[ListAnswer],
) {
    mutant!(UndoneResizeIgnored, return);
    let Some(view) = cluster.views.current().filter(|view| view.vid > ballot) else { return };
    // A list from before the first resize names no servers, and nodes.addresses may have been changed since.
    let configured = cluster.connections.configured_locations();
    let is_configured =
        |link: &NodeLink| configured.get(usize::from(link.index().0)).is_none_or(|it| **it == *link.location);
    // A server that the resize had added is empty again.
    let has_list = |link: &&NodeLink| answers.iter().any(|it| it.node == link.index() && it.list().is_some());
    if answers.len() >= view.list.size().quorum()
        && (!list.servers.are_configured() || links.iter().filter(has_list).all(is_configured))
        && view.list.id == list.id
        && Lineage::of(&view.list) == Lineage::of(list)
        && view.list.servers.locations != list.servers.locations
    {
        cluster.connections.follow(list, true);
    }
}

/// Connects to the servers of a list. Returns `false` if it is not known to be this cluster's.
fn connect(cluster: &Cluster, ballot: Ballot, list: &MemberList) -> bool {
    let is_ours = cluster.known().get() == Some(list.id);
    if is_ours {
        let is_recent = cluster.views.current().is_none_or(|view| view.vid <= ballot);
        cluster.connections.follow(list, is_recent);
    }
    is_ours
}

/// Looks for a list on the configured servers, without a handshake. With `has_list`, the daemon follows
/// a list, and its links show no later one.
async fn search(cluster: &Cluster, has_list: bool) {
    let connections = &cluster.connections;
    let clock = &cluster.runtime.clock;
    let Some(connector) = &connections.connector else { return };
    let links = connections.links();
    let mut locations = connector.configured();
    let is_asked =
        |location: &String| links.iter().any(|link| *link.location == **location && !link.is_misconfigured());
    if has_list && locations.iter().all(is_asked) || clock.now() < connections.search.lock().next {
        return;
    }
    for link in links.iter() {
        if !locations.iter().any(|location| **location == *link.location) {
            locations.push(link.location.to_string());
        }
    }
    let found = find(&**connector, &locations, &connections.identity).await;
    if let Ok(Some((ballot, list))) = &found {
        cluster.known().set(Some(list.id));
        connect(cluster, *ballot, list);
    }
    let mut search = connections.search.lock();
    search.next = clock.now() + SEARCH_INTERVAL;
    search.doubt = found.err().map(|doubt| doubt.to_string());
}

/// The latest member list that most of these servers lead to, if it names its servers.
///
/// # Errors
/// A [`DiscoveryDoubt`].
pub async fn find(
    connector: &dyn Connector,
    locations: &[String],
    identity: &DaemonIdentity,
) -> Result<Option<(Ballot, MemberList)>, DiscoveryDoubt> {
    let mut servers = Servers { connector, identity, read: BTreeMap::new() };
    let mut seeds = servers.read(locations).await;
    seeds.retain(|seed| identity.known.get().is_none_or(|known| known == seed.list.id));
    let Some(resized) = seeds.iter().find(|seed| !seed.list.servers.are_configured()) else {
        return Ok(None);
    };
    let mut leads = Vec::new();
    let mut copies = Vec::new();
    for seed in &seeds {
        let is_member = servers.is_member_itself(seed).await;
        mutant!(FollowsCopies, let is_member = true);
        if is_member {
            leads.push((&seed.location, servers.latest_from(seed).await));
        } else if seed.content.reported.aside.is_some() {
            copies.push(seed.location.clone());
        }
    }
    let read = servers
        .read
        .values()
        .flatten()
        .filter(|server| leads.iter().any(|(_, lead)| lead.list.id == server.list.id));
    let mut past = PastLocations::of(read.flat_map(|server| &server.content.reported.sightings));
    past.add(leads.iter().flat_map(|(_, latest)| latest.listed()), false);
    // They are stopped, empty or of another cluster, and were never this one's.
    let is_stranger = |location: &&String| {
        mutant!(FollowsMinority, return false);
        seeds.iter().all(|seed| seed.location != **location) && past.excludes(location)
    };
    let strangers: Vec<_> = locations.iter().filter(is_stranger).cloned().collect();
    let has_most = |latest: &&Server| {
        let agree = leads.iter().filter(|(location, other)| {
            let is_named = latest.list.servers.iter().any(|(_, listed)| listed == *location);
            Lineage::of(&other.list) == Lineage::of(&latest.list)
                || is_named && other.list.id == latest.list.id
        });
        2 * agree.count() > leads.len() + copies.len() && 2 * strangers.len() < locations.len()
    };
    match leads.iter().map(|(_, latest)| latest).filter(has_most).max_by_key(|latest| latest.ballot) {
        Some(latest) => {
            Ok((!latest.list.servers.are_configured()).then(|| (latest.ballot, latest.list.clone())))
        }
        None if leads.is_empty() => Err(DiscoveryDoubt::Copy {
            copies: seeds.iter().map(|seed| seed.location.clone()).collect(),
            listed: resized.listed(),
        }),
        None if 2 * strangers.len() >= locations.len() => {
            Err(DiscoveryDoubt::Minority { member: resized.location.clone(), strangers })
        }
        None => Err(DiscoveryDoubt::Divided(seeds.into_iter().map(|seed| seed.location).collect())),
    }
}

/// A server with a member list of a cluster of this name.
#[derive(Clone)]
struct Server {
    location: String,
    content: ServerContent,
    ballot: Ballot,
    list: MemberList,
}

impl Server {
    fn listed(&self) -> Vec<String> {
        self.list.servers.iter().map(|(_, location)| location.to_owned()).collect()
    }
}

/// Reads servers, each once.
struct Servers<'a> {
    connector: &'a dyn Connector,
    identity: &'a DaemonIdentity,
    read: BTreeMap<String, Option<Server>>,
}

impl Servers<'_> {
    async fn read(&mut self, locations: &[String]) -> Vec<Server> {
        let unread: Vec<_> = locations.iter().filter(|location| !self.read.contains_key(*location)).collect();
        let contents = future::join_all(unread.iter().map(|location| self.connector.inspect(location))).await;
        for (location, content) in unread.into_iter().zip(contents) {
            let is_named = |content: &ServerContent| {
                content.node.as_ref().is_some_and(|node| *node.cluster == *self.identity.cluster)
            };
            let server = content.ok().filter(is_named).and_then(|content| {
                let record = content.members.as_ref()?;
                let ballot = record.ballot;
                let list = MemberList::decode(&record.value).ok()?;
                Some(Server { location: location.clone(), content, ballot, list })
            });
            self.read.insert(location.clone(), server);
        }
        locations.iter().filter_map(|location| self.read[location].clone()).collect()
    }

    /// Whether a server is, or was, the member whose files it has.
    async fn is_member_itself(&mut self, server: &Server) -> bool {
        let Some(node) = &server.content.node else { return false };
        let listed = server.list.servers.location(node.index);
        let mut sightings = server.content.reported.sightings.iter();
        if node.incarnation.is_some()
            || listed == Some(&server.location)
            || sightings.any(|seen| Some(seen.incarnation) == node.aside && seen.location == server.location)
        {
            return true;
        }
        // The daemon may have another address for it.
        let at_listed = self.read(&Vec::from_iter(listed.map(str::to_owned))).await;
        at_listed.iter().any(|other| other.content.run_id == server.content.run_id)
    }

    /// A server that was removed has the list of that day, whose servers may have later ones.
    async fn latest_from(&mut self, server: &Server) -> Server {
        let mut latest = server.clone();
        loop {
            let listed = self.read(&latest.listed()).await.into_iter();
            let later =
                listed.filter(|other| other.list.id == latest.list.id && other.ballot > latest.ballot);
            match later.max_by_key(|other| other.ballot) {
                Some(later) => latest = later,
                None => return latest,
            }
        }
    }
}
