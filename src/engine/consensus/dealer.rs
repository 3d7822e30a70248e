//! Chooses the dealer: the node that suggests the items of queues to all daemons
//! (`docs/internals/design/queues.md#the-dealer`). Daemons that disagree about it only get in each other's way.

use std::cell::LazyCell;
use std::time::Duration;

use super::cluster::Cluster;
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;

/// A time that grows with the round trip to a quorum, which every lease needs anyway.
#[derive(Clone, Copy)]
struct Allowance {
    base: Duration,
    round_trips: u32,
}

/// A node that is silent for longer hangs, or is cut off.
const SILENCE: Allowance = Allowance { base: Duration::from_millis(100), round_trips: 8 };
/// A node that usually needs longer is far away, or has a slow disk.
const USUAL_ANSWER: Allowance = Allowance { base: Duration::from_millis(20), round_trips: 4 };

impl Allowance {
    fn at(self, round_trip: Duration) -> Duration {
        self.base + round_trip * self.round_trips
    }
}

impl Cluster {
    /// The first reachable node that answers in time. If none does, the fault may be this daemon's, so it is the first
    /// reachable one.
    pub fn dealer(&self) -> Option<NodeIndex> {
        let view = self.views.current()?;
        let round_trip = LazyCell::new(|| self.round_trip());
        let is_within = |time, limit: Allowance| time <= limit.base || time <= limit.at(*round_trip);
        let is_prompt = |node: &NodeIndex| {
            mutant!(SlowNodeDeals, return true);
            self.batcher(*node).is_some_and(|link| {
                is_within(link.silence(), SILENCE) && is_within(link.usual_round_trip(), USUAL_ANSWER)
            })
        };
        let reachable = || view.members().filter(|node| self.is_reachable(&view, *node));
        reachable().find(is_prompt).or_else(|| reachable().next())
    }

    /// How long a claim waits for the dealer alone.
    pub(super) fn patience_with_dealer(&self) -> Duration {
        SILENCE.at(self.round_trip())
    }

    /// How long a claim waits for the dealer after a quorum has answered.
    pub(super) fn dealer_lag_max(&self) -> Duration {
        USUAL_ANSWER.at(self.round_trip())
    }
}
