//! Methods for single items, by their id or state.

use std::collections::BTreeSet;
use std::time::Duration;

use tonic::Status;

use super::content::listed_item;
use crate::client::reason::Reason;
use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{
    Fields, ValidationLimits, duration, page_token_from, page_token_to_position, timestamp,
};
use crate::grpc::status;
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::queue::{Edited, Ending, ItemCursor, ItemListRequest, ItemPage, ItemState, ItemView, QueueError};
use crate::types::ids::{ItemId, QueueName};
use crate::types::limits;

/// An item with its content and state.
pub async fn get_item(call: Call<'_>, request: v1::GetItemRequest) -> Result<v1::GetItemResponse, Status> {
    let (queue, id) = call.parse(request, parse_get_item)?;
    let item = call.api.queues.get_item(&queue, &id, call.deadline()).await.map_err(failed)?;
    Ok(v1::GetItemResponse { item: Some(item_view(item)) })
}

/// The same as soon as the item is done or dead.
pub async fn wait_for_item(
    call: Call<'_>,
    request: v1::WaitForItemRequest,
) -> Result<v1::WaitForItemResponse, Status> {
    let ((queue, id), mut wait) = call.parse(request, |request, limits| {
        let mut fields = Fields::new(limits);
        let item = fields.queue("queue", &request.queue).zip(fields.item_id("id", &request.id));
        let wait = request.wait_timeout.map_or(Some(limits.wait_max), |wait| fields.wait(Some(&wait)));
        fields.finish(item.zip(wait))
    })?;
    let deadline = call.deadline_with(&mut wait);
    let item = call.api.queues.wait_for_item(&queue, &id, wait, deadline).await.map_err(failed)?;
    Ok(v1::WaitForItemResponse { item: Some(item_view(item)) })
}

/// The items of a queue that are in one state.
pub async fn list_items(
    call: Call<'_>,
    request: v1::ListItemsRequest,
) -> Result<v1::ListItemsResponse, Status> {
    let whole_front = request.whole_front;
    let asked = call.parse(request, parse_list_items)?;
    if whole_front {
        let front = call.api.queues.list_front(&asked.queue, call.deadline()).await.map_err(failed)?;
        let page = item_page(ItemPage { items: front.items, next: None });
        return Ok(v1::ListItemsResponse { is_front_whole: Some(front.is_whole), ..page });
    }
    let page = call.api.queues.list_items(&asked, call.deadline()).await.map_err(failed)?;
    Ok(item_page(page))
}

/// Makes waiting items ready now or later.
pub async fn reschedule(
    call: Call<'_>,
    request: v1::RescheduleRequest,
) -> Result<v1::RescheduleResponse, Status> {
    let (queue, ids, delay) = call.parse(request, parse_reschedule)?;
    let results = call.api.queues.reschedule(&queue, ids.clone(), delay, call.deadline()).await;
    Ok(v1::RescheduleResponse { results: item_results(&ids, results) })
}

/// Removes items.
pub async fn cancel(call: Call<'_>, request: v1::CancelRequest) -> Result<v1::CancelResponse, Status> {
    let queues = &call.api.queues;
    let forget_ids = request.forget_ids;
    let (queue, ids, even_if_leased) = call.parse(request, parse_cancel)?;
    let results = if forget_ids {
        queues.cancel_and_forget(&queue, ids.clone(), even_if_leased, call.deadline()).await
    } else {
        queues.cancel(&queue, ids.clone(), even_if_leased, call.deadline()).await.map_err(failed)?
    };
    Ok(v1::CancelResponse { results: item_results(&ids, results) })
}

/// Makes dead items ready again.
pub async fn redrive(call: Call<'_>, request: v1::RedriveRequest) -> Result<v1::RedriveResponse, Status> {
    let (queue, ids) = call.parse(request, parse_redrive)?;
    let redriven = call.api.queues.redrive(&queue, &ids, call.deadline()).await.map_err(failed)?;
    Ok(v1::RedriveResponse { redriven })
}

