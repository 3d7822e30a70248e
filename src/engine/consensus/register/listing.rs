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
use crate::types::limits;

/// Pause before the nodes are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// After a request that has found only unlisted names, the next one covers this many times as many.
const STEP_GROWTH: usize = 4;

/// A page of names, in byte order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// The names. Some of these registers may have been removed since.
    pub names: Vec<String>,
    /// There may be more names after this one, which itself need not be listed.
    pub next: Option<String>,
}

impl<K: Kind> Registers<K> {
    /// Lists registers whose names begin with `prefix` and come after `after`, by the indexes of a
    /// quorum. A register that was listed all the time is certainly among them.
    ///
    /// Deleted keys and released locks stay in an index for a while. If skipping them takes half of the time, the
    /// page is empty, and says where to continue.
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
        let until = deadline - deadline.since(self.runner.now()) / 2;
        let mut after = after.to_owned();
        let mut step = limit;
        loop {
            let page = merge_names(self.ask_for_names(prefix, after, step, deadline).await?, limit);
            match page.next {
                Some(next) if page.names.is_empty() && self.runner.now() < until => after = next,
                Some(_) | None => return Ok(page),
            }
            step = (step * STEP_GROWTH).min(limits::NAMES_EXAMINED_MAX);
        }
    }

    /// Each node examines up to `step` names.
    pub(super) async fn ask_for_names(
        &self,
        prefix: &str,
        after: String,
        step: usize,
        deadline: Moment,
    ) -> Result<Vec<NameList>, RegisterError> {
        let list =
            Operation::List { index: K::LETTER.to_string(), prefix: prefix.to_owned(), after, limit: step };
        let pick = |answer| if let Answer::Listing(names) = answer { Some(names) } else { None };
        self.ask_quorum(&list, pick, deadline).await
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
        let runner = &self.runner;
        let cluster = self.cluster();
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

/// Merges the lists of several indexes into one page. It ends where the first of them does.
pub fn merge_names(lists: Vec<NameList>, limit: usize) -> Names {
    let complete_to = lists.iter().filter_map(|list| list.last.clone()).min();
    let all: BTreeSet<String> = lists.into_iter().flat_map(|list| list.names).collect();
    let is_complete = |name: &String| complete_to.as_ref().is_none_or(|last| name <= last);
    let mut names: Vec<String> = all.into_iter().filter(is_complete).collect();
    if names.len() <= limit {
        return Names { names, next: complete_to };
    }
    names.truncate(limit);
    Names { next: names.last().cloned(), names }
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
            let merged = merge_names(vec![list(one, limit), list(two, limit)], limit);
            let next = names(page).pop().filter(|_| more);
            assert_eq!(merged, Names { names: names(page), next }, "{one:?} {two:?} {limit}");
        }
    }
}
