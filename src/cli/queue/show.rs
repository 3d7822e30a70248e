//! Prints items and queues as text.

use std::collections::BTreeMap;
use std::time::Duration;

use majorityd_command::output::{dynamic, one_line, printable, quoted_if_needed, table};
use prost_reflect::{FieldDescriptor, ReflectMessage as _, Value};

use crate::client::from_proto;
use crate::proto::v1;

/// Formats one `title: text` pair per line, with aligned texts.
pub(super) fn block(rows: &[(impl AsRef<str>, String)]) -> String {
    let rows = rows.iter().map(|(title, text)| (title.as_ref(), text));
    let width = rows.clone().map(|(title, _)| title.len() + 2).max().unwrap_or(0);
    let line = |(title, text): (&str, &String)| {
        format!("{:<width$}{}", format!("{title}:"), one_line(text)).trim_end().to_owned()
    };
    rows.map(line).collect::<Vec<_>>().join("\n")
}

fn seconds(length: Duration) -> String {
    format!("{:.1}s", length.as_secs_f64())
}

/// A duration in the format in which settings are written, such as `1m 30s`.
pub(super) fn setting(length: Option<prost_types::Duration>) -> String {
    humantime::format_duration(from_proto(length)).to_string()
}

pub(super) fn time(time: Option<&prost_types::Timestamp>) -> String {
    time.map_or("-".to_owned(), ToString::to_string)
}

pub(super) fn attributes(
    attributes: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&'static str, String)> {
    attributes.iter().map(|(name, value)| ("attribute", format!("{name}={value}")))
}

/// Contains the lease id, which the caller needs to ack the item.
pub(super) fn reserved_text(item: &v1::ReservedItem) -> String {
    let mut rows = vec![
        ("id", item.id.clone()),
        ("lease id", item.lease_id.clone()),
        ("fencing token", item.fencing_token.to_string()),
        ("attempt", item.attempt.to_string()),
        ("priority", item.priority.to_string()),
        ("put", time(item.put_time.as_ref())),
        ("ttl", seconds(from_proto(item.ttl))),
        ("remaining", seconds(from_proto(item.remaining))),
    ];
    rows.extend(item.group.clone().map(|group| ("group", group)));
    rows.extend(attributes(&item.attributes));
    rows.push(("payload", quoted_if_needed(&item.payload)));
    block(&rows)
}

pub(super) fn state_name(state: v1::ItemState) -> &'static str {
    match state {
        v1::ItemState::Unspecified => "unknown",
        v1::ItemState::Ready => "ready",
        v1::ItemState::Delayed => "delayed",
        v1::ItemState::Blocked => "blocked",
        v1::ItemState::Leased => "leased",
        v1::ItemState::Dead => "dead",
        v1::ItemState::Done => "done",
    }
}

/// How a done item ended, if the daemon says so.
fn ending_name(ending: Option<i32>) -> Option<&'static str> {
    Some(match v1::ItemEnding::try_from(ending?).unwrap_or_default() {
        v1::ItemEnding::Acked => "acked",
        v1::ItemEnding::Cancelled => "cancelled",
        v1::ItemEnding::Purged => "purged",
        v1::ItemEnding::Expired => "expired",
        v1::ItemEnding::Removed => "removed",
        v1::ItemEnding::Unspecified => "unknown",
    })
}

/// What happened to an item that is done without an ack. Continues "the item".
pub(super) fn removal_text(ending: Option<i32>) -> Option<&'static str> {
    match v1::ItemEnding::try_from(ending?).unwrap_or_default() {
        v1::ItemEnding::Acked => None,
        v1::ItemEnding::Cancelled => Some("was cancelled"),
        v1::ItemEnding::Purged => Some("was purged, or deleted with its queue"),
        v1::ItemEnding::Expired => Some("has expired"),
        v1::ItemEnding::Removed | v1::ItemEnding::Unspecified => Some("was removed without an ack"),
    }
}

