//! Metrics of this daemon's work: calls, registers, locks, queues and maintenance.

use std::fmt;
use std::sync::Arc;

use super::page::{Labels, Page, label, with};
use super::{MetricSources, PublishedLimits};
use crate::telemetry::access::{AccessMeter, Certificate};
use crate::telemetry::calls::{CallMeter, MethodMeter};
use crate::telemetry::counters::{
    ChangeOutcomes, Kinds, LeaseMeter, LockMeter, MaintenanceMeter, Meter, QueueMeter, Waits,
};
use crate::telemetry::identities::IdentityMeter;
use crate::telemetry::{collector, stderr};

pub(super) fn write(page: &mut Page<'_>, sources: &MetricSources) -> fmt::Result {
    let meter = &sources.cluster.meter;
    write_calls(page, &sources.calls, sources.limits)?;
    write_identities(page, &sources.calls.identities.all())?;
    write_access(page, &sources.calls.access)?;
    write_credentials(page, &sources.calls.access)?;
    write_registers(page, meter)?;
    let live = [("lock", sources.locks.live_leases()), ("item", sources.queues.live_leases())];
    write_leases(page, meter, live)?;
    write_waits(page, meter, sources.locks.waiters(), sources.limits)?;
    write_locks(page, &meter.locks)?;
    write_items(page, &meter.queues)?;
    write_workflows(page, &meter.queues)?;
    let written = [("item", sources.queues.writes_bytes()), ("key", sources.keys.writes_bytes())];
    write_budgets(page, written)?;
    write_maintenance(page, &meter.maintenance)?;
    let help = "How far garbage collection is behind. 0 in standby.";
    let lag = sources.cluster.backlog.lock().lag;
    page.gauge("majorityd_garbage_collection_lag_seconds", help, lag.as_secs_f64())?;
    write_dropped(page)
}

fn write_dropped(page: &mut Page<'_>) -> fmt::Result {
    let help = "Log lines that were dropped because stderr was not read, or could not be written.";
    page.counter("majorityd_log_lines_dropped", help, stderr::dropped_lines())?;
    let help = "Spans that were dropped because the collector failed, or was too slow.";
    page.counter("majorityd_trace_spans_dropped", help, collector::dropped_spans())
}

fn write_calls(page: &mut Page<'_>, calls: &CallMeter, limits: PublishedLimits) -> fmt::Result {
    let ended = calls.all().flat_map(|method| {
        method.codes().map(move |(code, count)| (with(&method_labels(method), "code", code), count))
    });
    page.counters("majorityd_grpc_calls", "Finished calls and streams, by method and status code.", ended)?;
    let failed = calls.reasons.all().filter(|(_, count)| *count > 0);
    let failed = failed.map(|(reason, count)| (label("reason", reason), count));
    page.counters("majorityd_grpc_errors", "Failed calls and streams, by reason.", failed)?;
    // Durations of streams mean nothing. Methods that were never called are left out to keep the
    // page short.
    let timed = calls.all().filter(|method| !method.streams).filter_map(|method| {
        let shown = method.times.snapshot();
        (shown.count() > 0).then(|| (method_labels(method), shown))
    });
    let help = "Duration of calls from arrival to the last byte of the response, including the time spent waiting for a lock or item. Without streams.";
    page.histograms("majorityd_grpc_call_seconds", help, timed)?;
    let open = calls.all().map(|method| (method_labels(method), method.in_flight.get() as f64));
    page.gauges("majorityd_grpc_calls_in_flight", "Calls and streams in progress.", open)?;
    let help = "Maximum number of calls and streams in progress. Further ones are refused.";
    page.gauge("majorityd_grpc_calls_in_flight_max", help, limits.calls as f64)?;
    let connections = &calls.connections;
    page.gauge("majorityd_grpc_connections", "Open client connections.", connections.open.get() as f64)?;
    let help = "Maximum number of open client connections. Further ones are refused.";
    page.gauge("majorityd_grpc_connections_max", help, limits.connections as f64)?;
    let closed = [
        ("full", &connections.refused),
        ("silent", &connections.silent),
        ("http1", &connections.http1),
        ("no_credentials", &connections.no_credentials),
        ("unread", &connections.unread),
    ];
    let closed = closed.map(|(reason, count)| (label("reason", reason), count.get()));
    let help = "Client connections that the daemon refused or closed, by reason.";
    page.counters("majorityd_grpc_connections_refused", help, closed)
}

