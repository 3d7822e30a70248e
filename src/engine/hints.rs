//! Routes notifications from the nodes (Redis Pub/Sub) to locks, queues and keys.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use event_listener::Event;

use crate::consensus::Cluster;
use crate::consensus::crowding::TURN_LETTER;
use crate::kv::Keys;
use crate::lock::Locks;
use crate::node::topic::{Channel, PREFIX_LETTER};
use crate::node::{Hint, HintSink};
use crate::queue::{Dispatchers, QueueHint, Queues};
use crate::runtime::mutant;
use crate::types::ids::{NodeIndex, QueueName};
use crate::types::kind::{KIND_ITEM, KIND_KEY, KIND_LOCK};

/// Nodes need a place to send hints to when they are created, and the services need the nodes. So
/// the router comes first and learns the services later. Hints that arrive earlier are dropped,
/// which is safe: a hint may always get lost.
#[derive(Default)]
pub struct HintRouter {
    services: ArcSwapOption<Services>,
    /// Notified when the connection state of a node changes.
    pub node_changed: Arc<Event>,
}

struct Services {
    cluster: Arc<Cluster>,
    locks: Locks,
    dispatchers: Arc<Dispatchers>,
    keys: Keys,
}

impl HintRouter {
    /// Routes all further hints to these services.
    pub fn connect(&self, cluster: Arc<Cluster>, locks: Locks, queues: &Queues, keys: Keys) {
        let dispatchers = queues.dispatchers.clone();
        self.services.store(Some(Arc::new(Services { cluster, locks, dispatchers, keys })));
    }

    /// Drops the services. They refer to the nodes, and the nodes to the router, so nothing else frees them.
    pub fn disconnect(&self) {
        self.services.store(None);
    }

    /// The sink to give to the nodes.
    pub fn sink(self: &Arc<Self>) -> HintSink {
        let router = self.clone();
        Arc::new(move |node, hint| {
            if let Some(services) = &*router.services.load() {
                services.route(node, &hint);
            }
            if hint == Hint::State {
                router.node_changed.notify(usize::MAX);
            }
        })
    }
}

impl Services {
    fn route(&self, node: NodeIndex, hint: &Hint) {
        let Self { cluster, locks, keys, .. } = self;
        match hint {
            Hint::State => cluster.on_connection_change(),
            Hint::Wake(key) => match kind_and_name(key) {
                Some((KIND_LOCK, name)) => locks.on_wake(node, name),
                Some((TURN_LETTER, message)) => {
                    cluster.crowding.on_wake(message, cluster.runtime.clock.now())
                }
                Some((letter, message)) => self.route_to_queue(node, letter, message),
                None => {}
            },
            Hint::Changed(key) => match kind_and_name(key) {
                Some((KIND_LOCK, name)) => locks.on_changed(name),
                Some((KIND_KEY, name)) => keys.on_changed(name),
                Some((letter, message)) => self.route_to_queue(node, letter, message),
                None => {}
            },
            Hint::Subscribed(channel) => self.on_subscribed(node, channel),
        }
    }

    fn route_to_queue(&self, node: NodeIndex, letter: char, message: &str) {
        if let Some((queue, hint)) = QueueHint::parse(letter, message) {
            self.dispatchers.on_hint(node, &queue, hint);
        }
    }

    /// Until a quorum had the subscription, values could change without an announcement.
    fn on_subscribed(&self, node: NodeIndex, channel: &Channel) {
        mutant!(NoReadAfterSubscribing, return);
        let Self { cluster, locks, dispatchers, keys } = self;
        let Some(subject) = channel.subject() else { return };
        if !cluster.connections.confirm(node, channel, cluster.size().quorum()) {
            return;
        }
        match kind_and_name(subject.as_bytes()) {
            Some((KIND_LOCK, name)) => locks.on_changed(name),
            Some((KIND_KEY, name)) => keys.on_changed(name),
            Some((PREFIX_LETTER, prefix)) => keys.on_subscribed(prefix),
            Some((KIND_ITEM, queue)) if let Ok(queue) = QueueName::parse(queue) => {
                dispatchers.on_hint(node, &queue, QueueHint::Subscribed);
            }
            Some(_) | None => {}
        }
    }
}

/// Splits the key of a register, such as `l:report`, into kind and name.
fn kind_and_name(key: &[u8]) -> Option<(char, &str)> {
    let (kind, name) = std::str::from_utf8(key).ok()?.split_once(':')?;
    let mut letters = kind.chars();
    let letter = letters.next().filter(|_| letters.as_str().is_empty())?;
    Some((letter, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn register_keys_start_with_one_letter() {
        assert_eq!(kind_and_name(b"k:a:b"), Some(('k', "a:b")));
        assert_eq!(kind_and_name("l:ü".as_bytes()), Some(('l', "ü")));
        for other in [&b"k"[..], b":a", b"kl:a", b"k:\xff", b""] {
            assert_eq!(kind_and_name(other), None, "{other:?}");
        }
    }
}
