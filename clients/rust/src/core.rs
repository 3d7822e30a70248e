//! [`Client`]: what locks, workers and single calls share.

use super::daemons::{Daemons, KeyStub, LockStub, QueueStub, ScheduleStub};
use super::error::ClientError;
use super::handled::HandledItems;
use super::security::Security;
use crate::runtime::{Runtime, system};

/// A client of one cluster. Clones share the connections.
#[derive(Clone)]
pub struct Client {
    daemons: Daemons,
    allow_plaintext_token: bool,
    pub(super) runtime: Runtime,
    pub(super) handled: HandledItems,
}

impl Client {
    /// Creates a client for the daemons at these endpoints: `http://HOST:PORT`, `https://HOST:PORT`
    /// or `unix:///PATH`. For `https://`, the daemons' certificates must be signed by a CA that
    /// this machine trusts.
    ///
    /// Connections are opened when they are first used. Call this within a tokio runtime.
    ///
    /// # Errors
    /// [`ClientError::NoEndpoint`] and [`ClientError::Endpoint`].
    pub fn new<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Result<Self, ClientError> {
        Self::secured(endpoints, &Security::default())
    }

    /// Creates a client with TLS settings or a token.
    ///
    /// # Errors
    /// The same as [`Client::new`], [`ClientError::Unfit`] and [`ClientError::Token`].
    pub fn secured<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        security: &Security,
    ) -> Result<Self, ClientError> {
        let daemons =
            Daemons::new(endpoints.into_iter().map(Into::into).collect(), security, Default::default())?;
        let allow_plaintext_token = security.allow_plaintext_token;
        let client = Self {
            daemons,
            allow_plaintext_token,
            runtime: system::runtime(),
            handled: HandledItems::default(),
        };
        security.token.as_deref().map_or(Ok(()), |token| client.set_token(token))?;
        Ok(client)
    }

    /// Replaces the token for all further calls, also for locks that are already held.
    ///
    /// # Errors
    /// [`ClientError::Token`]. [`ClientError::Unfit`] if the token would travel over a network
    /// without encryption and [`Security::allow_plaintext_token`] is not set.
    pub fn set_token(&self, token: &str) -> Result<(), ClientError> {
        self.check_encryption()?;
        self.daemons.bearer().set(token)
    }

    pub(crate) fn check_encryption(&self) -> Result<(), ClientError> {
        match self.daemons.unencrypted_address() {
            Some(endpoint) if !self.allow_plaintext_token => {
                let why = "the connection is not encrypted, so the token is not sent. Use an https:// endpoint, or on \
                           a trusted network, set `Security::allow_plaintext_token`".to_owned();
                Err(ClientError::Unfit { endpoint: endpoint.to_owned(), why })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The daemons of this client, beginning with the first one.
    pub fn daemons(&self) -> Daemons {
        self.daemons.fresh()
    }

    /// The lock service of the first daemon.
    pub fn locks(&self) -> LockStub {
        self.daemons.locks()
    }

    /// The queue service of the first daemon.
    pub fn queues(&self) -> QueueStub {
        self.daemons.queues()
    }

    /// The schedule service of the first daemon.
    pub fn schedules(&self) -> ScheduleStub {
        self.daemons.schedules()
    }

    /// The key service of the first daemon.
    pub fn keys(&self) -> KeyStub {
        self.daemons.keys()
    }
}
