//! Finds the queues that an operator wants to see first: the largest, and those with dead items.

use std::cmp::Reverse;

use super::admin::AT_ONCE;
use crate::node::operation::QueueSize;
use crate::queue::{QueueError, QueueView, Queues};
use crate::runtime::Moment;
use crate::types::ids::QueueName;
use crate::types::limits;

/// How many queues are read at first. Even distant nodes answer for that many in time.
const READ_FIRST: usize = 8;

/// The result of [`Queues::largest`].
#[derive(Clone, Debug, PartialEq)]
pub struct LargestQueues {
    /// In byte order of the names.
    pub queues: Vec<QueueView>,
    /// The number of queues among which they were chosen.
    pub compared: usize,
    /// Whether there was time to compare all.
    pub is_complete: bool,
    /// Whether any queue was left out.
    pub has_more: bool,
}

impl Queues {
    /// At most `most` queues. Compares them in the order of their names, for up to half of the time. Then reads the
    /// chosen ones, the most important first, for as long as there is time.
    ///
    /// # Errors
    /// [`QueueError::Register`] without a quorum.
    pub async fn largest(&self, most: usize, deadline: Moment) -> Result<LargestQueues, QueueError> {
        let until = deadline - deadline.since(self.items.now()) / 2;
        let mut chosen = Vec::new();
        let mut compared = 0;
        let mut after = String::new();
        let is_complete = loop {
            let page = self.options.names("", &after, limits::PAGE_SIZE_MAX, deadline).await?;
            let mut names: Vec<_> =
                page.names.iter().filter_map(|name| QueueName::parse(name).ok()).collect();
            compared += names.len();
            if compared <= most && page.next.is_none() {
                chosen.extend(names.drain(..).map(|name| (name, QueueSize::default())));
            }
            while !names.is_empty() {
                let sizes = self.index.sizes(&names, false, deadline).await?;
                chosen.extend(names.drain(..sizes.len()).zip(sizes));
            }
            choose(&mut chosen, most);
            match page.next {
                Some(next) if self.items.now() < until => after = next,
                Some(_) => break false,
                None => break true,
            }
        };
        let names: Vec<_> = chosen.into_iter().map(|(name, _)| name).collect();
        let (mut queues, read) = self.view_in_time(&names, deadline).await?;
        queues.sort_by(|one, other| one.queue.as_str().cmp(other.queue.as_str()));
        if compared <= most && read < compared {
            return Ok(LargestQueues { queues, compared: read, is_complete: false, has_more: true });
        }
        Ok(LargestQueues { queues, compared, is_complete, has_more: compared > read || !is_complete })
    }

    /// Also returns how many of these queues it has read. Fails only if that is none.
    async fn view_in_time(
        &self,
        names: &[QueueName],
        deadline: Moment,
    ) -> Result<(Vec<QueueView>, usize), QueueError> {
        let mut views = Vec::new();
        let mut read = 0;
        while read < names.len() {
            let end = names.len().min(read + read.clamp(READ_FIRST, AT_ONCE));
            match self.view_queues(&names[read..end], deadline).await {
                Ok(some) => views.extend(some),
                Err(error) if read == 0 => return Err(error),
                Err(_) => break,
            }
            read = end;
        }
        Ok((views, read))
    }
}

/// Keeps the most important queues, in that order. The largest ones take turns with those that have most dead items, so
/// that many queues with dead items can't hide a backlog.
fn choose(queues: &mut Vec<(QueueName, QueueSize)>, most: usize) {
    queues.sort_by_key(|(_, size)| Reverse(size.bytes));
    for place in (0..most.min(queues.len())).step_by(2) {
        let most_dead = (place..queues.len()).min_by_key(|at| Reverse(queues[*at].1.dead)).unwrap_or(place);
        queues[place..=most_dead].rotate_right(1);
    }
    queues.truncate(most);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_queues_and_those_with_dead_items_share_the_places() {
        let all = [("a", 0, 0), ("b", 0, 0), ("c", 5, 1), ("d", 6, 2), ("e", 80, 0), ("f", 90, 0)];
        for (most, expected) in [(1, "d"), (2, "df"), (3, "dfc"), (4, "dfce"), (5, "dfcea"), (99, "dfceab")] {
            let sized = |(name, bytes, dead)| {
                (QueueName::parse(name).unwrap(), QueueSize { bytes, dead, oldest_ready: None })
            };
            let mut queues = all.map(sized).to_vec();
            choose(&mut queues, most);
            assert_eq!(queues.iter().map(|(name, _)| name.as_str()).collect::<String>(), expected);
        }
    }
}
