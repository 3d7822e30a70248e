//! Reloads certificates, the password file and the access rules while the daemon runs.
//!
//! One task reads the files every second and on SIGHUP. New content is used once two reads in a row
//! have found it, because a file may be half written, or the key may follow its certificate a
//! moment later. SIGHUP skips the second read. If new content is unusable, the earlier content
//! stays in use, and the log and a metric report it. Paths are resolved at each read, so symbolic
//! links may change, as they do in Kubernetes volumes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::expiry::ExpiryWarnings;
use crate::client::text;
use crate::config::{ClientAuth, GrpcTlsConfig, NodesConfig, NodesTlsConfig, Secret, Settings};
use crate::redis::{LiveCredentials, TlsFiles};
use crate::runtime::{AUDIT, Clock, Runtime};
use crate::security::access::Rules;
use crate::security::{revocations, tls};
use crate::telemetry::access::{Certificate, FileMeter};
use crate::telemetry::calls::CallMeter;
use crate::telemetry::collector;

/// How often the files are read. They have a few KiB.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// How long the earlier rules stay while the access file is empty, as during `generate > access.toml`.
const EMPTY_RULES_WAIT: Duration = Duration::from_secs(60);

/// The current content of the files. Receivers see each reload.
pub struct LiveFiles {
    /// TLS configuration for handshakes; `None` without TLS.
    pub tls: Option<watch::Receiver<Arc<tls::Server>>>,
    /// Access rules; `None` if every client may do everything.
    pub access: Option<watch::Receiver<Arc<Rules>>>,
    /// Password and certificates for the Redis servers.
    pub nodes: LiveCredentials,
}

/// The files were valid when the settings were loaded, but not any longer.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {reason}")]
pub struct BadFiles {
    what: &'static str,
    reason: String,
}

/// Reads the files that the settings name, and starts the task that reloads them.
///
/// # Errors
/// [`BadFiles`] if a file can't be read or is invalid.
pub async fn start(
    settings: &Settings,
    runtime: &Runtime,
    calls: &Arc<CallMeter>,
) -> Result<LiveFiles, BadFiles> {
    // Before the first read, so that no signal after it is missed.
    let hangup = signal(SignalKind::hangup()).ok();
    let mut live = LiveFiles { tls: None, access: None, nodes: LiveCredentials::default() };
    let mut watched: Vec<Box<dyn Watched>> = Vec::new();
    if let Some((paths, parse)) = certificate(&settings.grpc.tls, runtime.clock.clone(), calls.clone()) {
        let (files, receiver) = Files::open(Kind::Certificate, paths, calls.clone(), parse).await?;
        live.tls = Some(receiver);
        watched.push(Box::new(files));
    }
    if let Some(path) = settings.access.file.clone() {
        let parse = access(&path, runtime.clock.clone());
        let (files, receiver) = Files::open(Kind::Access, vec![path], calls.clone(), parse).await?;
        live.access = Some(receiver);
        watched.push(Box::new(files));
    }
    if let Some(files) = nodes_password(&settings.nodes, calls.clone()).await {
        live.nodes.password = Some(files.sender.subscribe());
        watched.push(Box::new(files));
    }
    if let Some((paths, parse)) = nodes_tls(&settings.nodes.tls, runtime.clock.clone(), calls.clone()) {
        let (files, receiver) = Files::open(Kind::NodesTls, paths, calls.clone(), parse).await?;
        live.nodes.tls = Some(receiver);
        watched.push(Box::new(files));
    }
    if let Some(path) = settings.tracing.ca_file.clone() {
        let parse = tracing_ca(path.clone(), runtime.clock.clone(), calls.clone());
        watched.push(Box::new(Files::open(Kind::TracingCa, vec![path], calls.clone(), parse).await?.0));
    }
    runtime.spawner.spawn(reload_on_change(watched, hangup, runtime.clock.clone(), calls.clone()).boxed());
    Ok(live)
}

/// Runs until the daemon's runtime stops.
async fn reload_on_change(
    mut watched: Vec<Box<dyn Watched>>,
    mut hangup: Option<Signal>,
    clock: Arc<dyn Clock>,
    calls: Arc<CallMeter>,
) {
    let mut warnings = ExpiryWarnings::default();
    loop {
        warnings.log(calls.access.expiries(), clock.wall_unix_ms() / 1_000);
        let pause = clock.sleep_until(clock.now() + READ_INTERVAL);
        let forced = {
            let hung_up = std::pin::pin!(hung_up(hangup.as_mut()));
            matches!(future::select(hung_up, pause).await, future::Either::Left(_))
        };
        if forced {
            tracing::info!(
                "received SIGHUP: reloading the certificate and the access rules, and the files for nodes and traces"
            );
        }
        for files in &mut watched {
            files.check(forced).await;
        }
    }
}

