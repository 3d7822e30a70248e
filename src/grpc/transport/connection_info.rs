//! [`ConnectionInfo`]: data that the calls of one connection share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::admission::ConnectionPermit;
use super::peer_certificate::PeerCertificate;
use super::pings::Heartbeat;
use super::slow_reader::UnreadAnswers;
use crate::grpc::budget::Budget;

/// Data that the calls of one connection share. tonic puts it into the extensions of each call, as
/// an `Arc`.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// Address of the client; `None` if it uses the Unix socket.
    pub address: Option<SocketAddr>,
    /// The client's certificate, if it has sent one.
    pub certificate: Option<PeerCertificate>,
    /// HTTP/1 has no pings, so `heartbeat` must not be used.
    pub is_http1: bool,
    /// For HTTP/1: whether its call waits, as most streams do. Such a call ends when the client stops sending.
    pub is_waiting: AtomicBool,
    /// Checks whether the client's program still runs.
    pub heartbeat: Arc<Heartbeat>,
    /// Limits of this connection.
    pub budget: Arc<Budget>,
    /// Limits of all callers at this address that have no credential.
    pub address_budget: Arc<Budget>,
    /// Answers that the client has not read.
    pub unread: UnreadAnswers,
    /// The connection's permit. A call with a valid credential keeps it for the connection.
    pub permit: Arc<ConnectionPermit>,
}

#[cfg(test)]
impl ConnectionInfo {
    pub(in crate::grpc) fn testing(certificate: Option<PeerCertificate>) -> Arc<Self> {
        use crate::grpc::budget::{Budgets, ClientName};
        let budgets = Budgets::new(2, usize::MAX, Default::default());
        Arc::new(Self {
            address: None,
            certificate,
            is_http1: false,
            is_waiting: false.into(),
            heartbeat: Arc::default(),
            budget: budgets.of_connection(1),
            address_budget: budgets.of_client(ClientName::Local),
            unread: UnreadAnswers::default(),
            permit: ConnectionPermit::testing(),
        })
    }
}
