//! [`Mistakes`]: an operator who starts daemons with empty, foreign, copied and swapped servers, tries
//! a backup beside the cluster, and empties the servers that have left it.
//!
//! Clients call the daemons with wrong addresses like all others, so a second cluster shows in their
//! histories. Besides, no daemon may ever count a server of the other side.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use majorityd_engine::consensus::maintenance::adoption;
use majorityd_engine::consensus::members::MemberList;
use majorityd_engine::consensus::members::lineage::Lineage;
use majorityd_engine::node::NodeState;
use majorityd_engine::node::embedded::After;
use majorityd_engine::node::handshake::ServerRefusal;
use majorityd_engine::node::operation::Sighting;

use crate::judge::Judge;
use crate::random::Random;
use crate::world::daemon::{Setup, SimDaemon, SimDaemons};
use crate::world::host::Host;
use crate::world::options::RunOptions;
use crate::world::{ENVIRONMENT, World};

/// Time between two checks of which servers the daemons count.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The most servers that a cluster has, and so its copy.
const COPIES: usize = 8;

/// The mistakes of one run.
pub struct Mistakes {
    world: World,
    hosts: Vec<Arc<Host>>,
    daemons: Arc<SimDaemons>,
    judge: Arc<Judge>,
    /// The number of the first empty host. Those of the foreign cluster and the copy follow.
    first: usize,
    nodes: usize,
    /// The daemon that has founded the foreign cluster.
    foreign: Arc<SimDaemon>,
    copy: Option<CopiedCluster>,
    /// Servers of the cluster that daemons of the copy have. They become the copy's if they are emptied.
    lent: Vec<usize>,
}

/// Servers with the files of the cluster.
struct CopiedCluster {
    hosts: Vec<usize>,
    /// The daemon of the trial, if there is one.
    daemon: Option<Arc<SimDaemon>>,
}

/// A daemon's wrong addresses.
pub struct WrongAddresses {
    /// Its configured servers.
    pub configured: Vec<usize>,
    /// The members whose places the daemon may give to its own servers.
    pub displaced: Vec<usize>,
}

impl Mistakes {
    /// How many hosts a run needs for mistakes.
    pub fn hosts(options: &RunOptions) -> usize {
        if options.mistakes { 2 * options.nodes + COPIES } else { 0 }
    }

    /// Founds the foreign cluster, and begins to check the daemons.
    pub fn start(
        (world, judge): (&World, &Arc<Judge>),
        options: &RunOptions,
        hosts: &[Arc<Host>],
        daemons: &Arc<SimDaemons>,
        random: &mut Random,
    ) -> Self {
        let first = options.nodes + options.spares;
        let nodes = options.nodes;
        hosts[nodes..first].iter().for_each(|spare| spare.was_empty.store(true, Ordering::Relaxed));
        let theirs = Setup { bootstrap: true, ..Setup::manual((first + nodes..first + 2 * nodes).collect()) };
        let foreign = daemons.start_stranger(theirs, random);
        let world = world.clone();
        let hosts = hosts.to_vec();
        let daemons = daemons.clone();
        let judge = judge.clone();
        Self { world, hosts, daemons, judge, first, nodes, foreign, copy: None, lent: Vec::new() }
    }

    /// Draws wrong addresses for a daemon of the cluster. The members in `displaced` may have lost their
    /// places already.
    pub fn wrong_addresses(&self, displaced: &[usize], random: &mut Random) -> Option<WrongAddresses> {
        let right = self.daemons.configuration(random);
        let count = right.len();
        let mut configured = right.clone();
        let copy = self.copy.as_ref().filter(|copy| copy.hosts.len() >= count);
        let has_run = |daemon: &SimDaemon| daemon.cluster.views.current().is_some();
        // A daemon whose servers are mostly another cluster's serves that one, and rightly so.
        let (others, most, is_free): (Vec<usize>, _, _) = match (random.below(5), copy) {
            (0, _) => {
                configured.rotate_left(1);
                return Some(WrongAddresses { configured, displaced: Vec::new() });
            }
            (1, _) if has_run(&self.foreign) => {
                ((self.first + self.nodes..).take(self.nodes).collect(), count / 2, false)
            }
            (2 | 3, Some(CopiedCluster { hosts, daemon: None })) => (hosts.clone(), count - 1, true),
            (2 | 3, Some(CopiedCluster { hosts, daemon: Some(daemon) })) if has_run(daemon) => {
                (hosts.clone(), count / 2, false)
            }
            _ => ((self.first..).take(self.nodes).collect(), count, true),
        };
        let wrong = 1 + random.index(most.max(1));
        let places = random.pick(count, wrong);
        if wrong > most || others.len() < count {
            return None;
        }
        places.iter().for_each(|place| configured[*place] = others[*place]);
        let kept = configured.iter().filter(|host| right.contains(host) && !displaced.contains(host)).count();
        if kept == 0 && most < count || !is_free && self.may_be_of_copy(&configured, None) {
            // It is a daemon of the copy.
            return None;
        }
        let mut members: Vec<_> = places.iter().map(|place| right[*place]).collect();
        let counting = count - wrong + members.iter().filter(|host| displaced.contains(host)).count();
        members.retain(|_| is_free && counting > count / 2);
        Some(WrongAddresses { configured, displaced: members })
    }