/// Removes all items in some states.
pub async fn purge(call: Call<'_>, request: v1::PurgeRequest) -> Result<v1::PurgeResponse, Status> {
    let queues = &call.api.queues;
    let forget_ids = request.forget_ids;
    let (queue, states) = call.parse(request, parse_purge)?;
    if forget_ids {
        let (purged, forgotten) =
            queues.remove_and_forget(&queue, Some(&states), call.deadline()).await.map_err(failed)?;
        return Ok(v1::PurgeResponse { purged, forgotten: Some(forgotten) });
    }
    let purged = queues.purge(&queue, &states, call.deadline()).await.map_err(failed)?;
    Ok(v1::PurgeResponse { purged, forgotten: None })
}

fn parse_get_item(
    request: v1::GetItemRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, ItemId), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let id = fields.item_id("id", &request.id);
    fields.finish(queue.zip(id))
}

/// A `ListItems`. The page size is limited so that a page of the largest entries fits into one
/// answer.
fn parse_list_items(
    request: v1::ListItemsRequest,
    limits: &ValidationLimits,
) -> Result<ItemListRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let state = fields.state("state", request.state);
    let page_size = fields.page_size(request.page_size).map(|size| size.min(limits::ITEMS_PAGE_SIZE_MAX));
    let after = match page_token_to_member(&request.page_token) {
        Some(position) => Some(position),
        None => fields.refuse_page_token("must be the `next_page_token` of a page"),
    };
    let with_payloads = request.with_payloads;
    let is_paged = request.page_size != 0 || !request.page_token.is_empty() || with_payloads;
    if request.whole_front && (is_paged || state != Some(ItemState::Leased)) {
        let rule =
            "needs the state ITEM_STATE_LEASED, and none of `page_size`, `page_token` and `with_payloads`";
        fields.refuse::<()>("whole_front", Reason::InvalidState, rule.to_owned(), vec![]);
    }
    let parsed = || {
        let queue = queue?;
        let state = state?;
        let page_size = page_size?;
        let after = after?;
        Some(ItemListRequest {
            queue,
            state,
            page_size,
            after,
            bytes_max: limits::LIST_BYTES_MAX,
            with_payloads,
        })
    };
    fields.finish(parsed())
}

/// A `Reschedule`: the queue, the items and the delay.
fn parse_reschedule(
    request: v1::RescheduleRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<ItemId>, Duration), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let ids = fields.item_ids(request.ids);
    let delay = fields.delay_within("delay", request.delay.as_ref(), limits::ITEM_DELAY_MAX);
    let parsed = || Some((queue?, ids?, delay?.unwrap_or_default()));
    fields.finish(parsed())
}

/// A `Cancel`: the queue, the items, and whether to remove them even if a consumer has them.
fn parse_cancel(
    request: v1::CancelRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<ItemId>, bool), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let ids = fields.item_ids(request.ids);
    let parsed = || Some((queue?, ids?, request.even_if_leased));
    fields.finish(parsed())
}

/// A `Redrive`. The result has no ids only if the request is for all dead items.
fn parse_redrive(
    request: v1::RedriveRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<ItemId>), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let ids = if request.ids.is_empty() == request.all {
        fields.item_ids(request.ids)
    } else {
        let rule = if request.all {
            "must be empty if `all` is true"
        } else {
            "must have at least one id; to redrive all dead items, set `all` to true"
        };
        fields.refuse("ids", Reason::InvalidCount, rule.to_owned(), vec![])
    };
    fields.finish(queue.zip(ids))
}

fn parse_purge(
    request: v1::PurgeRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<ItemState>), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let states = match fields.count("states", request.states.len()) {
        Some(()) if request.states.is_empty() => {
            let text = "must have at least one state".to_owned();
            fields.refuse("states", Reason::InvalidState, text, vec![])
        }
        Some(()) => fields.each("states", request.states, |fields, state| fields.state("", state)),
        None => None,
    };
    let once = |states: Vec<ItemState>| states.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
    fields.finish(queue.zip(states.map(once)))
}