/// A line for each effect of an ack that has not happened.
pub(super) fn effect_notes(request: &v1::AckThenRequest, answer: &v1::AckThenResponse) -> Vec<String> {
    use v1::effect::Effect;
    let note = |(effect, outcome): (&v1::Effect, &i32)| {
        let what = match effect.effect.as_ref()? {
            Effect::Put(put) => format!("the put into {:?}", put.queue),
            Effect::Set(set) => format!("the write of {:?}", set.key),
            Effect::Increment(increment) => format!("the increment of {:?}", increment.key),
            Effect::Delete(delete) => format!("the removal of {:?}", delete.key),
        };
        let how = match v1::EffectOutcome::try_from(*outcome).unwrap_or_default() {
            v1::EffectOutcome::Applied => return None,
            v1::EffectOutcome::Pending => "is still to come",
            v1::EffectOutcome::LeftOut if matches!(effect.effect, Some(Effect::Put(_))) => {
                "was left out: the queue still knows the id, whose item was removed"
            }
            v1::EffectOutcome::LeftOut => "was left out: another client changed the key during the ack",
            v1::EffectOutcome::Duplicate => "has put nothing: the queue knows the id",
            v1::EffectOutcome::Unspecified => "has an outcome that only a newer daemon has",
        };
        Some(format!("{what} {how}"))
    };
    request.effects.iter().zip(&answer.effects).filter_map(note).collect()
}

pub(super) fn item_text(item: &v1::Item) -> String {
    let mut rows = vec![("id", item.id.clone()), ("state", state_name(item.state()).to_owned())];
    rows.extend(ending_name(item.ending).map(|name| ("ending", name.to_owned())));
    rows.extend(item.effects_pending().then(|| ("effects", "some are still to come".to_owned())));
    let left_out = |position: &u32| ("left out", format!("effect {} of its ack", u64::from(*position) + 1));
    rows.extend(item.left_out_effects.iter().map(left_out));
    rows.extend(item.remaining.map(|left| ("remaining", seconds(from_proto(Some(left))))));
    rows.extend(item.expires_in.map(|left| ("expires in", seconds(from_proto(Some(left))))));
    rows.push(("attempts", item.attempts.to_string()));
    rows.push(("priority", item.priority.to_string()));
    rows.push(("put", time(item.put_time.as_ref())));
    rows.push(("fencing token", token(item.fencing_token)));
    rows.extend(item.consumer.clone().map(|name| ("consumer", name)));
    rows.extend(item.lease_time.map(|time| ("leased", format!("{time} ({} ago)", since(time)))));
    rows.extend(item.expired_leases.map(|count| ("expired", format!("{count} lease(s)"))));
    rows.extend(item.failure_time.map(|time| ("failed", time.to_string())));
    rows.extend(Some(("reason", item.reason.clone())).filter(|(_, reason)| !reason.is_empty()));
    rows.extend(item.group.clone().map(|group| ("group", group)));
    rows.extend(attributes(&item.attributes));
    rows.push(("payload", quoted_if_needed(&item.payload)));
    rows.extend(item.result.as_ref().map(|result| ("result", quoted_if_needed(result))));
    rows.extend(item.details.as_ref().map(|_| ("details", String::new())));
    // The bar keeps a line of the details from looking like a field.
    item.details()
        .lines()
        .fold(block(&rows), |text, line| format!("{text}\n  | {}", printable(&line.replace('\t', "    "))))
}

fn since(time: prost_types::Timestamp) -> String {
    let now_s = crate::runtime::system::clock().wall_unix_ms() / 1_000;
    let age = Duration::from_secs(now_s.saturating_sub(time.seconds.unsigned_abs()));
    humantime::format_duration(age).to_string().replace(' ', "")
}

fn token(token: u64) -> String {
    if token == 0 { "-".to_owned() } else { token.to_string() }
}

