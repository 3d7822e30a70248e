//! The pages of the console. Each function here and in the submodules turns data into HTML and does
//! nothing else.
//!
//! All links are relative, so the pages also work behind a proxy that serves them below a path. The
//! script replaces the element `live` every few seconds while the page is visible.

mod chart;
pub(super) mod cluster;
pub(super) mod locks;
pub(super) mod overview;
pub(super) mod queue;
pub(super) mod queues;
pub(super) mod schedules;

use std::time::Duration;

use maud::{DOCTYPE, Html, html};

use super::viewer::Denial;
use crate::runtime::Moment;
use crate::types::ids::{displayed, is_bidi_control};

/// The parts of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tab {
    Overview,
    Locks,
    Queues,
    Schedules,
    Cluster,
}

/// The default name of a cluster, which is not worth showing.
const DEFAULT_NAME: &str = "majorityd";

const TABS: [(Tab, &str, &str); 5] = [
    (Tab::Overview, "./", "Overview"),
    (Tab::Locks, "locks", "Locks"),
    (Tab::Queues, "queues", "Queues"),
    (Tab::Schedules, "schedules", "Schedules"),
    (Tab::Cluster, "cluster", "Cluster"),
];

/// What all pages show around their content.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    pub cluster: String,
    pub tab: Tab,
    /// The relative link to the folder of the pages.
    pub root: &'static str,
    pub visitor: Visitor,
    /// The result of the last action.
    pub notice: Option<&'static str>,
    pub way_to_buttons: Option<&'static str>,
    /// The current time of the daemon's clock.
    pub now: Moment,
    /// The same by the wall clock.
    pub now_unix_ms: u64,
}

/// The reader of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Visitor {
    /// There are no access rules, so there is nothing to sign in for.
    Anyone,
    /// Signing in may show more.
    Stranger,
    /// The identity that has signed in.
    Known(String),
}

/// A whole page. `top` stays, and the script updates `live`, if there is one.
pub(super) fn page(frame: &Frame, title: &str, top: &Html, live: Option<&Html>) -> String {
    let root = frame.root;
    let named = Some(&frame.cluster).filter(|cluster| *cluster != DEFAULT_NAME);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) @if let Some(cluster) = named { " · " (cluster) } " · majorityd" }
                link rel="stylesheet" href={ (root) "console.css?v=" (env!("CARGO_PKG_VERSION")) };
                script src={ (root) "console.js?v=" (env!("CARGO_PKG_VERSION")) } defer {}
                @if live.is_some() { noscript { meta http-equiv="refresh" content="10"; } }
            }
            body {
                header {
                    a.brand href={ (root) "./" } { "majorityd" }
                    @if let Some(cluster) = named { span.cluster { (cluster) } }
                    nav aria-label="Pages" {
                        @for (tab, link, name) in TABS {
                            a href={ (root) (link) } aria-current=[(tab == frame.tab).then_some("page")] { (name) }
                        }
                    }
                    span.viewer {
                        @match &frame.visitor {
                            Visitor::Anyone => {},
                            Visitor::Stranger => a href={ (root) "sign-in" } { "Sign in" },
                            Visitor::Known(name) => (name),
                        }
                    }
                }
                p #stale role="status" hidden {
                    "The daemon does not answer. This page shows its last state and keeps trying."
                }
                main {
                    @if let Some(notice) = frame.notice { p.notice #notice role="status" { (notice) } }
                    (top)
                    @if let Some(live) = live { div #live { (live) } }
                    @if let Some(way) = frame.way_to_buttons { p.note { (way) } }
                }
            }
        }
    };
    displayed_html(&page.into_string())
}

/// Does what [`displayed`] does, but only between the tags: forms send attributes such as `value`
/// back, so these must not change. All `<` and `>` in names are escaped.
fn displayed_html(html: &str) -> String {
    let mut is_tag = false;
    let shown = |c| {
        is_tag = c == '<' || (is_tag && c != '>');
        if is_bidi_control(c) && !is_tag { char::REPLACEMENT_CHARACTER } else { c }
    };
    html.chars().map(shown).collect()
}

