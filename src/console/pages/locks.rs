//! Locks: a list with the holder of each, and one lock with its holders and waiters.

use std::time::Duration;

use maud::{Html, html};

use super::{Action, Frame, empty_page, link, search, span};
use crate::consensus::ClusterInventory;
use crate::lock::{HolderView, LockPage, LockView, WaitingClient};
use crate::types::ids::ProposerId;
use crate::types::token::Token;

pub(in crate::console) fn list_top(prefix: &str) -> Html {
    html! { h1 { "Locks" } (search("locks", prefix, "Locks")) }
}

pub(in crate::console) fn list(frame: &Frame, page: &LockPage, prefix: &str) -> Html {
    html! {
        @if page.locks.is_empty() && page.next.is_some() {
            (empty_page())
        } @else if page.locks.is_empty() {
            p.empty { @if prefix.is_empty() { "No lock is in use." } @else { "No lock with this prefix is in use." } }
        } @else {
            div.scroll { table {
                thead { tr {
                    th { "Lock" } th { "Holder" } th.wide { "Held for" } th { "Time left" } th.number { "Waiters" }
                } }
                tbody { @for lock in &page.locks { (row(frame, lock)) } }
            } }
        }
        @if let Some(next) = &page.next {
            p { a href=(link("locks", &[("prefix", prefix), ("after", next.as_str())])) rel="next" { "Next page" } }
        }
    }
}

fn row(frame: &Frame, lock: &LockView) -> Html {
    html! {
        tr {
            td { a href=(link("lock", &[("name", lock.name.as_str())])) { (lock.name) } }
            @match lock.holders.first() {
                Some(holder) => {
                    td.owner { (holder.owner) @if lock.holders.len() > 1 { " and " (lock.holders.len() - 1) " more" } }
                    td.wide { (held_for(frame, holder)) }
                    td { (time_left(holder)) }
                }
                None => { td.empty { "free, reserved for the next waiter" } td.wide {} td {} }
            }
            td.number { (lock.waiters) }
        }
    }
}

/// A fencing token contains the time when it was drawn.
fn held_for(frame: &Frame, holder: &HolderView) -> String {
    span(Token::at_unix_ms(frame.now_unix_ms).since(holder.token))
}

fn time_left(holder: &HolderView) -> String {
    match holder.remaining {
        Duration::ZERO => "over".to_owned(),
        remaining => span(remaining),
    }
}

/// One lock.
pub(in crate::console) struct OneLock<'a> {
    pub lock: &'a LockView,
    /// Waiting clients of this daemon.
    pub here: &'a [WaitingClient],
    pub this_daemon: ProposerId,
    /// Names the other daemons; `None` without a quorum.
    pub inventory: Option<&'a ClusterInventory>,
    /// Whether the viewer may release it.
    pub may_release: bool,
}

pub(in crate::console) fn lock(frame: &Frame, shown: &OneLock<'_>) -> Html {
    let OneLock { lock, .. } = shown;
    let is_shared = lock.holders.iter().any(|holder| holder.is_shared);
    html! {
        @if lock.holders.is_empty() && lock.waiters == 0 { p.empty { "The lock is free, and no client waits for it." } }
        @else {
            section {
                h2 { "Holders" }
                @if lock.limit > 1 { p.note { "Up to " (lock.limit) " clients can hold this lock at a time." } }
                @if is_shared { p.note { "The lock is held for reading, which any number of clients can do together." } }
                (holders(frame, lock, shown.may_release))
            }
            section {
                h2 { "Waiters" }
                (waiters(shown))
            }
        }
    }
}

fn holders(frame: &Frame, lock: &LockView, may_release: bool) -> Html {
    html! {
        div.scroll { table {
            thead { tr { th { "Holder" } th { "Held for" } th { "Time left" } @if may_release { th {} } th.number { "Fencing token" } th { "Attributes" } } }
            tbody { @for holder in &lock.holders { tr {
                td { (holder.owner) @if holder.is_released { " (released)" } }
                td { (held_for(frame, holder)) }
                td { (time_left(holder)) " of " (span(holder.ttl)) }
                @if may_release { td { (release_button(lock, holder)) } }
                td.number { (holder.token) }
                td { @for (name, value) in &holder.attributes { span.tag { (name) "=" (value) } " " } }
            } } }
        } }
    }
}

fn release_button(lock: &LockView, holder: &HolderView) -> Html {
    let name = lock.name.as_str();
    let owner = holder.owner.as_str();
    let confirm = format!(
        "End the lease of {owner} on {name}? Make sure that this client has stopped: another one gets the lock at once."
    );
    let fields = vec![("name", name.to_owned()), ("token", holder.token.to_string())];
    Action { path: "actions/release", name: "Release", of: owner, confirm, fields }.button()
}

fn waiters(shown: &OneLock<'_>) -> Html {
    let elsewhere = shown.lock.waiting.iter().filter(|(daemon, _)| *daemon != shown.this_daemon);
    let host = |daemon: ProposerId| {
        let known = shown.inventory.and_then(|inventory| inventory.daemon(daemon));
        known.map_or_else(|| format!("daemon {daemon}"), |known| known.host.clone())
    };
    html! {
        @if shown.lock.waiters == 0 && shown.here.is_empty() { p.empty { "No client waits." } }
        ol {
            @for client in shown.here { li { (client.owner) ", for " (span(client.waited)) } }
        }
        ul.plain { @for (daemon, count) in elsewhere {
            li { (count) @if *count == 1 { " client" } @else { " clients" } " of the daemon on " strong { (host(*daemon)) } }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{ODD, check, frame};
    use super::super::{Tab, page};
    use super::*;
    use crate::types::ids::{LockName, Owner};

    fn held() -> LockView {
        let holder = HolderView {
            owner: Owner::parse(ODD).unwrap(),
            token: Token::at_unix_ms(1_000),
            is_shared: false,
            is_released: false,
            ttl: Duration::from_secs(30),
            remaining: Duration::from_secs(12),
            attributes: vec![("job".into(), ODD.into())],
        };
        LockView {
            name: LockName::parse(ODD).unwrap(),
            holders: vec![holder],
            limit: 1,
            waiters: 3,
            waiting: vec![(ProposerId(7), 1), (ProposerId(8), 2)],
            nodes: Vec::new(),
        }
    }

    #[test]
    fn lists_show_holder_and_waiters() {
        let frame = frame(Tab::Locks);
        let locks = LockPage { locks: vec![held()], next: Some(LockName::parse("z&z").unwrap()) };
        let text = page(&frame, "Locks", &list_top(ODD), Some(&list(&frame, &locks, ODD)));
        check(&text);
        for part in ["12 s", "&lt;script&gt;", "after=z%26z", "<td class=\"number\">3</td>"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn waiters_are_named_or_counted_by_daemon() {
        let frame = frame(Tab::Locks);
        let waiting = WaitingClient { owner: Owner::parse("bob").unwrap(), waited: Duration::ZERO };
        let shown = OneLock {
            lock: &held(),
            here: &[waiting],
            this_daemon: ProposerId(7),
            inventory: None,
            may_release: true,
        };
        let text = page(&frame, "Lock", &html! {}, Some(&lock(&frame, &shown)));
        check(&text);
        assert!(text.contains("bob, for under 1 s") && text.contains("2 clients of the daemon"), "{text}");
        assert!(text.contains("action=\"actions/release\""));
        let text = lock(&frame, &OneLock { may_release: false, ..shown }).into_string();
        assert!(!text.contains("<form"));
    }
}