pub(super) fn items_table(items: &[v1::Item], with_payloads: bool) -> String {
    let mut titles = vec!["ID", "ATTEMPTS", "PRIORITY", "PUT", "REMAINING", "REASON"];
    let has_groups = items.iter().any(|item| item.group.is_some());
    titles.extend(has_groups.then_some("GROUP"));
    titles.extend(with_payloads.then_some("PAYLOAD"));
    // A payload is the rest of its line.
    let has_holders = !with_payloads && items.iter().any(|item| item.state() == v1::ItemState::Leased);
    titles.extend(["AGE", "CONSUMER"].into_iter().filter(|_| has_holders));
    let row = |item: &v1::Item| {
        let mut row = vec![
            item.id.clone(),
            item.attempts.to_string(),
            item.priority.to_string(),
            time(item.put_time.as_ref()),
            item.remaining.map_or("-".to_owned(), |left| seconds(from_proto(Some(left)))),
            if item.reason.is_empty() { "-".to_owned() } else { one_line(&item.reason) },
        ];
        row.extend(has_groups.then(|| item.group.clone().unwrap_or("-".to_owned())));
        row.extend(with_payloads.then(|| quoted_if_needed(&item.payload)));
        let holder = [item.lease_time.map(since), item.consumer.as_deref().map(one_line)];
        row.extend(holder.into_iter().filter(|_| has_holders).map(|cell| cell.unwrap_or("-".to_owned())));
        row
    };
    let rows: Vec<_> = items.iter().map(row).collect();
    table(&titles, &rows)
}

/// The number of items for each reason.
pub(super) fn reasons_table(counts: &[(String, u64)]) -> String {
    let row = |(reason, count): &(String, u64)| {
        vec![count.to_string(), if reason.is_empty() { "-".to_owned() } else { one_line(reason) }]
    };
    table(&["ITEMS", "REASON"], &Vec::from_iter(counts.iter().map(row)))
}

/// The result for one item of a reschedule or cancel. `done` says what happened to changed items.
pub(super) fn item_result_text(done: &str, result: &v1::ItemResult) -> String {
    use v1::item_result::Result as Sent;
    match &result.result {
        Some(Sent::Found(found)) if found.changed => done.to_owned(),
        Some(Sent::Found(found)) if found.state() == v1::ItemState::Leased => {
            "not changed: a consumer is working on it".to_owned()
        }
        Some(Sent::Found(found)) => format!("not changed: it is {}", state_name(found.state())),
        Some(Sent::Error(error)) => one_line(&error.message),
        None => "the daemon's answer has no result".to_owned(),
    }
}

fn age(queue: &v1::Queue) -> Option<Duration> {
    queue.oldest_ready_age.map(|age| from_proto(Some(age)))
}

fn blocked_age(queue: &v1::Queue) -> Option<Duration> {
    queue.oldest_blocked_age.map(|age| from_proto(Some(age)))
}

fn delivery(queue: &v1::Queue) -> String {
    if is_paused(queue) { "paused".to_owned() } else { "on".to_owned() }
}

pub(super) fn queue_text(queue: &v1::Queue) -> String {
    let mut rows = vec![
        ("queue", queue.name.clone()),
        ("delivery", delivery(queue)),
        ("ready", queue.ready.to_string()),
        ("oldest ready", age(queue).map_or("-".to_owned(), seconds)),
        ("delayed", queue.delayed.to_string()),
        ("leased", queue.leased.to_string()),
        ("dead", queue.dead.to_string()),
        ("done", queue.done.to_string()),
        ("done per second", queue.done_per_second.map_or("-".to_owned(), |rate| format!("{rate:.1}"))),
    ];
    rows.extend(queue.blocked.map(|count| ("blocked", count.to_string())));
    rows.extend(blocked_age(queue).map(|age| ("oldest blocked", seconds(age))));
    let settings = settings_rows(&queue.settings.unwrap_or_default());
    rows.extend(settings.iter().map(|(title, text)| (title.as_str(), text.clone())));
    rows.extend(queue.estimated_bytes.map(|bytes| ("bytes", bytes.to_string())));
    block(&rows)
}

fn is_paused(queue: &v1::Queue) -> bool {
    queue.settings.is_some_and(|settings| settings.paused)
}

