//! [`run`]: a simulated run in which the power fails under 8 to 32 daemons, and daemons die or pause while they recover
//! the cluster.
//!
//! A majority always keeps its data, and the run knows which servers those are. So it also fails a recovery that is too
//! careful: one that reports a false loss, asks an operator, waits longer than needed, or merges a server that was out.

mod data;
mod outage;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use majorityd_engine::consensus::RecoveryState;
use majorityd_engine::consensus::maintenance::recovery::command;
use majorityd_engine::consensus::members::{EventKind, MemberList, RecoveryLoss};
use majorityd_engine::node::embedded::After;
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{Incarnation, NodeIndex};
use majorityd_engine::types::token::Ballot;
use parking_lot::Mutex;

use crate::clients::locks::LockClients;
use crate::judge::{Judge, RunReport};
use crate::random::Random;
use crate::world::daemon::SimDaemons;
use crate::world::host::Host;
use crate::world::network::NetworkFaults;
use crate::world::options::RunOptions;
use crate::world::{ENVIRONMENT, Stalls, World};
use outage::Outage;

/// Time limit of each phase. An attempt that was interrupted is started over within seconds.
const PHASE: Duration = Duration::from_secs(180);
/// How long a daemon pauses that does not die. Another one has taken over by then.
const PAUSE_MS_MAX: u64 = 30_000;
/// Daemons that begin at nearly the same moment may each write a list.
const COLLISIONS_MAX: usize = 1;

/// Simulates one seed.
pub fn run(seed: u64) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let outage = Outage::draw(&mut random);
    let options = outage.options(&mut random);
    let judge = Arc::new(Judge::new(&world));
    judge.log(format_args!("{} daemons; {outage:?}", options.daemons));
    let hosts: Vec<_> = (0..options.nodes as u64).map(|name| Host::new(&world, name, 0)).collect();
    hosts.iter().for_each(|host| *host.disk.lock() = options.disk);
    let network = Arc::new(NetworkFaults { one_way: outage.one_way, ..NetworkFaults::default() });
    let daemons = SimDaemons::start(&world, &options, &hosts, &network, &mut random);
    let mut run =
        Run { world, judge, hosts, network, daemons, options, outage, random, seen: Mutex::default() };
    let result = run.play();
    run.judge.expect(result);
    let report = run.judge.report();
    run.world.end();
    run.daemons.end();
    report
}

struct Run {
    world: World,
    judge: Arc<Judge>,
    hosts: Vec<Arc<Host>>,
    network: Arc<NetworkFaults>,
    daemons: Arc<SimDaemons>,
    options: RunOptions,
    outage: Outage,
    random: Random,
    seen: Mutex<SeenLists>,
}

/// The member lists that the servers have had since the power cut.
#[derive(Default)]
struct SeenLists {
    /// The stamp of each attempt that has written a list.
    attempts: BTreeSet<Ballot>,
    /// The first list that confirms a recovery.
    confirmed: Option<MemberList>,
}

/// The part of a server's data that each step of a recovery changes, except for the merges.
#[derive(PartialEq)]
struct Stage {
    promise: Ballot,
    ballot: Ballot,
    incarnation: Option<Incarnation>,
    aside: Option<Incarnation>,
}

impl Run {
    fn play(&mut self) -> Result<(), String> {
        self.until("the cluster is founded", || self.all_grant())?;
        self.finish("the first writes", data::write(self.daemons.living().remove(0)))?;
        self.world.run_until(self.world.now() + Duration::from_secs(2));
        if let Some(out) = self.outage.out {
            self.hosts[out].server.stop();
            let is_drained = |list: &MemberList| list.is_drained(NodeIndex(out as u8));
            let views = || self.daemons.latest_view().is_some_and(|view| is_drained(&view.list));
            self.until("the stopped node is drained", views)?;
        }
        self.finish("the removals", data::remove(self.daemons.living().remove(0)))?;
        let running: Vec<_> = self.hosts.iter().filter(|host| host.server.is_up()).collect();
        self.until("the garbage is gone", || !running.iter().any(|host| data::has_garbage(host)))?;

        let clients = self.start_clients();
        self.world.run_until(self.world.now() + Duration::from_millis(self.random.below(5_000)));
        self.cut_power();
        if self.outage.needs_operator() {
            self.await_operator()?;
        }
        for _ in 0..self.outage.interruptions {
            self.interrupt()?;
        }
        self.network.clear();
        self.world.set_stalls(Stalls::default());
        self.until("the recovery is confirmed", || self.has_recovered())?;
        self.judge_recovery()?;

        self.until("all daemons grant locks again", || self.has_recovered() && self.all_grant_again())?;
        self.judge_reports()?;
        self.finish("the last reads", data::check(self.daemons.living().remove(0)))?;
        clients.faults_over.store(true, Ordering::Relaxed);
        self.until("all clients are served", || self.judge.progress(|progress| progress.is_over()))
    }

