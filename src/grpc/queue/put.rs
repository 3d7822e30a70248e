//! `Put`.

use std::collections::BTreeSet;

use tonic::Status;

use super::content::size_of;
use super::items;
use crate::client::reason::{Reason, Retry};
use crate::grpc::call::{Call, failed_with};
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::status;
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::queue::{NewItem, Put};
use crate::types::ids::QueueName;

/// Puts items into a queue.
pub async fn put(call: Call<'_>, request: v1::PutRequest) -> Result<v1::PutResponse, Status> {
    let (queue, items) = call.parse(request, parse_put)?;
    let retries: Vec<Retry> = items.iter().map(retry_of).collect();
    let batch_retry = if retries.contains(&Retry::Unsafe) { Retry::Unsafe } else { Retry::Safe };
    let results =
        call.api.queues.put(&queue, items, call.deadline()).await.map_err(failed_with(batch_retry))?;
    let results = results.into_iter().zip(retries);
    let results = results.map(|(result, retry)| put_result(result.map_err(failed_with(retry))));
    Ok(v1::PutResponse { results: results.collect() })
}

/// The id identifies an item, so a retry does not put it twice.
fn retry_of(item: &NewItem) -> Retry {
    match item.id {
        Some(_) => Retry::Safe,
        None => Retry::Unsafe,
    }
}

fn parse_put(
    request: v1::PutRequest,
    limits: &ValidationLimits,
) -> Result<(QueueName, Vec<NewItem>), Invalid> {
    let mut fields = Fields::new(limits);
    let queue = fields.queue("queue", &request.queue);
    let bytes = || request.items.iter().map(size_of).sum();
    let fits = fields.count("items", request.items.len());
    let fits = fits.and_then(|()| fields.batch_bytes("bytes of ids, payloads and attributes", bytes()));
    let mut seen = BTreeSet::new();
    let items = fits.and_then(|()| {
        fields.each("items", request.items, |fields, item| {
            let item = fields.new_item(item)?;
            match &item.id {
                Some(id) if !seen.insert(id.clone()) => {
                    let text =
                        format!("is {id}, which an earlier item has, too; equal ids mean the same item");
                    fields.refuse("id", Reason::DuplicateItem, text, vec![("id", id.as_str().to_owned())])
                }
                Some(_) | None => Some(item),
            }
        })
    });
    fields.finish(queue.zip(items))
}

/// The result for one item of a `Put`.
fn put_result(put: Result<Put, Status>) -> v1::put_response::Result {
    use v1::put_response::result::Outcome;
    let outcome = match put {
        Ok(Put { id, duplicate, ending }) => Outcome::Put(v1::put_response::Put {
            id: id.as_str().to_owned(),
            duplicate,
            ending: items::ending(ending),
        }),
        Err(status) => Outcome::Error(status::as_message(&status)),
    };
    v1::put_response::Result { outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::fields::testing::{named, paths, wire};
    use v1::new_item::Content;

    fn item(id: &str) -> v1::NewItem {
        let content = Some(Content::Text("x".to_owned()));
        v1::NewItem { id: Some(id.to_owned()), content, ..Default::default() }
    }

    fn putting(items: Vec<v1::NewItem>) -> v1::PutRequest {
        v1::PutRequest { queue: "mail".to_owned(), items }
    }

    #[test]
    fn batches_of_items_are_validated() {
        let limits =
            ValidationLimits { batch_items_max: 4, batch_bytes_max: 40, ..ValidationLimits::default() };
        let batch = |items| parse_put(putting(items), &limits).map(|(_, items)| items);
        assert_eq!(batch(vec![]).unwrap(), []);
        let items = vec![
            item("a"),
            v1::NewItem { delay: wire(-1, 0), content: None, ..item("\t") },
            v1::NewItem { id: None, ..item("") },
            item("a"),
        ];
        let expected = [
            named("items[1].id", Reason::InvalidItemId),
            named("items[1].payload", Reason::InvalidValue),
            named("items[1].delay", Reason::InvalidDelay),
            named("items[3].id", Reason::DuplicateItem),
        ];
        assert_eq!(paths(batch(items)), expected);
        // Items without ids are different items.
        assert_eq!(batch(vec![v1::NewItem { id: None, ..item("") }; 4]).unwrap().len(), 4);
        let many = (0..5).map(|n: u32| item(&n.to_string())).collect();
        assert_eq!(paths(batch(many)), [named("items", Reason::TooLarge)]);
        // Each item has 20 bytes of id and one of text, so two items are two bytes too large.
        let large = ["a", "b"].map(|id| item(&id.repeat(20)));
        assert_eq!(paths(batch(large.to_vec())), [named("items", Reason::TooLarge)]);
        let attributes = [("k".repeat(20), "v".repeat(20))].into();
        let large = vec![v1::NewItem { attributes, ..item("a") }];
        assert_eq!(paths(batch(large)), [named("items", Reason::TooLarge)]);
        let bad_queue = parse_put(v1::PutRequest { queue: String::new(), items: vec![item("")] }, &limits);
        let expected = [named("queue", Reason::InvalidName), named("items[0].id", Reason::InvalidItemId)];
        assert_eq!(paths(bad_queue), expected);
    }
}
