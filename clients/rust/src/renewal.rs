//! [`TlsFiles`]: follows the files of a client's certificate, key and CAs.
//!
//! Changed files may be half written, not valid yet, or meant for something else. Only a daemon can tell, so they
//! replace the earlier ones when a daemon has accepted them on a new connection.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::watch;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::call::before;
use crate::core::Client;
use crate::daemons::{Connection, Daemons};
use crate::error::ClientError;
use crate::proto::v1::session_service_client::SessionServiceClient;
use crate::runtime::{Runtime, system};
use crate::security::{Bearer, ClientCertificate, Security};
use crate::text;
use crate::tls::{Part, Unfit};

const READ_INTERVAL: Duration = Duration::from_secs(1);
/// How long a daemon may take to accept new files.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// A key may follow its certificate a moment later, so only this failure in a row is reported.
const REPORTED_FAILURE: u32 = 3;

/// The PEM files of a client, for [`Client::with_tls_files`].
#[derive(Clone, Debug, Default)]
pub struct TlsFiles {
    authorities: Option<PathBuf>,
    pair: Option<[PathBuf; 2]>,
}

impl TlsFiles {
    /// Adds the CA certificates that sign the daemons' certificates.
    pub fn authorities(self, file: impl Into<PathBuf>) -> Self {
        Self { authorities: Some(file.into()), ..self }
    }

    /// Adds the client's certificate with its chain, and its key.
    pub fn certificate(self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { pair: Some([chain.into(), key.into()]), ..self }
    }

    /// Puts the content of the files into these settings.
    fn read(&self, mut security: Security) -> Result<Security, String> {
        let read = |file: &Path| {
            text::read_bytes(file).map_err(|error| format!("can't read {}: {error}", text::shown_path(file)))
        };
        if let Some(file) = &self.authorities {
            security.authorities = Some(read(file)?);
        }
        if let Some([chain, key]) = &self.pair {
            security.certificate = Some(ClientCertificate { chain: read(chain)?, key: read(key)? });
        }
        Ok(security)
    }

    /// Checks that content here, so that an error can name the file.
    fn check(&self, security: &Security) -> Result<(), String> {
        let describe = |Unfit { part, rule }: &Unfit| {
            let file = match part {
                Part::Certificate => self.pair.as_ref().map(|[chain, _]| chain),
                Part::Key => self.pair.as_ref().map(|[_, key]| key),
                Part::Authorities | Part::Revoked => self.authorities.as_ref(),
            };
            format!("{} {rule}", file.map_or("the PEM text".into(), |file| file.to_string_lossy()))
        };
        let checked = security.tls_config();
        checked.map(drop).map_err(|problems| problems.iter().map(describe).collect::<Vec<_>>().join("; "))
    }

    /// Leaves out pipes, which can be read only once.
    fn regular(self) -> Option<Self> {
        let authorities = self.authorities.filter(|file| file.is_file());
        let pair = self.pair.filter(|files| files.iter().all(|file| file.is_file()));
        (authorities.is_some() || pair.is_some()).then_some(Self { authorities, pair })
    }

    /// The content of the files, unless it is the one in `used`.
    fn changed(&self, used: &Security) -> Result<Option<Security>, String> {
        let found = self.read(used.clone())?;
        Ok(((&found.authorities, &found.certificate) != (&used.authorities, &used.certificate))
            .then_some(found))
    }

    /// Gives the daemons new connections, if one of them accepts this content.
    async fn renew(&self, daemons: &Daemons, found: &Security) -> Result<(), String> {
        self.check(found)?;
        let renewed = daemons.secured(found).map_err(|error| error.to_string())?;
        try_out_all(&renewed, daemons.bearer()).await.map_err(|status| refusal(&status))?;
        daemons.take_connections(&renewed);
        Ok(())
    }
}

