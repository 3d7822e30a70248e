//! Counts the items of a queue.

use std::time::Duration;

use super::{Index, census_in, census_request};
use crate::consensus::register::{RegisterError, wait_unless};
use crate::node::operation::{Answer, Census, CensusRequest, Operation, QueueSize};
use crate::queue::QueueCounts;
use crate::queue::item::{name_of, parse_member};
use crate::runtime::{Moment, mutant};
use crate::types::ids::{ItemId, QueueName};
use crate::types::index_set::IndexSet;
use crate::types::token::Token;

/// The content of a queue according to the indexes of a quorum.
pub struct QueueCensus {
    pub counts: QueueCounts,
    /// Done items that are remembered for longer than was asked.
    pub kept: u64,
    /// The name in the index of the blocked item that was put first.
    pub oldest_blocked: Option<String>,
    /// Reminders are due, so some items that count as ready may be dead.
    pub has_reminders: bool,
}

/// The first member by the median of the indexes. One index alone may have an item that is done.
fn first_of<R: Ord>(
    firsts: impl Iterator<Item = Option<String>>,
    rank: impl Fn(&str) -> R,
) -> Option<String> {
    let mut firsts: Vec<_> = firsts.collect();
    // An index without such an item counts like one whose first item is very late.
    firsts.sort_by_cached_key(|first| (first.is_none(), first.as_deref().map(&rank)));
    let median = firsts.len() / 2;
    firsts.into_iter().nth(median).flatten()
}

fn median(counts: impl Iterator<Item = u64>) -> u64 {
    let mut counts: Vec<_> = counts.collect();
    counts.sort_unstable();
    counts[(counts.len() - 1) / 2]
}

impl Index {
    /// The sizes of the first of these queues, at least one: the medians of a quorum. See [`Operation::Sizes`].
    pub async fn sizes(
        &self,
        queues: &[QueueName],
        is_thorough: bool,
        deadline: Moment,
    ) -> Result<Vec<QueueSize>, RegisterError> {
        let question =
            Operation::Sizes { queues: queues.iter().map(ToString::to_string).collect(), is_thorough };
        let pick = |answer| match answer {
            Answer::Sizes(sizes) if (1..=queues.len()).contains(&sizes.len()) => Some(sizes),
            _ => None,
        };
        let answers = self.items.registers.ask_quorum(&question, pick, deadline).await?;
        let merged = |at: usize| QueueSize {
            bytes: median(answers.iter().map(|of| of[at].bytes)),
            dead: median(answers.iter().map(|of| of[at].dead)),
            oldest_ready: first_of(answers.iter().map(|of| of[at].oldest_ready.clone()), parse_member),
        };
        Ok((0..answers.iter().map(Vec::len).min().unwrap_or(0)).map(merged).collect())
    }

    /// The time since an item was put. Its order shows that, unless tokens are ahead of the time.
    pub async fn age_of(
        &self,
        queue: &QueueName,
        id: &ItemId,
        order: Token,
        deadline: Moment,
    ) -> Result<Duration, RegisterError> {
        let cluster = self.items.cluster();
        if cluster.token_ahead().is_none() {
            return Ok(Token::at_unix_ms(cluster.token_time_ms()).since(order));
        }
        let item = self.items.registers.read(&name_of(queue, id), deadline).await?.value.item;
        let now = self.items.runtime().clock.wall_unix_ms();
        Ok(Duration::from_millis(item.map_or(0, |item| now.saturating_sub(item.put_unix_ms))))
    }

    /// The number of items of a queue: for each state the median of the counts of a quorum.
    /// `kept_for`: see [`CensusRequest::kept_for`].
    pub async fn census(
        &self,
        queue: &QueueName,
        kept_for: Duration,
        deadline: Moment,
    ) -> Result<QueueCensus, RegisterError> {
        let censuses = self
            .ask(CensusRequest { kept_for, ..census_request(queue, IndexSet::Ready, 0, None) }, deadline)
            .await?;
        let median = |pick: fn(&Census) -> u64| median(censuses.iter().map(pick));
        let counts = QueueCounts {
            ready: median(|census| census.ready),
            delayed: median(|census| census.delayed),
            blocked: median(|census| census.blocked),
            leased: median(|census| census.leased),
            dead: median(|census| census.dead),
            done: median(|census| census.done),
        };
        let kept = median(|census| census.kept);
        let oldest_blocked = first_of(censuses.iter().map(|of| of.oldest_blocked.clone()), parse_member);
        Ok(QueueCensus {
            counts,
            kept,
            oldest_blocked,
            has_reminders: censuses.iter().any(|of| of.reminders > 0),
        })
    }

    /// The number of items that are not done, as far as it matters whether it is above `enough`: the lowest one that
    /// q indexes don't exceed. A lower count may be that of a node which has missed items.
    pub async fn alive(
        &self,
        queue: &QueueName,
        enough: u64,
        deadline: Moment,
    ) -> Result<u64, RegisterError> {
        let question = Operation::Census(census_request(queue, IndexSet::Ready, 0, None));
        let pick =
            |answer| census_in(answer).map(|of| of.ready + of.delayed + of.blocked + of.leased + of.dead);
        let wait = |counts: &[u64]| {
            wait_unless(
                counts.iter().all(|count| *count <= enough) || counts.iter().all(|count| *count == counts[0]),
            )
        };
        let mut counts = self.items.registers.ask(&question, pick, wait, deadline).await?;
        counts.sort_unstable();
        mutant!(LowerCountTaken, return Ok(counts[(counts.len() - 1) / 2]));
        Ok(counts[self.items.cluster().size().quorum().min(counts.len()) - 1])
    }

    /// Whether half of the indexes have at most `few` done items, including those that await garbage collection.
    pub async fn has_few_done(
        &self,
        queue: &QueueName,
        few: usize,
        deadline: Moment,
    ) -> Result<bool, RegisterError> {
        let censuses = self.ask(census_request(queue, IndexSet::Done, few + 1, None), deadline).await?;
        let with_few = censuses.iter().filter(|of| of.done + of.members.len() as u64 <= few as u64);
        Ok(2 * with_few.count() >= censuses.len())
    }

    /// Whether no index of a quorum has an item that is not done.
    pub async fn is_empty(&self, queue: &QueueName, deadline: Moment) -> Result<bool, RegisterError> {
        let censuses = self.ask(census_request(queue, IndexSet::Ready, 0, None), deadline).await?;
        Ok(censuses.iter().all(|of| of.ready + of.delayed + of.blocked + of.leased + of.dead == 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn item_in_a_single_index_is_not_the_first() {
        let first = |firsts: &[&str]| {
            first_of(
                firsts.iter().map(|first| (!first.is_empty()).then(|| (*first).to_owned())),
                str::to_owned,
            )
        };
        for (firsts, expected) in [
            (&["", ""][..], None),
            (&["a", ""], None),
            (&["a", "", ""], None),
            (&["a", "b", "b"], Some("b")),
            (&["a", "a", ""], Some("a")),
            (&["a"], Some("a")),
        ] {
            assert_eq!(first(firsts).as_deref(), expected, "{firsts:?}");
        }
    }
}
