//! [`Channels`]: the subscriptions that a daemon wants at one server, and those that it has asked for. Plain data.

use std::collections::BTreeSet;

use crate::node::topic::Channel;

#[derive(Default)]
pub(super) struct Channels {
    wanted: BTreeSet<Channel>,
    /// On the current connection.
    sent: BTreeSet<Channel>,
    /// Those that are in only one of these sets. So a change costs the same beside any number of other channels.
    differing: BTreeSet<Channel>,
}

impl Channels {
    /// Whether no command is due.
    pub(super) fn is_settled(&self) -> bool {
        self.differing.is_empty()
    }

    pub(super) fn want(&mut self, channels: &[Channel], on: bool) {
        for channel in channels {
            set(&mut self.wanted, channel, on);
            self.compare(channel);
        }
    }

    /// The channels to subscribe to, or to unsubscribe from.
    pub(super) fn due(&self, on: bool) -> Vec<Channel> {
        self.differing.iter().filter(|channel| self.wanted.contains(channel) == on).cloned().collect()
    }

    /// Notes a command before it is sent, or undoes that if the server has refused it.
    pub(super) fn note_sent(&mut self, channels: &[Channel], on: bool) {
        for channel in channels {
            set(&mut self.sent, channel, on);
            self.compare(channel);
        }
    }

    /// A new connection has no subscriptions.
    pub(super) fn reset(&mut self) {
        self.sent.clear();
        self.differing.clone_from(&self.wanted);
    }

    fn compare(&mut self, channel: &Channel) {
        set(&mut self.differing, channel, self.wanted.contains(channel) != self.sent.contains(channel));
    }
}

fn set(channels: &mut BTreeSet<Channel>, channel: &Channel, is_in: bool) {
    if is_in {
        channels.insert(channel.clone());
    } else {
        channels.remove(channel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::topic::Topic;

    #[test]
    fn only_differences_are_due() {
        let key = Topic::Key("a").channels();
        let mut channels = Channels::default();
        channels.want(&key, true);
        channels.want(&key, false);
        assert!(channels.is_settled(), "watches that end while the server is away leave nothing behind");
        channels.want(&key, true);
        channels.note_sent(&channels.due(true), true);
        assert!(channels.is_settled());
        channels.want(&key[3..], false);
        assert_eq!((channels.due(true), channels.due(false)), (vec![], key[3..].to_vec()));
        channels.reset();
        assert_eq!((channels.due(true).len(), channels.due(false).len()), (3, 0));
    }
}
