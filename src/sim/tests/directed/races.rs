//! Rounds that race for one new lock, with their messages in random order. They run the real proposer and
//! scripts, so they have the soft prepares that the model leaves out.

use majorityd_engine::consensus::register::proposer::ChangeOutcome;
use majorityd_engine::lock::change::{Acquire, LockChange, LockKind};
use majorityd_engine::node::operation::Operation;
use majorityd_engine::runtime::mutant::{Mutant, switch_on};
use majorityd_engine::types::ids::Owner;

use super::nodes::{ManualDaemon, Replies, Round, ScenarioResult, TestNodes, guarantee};
use crate::random::Random;

const RACES: u64 = 3_000;
/// Above the tokens that a daemon draws in one race.
const TOKEN_STEP: u64 = 1_000;

/// An acquire, and its messages that are under way.
struct Racer<'a> {
    daemon: &'a ManualDaemon,
    owner: Owner,
    round: Round<'a, LockKind>,
    /// The number of the latest request, and the nodes that have not got it.
    unsent: (u32, Vec<u8>),
    replies: Vec<Replies>,
    /// Requests that the round has given up, with their nodes.
    late: Vec<(u8, Operation)>,
}

impl Racer<'_> {
    /// Delivers or loses one message, or ends a wait.
    fn step(&mut self, cluster: &TestNodes, random: &mut Random) {
        let Self { round, unsent: (number, unsent), replies, late, .. } = self;
        let request = round.message();
        match random.below(20) {
            0 if !late.is_empty() => {
                let (node, request) = late.swap_remove(random.index(late.len()));
                cluster.run(node, &request);
            }
            _ if !round.outcomes().is_empty() => {}
            1 => round.wake(),
            2 if !unsent.is_empty() => {
                let node = unsent.swap_remove(random.index(unsent.len()));
                late.push((node, request.clone()));
                round.lose(&[node]);
            }
            3..=10 if !unsent.is_empty() => {
                replies.push(round.send_to(&[unsent.swap_remove(random.index(unsent.len()))]));
            }
            _ if !replies.is_empty() => round.receive(replies.swap_remove(random.index(replies.len()))),
            _ if unsent.is_empty() => round.wake(),
            _ => {}
        }
        if round.request_number() != Some(*number) {
            late.extend(unsent.drain(..).map(|node| (node, request.clone())));
            replies.clear();
            if let Some(next) = round.request_number() {
                (*number, *unsent) = (next, cluster.all());
            }
        }
    }

    /// Whether the client has heard that it does not hold the lock.
    fn is_refused(&self) -> bool {
        !self.round.holds() && self.round.outcomes().iter().any(|outcome| *outcome != ChangeOutcome::Unknown)
    }
}

/// `requests` has for each daemon an acquire that tries once, and one that waits.
fn race(
    cluster: &TestNodes,
    reader: &ManualDaemon,
    requests: &[(ManualDaemon, [Acquire; 2])],
    random: &mut Random,
) -> ScenarioResult {
    let mut racers = Vec::new();
    for (daemon, acquires) in &requests[..2 + random.index(requests.len() - 1)] {
        daemon.set_next_token(2 + random.below(TOKEN_STEP));
        let acquire = &acquires[usize::from(random.chance(30))];
        let change = LockChange::Acquire(acquire.clone());
        let round = if random.chance(80) {
            cluster.creating(daemon, change)
        } else {
            cluster.round(daemon, &[change])
        };
        let unsent = (round.request_number().expect("a round begins with a request"), cluster.all());
        let (owner, replies, late) = (acquire.owner.clone(), Vec::new(), Vec::new());
        racers.push(Racer { daemon, owner, round, unsent, replies, late });
    }
    let mut tokens = (2..).map(|step| step * TOKEN_STEP);
    let mut raise = |daemon: &ManualDaemon| daemon.set_next_token(tokens.next().expect("it has no end"));
    // No time passes and no client releases, so the first holder that a client hears of must stay.
    let mut holder: Option<Owner> = None;
    let mut hear = |heard: Option<Owner>| {
        let stays = holder.is_none() || holder == heard;
        holder = heard;
        guarantee(stays, "two clients hold the lock, or a holder has lost it")
    };
    let quorum = |random: &mut Random| {
        let nodes = random.pick(cluster.size.nodes(), cluster.size.quorum());
        Vec::from_iter(nodes.into_iter().map(|node| node as u8))
    };
    for _ in 0..40 * cluster.size.nodes() {
        let at = random.index(racers.len());
        let racer = &mut racers[at];
        match random.below(100) {
            0 => {
                raise(reader);
                hear(cluster.holder(reader, &quorum(random)))?;
            }
            // The daemon has seen the tokens of the others.
            1..=3 => raise(racer.daemon),
            _ => racer.step(cluster, random),
        }
        if racer.round.holds() {
            hear(Some(racer.owner.clone()))?;
        }
    }
    for (node, request) in racers.iter().flat_map(|racer| &racer.late) {
        cluster.run(*node, request);
    }
    raise(reader);
    let last = cluster.holder(reader, &quorum(random));
    let is_refused = racers.iter().any(|racer| racer.is_refused() && last.as_ref() == Some(&racer.owner));
    guarantee(!is_refused, "a client that was refused holds the lock")?;
    hear(last)
}

fn races(nodes: usize) -> ScenarioResult {
    let cluster = TestNodes::founded(nodes);
    let requests = [(1, "x"), (2, "y"), (3, "z")].map(|(id, owner)| {
        let daemon = cluster.daemon(id, 1);
        let acquires = [cluster.acquire(owner), cluster.wait_for(&daemon, owner, id)];
        (daemon, acquires)
    });
    let reader = cluster.daemon(4, 1);
    let empty = Vec::from_iter(cluster.all().into_iter().map(|node| cluster.snapshot(node)));
    (1..=RACES).try_for_each(|seed| {
        for (server, empty) in cluster.servers.iter().zip(&empty) {
            server.edit(|keyspace| *keyspace = empty.clone());
        }
        race(&cluster, &reader, &requests, &mut Random::new(seed))
            .map_err(|broken| format!("seed {seed}: {broken}"))
    })
}

/// Checks the real code. Then checks that the races find these mutants, unless the rule for refused creations
/// makes up for them.
fn races_find(nodes: usize, mutants: &[Mutant]) {
    assert_eq!(races(nodes), Ok(()));
    let _out = switch_on(Mutant::FinishesAnyCreation);
    for mutant in mutants {
        let _out = switch_on(*mutant);
        assert!(races(nodes).is_err(), "no race finds {mutant}");
    }
}

#[test]
fn new_lock_has_one_holder_on_three_nodes() {
    let mutants = [
        Mutant::FinishesOnShown,
        Mutant::CreatedByQuorum,
        Mutant::CreatesOverPromise,
        Mutant::CreatesUnderOwnBallot,
        Mutant::FastReadByQuorum,
    ];
    races_find(3, &mutants);
}

#[test]
fn new_lock_has_one_holder_on_five_nodes() {
    races_find(5, &[Mutant::FinishesOnShown]);
}
