//! Methods for whole queues.

use tonic::Status;

use super::queue_name;
use super::settings::{patch, shown};
use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ListRequest, ValidationLimits, duration, page_token_from};
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::queue::{QueueOptionsPatch, QueuePage, QueueView};
use crate::types::ids::QueueName;

/// The settings of a queue and the number of its items.
pub async fn get_queue(call: Call<'_>, request: v1::GetQueueRequest) -> Result<v1::GetQueueResponse, Status> {
    let queue = call.parse(request.queue, queue_name)?;
    let view = call.api.queues.get(&queue, call.deadline()).await.map_err(failed)?;
    Ok(v1::GetQueueResponse { queue: Some(queue_view(&view)) })
}

/// All queues.
pub async fn list_queues(
    call: Call<'_>,
    request: v1::ListQueuesRequest,
) -> Result<v1::ListQueuesResponse, Status> {
    let ListRequest { prefix, page_size, after } = call.parse(request, parse_list)?;
    let page = call.api.queues.list(&prefix, page_size, &after, call.deadline()).await;
    Ok(queue_page(&page.map_err(failed)?))
}

/// Changes settings of a queue.
pub async fn configure_queue(
    call: Call<'_>,
    request: v1::ConfigureQueueRequest,
) -> Result<v1::ConfigureQueueResponse, Status> {
    let (queue, patch) = call.parse(request, parse_configure)?;
    let settings =
        call.api.workflows.configure_queue(&queue, patch, call.deadline()).await.map_err(failed)?;
    Ok(v1::ConfigureQueueResponse { settings: Some(shown(&settings)) })
}

/// Stops the delivery of items.
pub async fn pause_queue(
    call: Call<'_>,
    request: v1::PauseQueueRequest,
) -> Result<v1::PauseQueueResponse, Status> {
    let queue = call.parse(request.queue, queue_name)?;
    call.api.queues.set_paused(&queue, true, call.deadline()).await.map_err(failed)?;
    Ok(v1::PauseQueueResponse {})
}

/// Continues the delivery of items.
pub async fn resume_queue(
    call: Call<'_>,
    request: v1::ResumeQueueRequest,
) -> Result<v1::ResumeQueueResponse, Status> {
    let queue = call.parse(request.queue, queue_name)?;
    call.api.queues.set_paused(&queue, false, call.deadline()).await.map_err(failed)?;
    Ok(v1::ResumeQueueResponse {})
}

/// Removes a queue with all its items.
pub async fn delete_queue(
    call: Call<'_>,
    request: v1::DeleteQueueRequest,
) -> Result<v1::DeleteQueueResponse, Status> {
    let queue = call.parse(request.queue, queue_name)?;
    if request.forget_ids {
        let (items, forgotten) =
            call.api.queues.remove_and_forget(&queue, None, call.deadline()).await.map_err(failed)?;
        return Ok(v1::DeleteQueueResponse { items, forgotten: Some(forgotten) });
    }
    let items = call.api.queues.delete(&queue, call.deadline()).await.map_err(failed)?;
    Ok(v1::DeleteQueueResponse { items, forgotten: None })
}

fn parse_list(request: v1::ListQueuesRequest, limits: &ValidationLimits) -> Result<ListRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let parsed = fields.list(&request.prefix, request.page_size, &request.page_token);
    fields.finish(parsed)
}

fn parse_configure(
    request: v1::ConfigureQueueRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, QueueOptionsPatch), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let patch = patch(&mut fields, &request);
    fields.finish(queue.zip(patch))
}

/// A queue for `GetQueue` and `ListQueues`.
fn queue_view(view: &QueueView) -> v1::Queue {
    v1::Queue {
        name: view.queue.as_str().to_owned(),
        settings: Some(shown(&view.options)),
        ready: view.counts.ready,
        delayed: view.counts.delayed,
        blocked: Some(view.counts.blocked).filter(|count| *count > 0),
        leased: view.counts.leased,
        dead: view.counts.dead,
        done: view.counts.done,
        oldest_ready_age: view.oldest_ready_age.map(duration),
        oldest_blocked_age: view.oldest_blocked_age.map(duration),
        done_per_second: view.done_rate,
        estimated_bytes: Some(view.bytes),
    }
}

