//! Lists registers by the nodes' indexes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::error::RegisterError;
use super::kind::Kind;
use super::proposer::MORE_ANSWERS_WAIT;
use super::registers::Registers;
use crate::consensus::cluster::Cluster;
use crate::node::operation::{Answer, NameList, Operation};
use crate::runtime::Moment;
use crate::types::ids::NodeIndex;

/// Pause before the nodes are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A page of names, in byte order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// The names. Some of these registers may have been removed since.
    pub names: Vec<String>,
    /// Whether there may be more names after the last one.
    pub more: bool,
}

impl<K: Kind> Registers<K> {
    /// Lists registers whose names begin with `prefix` and come after `after`, by the indexes of a
    /// quorum. A register that was listed all the time is certainly among them.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
        deadline: Moment,
    ) -> Result<Names, RegisterError> {
        let mut after = after.to_owned();
        loop {
            let (index, prefix) = (K::LETTER.to_string(), prefix.to_owned());
            let list = Operation::List { index, prefix, after: after.clone(), limit };
            let names = |answer| match answer {
                Answer::Listing(names) => Some(names),
                _ => None,
            };
            let (page, last) = merge_names(self.ask_quorum(&list, names, deadline).await?, limit);
            match last {
                // The nodes have examined only names that are not listed.
                Some(last) if page.names.is_empty() => after = last,
                _ => return Ok(page),
            }
        }
    }

    /// Asks all nodes a question that changes nothing, until at least q members have answered it.
    /// Each answer shows the state of one node only. If they differ, slower nodes get a moment more.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn ask_quorum<T: PartialEq>(
        &self,
        question: &Operation,
        pick: impl Fn(Answer) -> Option<T>,
        deadline: Moment,
    ) -> Result<Vec<T>, RegisterError> {
        self.ask(
            question,
            pick,
            |answers| wait_unless(answers.windows(2).all(|pair| pair[0] == pair[1])),
            deadline,
        )
        .await
    }

    /// The same. `wait` gets the first q answers, and returns how long to wait for the others.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn ask<T>(
        &self,
        question: &Operation,
        pick: impl Fn(Answer) -> Option<T>,
        wait: impl Fn(&[T]) -> Duration,
        deadline: Moment,
    ) -> Result<Vec<T>, RegisterError> {
        self.ask_by_node(question, |_, answer| pick(answer), wait, deadline).await
    }

    /// The same. `pick` also learns which node has answered.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`].
    pub async fn ask_by_node<T>(
        &self,
        question: &Operation,
        pick: impl Fn(NodeIndex, Answer) -> Option<T>,
        wait: impl Fn(&[T]) -> Duration,
        deadline: Moment,
    ) -> Result<Vec<T>, RegisterError> {
        let (runner, cluster) = (&self.runner, self.cluster());
        let deadline = deadline.min(runner.now() + runner.patience);
        loop {
            if let Some(view) = cluster.views.current()
                && let Some(answers) = cluster.ask_quorum(&view, question, &pick, &wait).await
            {
                return Ok(answers);
            }
            pause(cluster, deadline).await?;
        }
    }
}

/// How long to wait for slower nodes if the first q answers may not be enough.
pub fn wait_unless(is_complete: bool) -> Duration {
    if is_complete { Duration::ZERO } else { MORE_ANSWERS_WAIT }
}

/// Waits before the nodes are asked again, perhaps under a newer member list.
pub(super) async fn pause(cluster: &Cluster, deadline: Moment) -> Result<(), RegisterError> {
    cluster.views.request_refresh();
    let may_retry = cluster.runtime.may_retry(RETRY_PAUSE, deadline).await;
    may_retry.then_some(()).ok_or_else(|| RegisterError::no_quorum(cluster))
}

/// Merges the lists of several indexes into one page. It ends where the first of them does. Also
/// returns that name if there may be more.
pub fn merge_names(lists: Vec<NameList>, limit: usize) -> (Names, Option<String>) {
    let complete_to = lists.iter().filter_map(|list| list.last.clone()).min();
    let all: BTreeSet<String> = lists.into_iter().flat_map(|list| list.names).collect();
    let count = all.len();
    let is_complete = |name: &String| complete_to.as_ref().is_none_or(|last| name <= last);
    let names: Vec<String> = all.into_iter().filter(is_complete).take(limit).collect();
    let more = complete_to.is_some() || names.len() < count;
    (Names { names, more }, complete_to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_ends_where_an_index_may_have_more() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let list = |listed: &[&str], limit| {
            let names = names(listed);
            NameList { last: names.last().filter(|_| names.len() == limit).cloned(), names }
        };
        // Two indexes, the limit, the merged page, whether there may be more.
        for (one, two, limit, page, more) in [
            (&["a", "b"][..], &["b", "c"][..], 5, &["a", "b", "c"][..], false),
            (&["a", "b"], &["b", "c"], 2, &["a", "b"], true),
            (&["a", "d"], &["b", "c"], 2, &["a", "b"], true),
            (&["a"], &["b", "c"], 2, &["a", "b"], true),
            (&[], &[], 2, &[], false),
        ] {
            let (merged, _) = merge_names(vec![list(one, limit), list(two, limit)], limit);
            assert_eq!(merged, Names { names: names(page), more }, "{one:?} {two:?} {limit}");
        }
    }
}
