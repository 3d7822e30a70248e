//! The Rust client of majorityd. Its own commands use it, too.
//!
//! * [`Client`]: connections to several daemons, of which any can serve a call.
//! * [`Lock`]: a lock that is extended in the background until it is released or lost.
//! * [`Client::lead`]: leader election.
//! * [`Client::put`] and [`Client::work`]: puts items into a queue, and calls a handler for each.
//! * [`Client::ack_then`] and [`Client::wait_for_item`]: what follows an item, and its result.
//! * [`Session`]: many calls over one stream, for programs with a lot to do.
//! * [`Client::get`], [`Client::set`], [`Client::delete`], [`Client::increment`] and [`Client::write`]: keys.
//! * [`Client::update`]: changes a key with a function of its value.
//!
//! All other calls go through the generated clients, which [`Client`] returns.
//!
//! ```text
//! core      Client            error     ClientError
//! daemons   Daemons: addresses, connections, and which daemon to call next
//! attempts  goes on with a stream or a long call that a proxy has cut
//! doubt     remembers that an attempt may have been applied
//! security  TLS settings and the bearer token
//! renewal   follows the files of certificates
//! lease     when a lease expires and when to extend it, for locks and items
//! reclaim   keeps a lease through a restart of all servers
//! lock      acquires a lock; one task extends it
//! keys      reads and writes keys    numbered  the request ids of those writes
//! lead, put, update   one method of the client each
//! then      effects and results      ack      sends them      wait     waits for a result
//! handled   the state that a worker shares with an ack in its handler
//! session   calls over one stream
//! text      text files as people save them
//! work      the worker: a Consume stream, calls beside it, and the jobs in flight
//! ```
//!
//! The client does what `docs/reference/writing-a-client.md` asks of every client. It counts the length of a
//! lease from the moment at which it sent the request, not from the answer. It repeats calls only
//! if a repetition is harmless. One case is left that no client can detect: a process that is
//! suspended between checking its lease and writing to the protected resource. So pass on
//! [`Lock::fencing_token`], and let the resource reject lower tokens than it has seen.
//!
//! Messages of the API may get new fields. So end each literal of one with `..Default::default()`:
//!
//! ```
//! # use majorityd_client::proto::v1;
//! let request = v1::GetRequest { key: "rate".to_owned(), ..Default::default() };
//! ```

// A new public type must be able to grow. Released types can't get the attribute: that would break programs.
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod ack;
mod attempts;
mod call;
mod core;
mod daemons;
mod doubt;
mod error;
mod handled;
mod keeper;
mod keys;
mod lead;
mod lease;
pub mod limits;
mod lock;
mod numbered;
pub mod proto;
mod put;
#[cfg(feature = "server")]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub mod reason;
mod reclaim;
mod renewal;
mod security;
mod session;
#[doc(hidden)]
pub mod text;
mod then;
#[doc(hidden)]
#[expect(clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "released")]
pub mod tls;
mod update;
mod wait;
mod work;

pub use self::core::Client;
#[doc(hidden)]
pub use attempts::{AttemptEnd, Attempts, HEARTBEAT_INTERVAL};
#[doc(hidden)]
pub use call::is_broken;
pub use call::{CALL_TIMEOUT, FINAL_HEADER, REPEAT_HEADER, from_proto, item_error, request, to_proto};
pub use daemons::{
    ClusterStub, Connection, Daemons, KeyStub, LockStub, QueueStub, ScheduleStub, parse_address,
};
#[doc(hidden)]
pub use doubt::Doubt;
pub use error::ClientError;
pub use keeper::{LockEvent, Released};
pub use keys::KeyRequest;
pub use lease::{LeaseState, Loss};
pub use lock::{Lock, LockOptions};
/// Time, randomness and tasks, which tests can replace.
pub use majorityd_runtime as runtime;
#[doc(hidden)]
pub use numbered::NumberedIds;
pub use put::PutResults;
pub use reclaim::{RECOVERY_HEADER, recovery_id};
pub use renewal::TlsFiles;
pub use security::{Bearer, ClientCertificate, Security};
pub use session::Session;
pub use then::Then;
/// The gRPC library, whose [`Status`](tonic::Status) most methods return.
pub use tonic;
pub use update::request_id;
pub use work::{
    Refused, Settlement, Verdict, WorkContext, WorkEvent, WorkOptions, WorkerBuilder, consumer_name,
};
