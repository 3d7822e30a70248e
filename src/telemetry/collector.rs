//! Sends spans to the OpenTelemetry collector, and counts those that do not get there.
//!
//! The SDK exports from a thread of its own, so calls never wait. It does not tell how many spans it
//! drops, and can't change the CA. So `Admission` stands before its queue and `Exporter` behind it.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig};
use opentelemetry_otlp::{ExporterBuildError, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor,
};
use parking_lot::Mutex;

use super::counters::Counter;
use crate::client::text;

/// Time limit for one export. After it, its spans are dropped.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often finished spans are exported.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of spans that wait for export (a few MiB). Further ones are dropped.
const SPANS_WAITING_MAX: usize = 4_096;

/// Like the subscriber that feeds it, there is one for the whole process.
static COLLECTOR: OnceLock<Collector> = OnceLock::new();

#[derive(Debug)]
struct Collector {
    endpoint: String,
    resource: Resource,
    client: Mutex<Arc<opentelemetry_otlp::SpanExporter>>,
    waiting: AtomicUsize,
    dropped: Counter,
}

/// Starts the export. `authorities` are the collector's CA certificates (PEM), if not the system's.
pub(super) fn start(
    endpoint: &str,
    authorities: Option<&[u8]>,
    resource: &Resource,
) -> Result<impl SpanProcessor + use<>, ExporterBuildError> {
    let client = Mutex::new(client(endpoint, authorities, resource)?);
    let collector = COLLECTOR.get_or_init(|| Collector {
        endpoint: endpoint.to_owned(),
        resource: resource.clone(),
        client,
        waiting: AtomicUsize::new(0),
        dropped: Counter::default(),
    });
    let exporter = Exporter { collector, is_failing: AtomicBool::new(false), reported: AtomicU64::new(0) };
    let config = BatchConfigBuilder::default()
        .with_max_queue_size(SPANS_WAITING_MAX)
        .with_scheduled_delay(EXPORT_INTERVAL)
        .build();
    Ok(Admission {
        collector,
        queue: BatchSpanProcessor::builder(exporter).with_batch_config(config).build(),
    })
}

/// Uses these CA certificates (PEM) from the next export on. Call it within a tokio runtime.
///
/// # Errors
/// The certificates can't be used; the earlier ones stay in use.
pub fn trust(authorities: &[u8]) -> Result<(), ExporterBuildError> {
    if let Some(collector) = COLLECTOR.get() {
        *collector.client.lock() = client(&collector.endpoint, Some(authorities), &collector.resource)?;
    }
    Ok(())
}

/// Number of spans that this process has dropped.
pub fn dropped_spans() -> u64 {
    COLLECTOR.get().map_or(0, |collector| collector.dropped.get())
}

fn client(
    endpoint: &str,
    authorities: Option<&[u8]>,
    resource: &Resource,
) -> Result<Arc<opentelemetry_otlp::SpanExporter>, ExporterBuildError> {
    let builder = opentelemetry_otlp::SpanExporter::builder();
    let mut builder = builder.with_tonic().with_endpoint(endpoint).with_timeout(EXPORT_TIMEOUT);
    if endpoint.starts_with("https://") {
        builder = builder.with_tls_config(match authorities {
            Some(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(text::normalize(pem))),
            None => ClientTlsConfig::new().with_enabled_roots(),
        });
    }
    let mut client = builder.build()?;
    client.set_resource(resource);
    Ok(Arc::new(client))
}

/// Drops the spans for which the queue has no room.
#[derive(Debug)]
struct Admission {
    collector: &'static Collector,
    queue: BatchSpanProcessor,
}

impl SpanProcessor for Admission {
    fn on_start(&self, span: &mut Span, context: &Context) {
        self.queue.on_start(span, context);
    }

    fn on_end(&self, span: SpanData) {
        if self.collector.waiting.fetch_add(1, Ordering::Relaxed) < SPANS_WAITING_MAX {
            self.queue.on_end(span);
        } else {
            self.collector.waiting.fetch_sub(1, Ordering::Relaxed);
            self.collector.dropped.inc();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.queue.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.queue.shutdown_with_timeout(timeout)
    }
}

/// Exports with the current client. Logs when exports begin to fail, and how many spans were dropped
/// once they keep up again.
#[derive(Debug)]
struct Exporter {
    collector: &'static Collector,
    is_failing: AtomicBool,
    /// Dropped spans that the log has mentioned.
    reported: AtomicU64,
}

impl SpanExporter for Exporter {
    async fn export(&self, spans: Vec<SpanData>) -> OTelSdkResult {
        let collector = self.collector;
        let count = spans.len();
        collector.waiting.fetch_sub(count, Ordering::Relaxed);
        let client = collector.client.lock().clone();
        let exported = client.export(spans).await;
        let was_failing = self.is_failing.swap(exported.is_err(), Ordering::Relaxed);
        if let Err(error) = &exported {
            collector.dropped.add(count as u64);
            if !was_failing {
                tracing::warn!(%error, "can't export traces (tracing.otlp_endpoint)");
            }
        } else if collector.waiting.load(Ordering::Relaxed) <= SPANS_WAITING_MAX / 2 {
            let total = collector.dropped.get();
            let dropped = total - self.reported.swap(total, Ordering::Relaxed);
            if dropped > 0 {
                tracing::warn!(dropped, "dropped spans: the collector failed, or was too slow");
            }
        }
        exported
    }
}
