//! The lines of a trace.

use majorityd_engine::consensus::machine::NodeReply;
use majorityd_engine::node::operation::{Answer, Operation};
use majorityd_engine::types::token::Ballot;

use super::calls::Subject;
use super::cluster::{BYSTANDER, Cluster, Event, State};
use super::proposers::{Input, Output};
use super::table::Id;

impl<K: Subject> Cluster<K> {
    pub fn describe(&mut self, before: &State, event: Event, after: &State) -> String {
        let sends = |cluster: &Self, daemon| {
            cluster
                .daemon(after, daemon)
                .request
                .map(|request| format!(", and sends {}", cluster.request(request)))
        };
        match event {
            Event::Begins { daemon } => {
                let call = self.daemon(before, daemon).call.expect("it has begun").call;
                format!("daemon {daemon} gets {call:?}{}", sends(self, daemon).unwrap_or_default())
            }
            Event::Reaches { node, variant, request } => {
                let late = self.late(before, node, variant);
                format!("node {node} runs {late}{}", self.request(request))
            }
            Event::Unsent { daemon } => format!("daemon {daemon} has no connection to the other nodes"),
            Event::Late { node, variant } => {
                format!("node {node} runs {}waits", self.late(before, node, variant))
            }
            Event::Reacts { daemon, reaction } => {
                let reaction = self.reactions(before, daemon)[reaction].clone();
                let inputs = Vec::from_iter(reaction.inputs.iter().map(|input| self.input(*input)));
                let output = match reaction.output {
                    Output::Answers(told) => format!(", and answers {told:?}"),
                    Output::Waits | Output::Sends | Output::Retries => {
                        sends(self, daemon).unwrap_or_default()
                    }
                };
                format!("daemon {daemon} gets {}{output}", inputs.join(", "))
            }
            Event::Passes => {
                let call = self.daemon(before, BYSTANDER).call.expect("it has a call").call;
                format!("daemon {BYSTANDER} runs {call:?} to its end")
            }
            Event::Refreshes { daemon, list } => format!("daemon {daemon} learns of the list {list:?}"),
            Event::Ticks => format!("the time is {} s", after.now),
            Event::ClockSteps { node } => {
                format!("the clock of node {node} steps by {} s", before.clock_step)
            }
            Event::Checks => "garbage collection begins".into(),
            Event::Removes => "garbage collection sends forget".into(),
            Event::Restarts { keeps_data: true } => "node 2 restarts with its data".into(),
            Event::Restarts { keeps_data: false } => "node 2 restarts empty".into(),
            Event::RestartsFromSnapshot { snapshot } => {
                let requests = &self.nodes.snapshots(before.columns[2].node, before.now)[snapshot].1;
                let requests = Vec::from_iter(requests.iter().map(|request| self.request(*request)));
                format!("node 2 restarts with old data: [{}]", requests.join(", "))
            }
        }
    }

    fn late(&mut self, state: &State, node: usize, variant: usize) -> String {
        let requests = self.variants(state, node)[variant].1.clone();
        requests.iter().map(|request| self.request(*request) + " late, then ").collect()
    }

    fn request(&self, request: Id) -> String {
        match &self.nodes.requests[request].operation {
            Operation::Prepare { ballot, soft, .. } => {
                format!("{}prepare({})", if *soft { "soft " } else { "" }, name(*ballot))
            }
            Operation::Accept(accept) if accept.key.is_members() => {
                format!("accept(list {})", accept.vid.token)
            }
            Operation::Accept(accept) => {
                format!("accept({}, value of {})", name(accept.ballot), name(accept.vid))
            }
            other => variant_name(other),
        }
    }

    fn input(&self, input: Input) -> String {
        let reply = match input {
            Input::Reply(_, reply) => reply,
            Input::Refresh(list) => return format!("the list {list:?}"),
            Input::Begin | Input::Wake | Input::Deadline => return variant_name(&input),
        };
        match &self.nodes.replies[reply] {
            NodeReply::Answer(
                answer @ (Answer::Promised { record, .. }
                | Answer::Held { record }
                | Answer::Record(Some(record))),
            ) => format!("{}(value of {})", variant_name(answer), name(record.vid)),
            NodeReply::Answer(answer) => variant_name(answer),
            other => variant_name(other),
        }
    }
}

/// The token, and the number of the daemon.
fn name(ballot: Ballot) -> String {
    if ballot == Ballot::ZERO { "none".into() } else { format!("{}.{}", ballot.token, ballot.proposer.0 - 1) }
}

fn variant_name(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect::<String>().to_lowercase()
}