    fn start_clients(&self) -> Arc<LockClients> {
        let clients = Arc::new(LockClients {
            world: self.world.clone(),
            daemons: self.daemons.clone(),
            judge: self.judge.clone(),
            options: self.options.clone(),
            faults_over: Default::default(),
        });
        for client in 1..=self.options.clients {
            self.judge.progress(|progress| progress.begin(client));
            self.world.spawn(ENVIRONMENT, clients.clone().live(client).boxed());
        }
        clients
    }

    fn cut_power(&mut self) {
        self.judge.log(format_args!("FAULT     the power fails"));
        self.hosts.iter().for_each(|host| host.server.stop());
        if self.random.chance(50) {
            self.judge.log(format_args!("FAULT     all daemons restart, too"));
            self.daemons.living().iter().for_each(|daemon| self.daemons.kill(daemon));
            self.daemons.restart_dead(&mut self.random);
        }
        for node in self.random.pick(self.hosts.len(), self.hosts.len()) {
            let host = &self.hosts[node];
            let pause_ms =
                if self.outage.is_staggered { self.random.below(60_000) } else { self.random.magnitude(11) };
            self.world.run_until(self.world.now() + Duration::from_millis(pause_ms));
            if self.outage.has_rewrites {
                host.disk.lock().rewrites_until =
                    self.world.now() + Duration::from_millis(self.random.below(30_000));
            }
            if self.outage.emptied == Some(node) {
                host.server.restart(After::Wiped);
            } else if self.outage.silent != Some(node) {
                host.server.restart(After::Kept);
            }
        }
        if self.outage.is_noisy {
            self.network.loss.store(self.random.below(3), Ordering::Relaxed);
            self.network.late.store(self.random.below(5), Ordering::Relaxed);
            self.network.late_bits.store(14, Ordering::Relaxed);
            self.world.set_stalls(Stalls { per_100_000: self.random.below(100), longest_ms: 16_000 });
        }
    }

    /// Checks that the daemons wait. Then an operator agrees to the plan, and does so again after each interruption.
    fn await_operator(&self) -> Result<(), String> {
        self.world.run_until(self.world.now() + Duration::from_secs(30));
        if self.has_recovered() || !self.seen.lock().attempts.is_empty() {
            return Err("a recovery may lose data, and no operator has agreed".to_owned());
        }
        let world = self.world.clone();
        let daemons = self.daemons.clone();
        let operator = async move {
            loop {
                let daemon = daemons.living().remove(0);
                let cluster = daemon.cluster.clone();
                let agree = async move {
                    match command::state(&cluster).await {
                        Ok(RecoveryState::Needed(plan)) if plan.is_under_way => false,
                        // All servers are back, so an answer was lost. The operator asks for a better plan.
                        Ok(RecoveryState::Needed(plan)) if plan.outcome.loss == RecoveryLoss::NotAsked => {
                            false
                        }
                        Ok(RecoveryState::Needed(plan)) => {
                            command::begin(&cluster, &plan.id).await == Ok(false)
                        }
                        Ok(RecoveryState::Serving | RecoveryState::Waiting { .. }) => true,
                        Err(_) => false,
                    }
                };
                if daemon.call(agree).await == Some(true) {
                    return;
                }
                world.sleep(Duration::from_secs(5)).await;
            }
        };
        self.world.spawn(ENVIRONMENT, operator.boxed());
        Ok(())
    }

