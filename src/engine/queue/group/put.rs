//! Puts items of which some have a group.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future;

use super::GroupNews;
use crate::consensus::register::RegisterError;
use crate::queue::core::QueueCore;
use crate::queue::error::QueueError;
use crate::queue::settings::value::QueueOptions;
use crate::queue::{NewItem, Put};
use crate::runtime::Moment;
use crate::types::ids::{GroupName, QueueName};

impl QueueCore {
    /// Puts different groups at the same time. Returns one result for each item, in order.
    pub async fn put_by_group(
        self: &Arc<Self>,
        queue: &QueueName,
        items: Vec<NewItem>,
        options: &QueueOptions,
        deadline: Moment,
    ) -> Vec<Result<Put, QueueError>> {
        let mut groups: BTreeMap<_, (Vec<usize>, Vec<NewItem>)> = BTreeMap::new();
        for (at, item) in items.into_iter().enumerate() {
            groups.entry(item.content.group.clone()).or_default().extend([(at, item)]);
        }
        let puts = groups.into_iter().map(|(group, (positions, items))| async move {
            positions.into_iter().zip(match group {
                Some(group) => self.put_in_order(queue, &group, items, deadline).await,
                None => self.put_together(queue, items, options, deadline).await,
            })
        });
        future::join_all(puts).await.into_iter().flatten().collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Puts one item after the other. After an error the rest gets the same error, so that a retry keeps the
    /// order.
    async fn put_in_order(
        self: &Arc<Self>,
        queue: &QueueName,
        name: &GroupName,
        items: Vec<NewItem>,
        deadline: Moment,
    ) -> Vec<Result<Put, QueueError>> {
        let (group, count) = (self.group(queue, name, deadline), items.len());
        let mut orders = match future::try_join_all((0..count).map(|_| group.draw())).await {
            Ok(orders) => orders,
            Err(error) => return vec![Err(error.into()); count],
        };
        orders.sort_unstable();
        let mut results = Vec::with_capacity(count);
        for (item, order) in items.into_iter().zip(orders) {
            let result = self.put_blocked(queue, item, order, deadline).await;
            if result.is_err() {
                results.resize(count, result);
                break;
            }
            results.push(result);
        }
        if group.advance(&GroupNews::None).await.is_err() {
            // No item may have the turn until the comparison comes by. A retry gives it at once.
            for result in results.iter_mut().filter(|result| result.is_ok()) {
                *result = Err(RegisterError::OutcomeUnknown.into());
            }
        }
        results
    }
}
