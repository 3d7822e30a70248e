//! Reads when a server's TLS certificate expires. Opens its own connection, because fred does not
//! expose the certificate.

use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::client;
use super::options::RedisOptions;
use crate::config::NodeServer;

/// Earliest expiry in the server's certificate chain, in Unix seconds. `None` without TLS, or if it
/// can't be determined.
pub(super) async fn expiry(options: &RedisOptions) -> Option<u64> {
    if !options.address.tls {
        return None;
    }
    let NodeServer::Tcp { host, port } = &options.address.server else { return None };
    let config = client::tls_config(options).ok()?;
    let name = ServerName::try_from(host.clone()).ok()?;
    let stream = TcpStream::connect((host.as_str(), *port)).await.ok()?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.ok()?;
    let (_, session) = stream.get_ref();
    let expiries = session.peer_certificates()?.iter().filter_map(|certificate| {
        let parsed = Certificate::from_der(certificate).ok()?;
        Some(parsed.tbs_certificate().validity().not_after.to_unix_duration().as_secs())
    });
    expiries.min()
}