    /// Lets the servers take some steps of a recovery. Then stops the daemon whose ballot they have promised.
    fn interrupt(&mut self) -> Result<(), String> {
        // An attempt has four steps on each server, and then prepares the confirmation.
        for _ in 0..=self.random.index(4 * self.hosts.len()) {
            let before = self.stages();
            self.until("the recovery goes on", || self.has_recovered() || self.stages() != before)?;
        }
        let leader = self.stages().iter().map(|stage| stage.promise).max().map(|promise| promise.proposer);
        let found = self.daemons.living().into_iter().find(|daemon| Some(daemon.cluster.proposer) == leader);
        let Some(daemon) = found.filter(|_| !self.has_recovered()) else { return Ok(()) };
        if self.random.chance(70) {
            self.judge.log(format_args!("FAULT     daemon {} dies", daemon.actor.0));
            self.daemons.kill(&daemon);
            self.daemons.restart_dead(&mut self.random);
        } else {
            let length = Duration::from_millis(self.random.below(PAUSE_MS_MAX));
            self.judge.log(format_args!("FAULT     daemon {} pauses for {length:?}", daemon.actor.0));
            self.world.pause(daemon.actor, self.world.now() + length);
        }
        Ok(())
    }

    fn stages(&self) -> Vec<Stage> {
        let stage = |host: &Arc<Host>| {
            let content = host.server.content()?;
            let (record, node) = content.members.zip(content.node)?;
            let promise = record.promise;
            let ballot = record.ballot;
            Some(Stage { promise, ballot, incarnation: node.incarnation, aside: node.aside })
        };
        self.hosts.iter().filter_map(stage).collect()
    }

    /// Also notes the lists that the servers have now.
    fn has_recovered(&self) -> bool {
        let mut seen = self.seen.lock();
        for list in self.hosts.iter().filter_map(|host| host.stored_list()) {
            // A founding may leave a stamp, too.
            let Some(stamp) = list.recovery.filter(|_| list.loss != RecoveryLoss::None) else { continue };
            if seen.attempts.insert(stamp.ballot) {
                self.judge.log(format_args!("an attempt has written {list:?}"));
            }
            if !list.founding {
                seen.confirmed.get_or_insert(list);
            }
        }
        seen.confirmed.is_some()
    }

    fn judge_recovery(&self) -> Result<(), String> {
        let seen = self.seen.lock();
        self.outage.judge(seen.confirmed.as_ref().expect("the recovery is confirmed"))?;
        let attempts = seen.attempts.len();
        let interruptions = self.outage.interruptions;
        if attempts > 1 + interruptions + COLLISIONS_MAX && !self.outage.is_noisy {
            return Err(format!(
                "daemons interrupt each other: {attempts} attempts after {interruptions} faults"
            ));
        }
        Ok(())
    }

    fn judge_reports(&self) -> Result<(), String> {
        for daemon in self.daemons.living() {
            let reports_loss = daemon.cluster.history.count(EventKind::PossibleLoss) > 0;
            if reports_loss == self.outage.is_provably_lossless() {
                return Err(format!("daemon {} reports a possible loss: {reports_loss}", daemon.actor.0));
            }
        }
        Ok(())
    }

    fn all_grant(&self) -> bool {
        self.daemons
            .living()
            .iter()
            .all(|daemon| daemon.cluster.views.current().is_some_and(|view| view.grants))
    }

    fn all_grant_again(&self) -> bool {
        let mut views = self.daemons.living().into_iter().map(|daemon| daemon.cluster.views.current());
        views.all(|view| view.is_some_and(|view| view.grants && view.list.loss != RecoveryLoss::None))
    }

    fn until(&self, what: &str, has_happened: impl Fn() -> bool) -> Result<(), String> {
        let has_ended = self.world.run(self.deadline(), || self.judge.is_violated() || has_happened());
        if has_ended { Ok(()) } else { Err(format!("it takes too long until {what}")) }
    }

    fn finish(
        &self,
        what: &str,
        calls: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> Result<(), String> {
        let result = Arc::new(Mutex::new(None));
        let slot = result.clone();
        self.world.spawn(ENVIRONMENT, calls.map(move |ended| *slot.lock() = Some(ended)).boxed());
        self.world.run(self.deadline(), || result.lock().is_some());
        let ended = result.lock().take();
        ended.unwrap_or_else(|| Err("no answer".to_owned())).map_err(|problem| format!("{what}: {problem}"))
    }

    fn deadline(&self) -> Moment {
        self.world.now() + PHASE
    }
}