/// The last columns are only there if a queue is paused or has blocked items, and if the daemon knows sizes.
pub(super) fn queue_table(queues: &[v1::Queue]) -> String {
    let has_paused = queues.iter().any(is_paused);
    let has_blocked = queues.iter().any(|queue| queue.blocked.is_some());
    let has_bytes = queues.iter().any(|queue| queue.estimated_bytes.is_some());
    let row = |queue: &v1::Queue| {
        let mut row = vec![
            queue.name.clone(),
            queue.ready.to_string(),
            age(queue).map_or("-".to_owned(), seconds),
            queue.delayed.to_string(),
            queue.leased.to_string(),
            queue.dead.to_string(),
            queue.done.to_string(),
        ];
        row.extend(has_paused.then(|| delivery(queue)));
        row.extend(has_blocked.then(|| queue.blocked().to_string()));
        row.extend(has_blocked.then(|| blocked_age(queue).map_or("-".to_owned(), seconds)));
        row.extend(
            has_bytes.then(|| queue.estimated_bytes.map_or("-".to_owned(), |bytes| bytes.to_string())),
        );
        row
    };
    let rows: Vec<_> = queues.iter().map(row).collect();
    let mut titles = vec!["NAME", "READY", "OLDEST", "DELAYED", "LEASED", "DEAD", "DONE"];
    titles.extend(has_paused.then_some("DELIVERY"));
    titles.extend(has_blocked.then_some("BLOCKED"));
    titles.extend(has_blocked.then_some("OLDEST-BLOCKED"));
    titles.extend(has_bytes.then_some("BYTES"));
    table(&titles, &rows)
}

/// A limit, where zero means that there is none.
fn limit(count: u64) -> String {
    if count == 0 { "-".to_owned() } else { count.to_string() }
}

/// A row for each setting that the daemon has sent.
pub(super) fn settings_rows(settings: &v1::QueueSettings) -> Vec<(String, String)> {
    let message = dynamic(settings);
    let row = |field: FieldDescriptor| {
        let text = match (field.name(), &*message.get_field(&field)) {
            _ if field.supports_presence() && !message.has_field(&field) => return None,
            // Other rows show these.
            ("paused" | "rate_period", _) => return None,
            ("rate_limit", _) => format!("{} per {}", settings.rate_limit(), setting(settings.rate_period)),
            (_, Value::Message(length)) => setting(length.transcode_to().ok()),
            (_, count) => limit(count.as_u64().or(count.as_u32().map(u64::from))?),
        };
        Some((field.name().replace('_', " "), text))
    };
    message.descriptor().fields().filter_map(row).collect()
}

/// Why a put changed nothing: the queue has `item` already. `None` if it has just been forgotten.
pub(super) fn duplicate_text(queue: &str, id: &str, item: Option<&v1::Item>) -> String {
    let what = match item.map(v1::Item::state) {
        Some(v1::ItemState::Dead) => format!(
            "already has the item {id:?}, which is dead: nothing was put. To deliver it again: majorityd queue redrive {queue:?} {id:?}"
        ),
        Some(v1::ItemState::Done) => format!(
            "had the item {id:?}, which is done: nothing was put. To put it again, use another id, or wait until the queue forgets this one (its `done retention`)"
        ),
        Some(
            state @ (v1::ItemState::Ready
            | v1::ItemState::Delayed
            | v1::ItemState::Leased
            | v1::ItemState::Blocked),
        ) => {
            format!("already has the item {id:?}, which is {}: nothing was put", state_name(state))
        }
        Some(v1::ItemState::Unspecified) | None => format!("already has the item {id:?}: nothing was put"),
    };
    format!("the queue {queue:?} {what}")
}

