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
use ring::digest::{Context, SHA256};
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::expiry::ExpiryWarnings;
use crate::client::text;
use crate::config::{ClientAuth, GrpcTlsConfig, NodesConfig, NodesTlsConfig, Secret, Settings};
use crate::redis::{LiveCredentials, TlsFiles};
use crate::runtime::{Clock, Runtime};
use crate::security::access::Rules;
use crate::security::{revocations, tls};
use crate::telemetry::access::{Certificate, FileMeter};
use crate::telemetry::calls::CallMeter;
use crate::telemetry::collector;

/// How often the files are read. They have a few KiB.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Only so much of a file is read. No valid file is longer, and a wrong path must not fill the
/// memory.
const FILE_BYTES_MAX: u64 = 4 << 20;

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
        let parse = access(&path);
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

fn certificate(
    tls: &GrpcTlsConfig,
    clock: Arc<dyn Clock>,
    calls: Arc<CallMeter>,
) -> Option<(Vec<PathBuf>, Parse<tls::Server>)> {
    let mut paths = vec![tls.cert_file.clone()?, tls.key_file.clone()?];
    paths.extend(tls.client_ca_file.clone());
    // Validated settings have a revocation list only together with `client_ca_file`.
    paths.extend(tls.client_crl_file.clone());
    let required = tls.client_auth == ClientAuth::Required;
    let of_part = paths.clone();
    let parse = move |texts: &[Vec<u8>], first: bool| {
        let [certificate, key, of_clients @ ..] = texts else { return Err("files are missing".to_owned()) };
        let revoked = of_clients.get(1).map(Vec::as_slice);
        let clients =
            of_clients.first().map(|authorities| tls::ClientVerification { authorities, revoked, required });
        let made = tls::server(certificate, key, clients);
        let made = made.map_err(|unfit| {
            let path = |part| match part {
                tls::Part::Certificate => &of_part[0],
                tls::Part::Key => &of_part[1],
                tls::Part::Authorities => &of_part[2],
                tls::Part::Revoked => &of_part[3],
            };
            let problems = unfit.iter().map(|unfit| format!("{} {}", path(unfit.part).display(), unfit.rule));
            problems.collect::<Vec<_>>().join("; ")
        })?;
        let now_s = clock.wall_unix_ms() / 1_000;
        let left = made.expires_unix_s.saturating_sub(now_s);
        if left == 0 && !first {
            return Err(format!("{} has a certificate that has expired", of_part[0].display()));
        }
        if made.revoked_until_unix_s.is_some_and(|until| until < now_s) {
            tracing::warn!(
                "a certificate revocation list is past its update date (grpc.tls.client_crl_file); it is still in use"
            );
        }
        let warnings = clients.map(|clients| revocations::warnings(clients.authorities, clients.revoked));
        warnings.iter().flatten().for_each(|warning| tracing::warn!("{warning}"));
        calls.access.set_expiry(Certificate::Server, made.expires_unix_s);
        let authorities = of_clients.first().and_then(|pem| tls::authorities_expiry(pem, now_s));
        calls.access.set_expiry(Certificate::ClientCa, authorities);
        calls.access.set_revoked_until(made.revoked_until_unix_s);
        Ok(Arc::new(made))
    };
    Some((paths, Box::new(parse)))
}

fn access(path: &Path) -> Parse<Rules> {
    let shown = path.display().to_string();
    let parse = move |texts: &[Vec<u8>], _first: bool| {
        let text = texts.first().map(Vec::as_slice).unwrap_or_default();
        let text = text::decode(text).map_err(|rule| format!("{shown} {rule}"))?;
        let rules = Rules::parse(&text).map_err(|wrong| format!("{shown}: {wrong}"))?;
        tracing::info!(identities = rules.count(), file = shown, "loaded access rules");
        rules.warnings.iter().for_each(|warning| tracing::warn!(file = shown, "{warning}"));
        Ok(Arc::new(rules))
    };
    Box::new(parse)
}

