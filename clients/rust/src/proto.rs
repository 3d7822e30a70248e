//! Code generated from the `.proto` files.

use std::fmt;

use futures::stream::{self, Stream};
use futures::{FutureExt, StreamExt};

/// Package `majority.v1`.
pub mod v1 {
    #![allow(missing_docs, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
    tonic::include_proto!("majority.v1");
}

/// All `.proto` files with their imports and comments, for server reflection and for messages as JSON.
pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("majority.v1");

/// Calls or answers of a session travel together up to this many bytes. A longer one travels alone.
const GROUP_BYTES: usize = 64 << 10;

/// Puts calls or answers of a session that are ready at the same time into groups, each for one message.
pub fn grouped<T>(items: impl Stream<Item = T>, size_of: impl Fn(&T) -> usize) -> impl Stream<Item = Vec<T>> {
    stream::unfold((Box::pin(items.peekable()), size_of), |(mut items, size_of)| async move {
        let first = items.next().await?;
        let mut size = size_of(&first);
        let mut group = vec![first];
        loop {
            let fits = |item: &T| size.saturating_add(size_of(item)) <= GROUP_BYTES;
            let Some(Some(item)) = items.as_mut().next_if(fits).now_or_never() else { break };
            size += size_of(&item);
            group.push(item);
        }
        Some((group, (items, size_of)))
    })
}

// These messages have no generated `Debug`, because it would print a lease id or a password.

macro_rules! debug_only {
    ($($message:ident: $($field:ident),*;)*) => {$(
        impl fmt::Debug for v1::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))$(.field(stringify!($field), &self.$field))*.finish_non_exhaustive()
            }
        }
    )*};
}

debug_only! {
    Lease: name, owner, fencing_token, ttl, remaining;
    JointLease: locks, owner, ttl, remaining;
    ExtendAllRequest: names, ttl;
    ReleaseAllRequest: names;
    ExtendRequest: name, ttl;
    ReleaseRequest: name;
    ItemLease: id;
    ItemNack: id, delay;
    ResizeClusterRequest: add, remove;
}

impl fmt::Debug for v1::ReservedItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReservedItem")
            .field("id", &self.id)
            .field("payload_bytes", &self.payload.len())
            .field("priority", &self.priority)
            .field("attempt", &self.attempt)
            .field("fencing_token", &self.fencing_token)
            .field("remaining", &self.remaining)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::session_call::Withdraw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Withdraw").field("id", &self.id).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::session_answer::Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Failure")
            .field("lease", &self.lease)
            .field("error", &self.error)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::session_answer::failure::Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock(name) => f.debug_tuple("Lock").field(name).finish(),
            Self::Item(item) => f.debug_tuple("Item").field(item).finish(),
        }
    }
}
