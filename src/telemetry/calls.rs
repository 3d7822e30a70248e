//! [`CallMeter`]: gRPC calls by method and status code, and client connections. Unknown methods are
//! counted as one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::access::AccessMeter;
use super::counters::{Counter, DurationHistogram, Gauge};
use super::identities::IdentityMeters;

/// Names of the gRPC status codes, by number.
pub const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];
/// The status code of a call whose client disconnected.
const CANCELLED: usize = 1;
/// Stands for all unknown methods.
const OTHER: &str = "other";

/// Counts the calls of one daemon. The path that a client sends is only looked up, never stored, so
/// clients can't fill the memory.
#[derive(Debug)]
pub struct CallMeter {
    /// By path, `/package.Service/Method`.
    methods: BTreeMap<&'static str, Arc<MethodMeter>>,
    other: Arc<MethodMeter>,
    /// Failed calls and streams by reason.
    pub reasons: Arc<ReasonMeter>,
    /// Handshakes, and calls that were refused.
    pub access: AccessMeter,
    /// Client connections.
    pub connections: ConnectionMeter,
    /// Calls and connections by identity.
    pub identities: IdentityMeters,
}

/// Counts failed calls and streams by the reason of their error. Errors of single items do not count.
#[derive(Debug, Default)]
pub struct ReasonMeter(BTreeMap<&'static str, Counter>);

impl ReasonMeter {
    /// Creates a counter for each reason.
    pub fn of(reasons: impl IntoIterator<Item = &'static str>) -> Self {
        Self(reasons.into_iter().map(|reason| (reason, Counter::default())).collect())
    }

    /// Counts a failure. Unknown reasons are ignored.
    pub fn count(&self, reason: &str) {
        if let Some(counter) = self.0.get(reason) {
            counter.inc();
        }
    }

    /// All reasons with their counts, always in the same order.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(reason, count)| (*reason, count.get()))
    }
}

/// Counts client connections.
#[derive(Debug, Default)]
pub struct ConnectionMeter {
    /// Open connections.
    pub open: Gauge,
    /// Refused because too many were open.
    pub refused: Counter,
    /// Closed because the client sent nothing in time.
    pub silent: Counter,
    /// Closed because the client spoke HTTP/1 without the TLS that the port needs.
    pub http1: Counter,
    /// Closed because no authenticated call came.
    pub no_credentials: Counter,
    /// Closed because the client did not read its responses.
    pub unread: Counter,
}

impl ConnectionMeter {
    /// Counts a new connection. [`Self::closed`] must follow.
    pub fn opened(&self) {
        self.open.inc();
    }

    /// Counts the end of a connection.
    pub fn closed(&self) {
        self.open.dec();
    }
}

/// Counts the calls of one method.
#[derive(Debug)]
pub struct MethodMeter {
    /// Full name of the service.
    pub service: &'static str,
    /// Name of the method.
    pub method: &'static str,
    /// Whether requests or responses are a stream.
    pub streams: bool,
    /// Whether its calls may wait for a lock or an item.
    pub waits: bool,
    /// Calls that have not ended.
    pub in_flight: Gauge,
    /// Durations of finished calls.
    pub times: DurationHistogram,
    codes: [Counter; CODES.len()],
}

impl CallMeter {
    /// Creates counters for methods, given as `/package.Service/Method` and whether they stream, and for
    /// the reasons of their errors.
    pub fn of(
        methods: impl IntoIterator<Item = (&'static str, bool)>,
        reasons: impl IntoIterator<Item = &'static str>,
    ) -> Self {
        let methods = methods.into_iter().map(|(path, streams)| {
            let (service, method) = path[1..].split_once('/').expect("a path has a service and a method");
            (path, Arc::new(MethodMeter::new(service, method, streams)))
        });
        let other = Arc::new(MethodMeter::new(OTHER, OTHER, true));
        Self {
            methods: methods.collect(),
            other,
            reasons: Arc::new(ReasonMeter::of(reasons)),
            access: AccessMeter::default(),
            connections: ConnectionMeter::default(),
            identities: IdentityMeters::default(),
        }
    }

    /// Marks the methods with these paths as ones that [may wait](MethodMeter::waits).
    pub fn with_waiting(mut self, paths: impl IntoIterator<Item = &'static str>) -> Self {
        for path in paths {
            self.methods.get_mut(path).and_then(Arc::get_mut).expect("a new meter of a known method").waits =
                true;
        }
        self
    }

    /// The counters for a path; those of `other` if it is unknown.
    pub fn at(&self, path: &str) -> &Arc<MethodMeter> {
        self.methods.get(path).unwrap_or(&self.other)
    }

    /// All known methods, then `other`.
    pub fn all(&self) -> impl Iterator<Item = &MethodMeter> {
        self.methods.values().chain([&self.other]).map(Arc::as_ref)
    }
}

impl MethodMeter {
    fn new(service: &'static str, method: &'static str, streams: bool) -> Self {
        let codes = std::array::from_fn(|_| Counter::default());
        let in_flight = Gauge::default();
        let times = DurationHistogram::default();
        Self { service, method, streams, waits: false, in_flight, times, codes }
    }

    /// Counts a new call. [`Self::ended`] must follow.
    pub fn began(&self) {
        self.in_flight.inc();
    }

    /// Counts the end of a call. `code` is `None` if the client disconnected.
    pub fn ended(&self, code: Option<usize>, took: Duration) {
        let code = code.filter(|code| *code < CODES.len()).unwrap_or(CANCELLED);
        self.in_flight.dec();
        self.codes[code].inc();
        self.times.observe_duration(took);
    }

    /// Number of finished calls by status code. Leaves out codes that never occurred, except `OK`.
    pub fn codes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = CODES.into_iter().zip(self.codes.iter().map(Counter::get));
        counts.enumerate().filter(|(code, (_, count))| *code == 0 || *count > 0).map(|(_, counted)| counted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_paths_are_counted_together_and_not_stored() {
        let calls = CallMeter::of([("/a.B/C", false)], []);
        let ended = |path: &str, code| {
            calls.at(path).began();
            calls.at(path).ended(code, Duration::from_millis(1));
        };
        ended("/a.B/C", Some(0));
        for path in ["/a.B/D", "/hunter2/hunter2", "", "/a.B/C/"] {
            ended(path, Some(12));
        }
        let counted: Vec<_> = calls.all().map(|method| (method.method, method.codes().collect())).collect();
        let expected: Vec<(&str, Vec<_>)> =
            vec![("C", vec![("OK", 1)]), ("other", vec![("OK", 0), ("UNIMPLEMENTED", 4)])];
        assert_eq!(counted, expected);
        assert!(!format!("{calls:?}").contains("hunter2"));
    }

    #[test]
    fn disconnected_clients_count_as_cancelled() {
        let calls = CallMeter::of([], []);
        let method = calls.at("x");
        (0..3).for_each(|_| method.began());
        method.ended(None, Duration::ZERO);
        method.ended(Some(99), Duration::ZERO);
        assert_eq!(method.codes().collect::<Vec<_>>(), [("OK", 0), ("CANCELLED", 2)]);
        assert_eq!(method.in_flight.get(), 1);
    }
}
