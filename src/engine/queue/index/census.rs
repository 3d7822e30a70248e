//! What the indexes of the nodes say about a queue: how many items it has, and which come next.
//! They may be out of date, so items are read by a quorum before anything relies on them.

use std::time::Duration;

use crate::consensus::register::RegisterError;
use crate::node::operation::{Answer, Census, CensusRequest, MemberPosition, Operation};
use crate::queue::core::QueueCore;
use crate::queue::error::QueueError;
use crate::queue::item::value::{name_of, parse_member};
use crate::queue::settings::value::QueueOptions;
use crate::queue::{QueueCounts, QueueView};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::limits;
use crate::types::token::Token;

/// Over how long the rate of done items is measured.
const RATE_WINDOW: Duration = Duration::from_secs(60);
/// Pause between two pages of done items. Garbage collection takes about as many in this time.
const SEARCH_PAUSE: Duration = Duration::from_millis(50);

/// The content of a queue according to the indexes of a quorum.
pub(crate) struct QueueCensus {
    pub counts: QueueCounts,
    /// Done items that are remembered for longer than was asked.
    kept: u64,
    /// The name of the first ready item in the index.
    first: Option<String>,
}

/// The first ready item by the median of the indexes. One index alone may have an item that is done.
fn first_of(censuses: Vec<Census>) -> Option<String> {
    let mut firsts: Vec<_> = censuses.into_iter().map(|census| census.first).collect();
    // An index without a ready item counts like one whose first item is very late.
    firsts.sort_unstable_by(|a, b| (a.is_none(), a).cmp(&(b.is_none(), b)));
    let median = firsts.len() / 2;
    firsts.into_iter().nth(median).flatten()
}

pub(crate) fn census_in(answer: Answer) -> Option<Census> {
    match answer {
        Answer::Census(census) => Some(census),
        _ => None,
    }
}

impl QueueCore {
    pub async fn check_exists(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<QueueOptions, QueueError> {
        let options = self.options.current(queue, deadline).await?;
        options.ok_or_else(|| QueueError::NoSuchQueue { queue: queue.clone() })
    }

    pub async fn view_queue(
        &self,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<Option<QueueView>, QueueError> {
        let Some(options) = self.options.current(queue, deadline).await? else { return Ok(None) };
        // An item that was done within the window is remembered for nearly the whole retention time.
        let window = options.done_retention.min(RATE_WINDOW);
        let census = self.census(queue, options.done_retention - window, deadline).await?;
        let first = census.first.and_then(|member| parse_member(&member));
        let oldest_ready_age = match first {
            Some((order, id)) => Some(self.age_of(queue, &id, order, deadline).await?),
            None => None,
        };
        Ok(Some(QueueView {
            queue: queue.clone(),
            options,
            counts: census.counts,
            oldest_ready_age,
            done_rate: (!window.is_zero()).then(|| census.kept as f64 / window.as_secs_f64()),
        }))
    }

    /// The time since an item was put. Its order shows that, unless tokens are ahead of the time.
    async fn age_of(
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
        let item = self.items.read(&name_of(queue, id), deadline).await?.value.item;
        let now = self.runtime().clock.wall_unix_ms();
        Ok(Duration::from_millis(item.map_or(0, |item| now.saturating_sub(item.put_unix_ms))))
    }

    /// The time by which the order of an item shows whether it is new. While tokens are ahead of the time,
    /// no item seems new.
    pub fn order_time_ms(&self) -> u64 {
        let cluster = self.items.cluster();
        cluster.token_ahead().map_or_else(|| cluster.token_time_ms(), |token| token.unix_ms() + 60_000)
    }

    /// The number of items of a queue: for each state the median of the counts of a quorum.
    /// `kept_for`: see [`CensusRequest::kept_for`].
    pub async fn census(
        &self,
        queue: &QueueName,
        kept_for: Duration,
        deadline: Moment,
    ) -> Result<QueueCensus, RegisterError> {
        let request =
            CensusRequest { queue: queue.as_str().to_owned(), set: 'r', limit: 0, after: None, kept_for };
        let censuses = self.ask_census(request, deadline).await?;
        let median = |pick: fn(&Census) -> u64| {
            let mut counts: Vec<u64> = censuses.iter().map(pick).collect();
            counts.sort_unstable();
            counts[(counts.len() - 1) / 2]
        };
        let counts = QueueCounts {
            ready: median(|census| census.ready),
            delayed: median(|census| census.delayed),
            blocked: median(|census| census.blocked),
            leased: median(|census| census.leased),
            dead: median(|census| census.dead),
            done: median(|census| census.done),
        };
        let kept = median(|census| census.kept);
        Ok(QueueCensus { counts, kept, first: first_of(censuses) })
    }

    /// Whether no index of a quorum has an item that is not done.
    pub async fn is_empty(&self, queue: &QueueName, deadline: Moment) -> Result<bool, RegisterError> {
        let request = CensusRequest {
            queue: queue.to_string(),
            set: 'r',
            limit: 0,
            after: None,
            kept_for: Duration::ZERO,
        };
        let censuses = self.ask_census(request, deadline).await?;
        Ok(censuses.iter().all(|of| of.ready + of.delayed + of.blocked + of.leased + of.dead == 0))
    }

    /// Calls `found` with the names of done items that need not be remembered any more.
    pub async fn find_forgotten(&self, found: &(dyn Fn(&str) + Send + Sync)) -> Result<(), RegisterError> {
        let mut after = String::new();
        loop {
            let deadline = self.now() + self.settings.patience;
            let page = self.options.names("", &after, limits::PAGE_SIZE_MAX, deadline).await?;
            for queue in page.names.iter().filter_map(|name| QueueName::parse(name).ok()) {
                self.find_forgotten_in(&queue, found).await?;
            }
            match page.names.last() {
                Some(last) if page.more => after.clone_from(last),
                _ => return Ok(()),
            }
        }
    }

    async fn find_forgotten_in(
        &self,
        queue: &QueueName,
        found: &(dyn Fn(&str) + Send + Sync),
    ) -> Result<(), RegisterError> {
        let clock = &self.runtime().clock;
        let mut after = None;
        loop {
            let request = CensusRequest {
                queue: queue.as_str().to_owned(),
                set: 'x',
                limit: limits::PAGE_SIZE_MAX,
                after,
                kept_for: Duration::ZERO,
            };
            let censuses = self.ask_census(request, self.now() + self.settings.patience).await?;
            // One index is enough, because all nodes are asked before anything is removed.
            let members = censuses.into_iter().map(|census| census.members).max_by_key(Vec::len);
            let members = members.unwrap_or_default();
            for (_, id) in members.iter().filter_map(|member| parse_member(member)) {
                found(&name_of(queue, &id));
            }
            let Some(last) = members.into_iter().nth(limits::PAGE_SIZE_MAX - 1) else { return Ok(()) };
            after = Some(MemberPosition { member: last, due_unix_ms: clock.wall_unix_ms() });
            clock.sleep_until(clock.now() + SEARCH_PAUSE).await;
        }
    }

    /// Asks the nodes, until a quorum has answered.
    pub async fn ask_census(
        &self,
        request: CensusRequest,
        deadline: Moment,
    ) -> Result<Vec<Census>, RegisterError> {
        self.items.ask_quorum(&Operation::Census(request), census_in, deadline).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn item_in_a_single_index_is_not_the_first() {
        let first = |firsts: &[&str]| {
            let census = |first: &&str| Census {
                first: (!first.is_empty()).then(|| (*first).to_owned()),
                ..Census::default()
            };
            first_of(firsts.iter().map(census).collect())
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
