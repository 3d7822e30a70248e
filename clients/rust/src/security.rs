//! [`Security`]: how a client verifies daemons, and how it authenticates itself.

use parking_lot::RwLock;
use std::fmt;
use std::sync::Arc;

use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status};

use super::error::ClientError;
use crate::text::normalize;
use crate::tls::{self, Part, Unfit};

/// TLS settings for `https://` endpoints, and the client's token. Certificates and keys are PEM
/// text.
#[derive(Clone, Default)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Security {
    /// The CA certificates that sign the daemons' certificates. By default, the CA certificates of
    /// this machine.
    pub authorities: Option<Vec<u8>>,
    /// The certificate with which the client authenticates itself.
    pub certificate: Option<ClientCertificate>,
    /// The name in the daemons' certificates, if it differs from the host in the endpoint.
    pub server_name: Option<String>,
    /// The token to send as `authorization: Bearer …` with every call. [`super::Client::set_token`]
    /// replaces it.
    pub token: Option<String>,
    /// Allows sending the token over a network without encryption, where
    /// others can read and reuse it.
    pub allow_plaintext_token: bool,
}

/// A client certificate and its key, as PEM text.
#[derive(Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ClientCertificate {
    /// The certificate, followed by the certificates of intermediate CAs.
    pub chain: Vec<u8>,
    /// The private key of the certificate.
    pub key: Vec<u8>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("authorities", &self.authorities.is_some())
            .field("certificate", &self.certificate.is_some())
            .field("server_name", &self.server_name)
            .field("token", &self.token.is_some())
            .finish_non_exhaustive()
    }
}

impl Security {
    /// Adds the TLS settings to an `https://` endpoint.
    pub(super) fn apply(&self, endpoint: Endpoint, address: &str) -> Result<Endpoint, ClientError> {
        let unfit = |why: String| ClientError::Unfit { endpoint: address.to_owned(), why };
        if address.starts_with("https://") {
            let config = self.tls_config().map_err(|problems| unfit(describe(&problems)))?;
            return endpoint.tls_config(config).map_err(|error| unfit(error.to_string()));
        }
        let has_tls = self.authorities.is_some() || self.certificate.is_some() || self.server_name.is_some();
        if has_tls && address.starts_with("http://") {
            return Err(unfit("the connection is not encrypted; TLS settings need https://".to_owned()));
        }
        Ok(endpoint)
    }

    /// The TLS settings, or which of them are invalid.
    pub fn tls_config(&self) -> Result<ClientTlsConfig, Vec<Unfit>> {
        let mut config = ClientTlsConfig::new();
        config = match &self.authorities {
            Some(pem) => {
                tls::roots(pem).map_err(|unfit| vec![unfit])?;
                config.ca_certificate(Certificate::from_pem(normalize(pem)))
            }
            None => config.with_enabled_roots(),
        };
        if let Some(ClientCertificate { chain, key }) = &self.certificate {
            tls::pair(chain, key)?;
            config = config.identity(Identity::from_pem(normalize(chain), normalize(key)));
        }
        if let Some(name) = &self.server_name {
            config = config.domain_name(name);
        }
        Ok(config)
    }
}

fn describe(problems: &[Unfit]) -> String {
    let describe = |Unfit { part, rule }: &Unfit| {
        let part = match part {
            Part::Certificate => "the certificate",
            Part::Key => "the key",
            Part::Authorities | Part::Revoked => "the CA certificates",
        };
        format!("{part} {rule}")
    };
    problems.iter().map(describe).collect::<Vec<_>>().join("; ")
}

/// Adds the client's token to every call. All clones share the token.
#[derive(Clone, Default)]
pub struct Bearer(Arc<RwLock<Option<MetadataValue<Ascii>>>>);

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bearer(..)")
    }
}

impl Bearer {
    /// The text without this token.
    pub(super) fn blank_in(&self, text: String) -> String {
        match self.0.read().as_ref().and_then(|header| header.to_str().ok()?.strip_prefix("Bearer ")) {
            Some(token) => text.replace(token, "[token]"),
            None => text,
        }
    }

    /// Replaces the token, for all calls from now on.
    pub(super) fn set(&self, token: &str) -> Result<(), ClientError> {
        let value = header(token)?;
        *self.0.write() = Some(value);
        Ok(())
    }
}

fn header(token: &str) -> Result<MetadataValue<Ascii>, ClientError> {
    // Tokens are often read from files.
    let token = token.trim();
    if token.is_empty() || token.contains(char::is_whitespace) {
        return Err(ClientError::Token);
    }
    let mut value = MetadataValue::try_from(format!("Bearer {token}")).map_err(|_| ClientError::Token)?;
    // Sensitive values are left out of debug output.
    value.set_sensitive(true);
    Ok(value)
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &*self.0.read() {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}
