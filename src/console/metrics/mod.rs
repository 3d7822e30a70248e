//! The metrics of one daemon, with the names that `docs/reference/metrics.md` lists: the counters
//! in [`crate::telemetry`], and the state of the cluster at the moment of the scrape.
//!
//! Labels have few values: kinds, outcomes, API methods, node indexes, and the names of a limited
//! number of queues and identities. They never contain the name of a lock or key, an owner or a lease id.
//!
//! `cluster.rs` writes the state of the cluster, `work.rs` the counters, `queues.rs` the sizes of
//! queues, `process.rs` the use of this machine, and `page.rs` encodes them.

mod cluster;
mod page;
mod process;
mod queues;
mod work;

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text, text};
use prometheus_client::registry::Registry;

use crate::consensus::{Cluster, Observer};
use crate::console::samples::QueueSamples;
use crate::kv::Keys;
use crate::lock::Locks;
use crate::queue::Queues;
use crate::telemetry::calls::CallMeter;
use page::Page;

/// Where the numbers come from.
pub struct MetricSources {
    /// Counters of registers, locks and queues, and of each node.
    pub cluster: Arc<Cluster>,
    /// Waiters and live leases of locks.
    pub locks: Locks,
    /// Live leases of items, and bytes being written to queues.
    pub queues: Queues,
    /// Bytes being written to keys.
    pub keys: Keys,
    /// State of the cluster.
    pub observer: Arc<Observer>,
    /// Counters of gRPC calls and connections.
    pub calls: Arc<CallMeter>,
    /// Sizes of queues, as the scrape has just read them.
    pub samples: Arc<QueueSamples>,
    /// Configured limits, published next to the current values.
    pub limits: PublishedLimits,
}

/// Configured limits of this daemon.
#[derive(Clone, Copy, Debug)]
pub struct PublishedLimits {
    /// Calls in progress.
    pub calls: usize,
    /// Client connections.
    pub connections: usize,
    /// Calls waiting for locks.
    pub lock_waiters: usize,
}

/// All metrics of one daemon.
pub struct Metrics {
    /// Without the names of queues.
    nameless: Registry,
    all: Registry,
}

/// The text format of a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// The text format of Prometheus, 0.0.4.
    Text,
}

impl Format {
    /// The HTTP content type.
    pub fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

impl Metrics {
    /// Creates the metrics of a daemon.
    pub fn new(sources: MetricSources) -> Self {
        let sources = Arc::new(sources);
        let registry = |with_queues| {
            let mut registry = Registry::default();
            registry.register_collector(Box::new(MetricsCollector { sources: sources.clone(), with_queues }));
            registry
        };
        Self { nameless: registry(false), all: registry(true) }
    }

    /// Returns all metrics with their current values. The metrics of single queues contain names.
    pub fn render(&self, format: Format, with_queues: bool) -> String {
        let registry = if with_queues { &self.all } else { &self.nameless };
        let mut rendered = String::new();
        let written = match format {
            Format::OpenMetrics => text::encode(&mut rendered, registry),
            Format::Text => prometheus_text::encode(&mut rendered, registry),
        };
        written.expect("a String takes everything that is written to it");
        rendered
    }
}

struct MetricsCollector {
    sources: Arc<MetricSources>,
    with_queues: bool,
}

impl fmt::Debug for MetricsCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetricsCollector")
    }
}

impl Collector for MetricsCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page::new(encoder);
        let sources = &self.sources;
        cluster::write(&mut page, sources)?;
        work::write(&mut page, sources)?;
        queues::write_withheld(&mut page, !self.with_queues && sources.samples.metrics.most > 0)?;
        if self.with_queues {
            queues::write(&mut page, &sources.samples.metrics.latest.lock())?;
        }
        Ok(())
    }
}
