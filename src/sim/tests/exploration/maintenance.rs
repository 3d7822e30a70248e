//! Garbage collection and the join. Their requests run in the real scripts, but their tasks perform I/O, so the
//! order of their steps is repeated here.

use std::sync::Arc;

use majorityd_engine::consensus::machine::NodeReply;
use majorityd_engine::consensus::maintenance::garbage_collection::removable;
use majorityd_engine::node::operation::{Answer, ForgetRequest, Operation, PageRequest, RegisterKey};

use super::acceptors::{JOINER, List};
use super::calls::Subject;
use super::cluster::{COLLECTOR, Cluster, Event, State, Steps};
use super::proposers::register;
use super::table::Id;
use crate::tests::directed::nodes::list_accept;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JoinStep {
    Restart,
    /// A node accepts a member list.
    Put(List, usize),
    Begin,
    Read(usize),
    Merge,
    End,
}

pub const JOIN: [JoinStep; 13] = [
    JoinStep::Restart,
    JoinStep::Put(List::Joining, 0),
    JoinStep::Put(List::Joining, 1),
    JoinStep::Put(List::Joining, 2),
    JoinStep::Begin,
    JoinStep::Read(0),
    JoinStep::Merge,
    JoinStep::Read(1),
    JoinStep::Merge,
    JoinStep::End,
    JoinStep::Put(List::Joined, 0),
    JoinStep::Put(List::Joined, 1),
    JoinStep::Put(List::Joined, 2),
];

impl State {
    /// The latest list that two members have.
    pub fn committed_list(&self) -> List {
        let is_committed = |list: &List| JOIN[..self.join.into()].contains(&JoinStep::Put(*list, 1));
        [List::Joined, List::Joining].into_iter().find(is_committed).unwrap_or(List::First)
    }
}

impl<K: Subject> Cluster<K> {
    pub fn steps_of_collector(&mut self, state: &State, steps: &mut Steps) {
        let Some(check) = state.check else {
            if state.collections > 0 && state.committed_list() != List::Joining {
                let ballots = Operation::Ballots { keys: vec![register::<K>()] };
                let check = Some(self.nodes.request(state.committed_list(), ballots));
                steps.push((Event::Checks, State { check, collections: state.collections - 1, ..*state }));
            }
            return;
        };
        let mut deliveries = Vec::new();
        self.deliveries(state, COLLECTOR, check, &mut deliveries);
        // A check that finds the register in use has no effect.
        let summary = |reply: Id| match &self.nodes.replies[reply] {
            NodeReply::Answer(Answer::Ballots(summaries)) => Some(summaries[0]),
            _ => None,
        };
        let is_unused =
            |reply| summary(reply).is_some_and(|record| record.is_none_or(|record| !record.listed));
        let may_remove =
            |next: &State| next.columns.iter().filter_map(|column| column.replies[COLLECTOR]).all(is_unused);
        steps.extend(deliveries.into_iter().filter(|(_, next)| may_remove(next)));
        let summaries = state.columns.iter().map(|column| summary(column.replies[COLLECTOR]?));
        let removable = summaries.collect::<Option<Vec<_>>>().and_then(|all| removable(all.into_iter(), 2));
        let Some((ballot, promise)) = removable else { return };
        let records = vec![ForgetRequest { key: register::<K>(), ballot, promise }];
        let forget = self.nodes.request(self.nodes.requests[check].list, Operation::Forget { records });
        let mut next = State { check: None, ..*state };
        for column in &mut next.columns {
            column.replies[COLLECTOR] = None;
            // The bystander meets no late requests.
            column.node = if self.scene.has_bystander {
                self.nodes.run(column.node, forget, state.now).0
            } else {
                self.nodes.leave_behind(column.node, forget)
            };
        }
        steps.push((Event::Removes, next));
    }

    pub fn steps_of_join(&mut self, state: &State, steps: &mut Steps) {
        let Some(step) = JOIN.get(usize::from(state.join)).filter(|_| self.scene.joins) else { return };
        let joiner = usize::from(JOINER.0.0);
        let incarnation = JOINER.1;
        let mut next = State { join: state.join + 1, page: None, ..*state };
        let (node, operation) = match *step {
            JoinStep::Restart => {
                for keeps_data in [true, false] {
                    next.columns[joiner].node =
                        self.nodes.restart(state.columns[joiner].node, keeps_data, state.now);
                    steps.push((Event::Restarts { keeps_data }, next));
                }
                if self.scene.clients.len() == 1 {
                    let snapshots = self.nodes.snapshots(state.columns[joiner].node, state.now);
                    for (snapshot, (node, _)) in snapshots.iter().enumerate() {
                        next.columns[joiner].node = self.nodes.restart(*node, true, state.now);
                        steps.push((Event::RestartsFromSnapshot { snapshot }, next));
                    }
                }
                return;
            }
            JoinStep::Put(list, node) => {
                let view = &self.nodes.views[list as usize];
                (node, Operation::Accept(Arc::new(list_accept(view.vid, &view.list))))
            }
            JoinStep::Begin => {
                let list = self.nodes.views[List::Joining as usize].vid;
                (joiner, Operation::BeginJoin { list, incarnation, recovery: None })
            }
            JoinStep::Read(source) => {
                let page = PageRequest::of_keys(PageRequest::START, 100);
                (source, Operation::Page(PageRequest { bytes: 1 << 20, with_values: true, ..page }))
            }
            JoinStep::Merge => (joiner, self.merge(state.page.expect("it was read"))),
            JoinStep::End => (joiner, Operation::EndJoin { incarnation }),
        };
        let request = self.nodes.request(List::Joining, operation);
        for (variant, (before, _)) in self.variants(state, node).iter().enumerate() {
            let (mut after, reply) = self.nodes.run(*before, request, state.now);
            let answer = reply.map(|reply| &self.nodes.replies[reply]);
            let mut next = next;
            match answer {
                Some(NodeReply::Answer(Answer::Accepted)) => {}
                Some(NodeReply::Answer(Answer::Page(_))) => next.page = reply,
                // The first merge removes the old data, and is sent again.
                Some(NodeReply::Answer(Answer::Wiping)) => {
                    (after, _) = self.nodes.run(after, request, state.now)
                }
                other => panic!("{:?} has got {other:?}", self.nodes.requests[request]),
            }
            next.columns[node].node = after;
            steps.push((Event::Reaches { node, variant, request }, next));
        }
    }

    fn merge(&self, page: Id) -> Operation {
        let NodeReply::Answer(Answer::Page(page)) = &self.nodes.replies[page] else { unreachable!("a page") };
        let row = |(key, raw): &(RegisterKey, Option<_>)| (key.clone(), Option::clone(raw).expect("a value"));
        Operation::Merge {
            incarnation: JOINER.1,
            floor: page.floor,
            rows: page.rows.iter().map(row).collect(),
        }
    }
}