/// A link with a query, for example to a lock.
pub(super) fn link(path: &str, query: &[(&str, &str)]) -> String {
    let start = format!("{path}?");
    let length = start.len();
    url::form_urlencoded::Serializer::for_suffix(start, length).extend_pairs(query).finish()
}

/// Says why a part of a page is missing.
pub(super) fn denied(denial: &Denial) -> Html {
    html! {
        @match denial {
            Denial::SignIn(text) => p.empty { (text) " " a href="sign-in" { "Sign in" } },
            Denial::Forbidden(text) => p.empty { (text) },
        }
    }
}

/// Says that the data of a page is missing.
pub(super) fn unread() -> Html {
    html! {
        p.notice.bad {
            "This can't be shown now, because too few nodes have answered. "
            a href="cluster" { "See the state of the nodes." }
        }
    }
}

/// For a page of a list that has met only removed entries.
fn empty_page() -> Html {
    html! { p.empty { "None on this page, but more may follow." } }
}

/// Explains the dialog that follows.
pub(super) fn sign_in() -> Html {
    html! {
        h1 { "Sign in" }
        p { "Your browser will ask for a name and a password. Enter your access token as the password. The name does not matter." }
        p { a href="sign-in?ask=now" { "Continue" } }
        p.note { "Operators make tokens with " code { "majorityd token" } ". To sign out, close the browser." }
    }
}

/// The answer to an action that failed. `back` is a relative link.
pub(super) fn failure(frame: &Frame, title: &str, text: &str, back: &str) -> String {
    let text = html! {
        h1 { (title) }
        p { (text) }
        p { a href=(back) { "Back" } }
    };
    page(&Frame { root: "../", ..frame.clone() }, title, &text, None)
}

/// A number of things.
pub(super) fn count(number: u64, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

/// A search for names with a prefix.
fn search(path: &str, prefix: &str, what: &str) -> Html {
    html! {
        form.search action=(path) role="search" {
            input type="search" name="prefix" value=(prefix) placeholder=(format!("{what} that start with …"))
                aria-label=(format!("{what} that start with"));
            button { "Search" }
        }
    }
}

/// A button that changes something.
struct Action<'a> {
    path: &'a str,
    name: &'a str,
    /// The lock, item or holder, for screen readers.
    of: &'a str,
    /// A question to confirm first; empty for none.
    confirm: String,
    fields: Vec<(&'a str, String)>,
}

impl Action<'_> {
    fn button(&self) -> Html {
        html! {
            form method="post" action=(self.path) data-confirm=[Some(displayed(&self.confirm)).filter(|text| !text.is_empty())] {
                @for (name, value) in &self.fields { input type="hidden" name=(name) value=(value); }
                button aria-label=(format!("{}: {}", self.name, self.of)) { (self.name) }
            }
        }
    }
}

