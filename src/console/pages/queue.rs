//! One queue: its counts over the last hour, and its items by state.

use maud::{Html, html};

use super::chart::{chart, short};
use super::overview::tile;
use super::{Action, Frame, ago, count, link, memory, span};
use crate::console::history::QueueSample;
use crate::queue::{Ending, ItemPage, ItemState, ItemView, QueueView};
use crate::types::ids::ItemId;

/// The most bytes of a payload on the page.
const PAYLOAD_SHOWN: usize = 4_096;
/// The most characters of a payload in the list of items.
const BEGINNING_SHOWN: usize = 100;

/// The states whose items can be listed, with their names in links.
pub(in crate::console) const STATES: [(ItemState, &str, &str); 5] = [
    (ItemState::Ready, "ready", "Ready"),
    (ItemState::Delayed, "delayed", "Delayed"),
    (ItemState::Blocked, "blocked", "Blocked"),
    (ItemState::Leased, "leased", "Leased"),
    (ItemState::Dead, "dead", "Dead"),
];

/// Everything that the page shows.
pub(in crate::console) struct OneQueue<'a> {
    pub queue: &'a QueueView,
    pub history: &'a [QueueSample],
    pub state: ItemState,
    pub items: &'a ItemPage,
    /// For each item, the one that it waits for.
    pub blockers: &'a [Option<ItemId>],
    pub rights: QueueRights,
}

/// Which actions the viewer may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::console) struct QueueRights {
    /// Pause and resume the queue.
    pub pause: bool,
    /// Redrive and purge dead items.
    pub force: bool,
    /// Deliver an item now, or delete it.
    pub edit: bool,
}

pub(in crate::console) fn queue(frame: &Frame, shown: &OneQueue<'_>) -> Html {
    let OneQueue { queue, history, .. } = shown;
    let name = queue.queue.as_str();
    let counts = queue.counts;
    let drawn = |label, value: fn(&QueueSample) -> f64| {
        Some(chart(label, frame.now, history.iter().map(|sample| (sample.at, value(sample)))))
    };
    let settings = &queue.options;
    html! {
        @if settings.is_paused { p.notice.warning { "This queue is paused: consumers get no items." } }
        section.tiles aria-label="Items" {
            (tile("Ready", &counts.ready.to_string(), drawn("ready items", |sample| sample.ready as f64)))
            (tile("Delayed", &counts.delayed.to_string(), drawn("delayed items", |sample| sample.delayed as f64)))
            @if counts.blocked > 0 { (tile("Blocked by their group", &counts.blocked.to_string(), None)) }
            (tile("Leased", &counts.leased.to_string(), drawn("leased items", |sample| sample.leased as f64)))
            (tile("Dead", &counts.dead.to_string(), drawn("dead items", |sample| sample.dead as f64)))
            (tile("Done per second", &queue.done_rate.map_or("–".to_owned(), short), drawn("done items per second", |sample| sample.done_rate)))
            (tile("Estimated memory", &memory(queue.bytes), None))
            (tile("Age of the oldest ready item", &queue.oldest_ready_age.map_or("–".to_owned(), span), None))
            @if let Some(age) = queue.oldest_blocked_age { (tile("Age of the oldest blocked item", &span(age), None)) }
        }
        p.note {
            "A consumer has " (span(settings.lease_ttl)) " for an item, unless it extends its lease. "
            @if settings.max_attempts > 0 {
                "An item is dead after " (count(settings.max_attempts.into(), "attempt", "attempts")) ". "
            }
            @if settings.max_items > 0 { "The queue takes at most " (count(settings.max_items, "item", "items")) ". " }
            @if settings.max_in_flight > 0 { "Consumers have at most " (count(settings.max_in_flight.into(), "item", "items")) " in flight. " }
            @if settings.rate_limit > 0 { "The rate limit is " (count(settings.rate_limit.into(), "item", "items")) " in " (span(settings.rate_period)) ". " }
            @if !settings.idle_expiry.is_zero() { "The queue is deleted when it is empty and was not used for " (span(settings.idle_expiry)) "." }
        }
        (queue_actions(shown))
        section {
            h2 { "Items" }
            nav.states aria-label="States" { @for (state, path, title) in STATES {
                a href=(link("queue", &[("name", name), ("state", path)])) aria-current=[(state == shown.state).then_some("true")] { (title) }
            } }
            (items(frame, shown))
        }
    }
}

/// Finds one item by its id.
pub(in crate::console) fn search(queue: &str, id: &str) -> Html {
    html! {
        form.search action="queue" role="search" {
            input type="hidden" name="name" value=(queue);
            input type="search" name="id" value=(id) placeholder="Id of an item" aria-label="Id of an item";
            button { "Find" }
        }
    }
}

fn state_name(state: ItemState) -> &'static str {
    STATES.iter().find(|(known, ..)| *known == state).map_or("ready", |(_, name, _)| name)
}