/// A page of `ListQueues`. A queue has only a name and some numbers, so the largest page is far
/// smaller than clients accept.
fn queue_page(page: &QueuePage) -> v1::ListQueuesResponse {
    v1::ListQueuesResponse {
        queues: page.queues.iter().map(queue_view).collect(),
        next_page_token: page.next.as_deref().map(page_token_from).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::reason::Reason;
    use crate::grpc::fields::testing::{refused, wire};
    use crate::queue::{QueueCounts, QueueOptions};

    const DAY: i64 = 86_400;

    #[test]
    fn queue_settings_are_validated() {
        let limits = ValidationLimits::default();
        let bare = v1::ConfigureQueueRequest { queue: "mail".to_owned(), ..Default::default() };
        assert_eq!(parse_configure(bare.clone(), &limits).unwrap().1, QueueOptionsPatch::default());
        let largest = v1::ConfigureQueueRequest {
            lease_ttl: wire(300, 0),
            max_attempts: Some(1_000_000),
            backoff_min: wire(DAY, 0),
            backoff_max: wire(0, 0),
            max_items: Some((1 << 53) - 1),
            done_retention: wire(7 * DAY, 0),
            ..bare.clone()
        };
        let expected = QueueOptionsPatch {
            lease_ttl: Some(Duration::from_secs(300)),
            max_attempts: Some(1_000_000),
            backoff_min: Some(Duration::from_secs(86_400)),
            backoff_max: Some(Duration::ZERO),
            max_items: Some((1 << 53) - 1),
            done_retention: Some(Duration::from_secs(7 * 86_400)),
            ..Default::default()
        };
        assert_eq!(parse_configure(largest, &limits).unwrap().1, expected);
        let none = v1::ConfigureQueueRequest { max_attempts: Some(0), max_items: Some(0), ..bare };
        let patch = parse_configure(none, &limits).unwrap().1;
        assert_eq!((patch.max_attempts, patch.max_items), (Some(0), Some(0)));
        let wrong = v1::ConfigureQueueRequest {
            queue: String::new(),
            lease_ttl: wire(0, 0),
            max_attempts: Some(1_000_001),
            backoff_min: wire(DAY, 1),
            backoff_max: wire(-1, 0),
            max_items: Some(1 << 53),
            done_retention: wire(7 * DAY, 1),
            ..Default::default()
        };
        let expected = [
            ("queue", Reason::InvalidName),
            ("lease_ttl", Reason::InvalidTtl),
            ("max_attempts", Reason::InvalidCount),
            ("backoff_min", Reason::InvalidDelay),
            ("backoff_max", Reason::InvalidDelay),
            ("max_items", Reason::InvalidCount),
            ("done_retention", Reason::InvalidDelay),
        ];
        assert_eq!(refused(parse_configure(wrong, &limits)), expected);
    }

    #[test]
    fn view_of_a_queue_is_complete() {
        let queue = QueueView {
            queue: QueueName::parse("mail").unwrap(),
            options: QueueOptions::default(),
            counts: QueueCounts { ready: 1, delayed: 2, leased: 3, dead: 4, done: 5, blocked: 0 },
            oldest_ready_age: Some(Duration::from_secs(7)),
            oldest_blocked_age: None,
            bytes: 0,
            done_rate: Some(1.5),
        };
        let shown = queue_view(&queue);
        assert_eq!((shown.ready, shown.delayed, shown.leased, shown.dead, shown.done), (1, 2, 3, 4, 5));
        assert_eq!((shown.oldest_ready_age, shown.done_per_second), (wire(7, 0), Some(1.5)));
        let settings = shown.settings.unwrap();
        assert_eq!((settings.max_attempts, settings.max_items), (10, 0));
        assert_eq!((settings.lease_ttl, settings.done_retention), (wire(30, 0), wire(60, 0)));
        assert_eq!((settings.backoff_min, settings.backoff_max), (wire(1, 0), wire(300, 0)));
    }
}
