//! `majorityd kv watch`. It opens its stream again after a cut, and prints what has changed meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use majorityd_command::output::{
    Output, escaped, has_failed, json_of, one_line, print_line, quoted_if_needed,
};
use tonic::Status;

use crate::client::{AttemptEnd, Attempts, Daemons, HEARTBEAT_INTERVAL, to_proto};
use crate::proto::v1;
use crate::proto::v1::watch_request::Target;
use crate::proto::v1::watch_response::{Event, Removed};
use crate::types::token::Token;

/// Prints events until the command is interrupted, or stdout can't be written.
pub(super) async fn run(
    daemons: &mut Daemons,
    target: Option<Target>,
    start_version: u64,
    output: Output,
) -> Result<(), Status> {
    let message = v1::WatchRequest {
        target,
        // To notice a removal between two streams, the command has to know all keys. So it skips old
        // values itself, and sends only a version that the daemon has to refuse.
        start_version: if start_version > Token::MAX.get() { start_version } else { 0 },
        heartbeat_interval: Some(to_proto(HEARTBEAT_INTERVAL)),
    };
    let mut known = KnownKeys { start_version, ..KnownKeys::default() };
    let mut attempts = Attempts::of_stream();
    loop {
        let Err(status) = follow(daemons, message.clone(), &mut known, &mut attempts, output).await else {
            return Ok(());
        };
        if attempts.on_error(daemons, &status).await == AttemptEnd::Final {
            return Err(status);
        }
    }
}

/// Prints the news of one stream.
async fn follow(
    daemons: &Daemons,
    message: v1::WatchRequest,
    known: &mut KnownKeys,
    attempts: &mut Attempts,
    output: Output,
) -> Result<(), Status> {
    let mut stream = daemons.keys().watch(message).await?.into_inner();
    known.begin_stream();
    while let Some(response) = stream.message().await? {
        attempts.on_message();
        // Heartbeats have no event, and a newer daemon may send events that this version does not know.
        for event in response.event.map(|event| known.news(event)).unwrap_or_default() {
            print_line(&match output {
                Output::Json => {
                    escaped(&json_of(&v1::WatchResponse { event: Some(event), heartbeat: None }).to_string())
                }
                Output::Text => event_text(&event),
            });
        }
        if has_failed() {
            return Ok(());
        }
    }
    Err(Status::unavailable("the daemon ended the stream"))
}

/// What earlier events have said. Each stream begins with all current values.
#[derive(Default)]
struct KnownKeys {
    /// The first values are printed only if they have a higher version.
    start_version: u64,
    /// The keys that have a value.
    versions: BTreeMap<String, u64>,
    /// The keys of earlier streams that this one has not named yet. `None` after its current values.
    unconfirmed: Option<BTreeSet<String>>,
    has_printed_removal: bool,
    has_printed_synced: bool,
}

impl KnownKeys {
    fn begin_stream(&mut self) {
        self.unconfirmed = Some(self.versions.keys().cloned().collect());
    }

    /// The events to print for an event of the stream.
    fn news(&mut self, event: Event) -> Vec<Event> {
        let is_new = match &event {
            Event::Value(changed) => {
                let Some(v1::KeyValue { key, version, .. }) = &changed.key_value else { return Vec::new() };
                self.confirm(key);
                match self.versions.insert(key.clone(), *version) {
                    Some(before) => before != *version,
                    None => self.has_printed_synced || *version > self.start_version,
                }
            }
            Event::Removed(Removed { key, .. }) => {
                self.confirm(key);
                let had_value = self.versions.remove(key).is_some();
                // Each stream for a single key begins by saying that it has no value.
                let is_first = !std::mem::replace(&mut self.has_printed_removal, true);
                had_value || is_first || self.unconfirmed.is_none()
            }
            Event::Synced(_) => {
                let gone = self.unconfirmed.take().into_iter().flatten();
                let removal = |(key, version)| Event::Removed(Removed { key, version, missed: 0 });
                let mut news: Vec<_> =
                    gone.filter_map(|key| self.versions.remove_entry(&key)).map(removal).collect();
                if !std::mem::replace(&mut self.has_printed_synced, true) {
                    news.push(event);
                }
                return news;
            }
        };
        if is_new { vec![event] } else { Vec::new() }
    }

    fn confirm(&mut self, key: &str) {
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.remove(key);
        }
    }
}

fn event_text(event: &Event) -> String {
    let missed = |missed: u64| if missed == 0 { String::new() } else { format!(" ({missed} missed)") };
    match event {
        Event::Value(changed) => {
            let key = changed.key_value.clone().unwrap_or_default();
            let name = one_line(&key.key);
            let value = quoted_if_needed(&key.value);
            format!("{name} = {value} (version {}){}", key.version, missed(changed.missed))
        }
        Event::Removed(removed) => {
            let name = one_line(&removed.key);
            let version = removed.version;
            format!("{name} was removed (version {version}){}", missed(removed.missed))
        }
        Event::Synced(_) => "-- end of current values, changes follow".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1::watch_response::{Synced, Value};

    const SYNCED: &str = "-- end of current values, changes follow";

    fn value(key: &str, version: u64) -> Event {
        let key_value = v1::KeyValue { key: key.into(), value: "v".into(), version, ..Default::default() };
        Event::Value(Value { key_value: Some(key_value), missed: 0 })
    }

    /// The lines for a stream that has these current values.
    fn stream<const N: usize>(known: &mut KnownKeys, events: [Event; N]) -> Vec<String> {
        known.begin_stream();
        let events = events.into_iter().chain([Event::Synced(Synced {})]);
        events.flat_map(|event| known.news(event)).map(|event| event_text(&event)).collect()
    }

    #[test]
    fn next_stream_prints_only_what_has_changed() {
        let mut known = KnownKeys { start_version: 2, ..KnownKeys::default() };
        let first = stream(&mut known, [value("a", 1), value("b", 2), value("c", 3)]);
        assert_eq!(first, ["c = v (version 3)", SYNCED]);
        let second = stream(&mut known, [value("b", 2), value("c", 4)]);
        assert_eq!(second, ["c = v (version 4)", "a was removed (version 1)"]);
    }

    #[test]
    fn missing_key_is_printed_once() {
        let mut known = KnownKeys::default();
        let missing = || Event::Removed(Removed { key: "k".into(), version: 0, missed: 0 });
        assert_eq!(stream(&mut known, [missing()]), ["k was removed (version 0)", SYNCED]);
        assert!(stream(&mut known, [missing()]).is_empty());
        assert_eq!(stream(&mut known, [value("k", 1)]).len(), 1);
        assert_eq!(stream(&mut known, [missing()]).len(), 1);
    }

    #[test]
    fn watch_events_are_printed_on_one_line() {
        let removed =
            |missed| Event::Removed(v1::watch_response::Removed { key: "k".into(), version: 9, missed });
        assert_eq!(event_text(&removed(0)), "k was removed (version 9)");
        assert_eq!(event_text(&removed(2)), "k was removed (version 9) (2 missed)");
    }
}