async fn hung_up(hangup: Option<&mut Signal>) {
    let heard = match hangup {
        Some(signal) => signal.recv().await,
        None => None,
    };
    if heard.is_none() {
        future::pending().await
    }
}

/// The files for one side of TLS connections: their paths, or their texts.
#[derive(Clone, Default)]
struct TlsParts<T> {
    certificate: Option<T>,
    key: Option<T>,
    authorities: Option<T>,
    revoked: Option<T>,
}

type TlsTexts = TlsParts<Vec<u8>>;

impl TlsParts<PathBuf> {
    fn list(&self) -> Vec<PathBuf> {
        [&self.certificate, &self.key, &self.authorities, &self.revoked]
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }

    /// Names the texts of the files in [`Self::list`].
    fn with_texts(&self, texts: &[Vec<u8>]) -> TlsTexts {
        let mut texts = texts.iter().cloned();
        let mut next = |path: &Option<PathBuf>| path.as_ref().and_then(|_| texts.next());
        TlsParts {
            certificate: next(&self.certificate),
            key: next(&self.key),
            authorities: next(&self.authorities),
            revoked: next(&self.revoked),
        }
    }

    fn path(&self, part: tls::Part) -> &Path {
        let path = match part {
            tls::Part::Certificate => &self.certificate,
            tls::Part::Key => &self.key,
            tls::Part::Authorities => &self.authorities,
            tls::Part::Revoked => &self.revoked,
        };
        path.as_deref().unwrap_or(Path::new("a file"))
    }

    fn problems(&self, unfit: &[tls::Unfit]) -> String {
        unfit.iter().map(|unfit| problem(self.path(unfit.part), unfit)).collect::<Vec<_>>().join("; ")
    }
}

fn certificate(
    tls: &GrpcTlsConfig,
    clock: Arc<dyn Clock>,
    calls: Arc<CallMeter>,
) -> Option<(Vec<PathBuf>, Parse<tls::Server>)> {
    let paths = TlsParts {
        certificate: Some(tls.cert_file.clone()?),
        key: Some(tls.key_file.clone()?),
        authorities: tls.client_ca_file.clone(),
        revoked: tls.client_crl_file.clone(),
    };
    let required = tls.client_auth == ClientAuth::Required;
    in_parts(paths, move |paths, texts, used| {
        let (Some(certificate), Some(key)) = (&texts.certificate, &texts.key) else {
            return Err("files are missing".to_owned().into());
        };
        let now_s = clock.wall_unix_ms() / 1_000;
        // Some clients accept what ours refuse. Their operator must be able to renew such a certificate.
        let misfit = |pem| tls::misfit(pem, tls::Purpose::Server, now_s);
        let may_misfit = used.certificate.as_ref().is_none_or(|old| {
            old == certificate || (misfit(old) == misfit(certificate) && !has_expired(certificate, now_s))
        });
        check_fit(paths.path(tls::Part::Certificate), certificate, tls::Purpose::Server, now_s, may_misfit)?;
        let authorities = texts.authorities.as_deref();
        let revoked = texts.revoked.as_deref();
        let clients =
            authorities.map(|authorities| tls::ClientVerification { authorities, revoked, required });
        let made = tls::server(certificate, key, clients).map_err(|unfit| paths.problems(&unfit))?;
        if made.revoked_until_unix_s.is_some_and(|until| until < now_s) {
            tracing::warn!(
                "a certificate revocation list is past its update date (grpc.tls.client_crl_file); it is still in use"
            );
        }
        let warnings = clients.map(|clients| revocations::warnings(clients.authorities, clients.revoked));
        warnings.iter().flatten().for_each(|warning| tracing::warn!("{warning}"));
        calls.access.set_expiry(Certificate::Server, made.expires_unix_s);
        let authorities = authorities.and_then(|pem| tls::authorities_expiry(pem, now_s));
        calls.access.set_expiry(Certificate::ClientCa, authorities);
        calls.access.set_revoked_until(made.revoked_until_unix_s);
        Ok(Arc::new(made))
    })
}

