//! Methods for whole queues.

use std::time::Duration;

use tonic::Status;

use super::content::whole_milliseconds;
use super::queue_name;
use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ListRequest, ValidationLimits, duration, page_token_from};
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::queue::{QueueOptions, QueueOptionsPatch, QueuePage, QueueView};
use crate::types::ids::QueueName;
use crate::types::limits;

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
    let settings = call.api.queues.configure(&queue, patch, call.deadline()).await.map_err(failed)?;
    Ok(v1::ConfigureQueueResponse { settings: Some(options(&settings)) })
}

/// Stops the delivery of items.
pub async fn pause_queue(
    call: Call<'_>,
    request: v1::PauseQueueRequest,
) -> Result<v1::PauseQueueResponse, Status> {
    let queue = call.parse(request.queue, queue_name)?;
    call.api.queues.pause(&queue, call.deadline()).await.map_err(failed)?;
    Ok(v1::PauseQueueResponse {})
}

/// Continues the delivery of items.
pub async fn resume_queue(
    call: Call<'_>,
    request: v1::ResumeQueueRequest,
) -> Result<v1::ResumeQueueResponse, Status> {
    let queue = call.parse(request.queue, queue_name)?;
    call.api.queues.resume(&queue, call.deadline()).await.map_err(failed)?;
    Ok(v1::ResumeQueueResponse {})
}

/// Removes a queue with all its items.
pub async fn delete_queue(
    call: Call<'_>,
    request: v1::DeleteQueueRequest,
) -> Result<v1::DeleteQueueResponse, Status> {
    let queue = call.parse(request.queue, queue_name)?;
    let items = call.api.queues.delete(&queue, call.deadline()).await.map_err(failed)?;
    Ok(v1::DeleteQueueResponse { items })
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

/// The settings in a request.
pub(in crate::grpc) fn patch(
    fields: &mut Fields<'_>,
    request: &v1::ConfigureQueueRequest,
) -> Option<QueueOptionsPatch> {
    let lease_ttl = fields.lease_ttl("lease_ttl", request.lease_ttl.as_ref());
    let max_attempts = fields.limit("max_attempts", request.max_attempts, limits::ATTEMPTS_MAX);
    let backoff_min = fields.delay_within("backoff_min", request.backoff_min.as_ref(), limits::BACKOFF_MAX);
    let backoff_max = fields.delay_within("backoff_max", request.backoff_max.as_ref(), limits::BACKOFF_MAX);
    let max_items = fields.limit("max_items", request.max_items, limits::QUEUE_ITEMS_MAX);
    let retention = request.done_retention.as_ref();
    let done_retention = fields.delay_within("done_retention", retention, limits::DONE_RETENTION_MAX);
    let max_in_flight = fields.limit("max_in_flight", request.max_in_flight, limits::IN_FLIGHT_MAX);
    let rate_limit = fields.limit("rate_limit", request.rate_limit, limits::RATE_MAX);
    let rate_period = fields.time_within("rate_period", request.rate_period.as_ref(), limits::RATE_PERIODS);
    let idle_expiry = match &request.idle_expiry {
        Some(prost_types::Duration { seconds: 0, nanos: 0 }) => Some(Some(Duration::ZERO)),
        length => fields.time_within("idle_expiry", length.as_ref(), limits::QUEUE_EXPIRIES),
    };
    Some(QueueOptionsPatch {
        lease_ttl: lease_ttl?,
        max_attempts: max_attempts?,
        backoff_min: backoff_min?,
        backoff_max: backoff_max?,
        max_items: max_items?,
        done_retention: done_retention?,
        max_in_flight: max_in_flight?,
        rate_limit: rate_limit?,
        rate_period: rate_period?.map(whole_milliseconds),
        idle_expiry: idle_expiry?.map(whole_milliseconds),
    })
}

/// All settings of a queue.
pub(in crate::grpc) fn options(options: &QueueOptions) -> v1::QueueSettings {
    v1::QueueSettings {
        lease_ttl: Some(duration(options.lease_ttl)),
        max_attempts: options.max_attempts,
        backoff_min: Some(duration(options.backoff_min)),
        backoff_max: Some(duration(options.backoff_max)),
        max_items: options.max_items,
        done_retention: Some(duration(options.done_retention)),
        paused: options.is_paused,
        max_in_flight: Some(options.max_in_flight).filter(|max| *max > 0),
        rate_limit: Some(options.rate_limit).filter(|max| *max > 0),
        rate_period: (options.rate_limit > 0 || options.rate_period != QueueOptions::default().rate_period)
            .then(|| duration(options.rate_period)),
        idle_expiry: (!options.idle_expiry.is_zero()).then(|| duration(options.idle_expiry)),
    }
}

/// A queue for `GetQueue` and `ListQueues`.
fn queue_view(view: &QueueView) -> v1::Queue {
    v1::Queue {
        name: view.queue.as_str().to_owned(),
        settings: Some(options(&view.options)),
        ready: view.counts.ready,
        delayed: view.counts.delayed,
        blocked: Some(view.counts.blocked).filter(|count| *count > 0),
        leased: view.counts.leased,
        dead: view.counts.dead,
        done: view.counts.done,
        oldest_ready_age: view.oldest_ready_age.map(duration),
        done_per_second: view.done_rate,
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
    use crate::grpc::fields::testing::{refused, wire};
    use crate::grpc::reason::Reason;
    use crate::queue::QueueCounts;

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
