//! The paths of the HTTP port.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{DefaultBodyLimit, Extension, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
use http::header::ACCEPT;
use http::{HeaderMap, StatusCode};
use maud::{Html, html};
use serde::Deserialize;

use super::actions::{self, Action};
use super::metrics::Format;
use super::pages::{self, Frame, Tab, cluster, denied, locks, overview, queue, queues, schedules, unread};
use super::responses::{self, HTML, TEXT, respond};
use super::viewer::{Denial, Viewer, is_embedded_elsewhere};
use super::{Console, STOPPING};
use crate::queue::{ItemCursor, ItemListRequest, ItemPage, ItemState, QueueError};
use crate::security::access::{AccessScope, Need, Right, Service};
use crate::types::ids::{ItemId, LockName, QueueName};

/// Limit for the form of an action, in bytes. The longest has two names of 512 bytes.
const FORM_BYTES_MAX: usize = 16 << 10;
/// Locks or queues on one page.
const PAGE_SIZE: usize = 50;
/// Items on one page, and about how many bytes. Pages are read again every few seconds.
const ITEMS_PAGE_SIZE: usize = 20;
const ITEMS_PAGE_BYTES: usize = 256 << 10;
/// The most daemons on the page of the cluster.
const DAEMONS_SHOWN: usize = 50;

pub(super) fn router(console: Arc<Console>) -> Router {
    let style = async || responses::asset("text/css", include_str!("assets/console.css"));
    let script = async || responses::asset("text/javascript", include_str!("assets/console.js"));
    let pages = Router::new()
        .route("/", get(show_overview))
        .route("/locks", get(list_locks))
        .route("/lock", get(show_lock))
        .route("/queues", get(list_queues))
        .route("/queue", get(show_queue))
        .route("/schedules", get(list_schedules))
        .route("/cluster", get(show_cluster))
        .route("/sign-in", get(sign_in))
        .route("/console.css", get(style))
        .route("/console.js", get(script))
        .route("/actions/{action}", post(actions::act))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .layer(middleware::from_fn_with_state(console.clone(), protect));
    // Probes and scrapers come under any name, from proxies, too.
    Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(live))
        .route("/readyz", get(ready))
        .route("/readiness", get(readiness))
        .merge(pages)
        .method_not_allowed_fallback(async || {
            respond(StatusCode::METHOD_NOT_ALLOWED, TEXT, "use GET or HEAD; actions need POST\n")
        })
        .fallback(async || respond(StatusCode::NOT_FOUND, TEXT, "not found\n"))
        .with_state(console)
}

async fn protect(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if !console.access.admits(peer) {
        let text = "Other machines get only probes and metrics from this port. To use the console, set access.file \
                    and sign in with a token, or open it on 127.0.0.1 through a tunnel. To show locks, queues and \
                    payloads to every client, set access.allow_anyone = true.\n";
        return respond(StatusCode::FORBIDDEN, TEXT, text);
    }
    match refuse_other_sites(&console, &request) {
        Ok(()) => next.run(request).await,
        Err((code, text)) => respond(code, TEXT, text),
    }
}

/// Refuses requests that other web sites cause: see [`super::Hosts`] and [`is_embedded_elsewhere`].
fn refuse_other_sites(console: &Console, request: &Request) -> Result<(), (StatusCode, String)> {
    if is_embedded_elsewhere(request.headers()) {
        return Err((StatusCode::FORBIDDEN, "other web sites can't use this port\n".to_owned()));
    }
    console.hosts.check(request).map_err(|host| {
        let text = format!(
            "Browsers can't open this page as \"{}\" over HTTP. Use HTTPS, an IP address or localhost, or add \
             the name to the setting http.allowed_hosts.\n",
            host.escape_debug()
        );
        (StatusCode::MISDIRECTED_REQUEST, text)
    })
}

/// Only clients that may read all queues get their names and sizes, and no other web site does.
async fn metrics(State(console): State<Arc<Console>>, request: Request) -> Response {
    let may_read = console.access.viewer(request.headers()).may_read(Service::Queues);
    let with_queues = may_read && refuse_other_sites(&console, &request).is_ok();
    let format = wanted_format(request.headers());
    if with_queues {
        console.samples.refresh(&console.samples.metrics).await;
    }
    respond(StatusCode::OK, format.content_type(), console.metrics.render(format, with_queues))
}