    /// Takes the next step of a trial restore: loads the files, or meddles with the trial's daemon.
    pub fn try_backup(&mut self, random: &mut Random) {
        let ours: Vec<usize> = self.daemons.listed_hosts().into_iter().map(|(_, host)| host).collect();
        let Some(CopiedCluster { hosts, daemon }) = &self.copy else { return self.load_copy(&ours, random) };
        let Some(daemon) = daemon else { return };
        if daemon.cluster.views.current().is_none() {
            let cluster = daemon.cluster.clone();
            let judge = self.judge.clone();
            let adopt = async move {
                let connector = cluster.connections.connector.as_deref().expect("simulated daemons have one");
                let adopted = adoption::adopt(connector, "sim", &cluster.runtime, false).await;
                judge.log(format_args!("MISTAKE   the copy is adopted: {adopted:?}"));
            };
            self.world.spawn(ENVIRONMENT, adopt.boxed());
        } else if random.chance(30) {
            self.judge.log(format_args!("MISTAKE   the daemon of the copy stops"));
            self.daemons.kill(daemon);
        } else if hosts.len() > 1 {
            let mut configured = hosts.clone();
            let place = random.index(hosts.len().min(ours.len()));
            configured[place] = ours[place];
            let changes_sides = |daemon: &Arc<SimDaemon>| {
                let locations = daemon.cluster.connections.configured_locations();
                let hosts: Vec<usize> =
                    locations.iter().map(|host| host.parse().expect("a number")).collect();
                self.may_be_of_copy(&hosts, Some(ours[place]))
            };
            if self.daemons.living().iter().any(changes_sides) {
                return;
            }
            self.lent.push(ours[place]);
            self.judge.log(format_args!("MISTAKE   a daemon of the copy has the servers {configured:?}"));
            self.daemons.start_stranger(Setup::manual(configured), random);
        }
    }

    /// Whether some of these servers are the copy's, and most may become so.
    fn may_be_of_copy(&self, hosts: &[usize], also_lent: Option<usize>) -> bool {
        let copies = hosts.iter().filter(|host| **host >= self.first + 2 * self.nodes).count();
        let lent = hosts.iter().filter(|host| self.lent.contains(host) || also_lent == Some(**host)).count();
        copies > 0 && 2 * (copies + lent) > hosts.len()
    }

    fn load_copy(&mut self, ours: &[usize], random: &mut Random) {
        let hosts: Vec<usize> = (self.first + 2 * self.nodes..).take((ours.len() - 1) | 1).collect();
        for (copy, original) in hosts.iter().zip(ours) {
            self.hosts[*copy].server.restart(After::Replaced(self.hosts[*original].server.keyspace()));
        }
        let daemon =
            random.chance(70).then(|| self.daemons.start_stranger(Setup::manual(hosts.clone()), random));
        self.judge.log(format_args!(
            "MISTAKE   {hosts:?} get the files of {ours:?}; with a daemon: {}",
            daemon.is_some()
        ));
        self.copy = Some(CopiedCluster { hosts, daemon });
        self.keep_checking();
    }

    /// Empties the servers that have left the cluster.
    pub fn empty_former_servers(&self) {
        // A daemon that has slept through the whole resize takes empty servers for its cluster, which has
        // lost its data. Only `cluster.founding` prevents that.
        let is_resized = |daemon: &SimDaemon| daemon.cluster.connections.listed().is_some();
        if self.daemons.living().iter().any(|daemon| !daemon.is_manual && !is_resized(daemon)) {
            return;
        }
        let listed: Vec<usize> = self.daemons.listed_hosts().into_iter().map(|(_, host)| host).collect();
        let last = listed.iter().copied().filter(|host| *host < self.first).max().unwrap_or(0);
        for host in (0..last).filter(|host| !listed.contains(host)) {
            self.judge.log(format_args!("MISTAKE   the former server {host} is emptied"));
            self.hosts[host].flush();
        }
    }

