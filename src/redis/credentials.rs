//! [`LiveCredentials`]: the password and certificates for the servers, as the daemon last loaded them.

use std::fmt;
use std::sync::Arc;

use fred::rustls::RootCertStore;
use tokio::sync::watch;

use crate::config::Secret;
use crate::security::tls;

/// The latest usable content of the files in `[nodes]`. New connections prefer it to the other
/// options. It is empty for commands, which do not run long enough to reload.
#[derive(Clone, Debug, Default)]
pub struct LiveCredentials {
    /// From `nodes.password_file`.
    pub password: Option<watch::Receiver<Arc<Secret>>>,
    /// From the files in `[nodes.tls]`.
    pub tls: Option<watch::Receiver<Arc<TlsFiles>>>,
}

/// The parsed files of `[nodes.tls]`.
pub struct TlsFiles {
    /// The servers' CAs; `None` for those of the operating system.
    pub roots: Option<RootCertStore>,
    /// The client certificate.
    pub pair: Option<tls::Pair>,
}

impl fmt::Debug for TlsFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsFiles")
    }
}

impl LiveCredentials {
    /// Whether a file was reloaded since the last call.
    pub fn take_change(&mut self) -> bool {
        let password = self.password.as_mut().is_some_and(|file| file.borrow_and_update().has_changed());
        let tls = self.tls.as_mut().is_some_and(|files| files.borrow_and_update().has_changed());
        password || tls
    }
}