impl Fields<'_> {
    /// A state whose items can be listed and purged.
    fn state(&mut self, field: &'static str, value: i32) -> Option<ItemState> {
        let rule = match v1::ItemState::try_from(value) {
            Ok(v1::ItemState::Ready) => return Some(ItemState::Ready),
            Ok(v1::ItemState::Delayed) => return Some(ItemState::Delayed),
            Ok(v1::ItemState::Blocked) => return Some(ItemState::Blocked),
            Ok(v1::ItemState::Leased) => return Some(ItemState::Leased),
            Ok(v1::ItemState::Dead) => return Some(ItemState::Dead),
            Ok(v1::ItemState::Done) => "done items have no content and are forgotten by themselves",
            Ok(v1::ItemState::Unspecified) | Err(_) => {
                "use ITEM_STATE_READY, ITEM_STATE_DELAYED, ITEM_STATE_BLOCKED, ITEM_STATE_LEASED or ITEM_STATE_DEAD"
            }
        };
        self.refuse(
            field,
            Reason::InvalidState,
            format!("is {value}: {rule}"),
            vec![("state", value.to_string())],
        )
    }
}

/// `Some(None)` for the first page, `None` if the token is invalid.
fn page_token_to_member(text: &str) -> Option<Option<ItemCursor>> {
    let position = page_token_to_position(text)?;
    if position.is_empty() {
        return Some(None);
    }
    let (number, member) = position.split_once(' ')?;
    ItemCursor::parse(number, member).map(Some)
}

/// The results of a `Reschedule` or a `Cancel`, in the order of the ids.
fn item_results(ids: &[ItemId], results: Vec<Result<Edited, QueueError>>) -> Vec<v1::ItemResult> {
    let results = ids.iter().zip(results);
    results.map(|(id, result)| item_result(id, result.map_err(failed))).collect()
}

/// The result for one item of a `Reschedule` or `Cancel`.
fn item_result(id: &ItemId, edited: Result<Edited, Status>) -> v1::ItemResult {
    use v1::item_result::{Found, Result as Sent};
    let result = match edited {
        Ok(Edited { is_changed, state: now }) => {
            Sent::Found(Found { changed: is_changed, state: state(now).into() })
        }
        Err(status) => Sent::Error(status::as_message(&status)),
    };
    v1::ItemResult { id: id.as_str().to_owned(), result: Some(result) }
}

/// An item for `GetItem` and `ListItems`.
fn item_view(view: ItemView) -> v1::Item {
    v1::Item {
        id: view.id.as_str().to_owned(),
        state: state(view.state).into(),
        attempts: view.attempts,
        put_time: Some(timestamp(view.put_unix_ms)),
        remaining: view.remaining.map(duration),
        fencing_token: view.token.get(),
        reason: view.reason,
        consumer: view.trail.consumer.as_deref().map(str::to_owned),
        lease_time: view.trail.lease_unix_ms.map(timestamp),
        details: view.trail.details.as_deref().map(str::to_owned),
        failure_time: view.trail.failure_unix_ms.map(timestamp),
        expired_leases: Some(view.trail.expired_leases).filter(|count| *count > 0),
        result: view.result,
        expires_in: view.expires_in.map(duration),
        ending: ending(view.ending),
        effects_pending: view.has_pending_effects.then_some(true),
        left_out_effects: view.left_out.positions().map(u32::from).collect(),
        ..listed_item(view.content)
    }
}

pub(in crate::grpc) fn ending(ending: Ending) -> Option<i32> {
    let ending = match ending {
        Ending::Unknown => return None,
        Ending::Acked => v1::ItemEnding::Acked,
        Ending::Cancelled => v1::ItemEnding::Cancelled,
        Ending::Purged => v1::ItemEnding::Purged,
        Ending::Expired => v1::ItemEnding::Expired,
        Ending::Removed => v1::ItemEnding::Removed,
    };
    Some(ending.into())
}