/// Starts from the password that was loaded with the settings. A pipe can be read only once, so it is
/// not watched.
async fn nodes_password(nodes: &NodesConfig, calls: Arc<CallMeter>) -> Option<Files<Secret>> {
    let (path, loaded) = nodes.password_file.clone().zip(nodes.password.clone())?;
    if tokio::fs::metadata(&path).await.is_ok_and(|file| !file.is_file()) {
        return None;
    }
    let shown = path.display().to_string();
    let parse = move |texts: &[Vec<u8>], _first: bool| {
        let text = text::decode(&texts[0]).map_err(|rule| format!("{shown} {rule}"))?;
        let password = text::only_line(&text).map(|line| Arc::new(Secret::new(line)));
        password.ok_or_else(|| format!("{shown} must contain the password on a single line"))
    };
    let paths = vec![path];
    let texts = read(&paths).await.ok().filter(|texts| parse(texts, true).is_ok_and(|now| *now == loaded));
    let used = fingerprint(&texts.unwrap_or_default());
    Some(Files::new(Kind::NodesPassword, paths, calls, Box::new(parse), Arc::new(loaded), used))
}

fn nodes_tls(
    tls: &NodesTlsConfig,
    clock: Arc<dyn Clock>,
    calls: Arc<CallMeter>,
) -> Option<(Vec<PathBuf>, Parse<TlsFiles>)> {
    let (ca_file, pair_files) = (tls.ca_file.clone(), tls.cert_file.clone().zip(tls.key_file.clone()));
    let mut paths = Vec::from_iter(pair_files.clone().into_iter().flat_map(<[PathBuf; 2]>::from));
    paths.extend(ca_file.clone());
    let parse = move |texts: &[Vec<u8>], first: bool| {
        let now_s = clock.wall_unix_ms() / 1_000;
        let authorities = ca_file.as_deref().zip(texts.last());
        let roots = authorities.map(|(path, pem)| tls::roots(pem).map_err(|unfit| problem(path, &unfit)));
        let roots = roots.transpose()?;
        let mut pair = None;
        if let Some((certificate, key)) = &pair_files {
            pair = Some(tls::pair(&texts[0], &texts[1]).map_err(|unfit| {
                let path = |part| if part == tls::Part::Key { key } else { certificate };
                unfit.iter().map(|unfit| problem(path(unfit.part), unfit)).collect::<Vec<_>>().join("; ")
            })?);
            let expiry = tls::chain_expiry(&texts[0]);
            if !first && expiry.is_some_and(|expiry| expiry <= now_s) {
                return Err(format!("{} has a certificate that has expired", certificate.display()));
            }
            calls.access.set_expiry(Certificate::NodesClient, expiry);
        }
        let expiry = authorities.and_then(|(_, pem)| tls::authorities_expiry(pem, now_s));
        calls.access.set_expiry(Certificate::NodesCa, expiry);
        Ok(Arc::new(TlsFiles { roots, pair }))
    };
    if paths.is_empty() { None } else { Some((paths, Box::new(parse))) }
}

fn tracing_ca(path: PathBuf, clock: Arc<dyn Clock>, calls: Arc<CallMeter>) -> Parse<()> {
    Box::new(move |texts, _first| {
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

/// A hash of the files' content, to detect changes without keeping the private key in memory; or
/// why they can't be read.
type Fingerprint = Result<Vec<u8>, String>;
/// Parses the content of the files. The flag is true for the first time, at startup.
type Parse<T> = Box<dyn Fn(&[Vec<u8>], bool) -> Result<Arc<T>, String> + Send + Sync>;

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
        let content = parse(&texts, true).map_err(bad)?;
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
        let (sender, used) = (watch::Sender::new(content), Ok(fingerprint));
        Self { kind, paths, calls, parse, sender, seen: used.clone(), used, refused: None }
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
        if !forced && (now != before || self.refused.as_ref() == Some(&now)) {
            return;
        }
        match texts.and_then(|texts| (self.parse)(&texts, false)) {
            Ok(made) => {
                self.sender.send_replace(made);
                (self.used, self.refused) = (now, None);
                file.reloaded.inc();
                file.set_stale(false);
                tracing::info!(what = self.kind.name(), "reloaded");
            }
            Err(reason) => {
                self.refused = Some(now);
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
        let text = read_one(path).await;
        texts.push(text.map_err(|error| format!("can't read {}: {error}", path.display()))?);
    }
    Ok(texts)
}

async fn read_one(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut text = Vec::new();
    tokio::fs::File::open(path).await?.take(FILE_BYTES_MAX).read_to_end(&mut text).await?;
    Ok(text)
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
        let parse = |texts: &[Vec<u8>], _first: bool| {
            let text = String::from_utf8(texts[0].clone()).unwrap();
            if text.starts_with("bad") { Err(text) } else { Ok(Arc::new(text)) }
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
}
