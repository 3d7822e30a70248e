//! [`NodeProxy`]: an embedded node behind a network that the simulation or a test controls.
//!
//! The implementer decides what happens to each request and its reply. Everything else goes to the
//! embedded node.

use std::sync::Arc;

use crate::node::embedded::EmbeddedNode;
use crate::node::plain_read::{PlainRead, PlainReadReply};
use crate::node::storage::MemoryUse;
use crate::node::topic::Channel;
use crate::node::wire::Batch;
use crate::node::{CallError, DaemonIdentity, Node, NodeState, Persistence};
use crate::types::ids::NodeIndex;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, BoxFuture};

/// The reply to a request.
pub type Pending<T> = BoxFuture<'static, Result<T, CallError>>;

/// A request that a daemon sends to a node.
#[derive(Clone, Copy, Debug)]
pub enum ProxiedRequest<'a> {
    /// A batch of operations for the script.
    Batch(&'a Batch),
    /// A read without the script.
    PlainRead(&'a PlainRead),
}

/// A connection to an embedded node that passes, delays or loses messages. See [`as_node`].
pub trait NodeProxy: Send + Sync + 'static {
    /// The embedded node.
    fn inner(&self) -> &Arc<EmbeddedNode>;

    /// Sends a request. It reaches the node when `deliver` is called.
    fn send<T: Send + 'static>(
        &self,
        request: ProxiedRequest<'_>,
        deliver: impl FnOnce() -> Pending<T> + Send + 'static,
    ) -> Pending<T>;

    /// State of the connection as the daemon sees it.
    fn connection_state(&self) -> NodeState {
        self.inner().state()
    }

    /// Ends the connection.
    fn reset_connection(&self, reason: &str) {
        self.inner().reset(reason);
    }

    /// See [`Node::subscribe`].
    fn change_subscriptions(&self, channels: &[Channel], on: bool) {
        self.inner().subscribe(channels, on);
    }

    /// How safe the latest writes are in a power cut, as the node reports it. With `None`, the question fails.
    fn reported_persistence(&self) -> Option<Persistence> {
        Some(Persistence::UNKNOWN)
    }

    /// The memory that the node reports.
    fn reported_memory(&self) -> Option<MemoryUse> {
        None
    }
}

/// The connection as a [`Node`].
pub fn as_node(proxy: Arc<impl NodeProxy>) -> Arc<dyn Node> {
    Arc::new(ProxiedNode(proxy))
}

struct ProxiedNode<P>(Arc<P>);

impl<P: NodeProxy> Node for ProxiedNode<P> {
    fn index(&self) -> NodeIndex {
        self.0.inner().index()
    }

    fn address(&self) -> &str {
        self.0.inner().address()
    }

    fn call(&self, batch: Batch) -> Pending<Bytes> {
        let inner = self.0.inner().clone();
        let sent = batch.clone();
        self.0.send(ProxiedRequest::Batch(&batch), move || inner.call(sent))
    }

    fn read_plain(&self, question: PlainRead) -> Pending<PlainReadReply> {
        let inner = self.0.inner().clone();
        let sent = question.clone();
        self.0.send(ProxiedRequest::PlainRead(&question), move || inner.read_plain(sent))
    }

    fn identity(&self) -> &DaemonIdentity {
        self.0.inner().identity()
    }

    fn reset(&self, reason: &str) {
        self.0.reset_connection(reason);
    }

    fn state(&self) -> NodeState {
        self.0.connection_state()
    }

    fn persistence(&self) -> BoxFuture<'static, Option<Persistence>> {
        future::ready(self.0.reported_persistence()).boxed()
    }

    fn memory_use(&self) -> Option<MemoryUse> {
        self.0.reported_memory()
    }

    fn subscribe(&self, channels: &[Channel], on: bool) {
        self.0.change_subscriptions(channels, on);
    }
}
