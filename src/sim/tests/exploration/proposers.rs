//! [`Proposers`]: runs the real [`Proposer`] once for each input and state of a daemon.
//!
//! A proposer can't be cloned. So a state is the inputs that lead to it, and is known by its debug form.

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use majorityd_engine::consensus::machine::{Action, Context, FreeMemory, Machine, NodeReply};
use majorityd_engine::consensus::register::proposer::{
    Cancellation, ChangeOutcome, Proposer, RoundChange, RoundResult, WarmPromise,
};
use majorityd_engine::node::operation::{Answer, Operation, RegisterKey};
use majorityd_engine::types::ids::{NodeIndex, NumberedId, ProposerId};
use majorityd_engine::types::quorum::ClusterSize;
use majorityd_engine::types::token::{Ballot, Token};

use super::acceptors::{Acceptors, List};
use super::calls::{Call, Outcome, Subject, Time, Told, moment};
use super::history::OpenCall;
use super::table::{Id, Table, fingerprint};

pub fn register<K: Subject>() -> RegisterKey {
    RegisterKey::new(K::LETTER, "lock")
}

/// A daemon with one client.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub client: u8,
    pub calls: &'static [Call],
    pub first_token: u64,
    pub has_ids: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// The client makes its next call.
    Begin,
    Reply(NodeIndex, Id),
    Wake,
    Deadline,
    /// The daemon learns of this list, and sends its request again.
    Refresh(List),
}

/// The response of a daemon to an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    Waits,
    Sends,
    /// Sends after a pause.
    Retries,
    Answers(Told),
}

/// The inputs up to the next request or answer, and the daemon after them.
#[derive(Clone, Debug)]
pub struct Reaction {
    pub inputs: Vec<Input>,
    pub output: Output,
    pub daemon: Id,
}

/// The part of a daemon that the search needs.
#[derive(Clone, Copy)]
pub struct Summary {
    /// The call that runs, or else the next one. Its `began` is zero.
    pub call: Option<OpenCall>,
    pub is_last_call: bool,
    pub request: Option<Id>,
    pub list: List,
    may_wake: bool,
    origin: Origin,
}

impl Summary {
    pub fn lists_to_learn(self, committed: List) -> impl Iterator<Item = List> {
        [List::Joining, List::Joined].into_iter().filter(move |list| self.list < *list && *list <= committed)
    }
}

#[derive(Clone, Copy)]
enum Origin {
    Start(Setup),
    Step(Id, Input, Time),
}

/// The reply of each node to a request, if it has made one.
pub type Replies = [Option<Id>; 3];

pub struct Proposers {
    pub daemons: Table<Summary>,
    steps: HashMap<(Id, Input, Time), (Id, Output)>,
    reactions: HashMap<(Id, Replies, List, Time), Rc<[Reaction]>>,
}

impl Proposers {
    pub fn new() -> Self {
        Self { daemons: Table::default(), steps: HashMap::new(), reactions: HashMap::new() }
    }

    pub fn start<K: Subject>(&mut self, nodes: &mut Acceptors, setup: Setup) -> Id {
        self.add(nodes, Daemon::<K>::new(setup), Origin::Start(setup))
    }

    pub fn step<K: Subject>(
        &mut self,
        nodes: &mut Acceptors,
        id: Id,
        input: Input,
        now: Time,
    ) -> (Id, Output) {
        if let Some(known) = self.steps.get(&(id, input, now)) {
            return *known;
        }
        let mut daemon = self.replay::<K>(nodes, id);
        let output = daemon.step(nodes, input, now);
        let next = self.add(nodes, daemon, Origin::Step(id, input, now));
        *self.steps.entry((id, input, now)).or_insert((next, output))
    }

