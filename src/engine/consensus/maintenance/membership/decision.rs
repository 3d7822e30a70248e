//! Decides what the member list needs next. Pure; [`super::Membership`] does it.

use std::time::Duration;

use crate::consensus::members::change::MemberChange;
use crate::consensus::members::list_state::{ListAnswer, ListState};
use crate::consensus::members::{Member, MemberList, MemberState};
use crate::node::operation::Record;
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::level::Level;
use crate::types::quorum::ClusterSize;

/// What a daemon knows besides the list.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) size: ClusterSize,
    /// Whether the daemon has its servers from the list of a resized cluster.
    pub(super) is_resized: bool,
    /// Why it founds no cluster on empty servers.
    pub(super) refusal: Option<String>,
    /// Why the configured servers may not be the cluster's.
    pub(super) doubt: Option<String>,
}

/// A list that is agreed on.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Committed {
    pub(super) record: Record,
    pub(super) list: MemberList,
    /// The nodes that have an older one.
    pub(super) behind: Vec<NodeIndex>,
    /// How long leases from before a recovery may still run.
    pub(super) wait: Duration,
}

/// What to do after a read of the list.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Use the list, and change it if it needs that.
    Serve(Box<Committed>),
    /// Raise the level of this list. The daemon serves nothing until then.
    Raise(Box<Committed>),
    /// Found a cluster on empty servers.
    Found,
    /// Start this founding over, unless its founder completes it in time.
    FoundAgain(MemberList),
    /// Confirm the founding, unless its founder does that in time.
    ConfirmFounding,
    /// Get this half-written list agreed on, unless its writer does that in time.
    Finish(MemberList),
    /// Take the next step of a recovery.
    Recover(MemberList),
    /// Too few nodes answer; the next one to connect may have a list.
    AwaitQuorum,
    /// The cluster can't go on yet, for this reason.
    Retry(String),
    /// An operator has to solve this problem.
    AwaitOperator(String),
    /// The same, for servers of several clusters.
    Mixed,
    /// The same, and the daemon must serve nothing meanwhile.
    Stop(String),
}

pub(super) fn next_step(state: ListState, answers: &[ListAnswer], facts: Facts) -> Step {
    match state {
        ListState::Committed { list, .. } | ListState::Unfinished { list, .. } if list.is_recovering() => {
            Step::Recover(list)
        }
        ListState::Committed { record, list, behind, wait } => {
            let is_unconfirmed = list.founding;
            mutant!(FoundingServed, let is_unconfirmed = false);
            let all_count = answers.iter().all(|answer| list.counts(answer.node, answer.incarnation));
            if !is_unconfirmed {
                let is_low = list.level.number < Level::LATEST;
                mutant!(LowerLevelServed, let is_low = false);
                let committed = Box::new(Committed { record, list, behind, wait });
                if is_low { Step::Raise(committed) } else { Step::Serve(committed) }
            } else if all_count || answers.len() < facts.size.nodes() {
                Step::ConfirmFounding
            } else {
                Step::FoundAgain(list)
            }
        }
        ListState::Unfinished { list, .. } => Step::Finish(list),
        ListState::TooFew { list, founding_stuck: true, .. } => Step::FoundAgain(list),
        ListState::TooFew { list, .. } if !list.founding || list.is_recovering() => Step::Recover(list),
        ListState::TooFew { counted, .. } => Step::Retry(format!(
            "{counted} of {} nodes have kept their data, and {} are needed",
            facts.size.nodes(),
            facts.size.quorum()
        )),
        ListState::Absent { new_cluster } => without_list(new_cluster, answers, facts),
        ListState::Unreadable(error) => Step::Retry(format!(
            "the member list can't be read ({error}); a newer version of majorityd may have written it"
        )),
        // This daemon would store values without the parts that it does not know.
        ListState::TooNew(level) => Step::Stop(format!(
            "this daemon is too old for the cluster, whose level is {}: upgrade it to version {} or later",
            level.number, level.since
        )),
        ListState::Mixed(_) => Step::Mixed,
    }
}

fn without_list(are_empty: bool, answers: &[ListAnswer], facts: Facts) -> Step {
    let nodes = facts.size.nodes();
    let answered = answers.len();
    // A node that is being added may answer, too.
    let have_all = facts.size.indexes().all(|node| answers.iter().any(|answer| answer.node == node));
    match facts.refusal.or(facts.doubt.filter(|_| !are_empty)) {
        Some(problem) => Step::AwaitOperator(problem),
        // Daemons of a resized cluster may be configured with different servers, and each group would found a
        // cluster of its own.
        None if facts.is_resized && have_all => Step::AwaitOperator(
            "all nodes are empty: to found a new cluster, stop all daemons, start them with the same nodes.addresses, \
             and run majorityd cluster bootstrap"
                .to_owned(),
        ),
        None if facts.is_resized => Step::Retry("no node has answered with a member list".to_owned()),
        None if are_empty => Step::Found,
        None if answered < facts.size.quorum() => Step::AwaitQuorum,
        None => Step::Retry(format!(
            "there is no member list yet: a new cluster is founded when all {nodes} nodes answer, and {answered} do"
        )),
    }
}

