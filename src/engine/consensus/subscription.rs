//! [`Subscription`]: keeps a daemon subscribed to a topic on all nodes.

use std::sync::Arc;

use super::cluster::Cluster;
use crate::node::topic::{Channel, Topic};

/// Dropping it ends the subscription.
pub struct Subscription {
    cluster: Arc<Cluster>,
    channels: Vec<Channel>,
}

impl Subscription {
    /// Returns before the nodes have confirmed it. When they have, the daemon treats that like a change.
    pub fn new(cluster: &Arc<Cluster>, topic: Topic<'_>) -> Self {
        let channels = topic.channels();
        cluster.connections.subscribe(&channels, true);
        Self { cluster: cluster.clone(), channels }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.cluster.connections.subscribe(&self.channels, false);
    }
}