/// OpenMetrics for clients that accept it, such as Prometheus; otherwise the older text format,
/// which everything can read.
fn wanted_format(headers: &HeaderMap) -> Format {
    let accepts = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    if accepts.into_iter().any(|value| value.contains("application/openmetrics-text")) {
        Format::OpenMetrics
    } else {
        Format::Text
    }
}

/// A daemon that can answer is alive.
async fn live() -> Response {
    respond(StatusCode::OK, TEXT, "ok\n")
}

async fn ready(State(console): State<Arc<Console>>) -> Response {
    if console.is_stopping() {
        return respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{STOPPING}\n"));
    }
    let status = console.observer.status();
    let code = if status.serves { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    respond(code, TEXT, format!("{}\n", status.summary))
}

async fn readiness(State(console): State<Arc<Console>>) -> Response {
    if console.is_stopping() {
        return respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{STOPPING}\n"));
    }
    let readiness = *console.readiness.borrow();
    let code = if readiness.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    respond(code, TEXT, format!("{}\n", readiness.describe()))
}

/// The query of a page. Each page uses some of these.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Asked {
    /// A lock or queue.
    name: String,
    /// An item.
    id: String,
    /// A part of a list.
    prefix: String,
    state: String,
    /// Where the list continues.
    after: String,
    due: String,
    /// The notice of an action.
    did: String,
    /// `now` if the reader knows what to enter.
    ask: String,
}

/// A query that can't be read counts as empty.
type AskedQuery = Result<Query<Asked>, QueryRejection>;

fn asked(query: AskedQuery) -> Asked {
    query.map(|Query(asked)| asked).unwrap_or_default()
}

const READ_LOCKS: Need = Need { service: Service::Locks, right: Right::Read };
const READ_QUEUES: Need = Need { service: Service::Queues, right: Right::Read };

/// Explains the dialog of the browser, opens it, and goes to the first page once it has a valid token.
async fn sign_in(State(console): State<Arc<Console>>, headers: HeaderMap, query: AskedQuery) -> Response {
    let viewer = console.access.viewer(&headers);
    if viewer.name().is_some() || console.access.rules.is_none() {
        return responses::redirect("./");
    }
    let frame = console.frame(Tab::Overview, &viewer, "");
    let page = pages::page(&frame, "Sign in", &pages::sign_in(), None);
    match asked(query).ask.as_str() {
        "now" => responses::challenge(page),
        _ => respond(StatusCode::OK, HTML, page),
    }
}

async fn show_overview(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    let viewer = console.access.viewer(&headers);
    if let Err(denial) = console.access.may_see_cluster(&viewer, peer) {
        return answer(&console.frame(Tab::Overview, &viewer, ""), "Overview", &html! {}, &denied(&denial));
    }
    let denial = viewer.may(READ_QUEUES, AccessScope::Prefix("")).err();
    let (inventory, sizes) = futures::join!(console.inventory(0), async {
        match &denial {
            None => Some(console.samples.refresh(&console.samples.overview).await),
            Some(_) => None,
        }
    });
    let queues = match (denial, sizes.as_ref().map(|sizes| (&sizes.queues, sizes.has_more, sizes.cut_after)))
    {
        (Some(denial), _) => overview::CheckedQueues::Denied(denial),
        (None, Some((Some(queues), has_more, cut_after))) => {
            overview::CheckedQueues::Read { queues, has_more, cut_after }
        }
        (None, Some((None, ..)) | None) => overview::CheckedQueues::Unread,
    };
    let history = &console.samples.history;
    let shown = overview::Overview {
        status: &console.observer.status(),
        is_stopping: console.is_stopping(),
        inventory: inventory.as_ref(),
        calls: &history.calls(),
        recent: history.recent_calls(),
        errors: &history.errors(&console.calls),
        queues,
        identities: &console.calls.identities.all(),
    };
    let frame = console.frame(Tab::Overview, &viewer, "");
    answer(&frame, "Overview", &html! {}, &overview::overview(&frame, &shown))
}

async fn list_locks(State(console): State<Arc<Console>>, headers: HeaderMap, query: AskedQuery) -> Response {
    let asked = asked(query);
    let viewer = console.access.viewer(&headers);
    let frame = console.frame(Tab::Locks, &viewer, &asked.did);
    let live = match viewer.may(READ_LOCKS, AccessScope::Prefix(&asked.prefix)) {
        Err(denial) => denied_list(&denial),
        Ok(()) => {
            match console.locks.list(&asked.prefix, PAGE_SIZE, &asked.after, console.deadline()).await {
                Ok(page) => locks::list(&frame, &page, &asked.prefix),
                Err(_) => unread(),
            }
        }
    };
    answer(&frame, "Locks", &locks::list_top(&asked.prefix), &live)
}