/// The files to watch, and their parser; `None` without files. A problem of the daemon's own certificate or key must not
/// hold up a revocation. `build` gets the paths, the new texts, and the texts in use.
fn in_parts<T>(
    paths: TlsParts<PathBuf>,
    build: impl Fn(&TlsParts<PathBuf>, &TlsTexts, &TlsTexts) -> Result<Arc<T>, Unusable<T>>
    + Send
    + Sync
    + 'static,
) -> Option<(Vec<PathBuf>, Parse<T>)> {
    let list = paths.list();
    let used = Mutex::new(TlsTexts::default());
    let parse: Parse<T> = Box::new(move |texts, occasion| {
        let texts = paths.with_texts(texts);
        let mut used = used.lock();
        if let (Some(old), Some(new)) = (&used.authorities, &texts.authorities)
            && revocations::lacks_authority(old).is_none()
            && let Some(rule) = revocations::lacks_authority(new)
        {
            return Err(format!("{} {rule}", paths.path(tls::Part::Authorities).display()).into());
        }
        let built = build(&paths, &texts, &used).inspect(|_| *used = texts.clone());
        built.map_err(|mut unusable| {
            let concerns_peers = used.authorities != texts.authorities || used.revoked != texts.revoked;
            if occasion == Occasion::Change && used.certificate.is_some() && concerns_peers {
                let mixed =
                    TlsParts { certificate: used.certificate.clone(), key: used.key.clone(), ..texts };
                unusable.part = build(&paths, &mixed, &used).ok().inspect(|_| *used = mixed);
            }
            unusable
        })
    });
    (!list.is_empty()).then_some((list, parse))
}

fn has_expired(pem: &[u8], now_s: u64) -> bool {
    tls::chain_expiry(pem).is_some_and(|expiry| expiry <= now_s)
}

/// Refuses a certificate that peers would refuse. With `may_misfit` there is no better one, so this only warns.
fn check_fit<T>(
    path: &Path,
    pem: &[u8],
    purpose: tls::Purpose,
    now_s: u64,
    may_misfit: bool,
) -> Result<(), Unusable<T>> {
    let has_expired = !may_misfit && has_expired(pem, now_s);
    let rule =
        has_expired.then_some("has a certificate that has expired").or(tls::misfit(pem, purpose, now_s));
    match rule.map(|rule| format!("{} {rule}", path.display())) {
        Some(reason) if may_misfit => tracing::warn!("{reason}"),
        Some(reason) => return Err(Unusable::for_now(reason)),
        None => {}
    }
    Ok(())
}

fn access(path: &Path, clock: Arc<dyn Clock>) -> Parse<Rules> {
    let shown = path.display().to_string();
    let changed_at = Mutex::new(clock.now());
    let used = Mutex::new(None::<Arc<Rules>>);
    Box::new(move |texts, occasion| {
        let text = text::decode(&texts[0]).map_err(|rule| format!("{shown} {rule}"))?;
        if occasion == Occasion::Change {
            *changed_at.lock() = clock.now();
        }
        let may_wait = occasion != Occasion::Start && clock.now() < *changed_at.lock() + EMPTY_RULES_WAIT;
        if text.trim().is_empty() && may_wait {
            return Err(Unusable::for_now(format!(
                "{shown} is empty; if it stays so for a minute, it denies every call"
            )));
        }
        let rules = Arc::new(Rules::parse(&text).map_err(|wrong| format!("{shown}: {wrong}"))?);
        tracing::info!(identities = rules.count(), file = shown, "loaded access rules");
        rules.warnings.iter().for_each(|warning| tracing::warn!(file = shown, "{warning}"));
        if let Some(changes) = used.lock().replace(rules.clone()).map(|earlier| rules.changes(&earlier)) {
            let what = changes.join(", ");
            let changed = changes.len();
            tracing::info!(target: AUDIT, name = shown, what, changed, outcome = "OK", "access rules");
        }
        Ok(rules)
    })
}

