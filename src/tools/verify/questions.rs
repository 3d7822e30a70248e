//! The calls that the clients make, with the words for each in a proof.

use std::time::Duration;

use majorityd_client::proto::v1;
use majorityd_client::{Daemons, from_proto, item_error};
use tonic::{Request, Status};

use super::call::length;
use super::caller::{Question, inner};

macro_rules! questions {
    ($(
        $request:ident: $service:ident.$method:ident, $(waits $wait:ident,)? |$asked:ident| $text:expr;
            |$answer:ident| -> $kept:ty $read:block, $described:expr;
    )*) => {$(
        impl Question for v1::$request {
            type Answer = $kept;

            fn text(&self) -> String {
                let $asked = self;
                $text
            }

            $(fn wait(&self) -> Duration {
                from_proto(self.$wait)
            })?

            async fn send(request: Request<Self>, daemons: &Daemons) -> Result<$kept, Status> {
                let $answer = inner(daemons.$service().$method(request)).await?;
                $read
            }

            fn describe($answer: &$kept) -> String {
                $described
            }
        }
    )*};
}

// For each call: its method and its text; then what the checks get of its answer, and the text of that.
questions! {
    AcquireRequest: locks.acquire, waits wait_timeout, |r| format!("Acquire {:?}", r.name);
        |answer| -> Option<v1::Lease> {
            match answer.outcome.ok_or_else(incomplete)? {
                v1::acquire_response::Outcome::Lease(lease) => Ok(Some(lease)),
                v1::acquire_response::Outcome::Contention(_) => Ok(None),
            }
        },
        answer.as_ref().map_or("the lock is held".into(), |lease| lease_text(lease.fencing_token, lease.remaining));
    ExtendRequest: locks.extend, |r| format!("Extend {:?}", r.name);
        |answer| -> v1::Lease { answer.lease.ok_or_else(incomplete) },
        lease_text(answer.fencing_token, answer.remaining);
    ReleaseRequest: locks.release, |r| format!("Release {:?}", r.name);
        |answer| -> bool { Ok(answer.released()) },
        if *answer { "released" } else { "nothing to release" }.into();
    GetLockRequest: locks.get_lock, |r| format!("GetLock {:?}", r.name);
        |answer| -> Vec<v1::Holder> { Ok(answer.lock.ok_or_else(incomplete)?.holders) },
        format!("held with the tokens {:?}", Vec::from_iter(answer.iter().map(|holder| holder.fencing_token)));

    GetRequest: keys.get, |r| format!("Get {:?}", r.key);
        |answer| -> Option<v1::KeyValue> { Ok(answer.key_value) },
        answer.as_ref().map_or("no value".into(), |found| {
            format!("{:.40?}, version {}", String::from_utf8_lossy(&found.value), found.version)
        });
    SetRequest: keys.set, |r| set_text(r);
        |answer| -> u64 { Ok(answer.key_value.ok_or_else(incomplete)?.version) },
        format!("version {answer}");
    DeleteRequest: keys.delete, |r| format!("Delete {:?} if its version is {}", r.key, r.version());
        |answer| -> bool { Ok(answer.deleted) },
        if *answer { "deleted" } else { "no value" }.into();
    IncrementRequest: keys.increment, |r| format!("Increment {:?}, request {}", r.key, r.request_id());
        |answer| -> i64 { Ok(answer.number) },
        answer.to_string();

    PutRequest: queues.put, |r| put_text(r);
        |answer| -> bool {
            match answer.results.into_iter().next().and_then(|result| result.outcome).ok_or_else(incomplete)? {
                v1::put_response::result::Outcome::Put(put) => Ok(put.duplicate),
                v1::put_response::result::Outcome::Error(error) => Err(item_error(&error)),
            }
        },
        if *answer { "it was put before" } else { "put" }.into();
    ReserveRequest: queues.reserve, waits wait_timeout, |r| format!("Reserve from {:?}", r.queue);
        |answer| -> Vec<v1::ReservedItem> { Ok(answer.items) },
        answer.iter().map(|item| format!("item {:?}, {}", item.id, lease_text(item.fencing_token, item.remaining)))
            .collect::<Vec<_>>().join("; ");
    AckRequest: queues.ack, |r| format!("Ack item {:?}", r.leases.first().map_or("", |lease| &lease.id));
        |answer| -> v1::LeaseOutcome { settled(answer.results) },
        answer.as_str_name().into();
    AckThenRequest: queues.ack_then, |r| format!("Ack item {:?}, and increment", r.lease.as_ref().map_or("", |lease| &lease.id));
        |answer| -> v1::LeaseOutcome { Ok(answer.outcome()) },
        answer.as_str_name().into();
    NackRequest: queues.nack, |r| format!("Nack item {:?}", r.items.first().map_or("", |item| &item.id));
        |answer| -> v1::LeaseOutcome { settled(answer.results) },
        answer.as_str_name().into();
    GetItemRequest: queues.get_item, |r| format!("GetItem {:?} of {:?}", r.id, r.queue);
        |answer| -> v1::Item { answer.item.ok_or_else(incomplete) },
        answer.state().as_str_name().into();
    CancelRequest: queues.cancel, |r| format!("Cancel {:?}", r.ids);
        |answer| -> usize { Ok(answer.results.len()) },
        format!("{answer} items");
}

fn incomplete() -> Status {
    Status::unknown("the answer is incomplete")
}

fn settled(results: Vec<v1::SettleResult>) -> Result<v1::LeaseOutcome, Status> {
    match results.into_iter().next().and_then(|result| result.result).ok_or_else(incomplete)? {
        v1::settle_result::Result::Outcome(outcome) => outcome.try_into().map_err(|_| incomplete()),
        v1::settle_result::Result::Error(error) => Err(item_error(&error)),
    }
}

fn lease_text(token: u64, remaining: Option<prost_types::Duration>) -> String {
    format!("token {token}, valid for {}", length(from_proto(remaining)))
}

fn set_text(request: &v1::SetRequest) -> String {
    let mut text = format!("Set {:?}", request.key);
    if let Some(v1::set_request::Content::Text(value)) = &request.content {
        text += &format!(" to {value:?}");
    }
    if let Some(v1::set_request::Precondition::Version(version)) = request.precondition {
        text += &format!(" if its version is {version}");
    }
    text
}

fn put_text(request: &v1::PutRequest) -> String {
    let item = |item: &v1::NewItem| match &item.group {
        Some(group) => format!("Put item {:?} of group {group:?} into {:?}", item.id(), request.queue),
        None => format!("Put item {:?} into {:?}", item.id(), request.queue),
    };
    request.items.iter().map(item).collect()
}