    /// Everything that the daemon can do next, if these replies arrive in any order, or are lost, and if at any
    /// moment a timer fires or it learns of a list up to `committed`.
    pub fn reactions<K: Subject>(
        &mut self,
        nodes: &mut Acceptors,
        id: Id,
        replies: Replies,
        committed: List,
        now: Time,
    ) -> Rc<[Reaction]> {
        if let Some(known) = self.reactions.get(&(id, replies, committed, now)) {
            return known.clone();
        }
        let lost = nodes.reply(NodeReply::Lost);
        let mut found: Vec<Reaction> = Vec::new();
        let mut open = vec![(id, replies.map(Some), Vec::new())];
        let mut done = 0;
        while let Some((at, left, path)) = open.get(done).cloned() {
            done += 1;
            let mut inputs = vec![(Input::Deadline, left)];
            inputs.extend(self.daemons[at].may_wake.then_some((Input::Wake, left)));
            inputs
                .extend(self.daemons[at].lists_to_learn(committed).map(|list| (Input::Refresh(list), left)));
            // A node is `None` once the daemon has its reply, or has given it up.
            for (node, reply) in (0..).zip(left).filter_map(|(node, reply)| Some((NodeIndex(node), reply?))) {
                let mut rest = left;
                rest[usize::from(node.0)] = None;
                inputs.extend(reply.into_iter().chain([lost]).map(|reply| (Input::Reply(node, reply), rest)));
            }
            for (input, rest) in inputs {
                let (daemon, output) = self.step::<K>(nodes, at, input, now);
                let inputs = [&path[..], &[input]].concat();
                if output == Output::Waits {
                    if !open.iter().any(|(other, left, _)| *other == daemon && *left == rest) {
                        open.push((daemon, rest, inputs));
                    }
                } else if !found.iter().any(|known| known.daemon == daemon && known.output == output) {
                    found.push(Reaction { inputs, output, daemon });
                }
            }
        }
        self.reactions.entry((id, replies, committed, now)).or_insert(found.into()).clone()
    }

    fn replay<K: Subject>(&self, nodes: &Acceptors, id: Id) -> Daemon<K> {
        match self.daemons[id].origin {
            Origin::Start(setup) => Daemon::new(setup),
            Origin::Step(before, input, now) => {
                let mut daemon = self.replay(nodes, before);
                daemon.step(nodes, input, now);
                daemon
            }
        }
    }

    fn add<K: Subject>(&mut self, nodes: &mut Acceptors, daemon: Daemon<K>, origin: Origin) -> Id {
        let Daemon { setup, position, seen, list, ref round, .. } = daemon;
        let open = |call: &Call| OpenCall {
            id: (setup.client, position as u8),
            call: *call,
            began: 0,
            seen: seen.map(|(number, _)| number),
        };
        let summary = Summary {
            call: setup.calls.get(position).map(open),
            is_last_call: position + 1 == setup.calls.len(),
            request: round
                .as_ref()
                .and_then(|round| round.request.clone())
                .map(|sent| nodes.request(list, sent)),
            list,
            may_wake: round.as_ref().is_some_and(|round| round.may_wake),
            origin,
        };
        // All daemons without further calls are the same.
        let state = summary.call.map(|_| format!("{daemon:?}"));
        self.daemons.add_as(fingerprint(&state), summary)
    }
}

/// Stands in for the driver and the round runner.
#[derive(Debug)]
struct Daemon<K: Subject> {
    setup: Setup,
    position: usize,
    /// The number in the key and its version, as the client has last seen them.
    seen: Option<(i64, u64)>,
    next_token: Cell<u64>,
    list: List,
    warm: Option<Box<WarmPromise<K::Value>>>,
    round: Option<Round<K>>,
    /// Set while the daemon repeats a call: the token of its first accept.
    first: Option<Token>,
}

#[derive(Debug)]
struct Round<K: Subject> {
    proposer: Proposer<K>,
    cancellation: Arc<Cancellation>,
    request: Option<Operation>,
    may_wake: bool,
}

impl<K: Subject> Daemon<K> {
    fn new(setup: Setup) -> Self {
        let next_token = Cell::new(setup.first_token);
        Self {
            setup,
            position: 0,
            seen: None,
            next_token,
            list: List::First,
            warm: None,
            round: None,
            first: None,
        }
    }