impl Client {
    /// Like [`Client::secured`], with certificates from files. When the files are renewed, the client goes on with the
    /// new ones, and keeps its locks and items. If no daemon accepts them, the earlier ones stay, and `on_problem` gets
    /// a message for the log.
    ///
    /// A generated client such as [`Client::keys`] stays on its connection, so ask for it before each call.
    ///
    /// # Errors
    /// The same as [`Client::secured`]. [`ClientError::Unfit`] names a file that can't be used.
    pub fn with_tls_files<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        security: &Security,
        files: TlsFiles,
        on_problem: impl Fn(String) + Send + 'static,
    ) -> Result<Self, ClientError> {
        let endpoints: Vec<String> = endpoints.into_iter().map(Into::into).collect();
        let unfit = |why| ClientError::Unfit { endpoint: endpoints.join(","), why };
        let mut used = files.read(security.clone()).map_err(unfit)?;
        files.check(&used).map_err(unfit)?;
        let client = Self::secured(endpoints, &used)?;
        let Some(files) = files.regular() else { return Ok(client) };
        let runtime = client.runtime.clone();
        let if_in_use = client.daemons().downgrade();
        // The latest content that has been accepted, or refused often enough to be reported.
        let (judged, latest) = watch::channel(used.clone());
        let own = files.clone();
        client.daemons().follow_files(move || matches!(own.changed(&latest.borrow()), Ok(Some(_))));
        let follow = async move {
            let mut failures = 0_u32;
            loop {
                runtime.sleep(READ_INTERVAL).await;
                let Some(daemons) = if_in_use() else { return };
                let own = files.clone();
                let base = used.clone();
                let Ok(found) = tokio::task::spawn_blocking(move || own.changed(&base)).await else { return };
                let result = match &found {
                    Ok(Some(found)) => files.renew(&daemons, found).await.map(|()| used = found.clone()),
                    other => other.clone().map(drop),
                };
                failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
                if !(1..REPORTED_FAILURE).contains(&failures) {
                    judged.send_replace(found.ok().flatten().unwrap_or_else(|| used.clone()));
                }
                if let (Err(problem), REPORTED_FAILURE) = (result, failures) {
                    on_problem(format!(
                        "the changed TLS files can't be used, so the earlier ones stay: {problem}"
                    ));
                }
            }
        };
        client.runtime.spawner.spawn(follow.boxed());
        Ok(client)
    }

    /// Like [`Client::set_token`], but only if a daemon knows the token: a new one may arrive before the rules that name it.
    ///
    /// # Errors
    /// The same, or [`ClientError::Call`] if no daemon has accepted it.
    pub async fn set_token_if_known(&self, token: &str) -> Result<(), ClientError> {
        self.check_encryption()?;
        let bearer = Bearer::default();
        bearer.set(token)?;
        try_out_all(&self.daemons(), &bearer).await?;
        self.set_token(token)
    }
}

async fn try_out_all(daemons: &Daemons, bearer: &Bearer) -> Result<(), Status> {
    let trial = |connection| try_out(system::runtime(), connection).boxed();
    let trials: Vec<_> = daemons.each_connection(bearer).into_iter().map(trial).collect();
    futures::future::select_ok(trials).await.map(drop)
}

/// Opens an empty session, which every known identity may do.
async fn try_out(runtime: Runtime, connection: Connection) -> Result<(), Status> {
    let mut sessions = SessionServiceClient::new(connection);
    let opened =
        before(&runtime, runtime.clock.now() + TRIAL_TIMEOUT, sessions.session(futures::stream::empty()));
    let Err(status) = opened.await else { return Ok(()) };
    let is_answered = status.get_details_error_info().is_some() || status.code() == Code::Unimplemented;
    if is_answered && status.code() != Code::Unauthenticated { Ok(()) } else { Err(status) }
}

fn refusal(status: &Status) -> String {
    let cause = std::iter::successors(std::error::Error::source(status), |cause| cause.source()).last();
    format!("no daemon accepts them ({})", cause.map_or(status.message().to_owned(), ToString::to_string))
}
