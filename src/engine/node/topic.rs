//! [`Topic`]: the subject of a subscription, and the channels on which `lua/announce.lua` publishes it
//! (`docs/internals/design/hints.md#channels`).

use std::sync::Arc;

use super::keyspace::changes_channel;
use crate::types::kind::{KIND_ITEM, KIND_KEY, KIND_LOCK};

/// Begins the channel of a prefix, in the place of a register's kind.
pub const PREFIX_LETTER: char = 'p';
/// A channel of a prefix ends after one of these.
pub(super) const PREFIX_ENDS: &str = "/:._-";
/// It has at most this many of them, because a write is published once for each.
pub(super) const PREFIX_DEPTH_MAX: usize = 4;

/// The changes that a daemon subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic<'a> {
    /// The holders of a lock.
    Lock(&'a str),
    /// The value of a key.
    Key(&'a str),
    /// The values of all keys with this prefix, and perhaps of some more.
    Prefix(&'a str),
    /// The ready items and the free permits of a queue.
    Queue(&'a str),
    /// No messages. But while a daemon has any subscription, free permits wake the daemons in the idle lists.
    Permits,
}

/// A channel for changes, without the part of its name that all of a cluster have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel(Arc<str>);

impl Topic<'_> {
    /// The channels to subscribe to. Those without a name get no messages: the script counts their subscribers, to
    /// learn with one command what is worth publishing.
    pub fn channels(self) -> Vec<Channel> {
        // The script of 1.2 publishes each change twice if the first has more subscribers than the second. They sort
        // first, so one command always has both.
        let mut channels = vec![Channel::shared(), Channel(":current".into())];
        let (letter, name) = match self {
            Self::Lock(name) => (KIND_LOCK, name),
            Self::Key(name) => (KIND_KEY, name),
            Self::Prefix(prefix) => (PREFIX_LETTER, cut(prefix)),
            Self::Queue(name) => (KIND_ITEM, name),
            Self::Permits => return channels,
        };
        channels.extend([format!(":{letter}"), format!(":{letter}:{name}")].map(|end| Channel(end.into())));
        channels
    }
}

/// The longest start of a prefix that has a channel.
fn cut(prefix: &str) -> &str {
    let ends = prefix.match_indices(|letter| PREFIX_ENDS.contains(letter)).take(PREFIX_DEPTH_MAX);
    ends.last().map_or("", |(at, _)| &prefix[..=at])
}

impl Channel {
    /// The channel that all topics have. Without a subscriber to it, the script announces only items.
    pub fn shared() -> Self {
        Self("".into())
    }

    /// The name at the server.
    pub fn full_name(&self, cluster: &str) -> String {
        changes_channel(cluster) + &self.0
    }

    /// The letter and name of its topic, such as `k:color`. `None` for the channels that have no name.
    pub fn subject(&self) -> Option<&str> {
        self.0.strip_prefix(':').filter(|subject| subject.contains(':'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compared_channels_sort_before_all_others() {
        let topics = [Topic::Key(""), Topic::Lock(""), Topic::Prefix(""), Topic::Queue("")];
        let mut channels: Vec<_> = topics.into_iter().flat_map(Topic::channels).collect();
        channels.sort();
        channels.dedup();
        assert_eq!(channels[..2], Topic::Permits.channels(), "a command could have only one of them");
    }

    #[test]
    fn prefix_is_cut_after_punctuation() {
        for (prefix, channel) in [
            ("", ""),
            ("app", ""),
            ("config/", "config/"),
            ("user:12", "user:"),
            ("grün/ä", "grün/"),
            ("a.b_c-d/e/f/", "a.b_c-d/"),
        ] {
            assert_eq!(cut(prefix), channel);
        }
    }
}