async fn show_lock(State(console): State<Arc<Console>>, headers: HeaderMap, query: AskedQuery) -> Response {
    let asked = asked(query);
    let viewer = console.access.viewer(&headers);
    let frame = console.frame(Tab::Locks, &viewer, &asked.did);
    let live = match (viewer.may(READ_LOCKS, AccessScope::Name(&asked.name)), LockName::parse(&asked.name)) {
        (Err(denial), _) => denied(&denial),
        (Ok(()), Err(error)) => bad_name(&error),
        (Ok(()), Ok(name)) => one_lock(&console, &viewer, &frame, &name).await,
    };
    answer(&frame, &asked.name, &html! { h1 { "Lock " (asked.name) } }, &live)
}

async fn one_lock(console: &Console, viewer: &Viewer, frame: &Frame, name: &LockName) -> Html {
    let (lock, inventory) =
        futures::join!(console.locks.get(name, console.deadline()), console.inventory(DAEMONS_SHOWN));
    let Ok(lock) = lock else { return unread() };
    let shown = locks::OneLock {
        lock: &lock,
        here: &console.locks.waiting_here(name),
        this_daemon: console.observer.status().daemon.proposer,
        inventory: inventory.as_ref(),
        may_release: console.access.offers(viewer, Action::Release.need(), name.as_str()),
    };
    locks::lock(frame, &shown)
}

async fn list_queues(State(console): State<Arc<Console>>, headers: HeaderMap, query: AskedQuery) -> Response {
    let asked = asked(query);
    let viewer = console.access.viewer(&headers);
    let frame = console.frame(Tab::Queues, &viewer, &asked.did);
    let live = match viewer.may(READ_QUEUES, AccessScope::Prefix(&asked.prefix)) {
        Err(denial) => denied_list(&denial),
        Ok(()) => match console.queues.list(&asked.prefix, PAGE_SIZE, &asked.after, console.deadline()).await
        {
            Ok(page) => {
                let history = &console.samples.history;
                page.queues.iter().for_each(|view| history.note_queue(view, frame.now));
                queues::list(&frame, &page, &asked.prefix, |view| history.queue(&view.queue))
            }
            Err(_) => unread(),
        },
    };
    answer(&frame, "Queues", &queues::list_top(&asked.prefix), &live)
}

async fn list_schedules(
    State(console): State<Arc<Console>>,
    headers: HeaderMap,
    query: AskedQuery,
) -> Response {
    let asked = asked(query);
    let viewer = console.access.viewer(&headers);
    let frame = console.frame(Tab::Schedules, &viewer, &asked.did);
    let may_manage = |name: &str| console.access.offers(&viewer, Action::RunSchedule.need(), name);
    let may_put = |queue: &str| console.access.offers(&viewer, actions::PUT_ITEMS, queue);
    let live = match viewer.may(READ_QUEUES, AccessScope::Prefix(&asked.prefix)) {
        Err(denial) => denied_list(&denial),
        Ok(()) => match console
            .workflows
            .schedules
            .list(&asked.prefix, PAGE_SIZE, &asked.after, console.deadline())
            .await
        {
            Ok((page, next)) => {
                schedules::list(&frame, &page, &asked.prefix, next.as_deref(), may_manage, may_put)
            }
            Err(_) => unread(),
        },
    };
    answer(&frame, "Schedules", &schedules::list_top(&asked.prefix), &live)
}

async fn show_queue(State(console): State<Arc<Console>>, headers: HeaderMap, query: AskedQuery) -> Response {
    let asked = asked(query);
    let viewer = console.access.viewer(&headers);
    let frame = console.frame(Tab::Queues, &viewer, &asked.did);
    let live = match (viewer.may(READ_QUEUES, AccessScope::Name(&asked.name)), QueueName::parse(&asked.name))
    {
        (Err(denial), _) => denied(&denial),
        (Ok(()), Err(error)) => bad_name(&error),
        (Ok(()), Ok(name)) => match one_queue(&console, &viewer, &frame, &name, &asked).await {
            Ok(page) => page,
            Err(QueueError::NoSuchQueue { .. }) => html! { p.empty { "There is no such queue." } },
            Err(_) => unread(),
        },
    };
    let top = html! { h1 { "Queue " (asked.name) } (queue::search(&asked.name, &asked.id)) };
    answer(&frame, &asked.name, &top, &live)
}