/// Starts from the password that was loaded with the settings. A pipe can be read only once, so it is
/// not watched.
async fn nodes_password(nodes: &NodesConfig, calls: Arc<CallMeter>) -> Option<Files<Secret>> {
    let (path, loaded) = nodes.password_file.clone().zip(nodes.password.clone())?;
    if tokio::fs::metadata(&path).await.is_ok_and(|file| !file.is_file()) {
        return None;
    }
    let shown = path.display().to_string();
    let parse = move |texts: &[Vec<u8>], _: Occasion| -> Result<_, Unusable<Secret>> {
        let text = text::decode(&texts[0]).map_err(|rule| format!("{shown} {rule}"))?;
        let password = text::only_line(&text).map(|line| Arc::new(Secret::new(line)));
        password.ok_or_else(|| format!("{shown} must contain the password on a single line").into())
    };
    let paths = vec![path];
    let texts =
        read(&paths).await.ok().filter(|texts| parse(texts, Occasion::Start).is_ok_and(|now| *now == loaded));
    let used = fingerprint(&texts.unwrap_or_default());
    Some(Files::new(Kind::NodesPassword, paths, calls, Box::new(parse), Arc::new(loaded), used))
}

fn nodes_tls(
    tls: &NodesTlsConfig,
    clock: Arc<dyn Clock>,
    calls: Arc<CallMeter>,
) -> Option<(Vec<PathBuf>, Parse<TlsFiles>)> {
    let (certificate, key) = tls.cert_file.clone().zip(tls.key_file.clone()).unzip();
    let paths = TlsParts { certificate, key, authorities: tls.ca_file.clone(), revoked: None };
    in_parts(paths, move |paths, texts, used| {
        let now_s = clock.wall_unix_ms() / 1_000;
        let authorities = texts.authorities.as_deref();
        let roots = authorities.map(tls::roots).transpose().map_err(|unfit| paths.problems(&[unfit]))?;
        let mut pair = None;
        if let (Some(certificate), Some(key)) = (&texts.certificate, &texts.key) {
            pair = Some(tls::pair(certificate, key).map_err(|unfit| paths.problems(&unfit))?);
            // Servers that ask for no certificate take any, so one that did not fit may be followed by another.
            let is_no_worse =
                |old: &Vec<u8>| old == certificate || tls::misfit(old, tls::Purpose::Client, now_s).is_some();
            let may_misfit = used.certificate.as_ref().is_none_or(is_no_worse);
            check_fit(
                paths.path(tls::Part::Certificate),
                certificate,
                tls::Purpose::Client,
                now_s,
                may_misfit,
            )?;
            calls.access.set_expiry(Certificate::NodesClient, tls::chain_expiry(certificate));
        }
        let expiry = authorities.and_then(|pem| tls::authorities_expiry(pem, now_s));
        calls.access.set_expiry(Certificate::NodesCa, expiry);
        Ok(Arc::new(TlsFiles { roots, pair }))
    })
}

fn tracing_ca(path: PathBuf, clock: Arc<dyn Clock>, calls: Arc<CallMeter>) -> Parse<()> {
    Box::new(move |texts, _| {
        tls::roots(&texts[0]).map_err(|unfit| problem(&path, &unfit))?;
        collector::trust(&texts[0]).map_err(|error| format!("{}: {error}", path.display()))?;
        let expiry = tls::authorities_expiry(&texts[0], clock.wall_unix_ms() / 1_000);
        calls.access.set_expiry(Certificate::TracingCa, expiry);
        Ok(Arc::new(()))
    })
}

fn problem(path: &Path, unfit: &tls::Unfit) -> String {
    format!("{} {}", path.display(), unfit.rule)
}

#[derive(Clone, Copy)]
enum Kind {
    Certificate,
    Access,
    NodesPassword,
    NodesTls,
    TracingCa,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Certificate => "certificate files (grpc.tls)",
            Kind::Access => "access rules (access.file)",
            Kind::NodesPassword => "password of the nodes (nodes.password_file)",
            Kind::NodesTls => "certificate files for the nodes (nodes.tls)",
            Kind::TracingCa => "CA of the collector (tracing.ca_file)",
        }
    }

    fn meter(self, calls: &CallMeter) -> &FileMeter {
        match self {
            Kind::Certificate => &calls.access.certificate,
            Kind::Access => &calls.access.rules,
            Kind::NodesPassword => &calls.access.nodes_password,
            Kind::NodesTls => &calls.access.nodes_tls,
            Kind::TracingCa => &calls.access.tracing_ca,
        }
    }
}

