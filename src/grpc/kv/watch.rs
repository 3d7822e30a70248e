//! `Watch`.

use futures::StreamExt;
use tonic::Status;

use super::key_value;
use crate::client::reason::Reason;
use crate::grpc::budget::Resource;
use crate::grpc::call::{StreamCall, failed};
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::handler::Events;
use crate::grpc::violation::Invalid;
use crate::kv::{WatchEvent, WatchRequest, WatchScope};
use crate::proto::v1;

/// The values of some keys, and each change.
pub fn watch(call: &StreamCall, request: v1::WatchRequest) -> Result<Events<v1::WatchResponse>, Status> {
    let watched = call.api.parse(request, parse_watch)?;
    let mut memory = call.origin.budgets.take_anyway(Resource::WatchedBytes, 0);
    let has_neighbours = call.origin.caller.has_neighbours();
    let allowance = move |bytes| memory.resize(bytes, has_neighbours).map_err(|exceeded| exceeded.max);
    let events = call.api.keys.watch_within(watched, Box::new(allowance));
    Ok(call.until_stopping(events.map(|event| event.map(watch_event).map_err(failed))))
}

fn parse_watch(request: v1::WatchRequest, limits: &ValidationLimits) -> Result<WatchRequest, Invalid> {
    use v1::watch_request::Target;
    let mut fields = Fields::new(limits);
    let scope = match &request.target {
        Some(Target::Key(key)) => fields.key(key).map(WatchScope::Key),
        Some(Target::Prefix(prefix)) => fields.prefix(prefix).map(WatchScope::Prefix),
        None => {
            let text = "is missing: set `key` or `prefix`".to_owned();
            fields.refuse("key", Reason::InvalidName, text, vec![])
        }
    };
    let after = match request.start_version {
        0 => Some(None),
        version => fields
            .token("start_version", Reason::InvalidVersion, ["version", "version_max"], version)
            .map(Some),
    };
    let parsed = || Some(WatchRequest { scope: scope?, after: after? });
    fields.finish(parsed())
}

/// An event of a `Watch`.
fn watch_event(event: WatchEvent) -> v1::WatchResponse {
    use v1::watch_response::{Event, Removed, Synced, Value};
    let event = match event {
        WatchEvent::Value { key, entry, missed } => {
            Event::Value(Value { key_value: Some(key_value(&key, entry)), missed })
        }
        WatchEvent::Removed { key, version, missed } => {
            Event::Removed(Removed { key: key.as_str().to_owned(), version: version.get(), missed })
        }
        WatchEvent::Synced => Event::Synced(Synced {}),
    };
    v1::WatchResponse { event: Some(event), heartbeat: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::fields::testing::refused;
    use crate::types::ids::Key;
    use crate::types::token::Token;

    #[test]
    fn watch_needs_a_target() {
        use v1::watch_request::Target;
        let parse = |target, start_version| {
            parse_watch(
                v1::WatchRequest { target, start_version, heartbeat_interval: None },
                &ValidationLimits::default(),
            )
        };
        let all = parse(Some(Target::Prefix(String::new())), 0).unwrap();
        assert_eq!(all, WatchRequest { scope: WatchScope::Prefix(String::new()), after: None });
        let one = parse(Some(Target::Key("a".to_owned())), 7).unwrap();
        let after = Token::new(7);
        assert_eq!(one, WatchRequest { scope: WatchScope::Key(Key::parse("a").unwrap()), after });
        assert_eq!(refused(parse(None, 0)), [("key", Reason::InvalidName)]);
        assert_eq!(refused(parse(Some(Target::Key(String::new())), 0)), [("key", Reason::InvalidName)]);
        assert_eq!(
            refused(parse(Some(Target::Prefix("\0".to_owned())), 1 << 53)),
            [("prefix", Reason::InvalidName), ("start_version", Reason::InvalidVersion)]
        );
    }
}