fn write_identities(page: &mut Page<'_>, all: &[(String, Arc<IdentityMeter>)]) -> fmt::Result {
    let each = || all.iter().map(|(name, meter)| (label("identity", name), meter));
    let help = "Calls and streams that have begun, by the identity of their caller.";
    page.counters(
        "majorityd_identity_calls",
        help,
        each().map(|(labels, meter)| (labels, meter.calls.get())),
    )?;
    let refusals = each().flat_map(|(labels, meter)| {
        [("denied", &meter.denied), ("limited", &meter.limited)]
            .map(|(reason, count)| (with(&labels, "reason", reason), count.get()))
    });
    let help = "Calls that lacked a permission (denied) or met a limit (limited), by identity.";
    page.counters("majorityd_identity_refusals", help, refusals)?;
    let open = each().map(|(labels, meter)| (labels, meter.in_flight.get() as f64));
    page.gauges("majorityd_identity_calls_in_flight", "Calls and streams in progress, by identity.", open)?;
    let open = each().map(|(labels, meter)| (labels, meter.connections.get() as f64));
    page.gauges(
        "majorityd_identity_connections",
        "Open connections, by the identity of their first call.",
        open,
    )
}

fn write_access(page: &mut Page<'_>, access: &AccessMeter) -> fmt::Result {
    let handshakes = &access.handshakes;
    let outcomes = [
        ("done", &handshakes.done),
        ("failed", &handshakes.failed),
        ("plaintext", &handshakes.plaintext),
        ("timed_out", &handshakes.timed_out),
        ("displaced", &handshakes.displaced),
    ];
    let outcomes = outcomes.map(|(outcome, count)| (label("outcome", outcome), count.get()));
    page.counters("majorityd_tls_handshakes", "TLS handshakes with clients, by outcome.", outcomes)?;
    let refusals = [
        ("no_credentials", &access.refusals.no_credentials),
        ("unknown_credentials", &access.refusals.unknown_credentials),
        ("certificate_lapsed", &access.refusals.certificate_lapsed),
        ("access_denied", &access.refusals.access_denied),
    ];
    let refusals = refusals.map(|(reason, count)| (label("reason", reason), count.get()));
    let help = "Calls refused for lack of credentials or permissions, and calls ended because permissions were revoked.";
    page.counters("majorityd_access_refusals", help, refusals)
}

fn write_credentials(page: &mut Page<'_>, access: &AccessMeter) -> fmt::Result {
    let expiries = access.expiries();
    let all = expiries.iter().map(|(certificate, expiry)| (label("what", certificate), *expiry as f64));
    let help = "Expiry date of each certificate that the daemon depends on, in Unix seconds.";
    page.gauges("majorityd_certificate_expiry_seconds", help, all)?;
    let expiry = expiries.get(&Certificate::Server).map(|expiry| (Labels::new(), *expiry as f64));
    let help = "Earliest expiry date in the server's certificate chain, in Unix seconds.";
    page.gauges("majorityd_tls_certificate_expiry_seconds", help, expiry)?;
    let until = access.revoked_until().map(|until| (Labels::new(), until as f64));
    let help = "Earliest date by which a certificate revocation list must be replaced, in Unix seconds.";
    page.gauges("majorityd_tls_revocation_list_expiry_seconds", help, until)?;
    let files = [
        ("certificate", &access.certificate),
        ("access", &access.rules),
        ("nodes_password", &access.nodes_password),
        ("nodes_tls", &access.nodes_tls),
        ("tracing_ca", &access.tracing_ca),
    ];
    let reloads = files.iter().flat_map(|(what, file)| {
        [("done", &file.reloaded), ("failed", &file.failed)]
            .map(|(outcome, count)| (with(&label("what", what), "outcome", outcome), count.get()))
    });
    let help = "Reloads of changed certificate, password and access files, by outcome.";
    page.counters("majorityd_reloads", help, reloads)?;
    let stale = files.map(|(what, file)| (label("what", what), f64::from(u8::from(file.stale()))));
    let help = "1 while changed files are unusable, so their earlier content is still in use.";
    page.gauges("majorityd_reload_stale", help, stale)
}

fn method_labels(method: &MethodMeter) -> Labels {
    vec![("service", method.service.to_owned()), ("method", method.method.to_owned())]
}