async fn one_queue(
    console: &Console,
    viewer: &Viewer,
    frame: &Frame,
    name: &QueueName,
    asked: &Asked,
) -> Result<Html, QueueError> {
    let view = console.queues.get(name, console.deadline()).await?;
    // Dead items are the reason why most people come.
    let default = if view.counts.dead > 0 { ItemState::Dead } else { ItemState::Ready };
    let named = queue::STATES.iter().find(|(_, path, _)| *path == asked.state);
    let state = named.map_or(default, |(state, ..)| *state);
    let items = match asked.id.as_str() {
        "" => list_items(console, name, state, asked).await?,
        id => find_item(console, name, id).await?,
    };
    let blockers = items.items.iter().map(|item| async {
        let group = item.content.group.as_ref().filter(|_| item.state == ItemState::Blocked)?;
        console.queues.blocker(name, group, console.deadline()).await.ok()?.filter(|id| *id != item.id)
    });
    let blockers = futures::future::join_all(blockers).await;
    let history = &console.samples.history;
    history.note_queue(&view, frame.now);
    let offers = |action: Action| console.access.offers(viewer, action.need(), name.as_str());
    let shown = queue::OneQueue {
        queue: &view,
        history: &history.queue(name),
        state: items.items.first().map_or(state, |item| item.state),
        items: &items,
        blockers: &blockers,
        rights: queue::QueueRights {
            pause: offers(Action::Pause),
            force: offers(Action::Redrive),
            edit: offers(Action::Delete),
        },
    };
    Ok(queue::queue(frame, &shown))
}

async fn list_items(
    console: &Console,
    name: &QueueName,
    state: ItemState,
    asked: &Asked,
) -> Result<ItemPage, QueueError> {
    let request = ItemListRequest {
        queue: name.clone(),
        state,
        page_size: ITEMS_PAGE_SIZE,
        after: ItemCursor::parse(&asked.due, &asked.after).or_else(|| ItemCursor::parse("0", &asked.after)),
        bytes_max: ITEMS_PAGE_BYTES,
        with_payloads: true,
    };
    console.queues.list_items(&request, console.deadline()).await
}

/// The item with this id, if there is one.
async fn find_item(console: &Console, name: &QueueName, id: &str) -> Result<ItemPage, QueueError> {
    let found = match ItemId::parse(id) {
        Ok(id) => match console.queues.get_item(name, &id, console.deadline()).await {
            Ok(item) => Some(item),
            Err(QueueError::NoSuchItem { .. }) => None,
            Err(error) => return Err(error),
        },
        Err(_) => None,
    };
    Ok(ItemPage { items: found.into_iter().collect(), next: None })
}

async fn show_cluster(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    let viewer = console.access.viewer(&headers);
    let frame = console.frame(Tab::Cluster, &viewer, "");
    if let Err(denial) = console.access.may_see_cluster(&viewer, peer) {
        return answer(&frame, "Cluster", &html! {}, &denied(&denial));
    }
    let inventory = console.inventory(DAEMONS_SHOWN).await;
    let status = console.observer.status();
    let live = cluster::cluster(&frame, &status, console.is_stopping(), inventory.as_ref());
    answer(&frame, "Cluster", &html! {}, &live)
}

fn answer(frame: &Frame, title: &str, top: &Html, live: &Html) -> Response {
    respond(StatusCode::OK, HTML, pages::page(frame, title, top, Some(live)))
}

/// The viewer may have the right to some names.
fn denied_list(denial: &Denial) -> Html {
    let may_search = matches!(denial, Denial::Forbidden(_));
    html! {
        (denied(denial))
        @if may_search { p.note { "If you may read some names, search for their prefix." } }
    }
}

/// The errors of names complete the sentence.
fn bad_name(error: &dyn std::error::Error) -> Html {
    html! { p.empty { "A name " (error) "." } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_metrics_need_an_accept_header() {
        let with = |accept: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, http::HeaderValue::from_static(accept));
            wanted_format(&headers)
        };
        // What Prometheus 3 sends.
        let prometheus =
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,text/plain;q=0.3";
        assert_eq!(with(prometheus), Format::OpenMetrics);
        for other in ["*/*", "text/html", "text/plain;version=0.0.4", ""] {
            assert_eq!(with(other), Format::Text, "{other}");
        }
        assert_eq!(wanted_format(&HeaderMap::new()), Format::Text);
    }
}