fn queue_actions(shown: &OneQueue<'_>) -> Html {
    let queue = shown.queue;
    let rights = shown.rights;
    let name = queue.queue.as_str();
    let action = |path, title, confirm: String| {
        let fields = vec![("name", name.to_owned()), ("state", state_name(shown.state).to_owned())];
        Action { path, name: title, of: name, confirm, fields }.button()
    };
    html! {
        div.actions {
            @if rights.pause && queue.options.is_paused { (action("actions/resume", "Resume", String::new())) }
            @if rights.pause && !queue.options.is_paused {
                (action("actions/pause", "Pause", format!("Pause {name}? Consumers get no items until you resume it.")))
            }
            @if rights.force && queue.counts.dead > 0 {
                (action("actions/redrive-all", "Redrive all dead items", format!("Deliver all dead items of {name} again?")))
                (action("actions/purge-dead", "Purge all dead items", format!("Delete all dead items of {name}? They can't be restored.")))
            }
        }
    }
}

fn items(frame: &Frame, shown: &OneQueue<'_>) -> Html {
    let name = shown.queue.queue.as_str();
    let state = state_name(shown.state);
    html! {
        @if shown.items.items.is_empty() {
            p.empty { @if shown.items.next.is_some() { "No items on this page." } @else { "No items." } }
        }
        @for (item, blocker) in shown.items.items.iter().zip(shown.blockers) {
            (item_details(frame, name, item, blocker.as_ref(), shown.rights))
        }
        @if let Some(next) = &shown.items.next {
            @let due = next.number();
            @let query = [("name", name), ("state", state), ("after", &next.member), ("due", &due)];
            p { a href=(link("queue", &query)) rel="next" { "Next page" } }
        }
    }
}

fn item_details(
    frame: &Frame,
    queue: &str,
    item: &ItemView,
    blocker: Option<&ItemId>,
    rights: QueueRights,
) -> Html {
    let id = item.id.as_str();
    let is_removed = !matches!(item.ending, Ending::Acked | Ending::Unknown);
    let trail = &item.trail;
    let leased = trail.lease_unix_ms.map(|time| {
        html! { (ago(time, frame.now_unix_ms)) @if let Some(name) = &trail.consumer { " by " code { (name) } } }
    });
    let action = |path, title, confirm: String| {
        let fields = vec![
            ("name", queue.to_owned()),
            ("id", id.to_owned()),
            ("state", state_name(item.state).to_owned()),
        ];
        Action { path, name: title, of: id, confirm, fields }.button()
    };
    html! {
        details.item id=(format!("item-{id}")) {
            summary {
                code { (id) } " "
                span { "put " (ago(item.put_unix_ms, frame.now_unix_ms)) ", " (count(item.attempts.into(), "attempt", "attempts")) } " "
                @if item.state == ItemState::Done { span.tag.warning[is_removed] { (ending_name(item.ending)) } " " }
                @if let (ItemState::Leased, Some(leased)) = (item.state, &leased) { span { "leased " (leased) } " " }
                @if let Some(group) = &item.content.group { span { "group " code { (group) } } " " }
                @if !item.reason.is_empty() { span.reason { (item.reason) } }
                code.beginning { (beginning(&item.content.payload)) }
            }
            dl {
                @if let Some(leased) = &leased { dt { "Leased" } dd { (leased) } }
                @if trail.expired_leases > 0 { dt { "Expired leases" } dd { (trail.expired_leases) } }
                @if let Some(time) = trail.failure_unix_ms { dt { "Failed" } dd { (ago(time, frame.now_unix_ms)) } }
                @if let Some(details) = &trail.details { dt { "Details" } dd { pre { (details) } } }
                @if let Some(remaining) = item.remaining { dt { "Time left" } dd { (span(remaining)) } }
                @if let Some(left) = item.expires_in { dt { "Expires in" } dd { (span(left)) } }
                @if let Some(group) = &item.content.group { dt { "Group" } dd { (group) } }
                @if let Some(id) = blocker { dt { "Waits for" } dd { a href=(link("queue", &[("name", queue), ("id", id.as_str())])) { (id) } } }
                @if let Some(result) = &item.result { dt { "Result" } dd { pre { (payload(result)) } } }
                @if item.has_pending_effects { dt { "Effects" } dd { "Some are still to come" } }
                @for position in item.left_out.positions() { dt { "Left out" } dd { "Effect " (position + 1) " of its ack" } }
                @if item.content.priority != 0 { dt { "Priority" } dd { (item.content.priority) } }
                @for (name, value) in &item.content.attributes { dt { (name) } dd { (value) } }
            }
            pre { (payload(&item.content.payload)) }
            div.actions {
                @if rights.force && item.state == ItemState::Dead { (action("actions/redrive", "Redrive", String::new())) }
                @if rights.edit && item.state == ItemState::Delayed { (action("actions/deliver-now", "Deliver now", String::new())) }
                @if rights.edit && item.state != ItemState::Leased && item.state != ItemState::Done {
                    (action("actions/delete", "Delete", format!("Delete the item {id}? It can't be restored.")))
                }
            }
        }
    }
}