pub(in crate::grpc) fn state(state: ItemState) -> v1::ItemState {
    match state {
        ItemState::Ready => v1::ItemState::Ready,
        ItemState::Delayed => v1::ItemState::Delayed,
        ItemState::Blocked => v1::ItemState::Blocked,
        ItemState::Leased => v1::ItemState::Leased,
        ItemState::Dead => v1::ItemState::Dead,
        ItemState::Done => v1::ItemState::Done,
    }
}

/// A page of `ListItems`.
fn item_page(page: ItemPage) -> v1::ListItemsResponse {
    let token = |next: ItemCursor| page_token_from(&format!("{} {}", next.number(), next.member));
    v1::ListItemsResponse {
        items: page.items.into_iter().map(item_view).collect(),
        next_page_token: page.next.map(token).unwrap_or_default(),
        is_front_whole: None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message;

    use super::*;
    use crate::grpc::fields::testing::{named, paths, refused, wire};
    use crate::queue::ItemContent;
    use crate::types::token::Token;

    #[test]
    fn purge_needs_states() {
        use v1::ItemState::{Dead, Delayed, Done, Leased, Ready, Unspecified};
        let purging = |states: &[v1::ItemState]| {
            let states = states.iter().map(|state| i32::from(*state)).collect();
            parse_purge(
                v1::PurgeRequest { queue: "mail".to_owned(), states, ..Default::default() },
                &ValidationLimits::default(),
            )
        };
        let (_, states) = purging(&[Dead, Ready, Dead, Leased, Delayed]).unwrap();
        assert_eq!(states, [ItemState::Ready, ItemState::Delayed, ItemState::Leased, ItemState::Dead]);
        assert_eq!(paths(purging(&[])), [named("states", Reason::InvalidState)]);
        let expected = [named("states[1]", Reason::InvalidState), named("states[2]", Reason::InvalidState)];
        assert_eq!(paths(purging(&[Ready, Done, Unspecified])), expected);
        let unknown =
            v1::PurgeRequest { queue: "mail".to_owned(), states: vec![6, i32::MIN], ..Default::default() };
        assert_eq!(paths(parse_purge(unknown, &ValidationLimits::default())).len(), 2);

        let redriving = |ids: &[&str], all| {
            let ids = ids.iter().map(|id| (*id).to_owned()).collect();
            parse_redrive(
                v1::RedriveRequest { queue: "mail".to_owned(), ids, all },
                &ValidationLimits::default(),
            )
        };
        assert_eq!(redriving(&[], true).unwrap().1, []);
        assert_eq!(paths(redriving(&[], false)), [named("ids", Reason::InvalidCount)]);
        assert_eq!(paths(redriving(&["a"], true)), [named("ids", Reason::InvalidCount)]);
        assert_eq!(paths(redriving(&["a", ""], false)), [named("ids[1]", Reason::InvalidItemId)]);
        assert_eq!(paths(redriving(&["a"; 1_001], false)), [named("ids", Reason::TooLarge)]);
    }

    fn view(id: &str) -> ItemView {
        ItemView {
            ending: Ending::Unknown,
            has_pending_effects: false,
            left_out: Default::default(),
            id: ItemId::parse(id).unwrap(),
            state: ItemState::Dead,
            content: ItemContent {
                payload: Bytes::from_static(b"x"),
                attributes: vec![("kind".to_owned(), "bulk".to_owned())],
                priority: -1,
                ..ItemContent::default()
            },
            attempts: 10,
            put_unix_ms: 1_704_067_200_123,
            remaining: None,
            token: Token::ZERO,
            reason: "broke".to_owned(),
            expires_in: None,
            result: None,
            trail: Default::default(),
        }
    }

    #[test]
    fn list_of_items_can_be_continued() {
        let request = |queue: &str, state: v1::ItemState, page_size, page_token: &str| {
            let queue = queue.to_owned();
            let page_token = page_token.to_owned();
            let request = v1::ListItemsRequest {
                queue,
                state: state.into(),
                page_size,
                page_token,
                ..Default::default()
            };
            parse_list_items(request, &ValidationLimits::default())
        };
        for member in ["a", "\u{1}-5:\u{0}i \nd", &"x".repeat(534)] {
            let next = ItemCursor { member: member.to_owned(), due_unix_ms: 1_704_067_200_123, node: None };
            let sent = item_page(ItemPage { items: vec![], next: Some(next.clone()) });
            let parsed = request("mail", v1::ItemState::Dead, 0, &sent.next_page_token).unwrap();
            assert_eq!((parsed.after, parsed.page_size), (Some(next), 100));
        }
        assert_eq!(item_page(ItemPage { items: vec![], next: None }).next_page_token, "");
        let parsed = request("mail", v1::ItemState::Leased, i32::MAX, "").unwrap();
        assert_eq!((parsed.after, parsed.page_size, parsed.state), (None, 500, ItemState::Leased));
        let expected = [
            ("queue", Reason::InvalidName),
            ("state", Reason::InvalidState),
            ("page_size", Reason::InvalidPageSize),
            ("page_token", Reason::InvalidPageToken),
        ];
        assert_eq!(refused(request("", v1::ItemState::Done, -1, "!")), expected);
        let unnamed = page_token_from("12 ");
        let undue = page_token_from("x a");
        for bad in ["====", "_w", &unnamed, &undue, &"A".repeat(1_025)] {
            let found = refused(request("mail", v1::ItemState::Ready, 0, bad));
            assert_eq!(found, [("page_token", Reason::InvalidPageToken)], "{bad}");
        }
    }

    #[test]
    fn largest_page_of_items_fits_an_answer() {
        let attributes = (0..16).map(|n| (format!("{n:0>3}"), "x".repeat(253))).collect();
        let largest = ItemView {
            content: ItemContent { attributes, ..ItemContent::default() },
            reason: "x".repeat(1_024),
            ..view(&"x".repeat(512))
        };
        let next = ItemCursor { member: "x".repeat(534), due_unix_ms: 1 << 52, node: None };
        let items = vec![largest; limits::ITEMS_PAGE_SIZE_MAX];
        let sent = item_page(ItemPage { items, next: Some(next) });
        assert!(sent.encoded_len() < 3 << 20, "{}", sent.encoded_len());
    }

    #[test]
    fn results_of_items_are_complete() {
        use v1::item_result::Result as Sent;
        let id = ItemId::parse("i").unwrap();
        let sent = item_result(&id, Ok(Edited { is_changed: false, state: ItemState::Leased }));
        let Some(Sent::Found(found)) = sent.result else { panic!("{sent:?}") };
        assert_eq!((sent.id.as_str(), found.changed, found.state()), ("i", false, v1::ItemState::Leased));
        let refused = item_result(&id, Err(Status::not_found("gone")));
        assert!(matches!(refused.result, Some(Sent::Error(error)) if error.message == "gone"));
    }

    #[test]
    fn view_of_an_item_is_complete() {
        let shown = item_view(view("i"));
        assert_eq!((shown.id.as_str(), shown.state()), ("i", v1::ItemState::Dead));
        assert_eq!((shown.priority, shown.attempts, shown.fencing_token), (-1, 10, 0));
        let put_time = prost_types::Timestamp { seconds: 1_704_067_200, nanos: 123_000_000 };
        assert_eq!((shown.put_time, shown.remaining), (Some(put_time), None));
        assert_eq!((shown.payload, shown.reason.as_str()), (Bytes::from_static(b"x"), "broke"));
        let leased =
            ItemView { state: ItemState::Leased, remaining: Some(Duration::from_millis(1_500)), ..view("i") };
        assert_eq!(item_view(leased).remaining, wire(1, 500_000_000));
    }
}