    /// An empty server joins the first cluster that has its address, and that may be the copy. The status
    /// then advises to empty it again.
    pub fn take_servers_back(&self) {
        let Some((copy, view)) = self.copy.as_ref().zip(self.daemons.latest_view()) else { return };
        let of_copy = || copy.hosts.iter().map(|host| &self.hosts[*host]);
        let lineages: Vec<_> = of_copy().filter_map(|host| Some(Lineage::of(&host.stored_list()?))).collect();
        let mut sightings: Vec<_> = of_copy().flat_map(|host| host.sightings()).collect();
        sightings.retain(|seen| seen.location.parse().is_ok_and(|host| copy.hosts.contains(&host)));
        // The copy may have recovered again without that server. Then only the members of its list show whose it is.
        let is_theirs = |list: MemberList| {
            let is_listed =
                |seen: &Sighting| list.entry(seen.node).is_some_and(|it| it.incarnation == seen.incarnation);
            Lineage::of(&list) != Lineage::of(&view.list)
                && (lineages.contains(&Lineage::of(&list)) || sightings.iter().any(is_listed))
        };
        for host in (0..self.first)
            .filter(|host| copy.daemon.is_some() && self.hosts[*host].was_empty.load(Ordering::Relaxed))
        {
            if self.hosts[host].stored_list().is_some_and(is_theirs) {
                self.judge.log(format_args!(
                    "server {host} has joined the copy while it was empty, and is emptied again"
                ));
                self.hosts[host].flush();
            }
        }
    }

    /// A recovery by a daemon with wrong addresses makes the members that it has `displaced` look like copies.
    /// And a late message of the copy can give its list to a server that was emptied. The status advises to empty these.
    pub fn empty_refused(&self, displaced: &[usize]) {
        let living = self.daemons.living();
        for host in 0..self.first {
            let has_reason = |state| match state {
                NodeState::Refused(ServerRefusal::OtherLineage) => {
                    displaced.contains(&host) || self.is_displaced_by_foreign(host)
                }
                NodeState::Refused(ServerRefusal::OtherCluster { .. }) => {
                    self.lent.contains(&host) && self.hosts[host].was_empty.load(Ordering::Relaxed)
                }
                _ => false,
            };
            let advises_it = |daemon: &Arc<SimDaemon>| {
                let is_refused = daemon
                    .cluster
                    .batchers()
                    .iter()
                    .any(|link| *link.location == *host.to_string() && has_reason(link.state()));
                is_refused && daemon.cluster.describe_problems().contains("FLUSHDB")
            };
            if living.iter().all(advises_it) {
                self.judge.log(format_args!("server {host} has lost its place, and is emptied"));
                self.hosts[host].flush();
            }
        }
    }

    /// Whether a power cut has emptied the other cluster's server in this place, and a wrong address has made it ours.
    fn is_displaced_by_foreign(&self, host: usize) -> bool {
        let foreign = self.first + self.nodes + host;
        let id = |host: usize| self.hosts[host].stored_list().map(|list| list.id);
        host < self.nodes
            && was_free(&self.hosts[foreign])
            && id(host).is_some_and(|ours| id(foreign) == Some(ours))
    }

    /// Checks from now on that no daemon counts a server of the other side.
    pub fn keep_checking(&self) {
        let foreign = self.first + self.nodes..self.first + 2 * self.nodes;
        let running =
            self.copy.iter().filter(|copy| copy.daemon.is_some()).flat_map(|copy| copy.hosts.clone());
        let copies: Vec<usize> = running.collect();
        let hosts = self.hosts.clone();
        let is_theirs =
            move |host: usize| copies.contains(&host) || foreign.contains(&host) && !was_free(&hosts[host]);
        let world = self.world.clone();
        let daemons = self.daemons.clone();
        let judge = self.judge.clone();
        let ours = self.first;
        let hosts = self.hosts.clone();
        let is_ours = move |host: usize| host < ours && !hosts[host].was_empty.load(Ordering::Relaxed);
        let check = async move {
            while daemons.has_strangers() {
                let wrong =
                    daemons.living().into_iter().flat_map(counted).filter(|(_, host)| is_theirs(*host));
                let robbed =
                    daemons.strangers().into_iter().flat_map(counted).filter(|(_, host)| is_ours(*host));
                if let Some((daemon, host)) = wrong.chain(robbed).next() {
                    return judge
                        .violated(format!("daemon {daemon} counts server {host} of another cluster"));
                }
                world.sleep(CHECK_INTERVAL).await;
            }
        };
        self.world.spawn(ENVIRONMENT, check.boxed());
    }
}

/// The number of a daemon with that of each host that it counts.
fn counted(daemon: Arc<SimDaemon>) -> Vec<(u32, usize)> {
    let Some(view) = daemon.cluster.views.current() else { return Vec::new() };
    let links = daemon.cluster.batchers();
    let counting = links.iter().filter(|link| daemon.cluster.is_reachable(&view, link.index()));
    counting.map(|link| (daemon.actor.0, link.location.parse().expect("a number"))).collect()
}

/// Whether a server has lost its cluster's data at some time. It then joins the first cluster that has its address.
fn was_free(host: &Host) -> bool {
    host.was_empty.load(Ordering::Relaxed) || host.has_lost_list.load(Ordering::Relaxed)
}