/// The result of an ack, a nack or an extension, as text.
pub(super) fn outcome_text(outcome: v1::LeaseOutcome) -> &'static str {
    match outcome {
        v1::LeaseOutcome::Ok => "success",
        v1::LeaseOutcome::Buried => "the item is dead now, and is in the dead-letter queue",
        v1::LeaseOutcome::LeaseLost => "the lease has expired or was ended, or the lease id is wrong",
        v1::LeaseOutcome::AlreadyDone => "the item is already done",
        v1::LeaseOutcome::NoSuchItem => "no such item",
        v1::LeaseOutcome::Unspecified => "unknown outcome: the daemon is newer than this command",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::to_proto;

    #[test]
    fn effects_that_have_not_happened_are_named() {
        let then = crate::client::Then::default().set("a", "").increment("b", 1).put("c", "").delete("d");
        let request = then.request("q", v1::ItemLease::default());
        let effects = vec![
            v1::EffectOutcome::Applied.into(),
            v1::EffectOutcome::LeftOut.into(),
            v1::EffectOutcome::Pending.into(),
            99,
        ];
        assert_eq!(
            effect_notes(&request, &v1::AckThenResponse { effects, ..Default::default() }),
            [
                "the increment of \"b\" was left out: another client changed the key during the ack",
                "the put into \"c\" is still to come",
                "the removal of \"d\" has an outcome that only a newer daemon has",
            ]
        );
    }

    #[test]
    fn values_of_a_newer_daemon_are_shown_as_unknown() {
        let item = v1::Item { state: 99, ending: Some(99), ..v1::Item::default() };
        assert_eq!(item_text(&item).matches(" unknown\n").count(), 2);
        assert_eq!(removal_text(item.ending), Some("was removed without an ack"));
        assert_eq!(majorityd_command::output::json_of(&item)["ending"], 99);
    }

    #[test]
    fn reserved_item_is_shown_with_its_lease_id() {
        let item = v1::ReservedItem {
            id: "i".into(),
            payload: b"a\n\x1b[31m".as_slice().into(),
            attributes: [("kind".to_owned(), "x".to_owned())].into(),
            priority: -5,
            attempt: 2,
            lease_id: "secret".into(),
            fencing_token: 7,
            ttl: Some(to_proto(Duration::from_secs(30))),
            remaining: Some(to_proto(Duration::from_millis(29_940))),
            ..Default::default()
        };
        let text = reserved_text(&item);
        for line in [
            "id:            i",
            "lease id:      secret",
            "fencing token: 7",
            "attempt:       2",
            "priority:      -5",
            "put:           -",
            "remaining:     29.9s",
            "attribute:     kind=x",
            r#"payload:       "a\n\x1b[31m""#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }

    #[test]
    fn queues_and_dead_items_are_shown_in_tables() {
        let settings = v1::QueueSettings {
            lease_ttl: Some(to_proto(Duration::from_secs(90))),
            max_attempts: 10,
            ..v1::QueueSettings::default()
        };
        let queue = v1::Queue {
            name: "q".into(),
            settings: Some(settings),
            ready: 3,
            oldest_ready_age: Some(to_proto(Duration::from_millis(1_500))),
            ..v1::Queue::default()
        };
        let text = queue_text(&queue);
        for line in
            ["ready:           3", "oldest ready:    1.5s", "lease ttl:       1m 30s", "max items:       -"]
        {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
        assert_eq!(queue_table(std::slice::from_ref(&queue)).lines().count(), 2);
        // The column for paused queues moves no other.
        let paused = v1::QueueSettings { paused: true, ..settings };
        let paused = v1::Queue { name: "p".into(), settings: Some(paused), ..v1::Queue::default() };
        let text = queue_table(&[queue, paused]);
        let [titles, on, paused] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
        assert!(titles.ends_with("DEAD  DONE  DELIVERY"), "{text}");
        assert!(on.ends_with("  0     on") && paused.ends_with("  0     paused"), "{text}");
        let dead = v1::Item { id: "i".into(), reason: "no\nway".into(), attempts: 10, ..v1::Item::default() };
        let text = items_table(&[dead], false);
        assert!(text.ends_with(r#"i   10        0         -    -          "no\nway""#), "{text}");
    }
}