    fn step(&mut self, nodes: &Acceptors, input: Input, now: Time) -> Output {
        match input {
            Input::Begin => self.begin(),
            Input::Refresh(list) => self.list = list,
            Input::Reply(_, reply) => self.observe(&nodes.replies[reply]),
            Input::Wake | Input::Deadline => {}
        }
        let Some(round) = &mut self.round else { return Output::Waits };
        let tokens = |above: Token| {
            let token = self.next_token.get().max(above.get() + 1);
            self.next_token.set(token + 1);
            Token::ZERO.plus(token)
        };
        let context = &Context {
            now: moment(now),
            tokens: &tokens,
            jitter: &|_| Duration::ZERO,
            free_memory: &|| FreeMemory::Everywhere,
            takes_additions: &|| true,
        };
        match round.step(nodes, input, context) {
            Ok(output) => output,
            Err(RoundResult { outcomes, .. })
                if self.setup.has_ids
                    && self.first.is_none()
                    && matches!(outcomes[0], ChangeOutcome::Unknown) =>
            {
                self.first = round.cancellation.first_token();
                self.step(nodes, Input::Begin, now);
                Output::Retries
            }
            Err(result) => Output::Answers(self.end(result)),
        }
    }

    fn begin(&mut self) {
        let Setup { client, calls, has_ids, .. } = self.setup;
        let change = K::change(calls[self.position], client, self.seen.map(|(_, version)| version));
        // Each call has its own caller, so that it takes an entry of the list.
        let request = NumberedId { caller: u64::from(client) << 8 | self.position as u64, number: 1 }.into();
        let change = if has_ids { K::with_id(change, request, self.first) } else { change };
        let cancellation = Arc::<Cancellation>::default();
        let changes = vec![RoundChange { change, cancellation: cancellation.clone() }];
        let size = ClusterSize::new(3).expect("an odd number");
        let id = ProposerId(u64::from(client) + 1);
        let mut proposer = Proposer::new(register::<K>(), size, id, changes, self.warm.take());
        if let Some(token) = self.first {
            proposer = proposer.after_unknown(Ballot { token, proposer: id });
        }
        self.round = Some(Round { proposer, cancellation, request: None, may_wake: false });
    }

    /// Later tokens are above all that the daemon has seen.
    fn observe(&self, reply: &NodeReply) {
        let seen = match reply {
            NodeReply::Answer(Answer::Conflict { promise }) => *promise,
            NodeReply::Answer(Answer::Record(Some(record)) | Answer::Held { record }) => record.promise,
            NodeReply::Answer(Answer::Promised { record, floor }) => record.promise.max(*floor),
            _ => return,
        };
        self.next_token.set(self.next_token.get().max(seen.token.get() + 1));
    }

    fn end(&mut self, result: RoundResult<K>) -> Told {
        let call = self.setup.calls[self.position];
        let told = match Told::of::<K>(&result.outcomes[0], call) {
            Told::NotApplied if self.first.is_some() => Told::Unknown,
            told => told,
        };
        match (call, told) {
            (Call::Set(number) | Call::Swap(number), Told::Answer { outcome: Outcome::Done, token, .. }) => {
                self.seen = Some(number).zip(token);
            }
            (_, Told::Answer { outcome: Outcome::Value(number), token, .. }) => self.seen = number.zip(token),
            _ => {}
        }
        (self.position, self.warm, self.round) = (self.position + 1, result.warm, None);
        self.first = None;
        told
    }
}

impl<K: Subject> Round<K> {
    /// Fails with the result if the round has ended.
    fn step(
        &mut self,
        nodes: &Acceptors,
        input: Input,
        context: &Context<'_>,
    ) -> Result<Output, RoundResult<K>> {
        let action = match input {
            Input::Begin => self.proposer.start(context),
            Input::Reply(node, reply) => self.proposer.on_reply(node, nodes.replies[reply].clone(), context),
            Input::Wake => {
                self.may_wake = false;
                self.proposer.on_wake(context)
            }
            Input::Deadline => {
                self.cancellation.withdraw();
                Action::Done(self.proposer.give_up())
            }
            Input::Refresh(_) => {
                self.proposer.on_resend();
                Action::Send(self.request.take().expect("a round has a request"))
            }
        };
        match action {
            Action::Send(operation) | Action::Add(operation) => {
                (self.request, self.may_wake) = (Some(operation), false);
                Ok(Output::Sends)
            }
            Action::Wait(limit) => {
                self.may_wake |= limit.is_some();
                Ok(Output::Waits)
            }
            // A longer pause is the same as a request that is longer under way.
            Action::Pause(_) => self.step(nodes, Input::Wake, context).map(|_| Output::Retries),
            Action::Done(result) => Err(result),
            Action::BatchRead(_) => unreachable!("a round of one register asks for no others"),
        }
    }
}