fn write_registers(page: &mut Page<'_>, meter: &Meter) -> fmt::Result {
    let of = Kinds::all;
    let rounds = of(&meter.kinds).map(|(kind, of)| (label("kind", kind), of.rounds.snapshot()));
    let help = "Duration of rounds of changes, until a quorum agreed or the daemon gave up.";
    page.histograms("majorityd_register_round_seconds", help, rounds)?;
    let changes = of(&meter.kinds).map(|(kind, of)| (label("kind", kind), of.changes.snapshot()));
    page.histograms("majorityd_register_round_changes", "Number of changes per round.", changes)?;
    let warm = of(&meter.kinds).map(|(kind, of)| (label("kind", kind), of.warm.get()));
    let help = "Rounds that reused an earlier promise and so needed one round trip instead of two.";
    page.counters("majorityd_register_warm_rounds", help, warm)?;
    let reads = of(&meter.kinds).map(|(kind, of)| (label("kind", kind), of.reads.snapshot()));
    page.histograms("majorityd_register_read_seconds", "Duration of reads that found a quorum.", reads)?;
    let outcomes =
        of(&meter.kinds).flat_map(|(kind, of)| change_outcomes(&label("kind", kind), &of.outcomes));
    page.counters("majorityd_register_changes", "Changes of registers, by outcome.", outcomes)?;
    let help = "Changes that were refused because they would break an invariant: a bug, or a wrong record.";
    page.counter("majorityd_invariant_violations", help, meter.violations.get())?;
    let help = "Refusals by nodes that had promised a higher ballot to another daemon. Many of them mean that daemons compete for the same names.";
    page.counter("majorityd_register_conflicts", help, meter.conflicts.get())
}

fn change_outcomes(kind: &Labels, outcomes: &ChangeOutcomes) -> [(Labels, u64); 4] {
    let ChangeOutcomes { done, no_quorum, unknown, refused } = outcomes;
    [("done", done), ("no_quorum", no_quorum), ("unknown", unknown), ("refused", refused)]
        .map(|(outcome, count)| (with(kind, "outcome", outcome), count.get()))
}

fn write_leases(page: &mut Page<'_>, meter: &Meter, live: [(&str, usize); 2]) -> fmt::Result {
    let kinds = [("lock", &meter.locks.leases), ("item", &meter.queues.leases)];
    let of = |count: fn(&LeaseMeter) -> u64| kinds.map(|(kind, leases)| (label("kind", kind), count(leases)));
    let live = live.map(|(kind, count)| (label("kind", kind), count as f64));
    let help = "Leases that this daemon granted or extended and that have neither expired nor ended here.";
    page.gauges("majorityd_leases_live", help, live)?;
    page.counters("majorityd_leases_granted", "Granted leases.", of(|leases| leases.granted.get()))?;
    page.counters("majorityd_leases_extended", "Extended leases.", of(|leases| leases.extended.get()))?;
    let help = "Leases that their holder ended: released, acked or nacked.";
    page.counters("majorityd_leases_ended", help, of(|leases| leases.ended.get()))?;
    let lost = kinds.iter().flat_map(|(kind, leases)| {
        [("taken", &leases.taken), ("expired", &leases.expired)]
            .map(|(reason, count)| (with(&label("kind", kind), "reason", reason), count.get()))
    });
    let help = "Leases that were lost. taken: another client got the lock or item, or the lease had ended before. \
                expired: a stream failed to extend it in time.";
    page.counters("majorityd_leases_lost", help, lost)
}

fn write_waits(page: &mut Page<'_>, meter: &Meter, for_locks: usize, limits: PublishedLimits) -> fmt::Result {
    let waiters = [
        (label("kind", "lock"), for_locks as f64),
        (label("kind", "item"), meter.queues.waiters.get() as f64),
    ];
    page.gauges("majorityd_waiters", "Calls and streams waiting for a lock or for items.", waiters)?;
    let help = "Maximum number of calls waiting for locks at this daemon. Further ones are refused.";
    page.gauge("majorityd_lock_waiters_max", help, limits.lock_waiters as f64)?;
    let waits = [("lock", &meter.locks.waits), ("item", &meter.queues.waits)];
    let samples = waits.into_iter().flat_map(|(kind, waits)| {
        let Waits { served, timed_out, failed } = waits;
        [("served", served), ("in_vain", timed_out), ("failed", failed)]
            .map(|(outcome, times)| (with(&label("kind", kind), "outcome", outcome), times.snapshot()))
    });
    let help =
        "Time that calls waited for a lock or item, by outcome. in_vain: the time limit of the call passed.";
    page.histograms("majorityd_wait_seconds", help, samples)
}

fn write_locks(page: &mut Page<'_>, locks: &LockMeter) -> fmt::Result {
    let help = "Acquires that failed because another client held the lock for the whole wait.";
    page.counter("majorityd_lock_contentions", help, locks.contended.get())?;
    page.counter("majorityd_lock_forced_releases", "Locks released by force.", locks.forced.get())?;
    page.gauge("majorityd_lock_holds", "Open streams that hold a lock.", locks.holds.get() as f64)?;
    let help =
        "Failed attempts to extend the lease of a stream that holds a lock, while the lease was still valid.";
    page.counter("majorityd_lock_jeopardies", help, locks.jeopardies.get())
}

