//! Routes notifications from the nodes (Redis Pub/Sub) to locks, queues and keys.

use std::sync::{Arc, OnceLock};

use crate::consensus::Cluster;
use crate::consensus::crowding::TURN_LETTER;
use crate::kv::Keys;
use crate::lock::Locks;
use crate::node::{Hint, HintSink};
use crate::queue::Queues;
use crate::types::ids::NodeIndex;
use crate::types::kind::{KIND_ITEM, KIND_KEY, KIND_LIMITER, KIND_LOCK};

/// Nodes need a place to send hints to when they are created, and the services need the nodes. So
/// the router comes first and learns the services later. Hints that arrive earlier are dropped,
/// which is safe: a hint may always get lost.
#[derive(Default)]
pub(super) struct HintRouter {
    services: OnceLock<(Locks, Queues, Keys)>,
    cluster: OnceLock<Arc<Cluster>>,
    /// Notified when the connection state of a node changes.
    pub(super) node_changed: Arc<event_listener::Event>,
}

impl HintRouter {
    pub(super) fn connect(&self, cluster: Arc<Cluster>, locks: Locks, queues: Queues, keys: Keys) {
        self.cluster.get_or_init(|| cluster);
        self.services.get_or_init(|| (locks, queues, keys));
    }

    pub(super) fn sink(self: &Arc<Self>) -> HintSink {
        let router = self.clone();
        Arc::new(move |node, hint| router.route(node, &hint))
    }

    fn route(&self, node: NodeIndex, hint: &Hint) {
        match (hint, self.services.get()) {
            (Hint::State, _) => {
                self.cluster.get().into_iter().for_each(|cluster| cluster.on_connection_change());
                self.node_changed.notify(usize::MAX);
            }
            (Hint::Wake(key), Some((locks, ..))) => match (kind_and_name(key), self.cluster.get()) {
                (Some((KIND_LOCK, name)), _) => locks.on_wake(node, name),
                (Some((TURN_LETTER, message)), Some(cluster)) => {
                    cluster.crowding.on_wake(message, cluster.runtime.clock.now())
                }
                (Some(_) | None, _) => {}
            },
            (Hint::Changed(key), Some((locks, queues, keys))) => match kind_and_name(key) {
                Some((KIND_LOCK, name)) => locks.on_changed(name),
                Some((KIND_LIMITER, name)) => queues.on_room(name),
                Some((KIND_ITEM, name)) => queues.on_ready(node, name),
                Some((KIND_KEY, name)) => keys.on_changed(name),
                Some(_) | None => {}
            },
            (Hint::Wake(_) | Hint::Changed(_), None) => {}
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
