//! Sets up logs and traces.
//!
//! Log events go to stderr, because stdout belongs to the output of commands. Traces go to an
//! OpenTelemetry collector, if one is configured. A call has one span, each round of changes has
//! one, and so has each node that the round asks. A round may serve many calls: it is a child of
//! the first and linked to the others. Names in a request (locks, queues, keys) appear only in the
//! span of the call.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::marker::PhantomData;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{TraceContextExt, TracerProvider};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use tracing::Metadata;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::{LevelFilter, ParseError, filter_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, reload};

use super::collector;
use super::stderr::{self, BufferedStderr};
use crate::config::{LogConfig, LogFormat, TracingConfig};
use crate::runtime::AUDIT;
use crate::types::ids::is_bidi_control;

/// Fields of a call's span that are set after it has begun.
pub mod field {
    /// The name of a lock.
    pub const LOCK: &str = "lock";
    /// The name of a queue.
    pub const QUEUE: &str = "queue";
    /// A key.
    pub const KEY: &str = "key";
    /// Prefix of a list or watch request.
    pub const PREFIX: &str = "prefix";
    /// Number of names in a request.
    pub const NAMES: &str = "names";
    /// Identity of the client by the access rules.
    pub const IDENTITY: &str = "identity";
}

/// How long a stopping daemon waits for the export of its last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an ending process waits for the reader of its log.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// Target of spans that are only for traces, so that log filters don't match them.
const TRACED_TARGET: &str = "otlp";

/// Whether a collector is configured. Set once at startup.
static TRACED: AtomicBool = AtomicBool::new(false);

/// Set once at startup.
static REPLACE_FILTER: OnceLock<Box<dyn Fn(EnvFilter) + Send + Sync>> = OnceLock::new();

/// The filter, if it is not the first one.
static CHANGED_FILTER: parking_lot::Mutex<Option<String>> = parking_lot::Mutex::new(None);