fn write_items(page: &mut Page<'_>, queues: &QueueMeter) -> fmt::Result {
    let QueueMeter { put, duplicates, acked, nacked, buried, expired, returned, .. } = queues;
    let events = [
        ("put", put),
        ("duplicate", duplicates),
        ("acked", acked),
        ("nacked", nacked),
        ("buried", buried),
        ("expired", expired),
        ("returned", returned),
    ];
    let events = events.map(|(event, count)| (label("event", event), count.get()));
    let help = "Events of queue items at this daemon. returned: the consumer left before it got the item.";
    page.counters("majorityd_queue_item_events", help, events.clone())?;
    let help = "Superseded by majorityd_queue_item_events_total, which has the same values.";
    page.untyped("majorityd_queue_items_total", help, events)
}

fn write_workflows(page: &mut Page<'_>, queues: &QueueMeter) -> fmt::Result {
    let effects = [("applied", &queues.effects_applied), ("refused", &queues.effects_refused)];
    let help = "Effects of acks and schedules at this daemon. refused: an increment whose key was changed during the ack so that it was impossible.";
    page.counters(
        "majorityd_queue_effects",
        help,
        effects.map(|(outcome, count)| (label("outcome", outcome), count.get())),
    )?;
    let occurrences = [
        ("on_time", &queues.occurrences_put),
        ("missed", &queues.occurrences_missed),
        ("overlapping", &queues.occurrences_overlapping),
    ];
    let help = "Occurrences of schedules that this daemon handled. Missed ones in a row count once. overlapping: skipped because the last item was unfinished.";
    page.counters(
        "majorityd_schedule_occurrences",
        help,
        occurrences.map(|(outcome, count)| (label("outcome", outcome), count.get())),
    )?;
    let help = "Failed attempts to finish effects, run a schedule or expire a queue. Each is tried again.";
    page.counter("majorityd_chore_failures", help, queues.chores_failed.get())?;
    let help = "Nacks that lost their details or the end of their reason, because the nodes were full.";
    page.counter("majorityd_queue_details_dropped", help, queues.details_dropped.get())?;
    let help = "Times that consumers found a queue at its max_in_flight or rate_limit.";
    page.counter("majorityd_queue_limit_waits", help, queues.limited.get())
}

fn write_budgets(page: &mut Page<'_>, written: [(&str, (usize, usize)); 2]) -> fmt::Result {
    let now = written.map(|(kind, (now, _))| (label("kind", kind), now as f64));
    let help = "Bytes of payloads and values that are being written or wait to be written.";
    page.gauges("majorityd_writes_bytes", help, now)?;
    let max = written.map(|(kind, (_, max))| (label("kind", kind), max as f64));
    page.gauges(
        "majorityd_writes_max_bytes",
        "Maximum of majorityd_writes_bytes. Further writes are refused.",
        max,
    )
}

fn write_maintenance(page: &mut Page<'_>, meter: &MaintenanceMeter) -> fmt::Result {
    let joins = [("begun", &meter.joins_begun), ("done", &meter.joins_done), ("failed", &meter.joins_failed)];
    let joins = joins.map(|(outcome, count)| (label("outcome", outcome), count.get()));
    let help = "Joins of nodes run by this daemon, by outcome. A failed join is started again.";
    page.counters("majorityd_joins", help, joins)?;
    let help = "Records copied to joining nodes, counted once for each source node.";
    page.counter("majorityd_join_records", help, meter.join_records.get())?;
    let help = "Registers repaired on nodes that had missed a change.";
    page.counter("majorityd_repaired_registers", help, meter.repaired.get())?;
    page.counter(
        "majorityd_compare_walks",
        "Completed anti-entropy scans of all registers on the nodes.",
        meter.walks.get(),
    )?;
    let help = "Registers read by anti-entropy, counted once for each node that has them.";
    page.counter("majorityd_compared_registers", help, meter.compared.get())?;
    let help = "Registers that differed between nodes and were repaired.";
    page.counter("majorityd_mended_registers", help, meter.mended.get())?;
    let help = "Registers from which expired entries were removed.";
    page.counter("majorityd_swept_registers", help, meter.swept.get())?;
    let help = "Empty registers that were deleted.";
    page.counter("majorityd_forgotten_registers", help, meter.forgotten.get())
}