/// A duration in one or two units.
pub(super) fn span(length: Duration) -> String {
    let seconds = length.as_secs();
    match seconds {
        0 => "under 1 s".to_owned(),
        1..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn ago(then_unix_ms: u64, now_unix_ms: u64) -> String {
    match now_unix_ms.saturating_sub(then_unix_ms) {
        0..=999 => "just now".to_owned(),
        ms => format!("{} ago", span(Duration::from_millis(ms))),
    }
}

/// Bytes in the largest unit that fits, such as `1.5 MiB`.
fn memory(bytes: u64) -> String {
    match [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{:.1} {unit}", bytes as f64 / f64::from(1 << bits)),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
pub(super) mod testing {
    use std::sync::Arc;

    use super::*;
    use crate::consensus::{
        ClusterStatus, DaemonFacts, Figures, MemberState, NodeConnection, NodeStatus, Tolerance,
    };
    use crate::types::ids::{NodeIndex, ProposerId};
    use crate::types::quorum::ClusterSize;

    /// Text that would do harm if it were not escaped.
    pub const ODD: &str = "<script>alert('x')</script>&\"";

    pub fn node(index: u8) -> NodeStatus {
        NodeStatus {
            change: None,
            index: NodeIndex(index),
            address: format!("redis-{index}:6379"),
            connection: NodeConnection::Ready,
            listed: Some(MemberState::Member),
            counts: true,
            is_full: false,
            is_unstable: false,
            pace: Default::default(),
            joins: 0,
            problem: None,
            has_listed_incarnation: Some(true),
            join: None,
            missed: 0,
            figures: Some(Figures {
                round_trip: Duration::from_micros(1_500),
                clock_offset_us: -250_000,
                measured_unix_ms: 0,
            }),
            version: Some("7.2.4".into()),
        }
    }

    /// A healthy cluster of three nodes.
    pub fn status() -> ClusterStatus {
        ClusterStatus {
            outdated_addresses: None,
            ttl_max_advice: None,
            awaits_bootstrap: false,
            size: ClusterSize::new(3).unwrap(),
            counting: 3,
            serves: true,
            is_not_durable: false,
            grants: true,
            tolerates: Tolerance { stops: 1, data_losses: 1 },
            damaged: 0,
            summary: "HEALTHY: 3 of 3 nodes available".to_owned(),
            nodes: (0..3).map(node).collect(),
            events: Vec::new(),
            level: None,
            daemon: Arc::new(DaemonFacts {
                cluster: "blue".into(),
                host: "web-1".into(),
                version: "0.1.0",
                proposer: ProposerId(7),
                started_unix_ms: 1_000,
                settings: vec![("grpc.listen".into(), ODD.into())],
            }),
        }
    }

    pub fn frame(tab: Tab) -> Frame {
        Frame {
            cluster: ODD.into(),
            tab,
            root: "",
            visitor: Visitor::Stranger,
            notice: None,
            way_to_buttons: None,
            now: Moment::from_start(Duration::from_secs(7_200)),
            now_unix_ms: 61_000,
        }
    }

    /// Checks that foreign text is harmless and that nothing is loaded from elsewhere.
    pub fn check(page: &str) {
        assert!(!page.contains("<script>"), "{page}");
        assert!(!page.contains("style=") && !page.contains("//"), "{page}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_escape_foreign_text() {
        let shown = page(&testing::frame(Tab::Locks), testing::ODD, &html! {}, None);
        testing::check(&shown);
        assert!(shown.contains("&lt;script&gt;") && shown.contains("href=\"locks\" aria-current=\"page\""));
    }

    #[test]
    fn names_do_not_reorder_pages() {
        let name = "a\u{202e}b";
        let fields = vec![("name", name.to_owned())];
        let confirm = format!("Delete {name}?");
        let button = Action { path: "x", name: "Delete", of: "it", confirm, fields }.button();
        let shown = page(&testing::frame(Tab::Locks), name, &html! { p { (name) } (button) }, None);
        assert!(shown.contains("<title>a\u{fffd}b ") && shown.contains("<p>a\u{fffd}b</p>"), "{shown}");
        assert!(shown.contains("Delete a\u{fffd}b?"), "{shown}");
        assert!(shown.contains("value=\"a\u{202e}b\""), "forms send the name back: {shown}");
    }

    #[test]
    fn links_escape_names() {
        assert_eq!(link("lock", &[("name", "a/b c&d=é")]), "lock?name=a%2Fb+c%26d%3D%C3%A9");
    }

    #[test]
    fn durations_have_one_or_two_units() {
        for (seconds, text) in
            [(0, "under 1 s"), (90, "90 s"), (150, "2 min"), (7_260, "2 h 1 min"), (200_000, "2 days")]
        {
            assert_eq!(span(Duration::from_secs(seconds)), text);
        }
    }
}
