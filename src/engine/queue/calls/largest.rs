//! Finds the queues that an operator wants to see first: the largest, and those with dead items.

use std::cmp::Reverse;

use crate::node::operation::QueueSize;
use crate::queue::{QueueError, QueueView, Queues};
use crate::runtime::Moment;
use crate::types::ids::QueueName;
use crate::types::limits;

/// The result of [`Queues::largest`].
#[derive(Clone, Debug, PartialEq)]
pub struct LargestQueues {
    /// In byte order of the names.
    pub queues: Vec<QueueView>,
    /// The number of queues among which they were chosen.
    pub compared: usize,
    /// Whether there was time to compare all.
    pub is_complete: bool,
}

impl Queues {
    /// At most `most` queues. Compares them in the order of their names, for up to half of the time.
    ///
    /// # Errors
    /// [`QueueError::Register`] without a quorum.
    pub async fn largest(&self, most: usize, deadline: Moment) -> Result<LargestQueues, QueueError> {
        let until = deadline - deadline.since(self.items.now()) / 2;
        let (mut chosen, mut compared, mut after) = (Vec::new(), 0, String::new());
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
        Ok(LargestQueues { queues: self.view_queues(&names, deadline).await?, compared, is_complete })
    }
}

/// Half of the places go to the largest queues, so that many queues with dead items can't hide a backlog.
fn choose(queues: &mut Vec<(QueueName, QueueSize)>, most: usize) {
    queues.sort_by_key(|(_, size)| Reverse(size.bytes));
    if let Some(others) = queues.get_mut(most / 2..) {
        others.sort_by_key(|(_, size)| Reverse(size.dead));
    }
    queues.truncate(most);
    queues.sort_by(|(one, _), (other, _)| one.as_str().cmp(other.as_str()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_queues_and_those_with_dead_items_share_the_places() {
        let all = [("a", 0, 0), ("b", 0, 0), ("c", 5, 1), ("d", 6, 2), ("e", 80, 0), ("f", 90, 0)];
        for (most, expected) in [(1, "d"), (2, "df"), (3, "cdf"), (4, "cdef"), (5, "acdef"), (99, "abcdef")] {
            let sized = |(name, bytes, dead)| {
                (QueueName::parse(name).unwrap(), QueueSize { bytes, dead, oldest_ready: None })
            };
            let mut queues = all.map(sized).to_vec();
            choose(&mut queues, most);
            assert_eq!(queues.iter().map(|(name, _)| name.as_str()).collect::<String>(), expected);
        }
    }
}