/// Why logs or traces could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The log filter is invalid. Can't happen with validated settings.
    #[error("log.filter is invalid")]
    Filter(#[source] ParseError),
    /// The collector's address is invalid. Can't happen with validated settings.
    #[error("tracing.otlp_endpoint can't be used")]
    Endpoint(#[source] opentelemetry_otlp::ExporterBuildError),
    /// The file with the collector's CA certificates has become unreadable.
    #[error("tracing.ca_file can't be read")]
    Authorities(#[source] std::io::Error),
    /// The system refused another thread.
    #[error("can't start the thread that writes the log")]
    Thread(#[source] std::io::Error),
    /// `init` was called twice in this process.
    #[error("logging is already set up")]
    Twice(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Keeps logs and traces running. Dropping it writes the last log lines, also during a panic.
#[must_use = "`end` sends the last spans"]
#[derive(Debug)]
pub struct Telemetry {
    traces: Option<SdkTracerProvider>,
}

impl Telemetry {
    /// Exports the last finished spans and writes the last log lines. Blocks for up to a few seconds, so
    /// call it only when nothing is served any longer.
    pub fn end(self) {
        let ended = self.traces.as_ref().map(|traces| traces.shutdown_with_timeout(FLUSH_TIMEOUT));
        if let Some(Err(error)) = ended {
            tracing::warn!(error = &error as &dyn std::error::Error, "could not export the last traces");
        }
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        stderr::flush(LOG_FLUSH_TIMEOUT);
    }
}

/// Sets up logs and traces for the whole process. Log lines have colours only on a terminal, and
/// not if `NO_COLOR` is set. If traces are enabled, call it within a tokio runtime. `instance` names
/// this daemon in traces.
///
/// # Errors
/// [`TelemetryError`], also when called twice.
pub fn init(log: &LogConfig, traces: &TracingConfig, instance: &str) -> Result<Telemetry, TelemetryError> {
    let (filter, handle) = reload::Layer::new(filter_of(&log.filter).map_err(TelemetryError::Filter)?);
    let provider =
        traces.otlp_endpoint.as_deref().map(|endpoint| provider(endpoint, traces, instance)).transpose()?;
    let exported = provider.as_ref().map(|provider| {
        let is_exported = |metadata: &Metadata<'_>| {
            metadata.is_span() && (metadata.target() == TRACED_TARGET || metadata.name() == "call")
        };
        tracing_opentelemetry::layer()
            .with_tracer(provider.tracer("majorityd"))
            .with_location(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_level(false)
            .with_target(false)
            .with_filter(filter_fn(is_exported).with_max_level_hint(LevelFilter::DEBUG))
    });
    let registry = tracing_subscriber::registry().with(exported);
    let written = tracing_subscriber::fmt::layer().with_writer(|| EscapedLog(BufferedStderr));
    match log.format {
        LogFormat::Text => registry.with(written.with_ansi(colours_wanted()).with_filter(filter)).try_init(),
        LogFormat::Json => {
            registry.with(written.json().flatten_event(true).with_ansi(false).with_filter(filter)).try_init()
        }
    }
    .map_err(|error| TelemetryError::Twice(error.into()))?;
    // A reload fails only if the subscriber is gone.
    REPLACE_FILTER.get_or_init(|| Box::new(move |filter| _ = handle.reload(filter)));
    let report = |dropped| {
        tracing::warn!(dropped, "dropped log lines: stderr was not read, or could not be written");
    };
    stderr::start(report).map_err(TelemetryError::Thread)?;
    TRACED.store(provider.is_some(), Ordering::Relaxed);
    Ok(Telemetry { traces: provider })
}

/// Replaces the filter of the log.
///
/// # Errors
/// The filter is invalid.
pub fn set_filter(filter: &str) -> Result<(), ParseError> {
    let text = filter;
    let filter = filter_of(filter)?;
    let is_audited = audit_level(&with_audit(with_level(text))).1 >= LevelFilter::INFO;
    let end = if is_audited { "" } else { "; this turns the audit log off" };
    tracing::info!(target: AUDIT, what = text, outcome = "OK", "log.filter{end}");
    *CHANGED_FILTER.lock() = Some(text.to_owned());
    REPLACE_FILTER.get().into_iter().zip([filter]).for_each(|(replace, filter)| replace(filter));
    Ok(())
}

/// The present value of a setting that had the value `first` at the start.
pub fn in_force(setting: &str, first: &str) -> String {
    CHANGED_FILTER.lock().clone().filter(|_| setting == "log.filter").unwrap_or_else(|| first.to_owned())
}

fn filter_of(filter: &str) -> Result<EnvFilter, ParseError> {
    // h2 warns about each answer to a ping that `grpc::transport` has sent itself.
    let pings = "h2::proto::ping_pong=error".parse().expect("it is a directive");
    Ok(EnvFilter::builder().parse(current_targets(&with_audit(with_level(filter))))?.add_directive(pings))
}

/// The same filter with a level for all modules, which is at least `error` unless the user has named one. The parser
/// takes any other word for the name of a module, and would then log nothing.
fn with_level(filter: &str) -> String {
    let directives = filter.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let directives =
        Vec::from_iter(directives.map(|directive| match directive.to_ascii_lowercase().as_str() {
            "warning" => "warn",
            "notice" | "information" => "info",
            _ => directive,
        }));
    if directives.is_empty() {
        LogConfig::default().filter
    } else if directives.iter().any(|directive| directive.parse::<LevelFilter>().is_ok()) {
        directives.join(",")
    } else {
        format!("error,{}", directives.join(","))
    }
}

/// Keeps the audit log under a level of `warn` or `error`, unless the filter names it.
fn with_audit(filter: String) -> String {
    match audit_level(&filter) {
        (target, LevelFilter::WARN | LevelFilter::ERROR) if target != AUDIT => {
            format!("{filter},{AUDIT}=info")
        }
        _ => filter,
    }
}

/// The directive that applies to the audit log: the last one with the longest target.
fn audit_level(filter: &str) -> (&str, LevelFilter) {
    let directives = filter.split(',').filter_map(|directive| match directive.split_once('=') {
        Some((target, level)) => Some((target, level.parse().ok()?)),
        None => Some(directive.parse().map_or((directive, LevelFilter::TRACE), |level| ("", level))),
    });
    let matching = directives.filter(|(target, _)| AUDIT.starts_with(target));
    matching.max_by_key(|(target, _)| target.len()).unwrap_or(("", LevelFilter::OFF))
}

fn provider(
    endpoint: &str,
    traces: &TracingConfig,
    instance: &str,
) -> Result<SdkTracerProvider, TelemetryError> {
    let authorities = traces.ca_file.as_ref().map(std::fs::read).transpose();
    let authorities = authorities.map_err(TelemetryError::Authorities)?;
    let resource = resource(traces, instance);
    let processor =
        collector::start(endpoint, authorities.as_deref(), &resource).map_err(TelemetryError::Endpoint)?;
    let without_parent = Sampler::TraceIdRatioBased(traces.sample_ratio.0);
    Ok(SdkTracerProvider::builder()
        .with_span_processor(processor)
        .with_sampler(Sampler::ParentBased(Box::new(without_parent)))
        .with_resource(resource)
        .build())
}

/// Describes this daemon in traces, with the attributes that the variables of OpenTelemetry set. Only
/// a `tracing.service_name` other than the default has precedence over them.
fn resource(traces: &TracingConfig, instance: &str) -> Resource {
    let setting = &traces.service_name;
    let name = if *setting == TracingConfig::default().service_name {
        std::env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty())
    } else {
        Some(setting.clone())
    };
    Resource::builder_empty()
        .with_service_name(setting.clone())
        .with_attributes([
            KeyValue::new("service.instance.id", instance.to_owned()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ])
        .with_detectors(&[Box::new(TelemetryResourceDetector), Box::new(EnvResourceDetector::new())])
        .with_attributes(name.map(|name| KeyValue::new("service.name", name)))
        .build()
}

/// Whether traces are enabled. `tracing::enabled!` can't be used for this: with per-layer filters,
/// its result is also applied to the next event, which would then be missing in the log.
pub fn is_traced() -> bool {
    TRACED.load(Ordering::Relaxed)
}

/// Makes a new span part of the client's trace, if the request has the headers `traceparent` and
/// `tracestate` (W3C Trace Context).
pub fn follow<'a>(span: &tracing::Span, header: impl Fn(&str) -> Option<&'a str>) {
    let context = TraceContextPropagator::new().extract(&Headers(header, PhantomData));
    if context.span().span_context().is_valid() {
        // Fails if traces are disabled, and then there is nothing to do.
        let _ = span.set_parent(context);
    }
}

struct Headers<'a, F>(F, PhantomData<&'a str>);

impl<'a, F: Fn(&str) -> Option<&'a str>> Extractor for Headers<'a, F> {
    fn get(&self, key: &str) -> Option<&str> {
        (self.0)(key)
    }

    fn keys(&self) -> Vec<&str> {
        Vec::new()
    }
}

/// Modules that have moved since filters and readers of logs were written: the name that logs show, and
/// that of today.
const MOVED: [(&str, &str); 9] = [
    ("majorityd::node::redis", "majorityd::redis"),
    ("majorityd::consensus", "majorityd_engine::consensus"),
    ("majorityd::kv", "majorityd_engine::kv"),
    ("majorityd::lock", "majorityd_engine::lock"),
    ("majorityd::node", "majorityd_engine::node"),
    ("majorityd::queue", "majorityd_engine::queue"),
    ("majorityd::queue", "majorityd_engine::workflow"),
    ("majorityd::runtime", "majorityd_engine::runtime"),
    ("majorityd::types", "majorityd_engine::types"),
];

/// A filter with the names of today.
fn current_targets(filter: &str) -> String {
    let filter =
        MOVED.iter().fold(filter.to_owned(), |filter, (shown, current)| filter.replace(shown, current));
    // The connection to Redis was a part of `node`, and workflows were a part of `queue`.
    let parts = [
        ("majorityd_engine::node=", "majorityd::redis"),
        ("majorityd_engine::queue=", "majorityd_engine::workflow"),
    ];
    parts.iter().fold(filter, |filter, (whole, part)| {
        let level = filter.split(',').find_map(|directive| directive.trim().strip_prefix(whole));
        match level.filter(|_| !filter.contains(part)) {
            Some(level) => format!("{filter},{part}={level}"),
            None => filter,
        }
    })
}

/// A log line with the module's name as logs show it. In JSON only the field `target` has it.
fn with_shown_target(line: &str) -> Cow<'_, str> {
    let field = line.find("\"target\":\"").filter(|_| line.starts_with('{')).unwrap_or(0);
    // In text, the module comes before the message, whose words must stay as they are.
    let module = line[field..].find("majorityd").map_or(line.len(), |offset| field + offset);
    let (start, rest) = line.split_at(module);
    match MOVED.iter().find(|(_, current)| rest.starts_with(current)) {
        Some((shown, current)) => Cow::Owned(format!("{start}{}", rest.replacen(current, shown, 1))),
        None => Cow::Borrowed(line),
    }
}

/// Writes log lines. Names of locks and queues in them may contain characters that reorder the text
/// around them, and appear with escapes like `\u202e`. JSON has the same escapes.
struct EscapedLog<W>(W);

impl<W: Write> Write for EscapedLog<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Each line arrives whole.
        match std::str::from_utf8(line).map(with_shown_target) {
            Ok(text) if text.contains(is_bidi_control) => {
                let escaped = |c| if is_bidi_control(c) { format!("\\u{:04x}", c as u32) } else { c.into() };
                self.0.write_all(text.chars().map(escaped).collect::<String>().as_bytes())?;
            }
            Ok(text) => self.0.write_all(text.as_bytes())?,
            Err(_) => self.0.write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn colours_wanted() -> bool {
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    std::io::stderr().is_terminal() && !refused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_keep_their_order() {
        let mut log = EscapedLog(Vec::new());
        log.write_all("lock=a\u{202e}b نمی‌دانم\n".as_bytes()).unwrap();
        assert_eq!(String::from_utf8(log.0).unwrap(), "lock=a\\u202eb نمی‌دانم\n");
    }

    #[test]
    fn logs_and_filters_have_the_released_names_of_modules() {
        for (line, shown) in [
            (" INFO majorityd_engine::lock::core: a\n", " INFO majorityd::lock::core: a\n"),
            (" INFO majorityd::redis: a\n", " INFO majorityd::node::redis: a\n"),
            (
                " INFO majorityd::server: majorityd_engine::kv\n",
                " INFO majorityd::server: majorityd_engine::kv\n",
            ),
            (
                r#"{"lock":"majorityd_engine::lock","target":"majorityd_engine::kv"}"#,
                r#"{"lock":"majorityd_engine::lock","target":"majorityd::kv"}"#,
            ),
        ] {
            assert_eq!(with_shown_target(line), shown);
        }
        let filter = "info,majorityd::lock::core=debug,majorityd::node::redis=warn,majorityd=info";
        let current = "info,majorityd_engine::lock::core=debug,majorityd::redis=warn,majorityd=info";
        assert_eq!(current_targets(filter), current);
        let both = "warn,majorityd_engine::node=debug,majorityd::redis=debug";
        assert_eq!(current_targets("warn,majorityd::node=debug"), both);
        let both = "majorityd_engine::queue=debug,majorityd_engine::workflow=debug";
        assert_eq!(current_targets("majorityd::queue=debug"), both);
    }

    #[test]
    fn only_off_silences_errors() {
        for (filter, used) in [
            ("WARNING", "warn"),
            (" ", "info,fred=error"),
            ("critical", "error,critical"),
            ("majorityd::lock=debug", "error,majorityd::lock=debug"),
            ("off,majorityd::audit=info", "off,majorityd::audit=info"),
        ] {
            assert_eq!(with_level(filter), used);
        }
    }

    #[test]
    fn audit_log_is_not_silenced_by_accident() {
        for filter in ["warn", "error,majorityd::lock=debug", "info,majorityd=warn"] {
            assert_eq!(with_audit(filter.into()), format!("{filter},majorityd::audit=info"));
        }
        for filter in ["off", "debug", "warn,majorityd=debug", "warn,majorityd::audit=off"] {
            assert_eq!(with_audit(filter.into()), filter);
        }
    }

    #[test]
    fn invalid_filter_and_second_call_fail() {
        let log = |filter: &str| LogConfig { format: LogFormat::Json, filter: filter.into() };
        assert!(matches!(
            init(&log("majorityd=loud"), &TracingConfig::default(), "a"),
            Err(TelemetryError::Filter(_))
        ));
        assert!(init(&log("off"), &TracingConfig::default(), "a").is_ok());
        assert!(matches!(init(&log("off"), &TracingConfig::default(), "a"), Err(TelemetryError::Twice(_))));
    }
}
