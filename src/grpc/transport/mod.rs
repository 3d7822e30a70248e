//! Connections of clients, from the accepted socket to the HTTP server.
//!
//! ```text
//! socket -> ConnectionPermits (is one free?) -> TLS handshake -> HTTP/2 preface -> ClientConnection -> tonic
//!                                                               or HTTP/1      -> ClientConnection -> http1
//! ```
//!
//! [`Acceptor`] runs the steps before [`ClientConnection`] in a task per socket, so a slow client
//! delays no other. `ClientConnection` is the one wrapper around a socket: it ends connections
//! whose clients no longer read, or may no longer stay. Nothing here knows about calls; that is the
//! part of `middleware`.

mod accept;
mod admission;
mod authority;
mod connection;
mod connection_info;
mod handshake;
mod http1;
mod lookahead;
mod peer_certificate;
mod pings;
mod preface;
mod refusal;
mod slow_reader;

pub use accept::{Acceptor, AcceptorSettings};
pub(super) use admission::permits_beside_newcomers;
pub use connection::ClientConnection;
pub use connection_info::ConnectionInfo;
pub use handshake::Handshakes;
pub use http1::serve_http1;
pub use peer_certificate::PeerCertificate;
