//! Encodes operations and batches for the script, and decodes its replies (MessagePack) and the
//! records that nodes store ([`record`]).
//!
//! An operation is encoded once and shared by all nodes ([`Encoded`]). Decoding never panics,
//! whatever the bytes.

mod checksum;
pub mod damage;
mod decode;
mod encode;
pub mod format4;
pub mod identity;
mod places;
pub mod record;
mod writer;

#[cfg(debug_assertions)]
pub use checksum::without_seal;
pub use decode::{BatchReply, decode, decode_accepted};
pub use encode::{Batch, Encoded, encode};
pub use record::{Malformed, decode_record, for_merge, show};
