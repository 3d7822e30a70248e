//! What the indexes of the nodes say about a queue: how many items it has, and which come next.
//! They may be out of date, so items are read by a quorum before anything relies on them.

mod census;
pub mod listing;

use std::time::Duration;

use super::item::Items;
use crate::consensus::register::RegisterError;
use crate::node::operation::{Answer, Census, CensusRequest, MemberPosition, Operation};
use crate::runtime::Moment;
use crate::types::ids::QueueName;
use crate::types::index_set::IndexSet;

pub use census::QueueCensus;

/// Cheap to clone.
#[derive(Clone)]
pub struct Index {
    pub items: Items,
}

/// Asks for the counts, and for members of a set.
pub fn census_request(
    queue: &QueueName,
    set: IndexSet,
    limit: usize,
    after: Option<MemberPosition>,
) -> CensusRequest {
    CensusRequest { queue: queue.to_string(), set, limit, after, from_back: false, kept_for: Duration::ZERO }
}

impl Index {
    /// Asks the nodes, until a quorum has answered.
    pub async fn ask(&self, request: CensusRequest, deadline: Moment) -> Result<Vec<Census>, RegisterError> {
        self.items.registers.ask_quorum(&Operation::Census(request), census_in, deadline).await
    }

    /// The same, without waiting for slower nodes.
    pub async fn ask_fastest(
        &self,
        request: CensusRequest,
        deadline: Moment,
    ) -> Result<Vec<Census>, RegisterError> {
        self.items.registers.ask(&Operation::Census(request), census_in, |_| Duration::ZERO, deadline).await
    }
}

fn census_in(answer: Answer) -> Option<Census> {
    if let Answer::Census(census) = answer { Some(census) } else { None }
}