/// The nodes that need a new join, with their entries.
pub(super) fn must_join(
    list: &MemberList,
    answers: &[ListAnswer],
    stalled: Option<NodeIndex>,
) -> Vec<(NodeIndex, Member)> {
    let with_entry = answers.iter().filter_map(|answer| Some((answer, *list.entry(answer.node)?)));
    let needy = with_entry.filter(|(answer, entry)| match entry.state {
        MemberState::Member => answer.incarnation != Some(entry.incarnation),
        MemberState::Joining => stalled == Some(answer.node),
        MemberState::Out => true,
    });
    needy.map(|(answer, entry)| (answer.node, entry)).collect()
}

/// Whether a change is part of normal operation, so that it is worth no warning.
pub(super) fn is_routine(change: &MemberChange) -> bool {
    matches!(
        change,
        MemberChange::RaiseTtl { .. }
            | MemberChange::LimitLeases { .. }
            | MemberChange::NoteWaited { .. }
            | MemberChange::NotePolicies { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::members::list::testing::{list, record};
    use crate::types::ids::Incarnation;

    /// One sign for each node: `+` has the list and its incarnation id, `o` has an older list, `~` has restarted with its
    /// files, `0` is empty, `-` does not answer.
    fn answers(signs: &str, list: &MemberList) -> Vec<ListAnswer> {
        let answer = |(node, sign): (u8, char)| {
            (sign != '-').then(|| ListAnswer {
                node: NodeIndex(node),
                incarnation: "+o".contains(sign).then_some(Incarnation(u64::from(node) + 1)),
                record: (sign != '0').then(|| record(if sign == 'o' { 4 } else { 5 }, list)),
            })
        };
        (0..).zip(signs.chars()).filter_map(answer).collect()
    }

    #[test]
    fn answers_decide_the_next_step() {
        for (signs, circumstance, expected) in [
            ("+++", "", "Serve"),
            ("++-", "", "Serve"),
            ("++0", "", "Serve"),
            ("+oo", "", "Finish"),
            ("+~~", "", "Recover"),
            ("+--", "", "Recover"),
            ("++-", "low", "Raise"),
            ("+oo", "low", "Finish"),
            ("+~~", "low", "Recover"),
            ("+++", "founding", "ConfirmFounding"),
            ("++-", "founding", "ConfirmFounding"),
            ("++~", "founding", "FoundAgain"),
            ("+~~", "founding", "FoundAgain"),
            ("+~-", "founding", "Retry"),
            ("+oo", "founding", "Finish"),
            ("000", "", "Found"),
            ("00-", "", "Retry"),
            ("0--", "", "AwaitQuorum"),
            ("000", "refusal", "AwaitOperator"),
            ("000", "doubt", "Found"),
            ("00-", "doubt", "AwaitOperator"),
            ("000", "resized", "AwaitOperator"),
            ("00-", "resized", "Retry"),
        ] {
            let is = |name| (circumstance == name).then(String::new);
            let level = if is("low").is_some() { Default::default() } else { list().level };
            let answers = answers(signs, &MemberList { founding: is("founding").is_some(), level, ..list() });
            let size = ClusterSize::new(3).unwrap();
            let facts = Facts {
                size,
                is_resized: is("resized").is_some(),
                refusal: is("refusal"),
                doubt: is("doubt"),
            };
            let step = format!("{:?}", next_step(ListState::of(&answers, size), &answers, facts));
            assert_eq!(step.split('(').next(), Some(expected), "{signs} {circumstance}");
        }
    }

    #[test]
    fn nodes_join_if_they_lost_data_were_out_or_have_stalled() {
        use MemberState::{Joining, Member, Out};
        for (state, signs, is_stalled, expected) in [
            (Member, "+++", false, false),
            (Member, "++~", false, true),
            (Member, "++-", false, false),
            (Joining, "++~", false, false),
            (Joining, "+++", true, true),
            (Out, "+++", false, true),
            (Out, "++-", false, false),
        ] {
            let mut list = list();
            list.entries[2].state = state;
            let found = must_join(&list, &answers(signs, &list), is_stalled.then_some(NodeIndex(2)));
            assert_eq!(
                found,
                Vec::from_iter(expected.then_some((NodeIndex(2), list.entries[2]))),
                "{state:?} {signs}"
            );
        }
    }
}