/// A hash of the files' content, or why they can't be read.
type Fingerprint = Result<Vec<u8>, String>;
/// Parses the content of the files.
type Parse<T> = Box<dyn Fn(&[Vec<u8>], Occasion) -> Result<Arc<T>, Unusable<T>> + Send + Sync>;

/// Why content is parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Start,
    Change,
    /// The same content was refused before.
    Retry,
}

/// Why content is refused.
struct Unusable<T> {
    reason: String,
    /// Time may change that, so the content is tried at each read.
    may_pass: bool,
    /// The earlier content, with those of the changes that can be used.
    part: Option<Arc<T>>,
}

impl<T> Unusable<T> {
    fn for_now(reason: String) -> Self {
        Self { reason, may_pass: true, part: None }
    }
}

impl<T> From<String> for Unusable<T> {
    fn from(reason: String) -> Self {
        Self { reason, may_pass: false, part: None }
    }
}

/// Files that are parsed together, and the latest usable result.
struct Files<T> {
    kind: Kind,
    paths: Vec<PathBuf>,
    calls: Arc<CallMeter>,
    parse: Parse<T>,
    sender: watch::Sender<Arc<T>>,
    /// The content in use.
    used: Fingerprint,
    /// The content at the last read.
    seen: Fingerprint,
    /// Unusable content that has been reported, so that it is reported once.
    refused: Option<Fingerprint>,
    /// See [`Unusable::may_pass`].
    may_pass: bool,
}

impl<T: Send + Sync + 'static> Files<T> {
    /// Reads the files at startup. Fails if they are unusable, because there is no earlier content.
    async fn open(
        kind: Kind,
        paths: Vec<PathBuf>,
        calls: Arc<CallMeter>,
        parse: Parse<T>,
    ) -> Result<(Self, watch::Receiver<Arc<T>>), BadFiles> {
        let bad = |reason| BadFiles { what: kind.name(), reason };
        let texts = read(&paths).await.map_err(bad)?;
        let content = parse(&texts, Occasion::Start).map_err(|unusable| bad(unusable.reason))?;
        let files = Self::new(kind, paths, calls, parse, content, fingerprint(&texts));
        let receiver = files.sender.subscribe();
        Ok((files, receiver))
    }

    fn new(
        kind: Kind,
        paths: Vec<PathBuf>,
        calls: Arc<CallMeter>,
        parse: Parse<T>,
        content: Arc<T>,
        fingerprint: Vec<u8>,
    ) -> Self {
        let sender = watch::Sender::new(content);
        let used = Ok(fingerprint);
        Self { kind, paths, calls, parse, sender, seen: used.clone(), used, refused: None, may_pass: false }
    }

    async fn reload_if_changed(&mut self, forced: bool) {
        let texts = read(&self.paths).await;
        let now = texts.as_ref().map(|texts| fingerprint(texts)).map_err(String::clone);
        let before = std::mem::replace(&mut self.seen, now.clone());
        let file = self.kind.meter(&self.calls);
        if now == self.used {
            self.refused = None;
            file.set_stale(false);
            return;
        }
        let is_retry = self.refused.as_ref() == Some(&now);
        if !forced && (now != before || is_retry && !self.may_pass) {
            return;
        }
        let occasion = if is_retry { Occasion::Retry } else { Occasion::Change };
        match texts.map_err(Unusable::from).and_then(|texts| (self.parse)(&texts, occasion)) {
            Ok(made) => {
                self.sender.send_replace(made);
                (self.used, self.refused) = (now, None);
                file.reloaded.inc();
                file.set_stale(false);
                tracing::info!(what = self.kind.name(), "reloaded");
            }
            Err(Unusable { may_pass: true, .. }) if is_retry && !forced => {}
            Err(Unusable { reason, may_pass, part }) => {
                if let Some(part) = part {
                    self.sender.send_replace(part);
                    self.used = Ok(Vec::new());
                }
                (self.refused, self.may_pass) = (Some(now), may_pass);
                file.failed.inc();
                file.set_stale(true);
                tracing::error!(
                    what = self.kind.name(),
                    reason,
                    "the changed files can't be used; their earlier content stays in use until they are corrected"
                );
            }
        }
    }
}

trait Watched: Send {
    /// Reads the files and loads changes. `forced` (by SIGHUP) loads them without waiting for a
    /// second read.
    fn check(&mut self, forced: bool) -> BoxFuture<'_, ()>;
}