fn ending_name(ending: Ending) -> &'static str {
    match ending {
        Ending::Unknown => "done",
        Ending::Acked => "acked",
        Ending::Cancelled => "cancelled",
        Ending::Purged => "purged",
        Ending::Expired => "expired",
        Ending::Removed => "removed",
    }
}

/// The first characters of a payload, on one line.
fn beginning(bytes: &[u8]) -> String {
    let shown = payload(&bytes[..bytes.len().min(4 * BEGINNING_SHOWN)]);
    let line = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(BEGINNING_SHOWN) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// The start of a payload, as text if it is text.
fn payload(bytes: &[u8]) -> String {
    let start = &bytes[..bytes.len().min(PAYLOAD_SHOWN)];
    // The limit may cut the last character.
    let text = match std::str::from_utf8(start) {
        Ok(text) => Some(text),
        Err(error) if error.error_len().is_none() => std::str::from_utf8(&start[..error.valid_up_to()]).ok(),
        Err(_) => None,
    };
    let is_text = |text: &&str| !text.contains(|c: char| c.is_control() && !c.is_whitespace());
    let (shown, length) = match text.filter(is_text) {
        Some("") => return "(empty)".to_owned(),
        Some(text) => (text.to_owned(), text.len()),
        None => {
            let hex =
                |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
            (start.chunks(16).map(hex).collect::<Vec<_>>().join("\n"), start.len())
        }
    };
    match bytes.len() - length {
        0 => shown,
        more => format!("{shown}\n… and {more} more bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{ODD, check, frame};
    use super::super::{Tab, page};
    use super::*;
    use crate::queue::{EffectSet, ItemContent, ItemCursor, QueueCounts, QueueOptions};
    use crate::types::ids::QueueName;
    use crate::types::token::Token;

    #[test]
    fn dead_items_have_payload_and_reason() {
        let frame = frame(Tab::Queues);
        let item = ItemView {
            ending: Default::default(),
            has_pending_effects: false,
            left_out: Default::default(),
            id: ItemId::parse("i-1").unwrap(),
            state: ItemState::Dead,
            content: ItemContent {
                payload: ODD.into(),
                attributes: vec![("kind".into(), ODD.into())],
                priority: 5,
                ..ItemContent::default()
            },
            attempts: 10,
            put_unix_ms: 1_000,
            remaining: None,
            token: Token::ZERO,
            reason: format!("no such user {ODD}"),
            expires_in: None,
            result: None,
            trail: Default::default(),
        };
        let next = Some(ItemCursor { member: "0 1".into(), due_unix_ms: 7, node: None });
        let queue_view = QueueView {
            queue: QueueName::parse("mail").unwrap(),
            options: QueueOptions::default(),
            counts: QueueCounts { dead: 1, ..QueueCounts::default() },
            oldest_ready_age: None,
            oldest_blocked_age: None,
            bytes: 0,
            done_rate: None,
        };
        let items = ItemPage { items: vec![item], next };
        let rights = QueueRights { pause: true, force: true, edit: true };
        let shown = OneQueue {
            queue: &queue_view,
            history: &[],
            state: ItemState::Dead,
            items: &items,
            blockers: &[None],
            rights,
        };
        let text = page(&frame, "mail", &html! {}, Some(&queue(&frame, &shown)));
        check(&text);
        for part in [
            "no such user",
            "&lt;script&gt;",
            "put 60 s ago, 10 attempts",
            "after=0+1&amp;due=7",
            "actions/purge-dead",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let text = queue(&frame, &OneQueue { rights: QueueRights::default(), ..shown }).into_string();
        assert!(!text.contains("<form"));

        let done = ItemView { state: ItemState::Done, ..items.items[0].clone() };
        let acked = ItemView { ending: Ending::Acked, left_out: EffectSet(0b10), ..done.clone() };
        for (item, part) in
            [(ItemView { ending: Ending::Cancelled, ..done }, "warning\">cancelled<"), (acked, "Effect 2 of")]
        {
            let text = item_details(&frame, "mail", &item, None, rights).into_string();
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn list_has_the_beginning_of_each_payload() {
        assert_eq!(beginning(b"to: ann\n\n  hello "), "to: ann hello");
        assert_eq!((beginning(b""), beginning(&[0, 255])), ("(empty)".to_owned(), "00 ff".to_owned()));
        assert_eq!(beginning("é".repeat(3_000).as_bytes()), format!("{}…", "é".repeat(100)));
    }

    #[test]
    fn payloads_are_shown_as_text_or_bytes() {
        assert_eq!(payload(b""), "(empty)");
        assert_eq!(payload("{\n \"é\": 1}".as_bytes()), "{\n \"é\": 1}");
        assert_eq!(payload(&[0, 255]), "00 ff");
        let cut = "é".repeat(3_000);
        assert!(payload(cut.as_bytes()).ends_with("é\n… and 1904 more bytes"));
        let odd = format!("a{cut}");
        assert!(payload(odd.as_bytes()).ends_with("é\n… and 1906 more bytes"));
    }
}