impl<T: Send + Sync + 'static> Watched for Files<T> {
    fn check(&mut self, forced: bool) -> BoxFuture<'_, ()> {
        self.reload_if_changed(forced).boxed()
    }
}

/// Reads all files.
async fn read(paths: &[PathBuf]) -> Result<Vec<Vec<u8>>, String> {
    let mut texts = Vec::with_capacity(paths.len());
    for path in paths {
        let text = text::reread(path).await;
        texts.push(text.map_err(|error| format!("can't read {}: {error}", path.display()))?);
    }
    Ok(texts)
}

fn fingerprint(texts: &[Vec<u8>]) -> Vec<u8> {
    let mut context = Context::new(&SHA256);
    for text in texts {
        context.update(&(text.len() as u64).to_be_bytes());
        context.update(text);
    }
    context.finish().as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn files(path: &Path) -> (Files<String>, watch::Receiver<Arc<String>>) {
        let parse = |texts: &[Vec<u8>], _: Occasion| {
            let text = String::from_utf8(texts[0].clone()).unwrap();
            if text.starts_with("bad") { Err(text.into()) } else { Ok(Arc::new(text)) }
        };
        let calls = Arc::new(CallMeter::of([], []));
        Files::open(Kind::Access, vec![path.to_owned()], calls, Box::new(parse)).await.unwrap()
    }

    #[tokio::test]
    async fn changes_load_at_the_second_read_or_on_sighup() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x");
        std::fs::write(&path, "one").unwrap();
        let (mut files, now) = files(&path).await;
        files.check(false).await;
        std::fs::write(&path, "tw").unwrap();
        files.check(false).await;
        std::fs::write(&path, "two").unwrap();
        files.check(false).await;
        assert_eq!(**now.borrow(), "one");
        files.check(false).await;
        assert_eq!(**now.borrow(), "two");
        std::fs::write(&path, "three").unwrap();
        files.check(true).await;
        assert_eq!(**now.borrow(), "three");
        assert_eq!(files.calls.access.rules.reloaded.get(), 2);
    }

    #[tokio::test]
    async fn unusable_content_is_reported_once_and_not_loaded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x");
        std::fs::write(&path, "one").unwrap();
        let (mut files, now) = files(&path).await;
        std::fs::write(&path, "bad").unwrap();
        for _ in 0..4 {
            files.check(false).await;
        }
        let counts = |files: &Files<String>| {
            let access = &files.calls.access.rules;
            (access.reloaded.get(), access.failed.get(), access.stale())
        };
        assert_eq!((now.borrow().as_str(), counts(&files)), ("one", (0, 1, true)));
        std::fs::remove_file(&path).unwrap();
        for _ in 0..4 {
            files.check(false).await;
        }
        assert_eq!((now.borrow().as_str(), counts(&files)), ("one", (0, 2, true)));
        // The original content is back: no reload, and nothing is stale.
        std::fs::write(&path, "one").unwrap();
        files.check(false).await;
        assert_eq!(counts(&files), (0, 2, false));
        std::fs::write(&path, "two").unwrap();
        files.check(false).await;
        files.check(false).await;
        assert_eq!((now.borrow().as_str(), counts(&files)), ("two", (1, 2, false)));
    }

    /// Kubernetes volumes change like this: the path stays, but a symbolic link in it changes.
    #[tokio::test]
    async fn symbolic_links_may_change() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for (version, text) in [("v1", "one"), ("v2", "two")] {
            std::fs::create_dir(at(version)).unwrap();
            std::fs::write(at(version).join("x"), text).unwrap();
        }
        std::os::unix::fs::symlink("v1", at("data")).unwrap();
        std::os::unix::fs::symlink("data/x", at("x")).unwrap();
        let (mut files, now) = files(&at("x")).await;
        std::os::unix::fs::symlink("v2", at("new")).unwrap();
        std::fs::rename(at("new"), at("data")).unwrap();
        files.check(false).await;
        files.check(false).await;
        assert_eq!(**now.borrow(), "two");
    }

    #[test]
    fn moving_text_between_files_is_a_change() {
        let texts = |first: &str, second: &str| fingerprint(&[first.into(), second.into()]);
        assert_ne!(texts("ab", "c"), texts("a", "bc"));
    }

    struct ManualClock(Mutex<crate::runtime::Moment>);

    impl Clock for ManualClock {
        fn now(&self) -> crate::runtime::Moment {
            *self.0.lock()
        }

        fn wall_unix_ms(&self) -> u64 {
            0
        }

        fn sleep_until(&self, _: crate::runtime::Moment) -> BoxFuture<'static, ()> {
            future::pending().boxed()
        }
    }

    #[tokio::test]
    async fn empty_rules_count_only_after_a_minute() {
        let folder = tempfile::tempdir().unwrap();
        let clock = Arc::new(ManualClock(Mutex::new(crate::runtime::system::clock().now())));
        let path = folder.path().join("access.toml");
        let rules =
            format!("[[identity]]\nname = \"a\"\ntoken_sha256 = [\"{}\"]\ngrants = []", "1".repeat(64));
        std::fs::write(&path, "").unwrap();
        let calls = Arc::new(CallMeter::of([], []));
        let parse = access(&path, clock.clone());
        let (mut files, now) = Files::open(Kind::Access, vec![path.clone()], calls, parse).await.unwrap();
        for (text, seconds, identities) in [
            (&*rules, 1, 1),
            ("", 59, 1),
            (&rules, 1, 1),
            ("", 59, 1),
            ("", 2, 0),
            (&rules, 1, 1),
            ("# none", 0, 0),
        ] {
            std::fs::write(&path, text).unwrap();
            files.check(true).await;
            let later = clock.now() + Duration::from_secs(seconds);
            *clock.0.lock() = later;
            files.check(false).await;
            assert_eq!(now.borrow().count(), identities, "{text:?} for {seconds} s");
        }
    }

    #[test]
    fn certificate_that_clients_refuse_replaces_only_its_like() {
        let file = Some(PathBuf::from("file"));
        let settings = GrpcTlsConfig { cert_file: file.clone(), key_file: file, ..Default::default() };
        let signed = |asked: &rcgen::CertificateParams| {
            let key = rcgen::KeyPair::generate().unwrap();
            [asked.self_signed(&key).unwrap().pem(), key.serialize_pem()].map(String::into_bytes)
        };
        let [fit, mut of_ca, mut for_any] = [(); 3].map(|()| rcgen::CertificateParams::default());
        of_ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        for_any.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::Any];
        for (unfit, rule) in [(of_ca, "CA:FALSE"), (for_any, "serverAuth")] {
            let calls = Arc::new(CallMeter::of([], []));
            let (_, parse) = certificate(&settings, crate::runtime::system::clock(), calls).unwrap();
            assert!(parse(&signed(&unfit), Occasion::Start).is_ok());
            assert!(parse(&signed(&unfit), Occasion::Change).is_ok(), "a renewal is refused");
            assert!(parse(&signed(&fit), Occasion::Change).is_ok());
            assert!(parse(&signed(&unfit), Occasion::Change).err().unwrap().reason.contains(rule));
        }
    }

    #[test]
    fn unfit_certificate_stays_out_and_holds_up_no_revocation() {
        let ca = harness::certificates::Authority::new("ca");
        let file = Some(PathBuf::from("file"));
        let [cert_file, key_file, client_ca_file, client_crl_file] = [(); 4].map(|()| file.clone());
        let settings =
            GrpcTlsConfig { cert_file, key_file, client_ca_file, client_crl_file, ..Default::default() };
        let (_, parse) =
            certificate(&settings, crate::runtime::system::clock(), Arc::new(CallMeter::of([], []))).unwrap();
        let texts = |own: harness::certificates::Signed, revoked: &[u64]| {
            [own.certificate, own.key, ca.pem.clone(), ca.revoking(revoked)].map(String::into_bytes)
        };
        let client =
            crate::client::tls::certificates(ca.numbered_client(&["a"], 7).certificate.as_bytes()).unwrap();
        assert!(parse(&texts(ca.server(), &[]), Occasion::Start).is_ok());
        let mut mistaken = texts(ca.server(), &[]);
        mistaken[2] = mistaken[0].clone();
        assert!(parse(&mistaken, Occasion::Change).err().unwrap().reason.contains("no certificate of a CA"));
        for (own, rule) in [(ca.future_server(), "not valid yet"), (ca.client(&["a"]), "serverAuth")] {
            let Unusable { reason, part, .. } = parse(&texts(own, &[7]), Occasion::Change).err().unwrap();
            assert!(reason.contains(rule), "{reason}");
            assert_eq!(part.unwrap().vouches(&client, Duration::from_secs(1 << 31)), Err("has been revoked"));
        }
    }
}
