//! TLS for the gRPC port: parses certificates and keys (PEM), and builds the
//! rustls configuration.
//!
//! Pure: callers read the files. All cryptography is done by rustls. Sessions are not resumed:
//! connections are few and long, and a resumed session would skip the check of the client
//! certificate.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use majorityd_client::tls::{Pair, Part, Unfit, pair, roots};
use majorityd_client::tls::{provider, unfit};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{Error, ServerConfig};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5280;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, SubjectAltName};

use super::revocations::{EveryList, Revocations};

/// The application protocols. HTTP/1.1 is for calls in JSON.
const ALPN: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// A name in a certificate. A DNS name never equals a URI.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateName {
    /// A DNS name, in lower case.
    Dns(String),
    /// A URI such as a SPIFFE id. Case-sensitive.
    Uri(String),
}

impl CertificateName {
    /// Parses a name from the rules file. A text with a colon is a URI.
    pub fn parse(text: &str) -> Self {
        if text.contains(':') { Self::Uri(text.to_owned()) } else { Self::Dns(text.to_ascii_lowercase()) }
    }
}

impl fmt::Display for CertificateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Dns(text) | Self::Uri(text)) = self;
        f.write_str(text)
    }
}

/// The TLS configuration of the gRPC port.
pub struct Server {
    /// The configuration for handshakes.
    pub config: Arc<ServerConfig>,
    /// Earliest expiry in the certificate chain, in Unix seconds.
    pub expires_unix_s: u64,
    /// Earliest date by which a revocation list must be replaced, in Unix seconds; `None` without a
    /// list.
    pub revoked_until_unix_s: Option<u64>,
    /// Verifies client certificates; `None` if clients are not asked for one.
    clients: Option<Arc<dyn ClientCertVerifier>>,
}

/// How to verify client certificates.
#[derive(Clone, Copy)]
pub struct ClientVerification<'a> {
    /// CA certificates (PEM) that clients' certificates must be signed by.
    pub authorities: &'a [u8],
    /// Revocation lists (PEM), each signed by its CA. If there are any, every CA must have one.
    pub revoked: Option<&'a [u8]>,
    /// Whether clients without a certificate are refused.
    pub required: bool,
}

impl Server {
    /// Verifies the certificate chain of a connected client again, and returns when it expires, in
    /// Unix seconds: the earliest expiry of its certificates that are still valid.
    ///
    /// # Errors
    /// Why the chain is no longer valid. Completes the sentence "the certificate …".
    pub fn vouches(
        &self,
        chain: &[CertificateDer<'static>],
        now_unix: Duration,
    ) -> Result<u64, &'static str> {
        let (Some(clients), [shown, others @ ..]) = (&self.clients, chain) else { return Ok(u64::MAX) };
        let verified = clients.verify_client_cert(shown, others, UnixTime::since_unix_epoch(now_unix));
        verified.map_err(|error| lapse(&error))?;
        let expiries = chain.iter().filter_map(|certificate| expiry(std::slice::from_ref(certificate)).ok());
        Ok(expiries.filter(|expiry| *expiry >= now_unix.as_secs()).min().unwrap_or(u64::MAX))
    }
}

fn lapse(error: &Error) -> &'static str {
    use rustls::CertificateError::{
        Expired, ExpiredContext, Revoked, UnknownIssuer, UnknownRevocationStatus,
    };
    match error {
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => "has expired",
        Error::InvalidCertificate(Revoked) => "has been revoked",
        Error::InvalidCertificate(UnknownIssuer) => "was signed by a CA that is no longer trusted",
        Error::InvalidCertificate(UnknownRevocationStatus) => {
            "was signed by a CA that no longer has a revocation list"
        }
        _ => "is no longer valid",
    }
}

/// Builds the configuration for TLS 1.2 and 1.3 with HTTP/2. With `clients`, the server asks
/// clients for a certificate.
///
/// # Errors
/// All problems of all files.
pub fn server(
    certificate: &[u8],
    key: &[u8],
    clients: Option<ClientVerification<'_>>,
) -> Result<Server, Vec<Unfit>> {
    let pair = pair(certificate, key);
    let verifier = clients.map(verifier).transpose();
    let (pair, clients) = match (pair, verifier) {
        (Ok(pair), Ok(clients)) => (pair, clients),
        (pair, clients) => {
            return Err([pair.err(), clients.err()].into_iter().flatten().flatten().collect());
        }
    };
    let expires_unix_s = expiry(&pair.chain).map_err(|rule| vec![unfit(Part::Certificate, rule)])?;
    let (clients, revoked_until_unix_s) = clients.unzip();
    let config = config(pair, clients.clone())?;
    let revoked_until_unix_s = revoked_until_unix_s.flatten();
    Ok(Server { config: Arc::new(config), expires_unix_s, revoked_until_unix_s, clients })
}

type Verifier = (Arc<dyn ClientCertVerifier>, Option<u64>);

fn verifier(clients: ClientVerification<'_>) -> Result<Verifier, Vec<Unfit>> {
    let roots = roots(clients.authorities);
    let revoked = clients.revoked.map(Revocations::parse).transpose();
    let (roots, revoked) = match (roots, revoked) {
        (Ok(roots), Ok(revoked)) => (roots, revoked),
        (roots, revoked) => return Err(roots.err().into_iter().chain(revoked.err()).collect()),
    };
    let roots = Arc::new(roots);
    let until = revoked.as_ref().map(Revocations::until_unix_s);
    let builder = |lists| {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).with_crls(lists);
        if clients.required { verifier } else { verifier.allow_unauthenticated() }
    };
    let orders = revoked.as_ref().map_or_else(|| vec![Vec::new()], Revocations::orders);
    let orders: Result<_, _> = orders.into_iter().map(|lists| builder(lists).build()).collect();
    let single = |(serials, list)| {
        builder(vec![list]).allow_unknown_revocation_status().build().map(|it| (serials, it))
    };
    let single: Result<_, _> = revoked.into_iter().flat_map(Revocations::into_hidden).map(single).collect();
    match orders.and_then(|orders| Ok(EveryList { orders, single: single? })) {
        Ok(verifier) => Ok((Arc::new(verifier), until)),
        Err(VerifierBuilderError::InvalidCrl(_)) => {
            let rule = "has a list that is damaged or of an unsupported kind";
            Err(vec![unfit(Part::Revoked, rule.to_owned())])
        }
        Err(error) => Err(vec![unfit(Part::Authorities, error.to_string())]),
    }
}

fn config(pair: Pair, clients: Option<Arc<dyn ClientCertVerifier>>) -> Result<ServerConfig, Vec<Unfit>> {
    let of = |part| move |error: &dyn fmt::Display| vec![unfit(part, error.to_string())];
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| of(Part::Certificate)(&e))?;
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(clients) => builder.with_client_cert_verifier(clients),
    };
    let mut config = builder.with_single_cert(pair.chain, pair.key).map_err(|e| of(Part::Certificate)(&e))?;
    config.alpn_protocols = ALPN.map(<[u8]>::to_vec).into();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Earliest expiry of these certificates, in Unix seconds.
fn expiry(chain: &[CertificateDer<'_>]) -> Result<u64, String> {
    let mut first = u64::MAX;
    for certificate in chain {
        let parsed =
            parse(certificate).map_err(|error| format!("has an invalid X.509 certificate: {error}"))?;
        first = first.min(parsed.tbs_certificate().validity().not_after.to_unix_duration().as_secs());
    }
    Ok(first)
}

/// The side of a connection that shows a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    /// The gRPC port.
    Server,
    /// A connection to a node.
    Client,
}

/// Why peers would refuse this chain (PEM) now, apart from its expiry. Completes the sentence "the file …".
pub fn misfit(pem: &[u8], purpose: Purpose, now_unix_s: u64) -> Option<&'static str> {
    let certificate = parse(majorityd_client::tls::certificates(pem).ok()?.first()?).ok()?;
    let own = certificate.tbs_certificate();
    if own.validity().not_before.to_unix_duration().as_secs() > now_unix_s {
        return Some("has a certificate that is not valid yet");
    }
    let (usage, rule) = match purpose {
        Purpose::Server => {
            (rfc5280::ID_KP_SERVER_AUTH, "has a certificate without the extendedKeyUsage serverAuth")
        }
        Purpose::Client => {
            (rfc5280::ID_KP_CLIENT_AUTH, "has a certificate without the extendedKeyUsage clientAuth")
        }
    };
    if matches!(own.get_extension(), Ok(Some((_, ExtendedKeyUsage(usages)))) if !usages.contains(&usage)) {
        return Some(rule);
    }
    // OpenSSL accepts these, and therefore Redis does. rustls does not.
    let is_ca = matches!(own.get_extension(), Ok(Some((_, BasicConstraints { ca: true, .. }))));
    (is_ca && matches!(purpose, Purpose::Server)).then_some(
        "has the certificate of a CA, which our commands and the Rust client refuse from a daemon \
         (add `-addext basicConstraints=CA:FALSE` to `openssl req -x509`)",
    )
}

/// When the first certificate of a chain (PEM) expires, in Unix seconds.
pub fn chain_expiry(pem: &[u8]) -> Option<u64> {
    expiries(pem).into_iter().min()
}

/// When the next of these CAs (PEM) expires, or the last one did, in Unix seconds. Bundles often keep
/// CAs that have expired long ago.
pub fn authorities_expiry(pem: &[u8], now_unix_s: u64) -> Option<u64> {
    let all = expiries(pem).into_iter();
    all.clone().filter(|expiry| *expiry > now_unix_s).min().or(all.max())
}

fn expiries(pem: &[u8]) -> Vec<u64> {
    let certificates = majorityd_client::tls::certificates(pem).unwrap_or_default();
    certificates.iter().filter_map(|certificate| expiry(std::slice::from_ref(certificate)).ok()).collect()
}

fn parse(certificate: &CertificateDer<'_>) -> Result<Certificate, x509_cert::der::Error> {
    Certificate::from_der(certificate)
}

/// Returns the DNS names and URIs in a verified client certificate (subject alternative names).
/// Empty if they can't be parsed.
pub fn names(certificate: &CertificateDer<'_>) -> Vec<CertificateName> {
    let Ok(parsed) = parse(certificate) else { return Vec::new() };
    let Ok(Some((_, SubjectAltName(names)))) = parsed.tbs_certificate().get_extension::<SubjectAltName>()
    else {
        return Vec::new();
    };
    let name = |name: GeneralName| match name {
        GeneralName::DnsName(name) => Some(CertificateName::Dns(name.to_string().to_ascii_lowercase())),
        GeneralName::UniformResourceIdentifier(uri) => Some(CertificateName::Uri(uri.to_string())),
        _ => None,
    };
    names.into_iter().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(names: &[&str]) -> (String, String) {
        let made = rcgen::generate_simple_self_signed(
            names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(),
        )
        .unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    fn clients<'a>(authorities: &'a str, revoked: Option<&'a str>) -> ClientVerification<'a> {
        ClientVerification {
            authorities: authorities.as_bytes(),
            revoked: revoked.map(str::as_bytes),
            required: true,
        }
    }

    fn refused(certificate: &str, key: &str, authorities: Option<&str>) -> Vec<(Part, String)> {
        let clients = authorities.map(|authorities| clients(authorities, None));
        let made = server(certificate.as_bytes(), key.as_bytes(), clients);
        made.err().unwrap().into_iter().map(|unfit| (unfit.part, unfit.rule)).collect()
    }

    #[test]
    fn server_speaks_http2_without_session_resumption() {
        let (certificate, key) = made(&["a.example"]);
        let made = server(certificate.as_bytes(), key.as_bytes(), Some(clients(&certificate, None))).unwrap();
        assert_eq!(made.config.alpn_protocols, ALPN);
        assert_eq!(made.config.send_tls13_tickets, 0);
        // rcgen's default expiry.
        assert_eq!(made.expires_unix_s, 67_090_118_400);
    }

    #[test]
    fn expired_authorities_count_only_if_no_other_is_left() {
        let until = |year| {
            let mut asked = rcgen::CertificateParams::default();
            asked.not_after = rcgen::date_time_ymd(year, 1, 1);
            asked.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
        };
        let bundle = until(2030) + &until(2020);
        let first = 1_577_836_800;
        let second = 1_893_456_000;
        let found = [0, first, second].map(|now| authorities_expiry(bundle.as_bytes(), now));
        assert_eq!(found, [first, second, second].map(Some));
        assert_eq!(chain_expiry(bundle.as_bytes()), Some(first));
    }

    #[test]
    fn files_may_be_saved_on_windows() {
        let (certificate, key) = made(&["a.example"]);
        let [certificate, key] =
            [certificate, key].map(|pem| format!("\u{feff}{}", pem.replace('\n', "\r\n")));
        server(certificate.as_bytes(), key.as_bytes(), Some(clients(&certificate, None))).unwrap();
    }

    #[test]
    fn all_problems_are_reported_without_key_material() {
        let (certificate, key) = made(&["a.example"]);
        let other = made(&["a.example"]).1;
        let parts = |found: Vec<(Part, String)>| found.into_iter().map(|(part, _)| part).collect::<Vec<_>>();
        assert_eq!(parts(refused("", "x", Some("y"))), [Part::Certificate, Part::Key, Part::Authorities]);
        assert_eq!(parts(refused(&certificate, &certificate, None)), [Part::Key]);
        assert_eq!(parts(refused(&key, &key, None)), [Part::Certificate]);
        let found = refused(&certificate, &other, None);
        assert!(found[0].0 == Part::Key && found[0].1.contains("do not match"), "{found:?}");
        let locked = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n-----END ENCRYPTED PRIVATE KEY-----\n";
        assert!(refused(&certificate, locked, None)[0].1.contains("passphrase"));
        let cut = &key[..key.len() / 2];
        let found = refused(&certificate, cut, None);
        assert!(!found[0].1.contains(&key[40..50]), "{found:?}");
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert_eq!(parts(refused(broken, &key, Some(broken))), [Part::Certificate, Part::Authorities]);
    }

    #[test]
    fn invalid_revocation_lists_are_refused() {
        let (certificate, key) = made(&["a.example"]);
        let broken = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";
        for (bad, rule) in
            [("", "must have a list"), (&*certificate, "must have a list"), (broken, "invalid X.509 list")]
        {
            let clients = Some(clients(&certificate, Some(bad)));
            let found = server(certificate.as_bytes(), key.as_bytes(), clients).err().unwrap();
            assert!(found[0].part == Part::Revoked && found[0].rule.contains(rule), "{found:?}");
        }
    }

    /// A CA with the same name as all others, and a client's certificate with the serial number 1.
    struct Authority {
        issuer: rcgen::CertifiedIssuer<'static, rcgen::KeyPair>,
        client: CertificateDer<'static>,
    }

    impl Authority {
        fn new() -> Self {
            let mut asked = rcgen::CertificateParams::default();
            let key = || rcgen::KeyPair::generate().unwrap();
            asked.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            let issuer = rcgen::CertifiedIssuer::self_signed(asked, key()).unwrap();
            let mut asked = rcgen::CertificateParams::new(["client.example".to_owned()]).unwrap();
            asked.distinguished_name.push(rcgen::DnType::CommonName, "client");
            asked.serial_number = Some(1.into());
            Self { client: asked.signed_by(&key(), &issuer).unwrap().der().clone(), issuer }
        }

        fn list(&self, serials: &[u64]) -> String {
            let time = |year| rcgen::date_time_ymd(year, 1, 1);
            let revoked = |serial: &u64| rcgen::RevokedCertParams {
                serial_number: (*serial).into(),
                revocation_time: time(2020),
                reason_code: None,
                invalidity_date: None,
            };
            let list = rcgen::CertificateRevocationListParams {
                this_update: time(2020),
                next_update: time(2090),
                crl_number: 1.into(),
                issuing_distribution_point: None,
                revoked_certs: serials.iter().map(revoked).collect(),
                key_identifier_method: rcgen::KeyIdMethod::Sha256,
            };
            list.signed_by(&self.issuer).unwrap().pem().unwrap()
        }
    }

    #[test]
    fn any_number_of_parts_counts() {
        let (certificate, key) = made(&["a.example"]);
        let authorities = [(); 5].map(|()| Authority::new());
        let trusted: String = authorities.iter().map(|ca| ca.issuer.pem()).collect();
        let parts = authorities.iter().flat_map(|ca| (2..20).map(|serial| ca.list(&[serial])));
        let lists: String = parts.chain([authorities[3].list(&[1])]).collect();
        let server =
            server(certificate.as_bytes(), key.as_bytes(), Some(clients(&trusted, Some(&lists)))).unwrap();
        let served = authorities.map(|ca| server.vouches(&[ca.client], Duration::from_secs(1 << 31)).is_ok());
        assert_eq!(served, [true, true, true, false, true]);
    }

    #[test]
    fn every_list_and_authority_counts_however_the_files_are_joined() {
        let (certificate, key) = made(&["a.example"]);
        let [old, new] = [(); 2].map(|()| Authority::new());
        let joints: [fn(&[String]) -> String; 3] = [
            |parts| parts.concat(),
            |parts| parts.join("# -----BEGIN X509 CRL-----\nIssuer: Főtanúsítvány\n\n"),
            |parts| parts.iter().map(|part| format!("\u{feff}{}", part.replace('\n', "\r\n"))).collect(),
        ];
        let daily = Vec::from_iter((2..40).map(|day| old.list(&Vec::from_iter(2..day))));
        for (lists, expected, warnings) in [
            (vec![old.list(&[]), new.list(&[])], [true, true], 0),
            (vec![old.list(&[]), new.list(&[]), old.list(&[1])], [false, true], 0),
            (vec![new.list(&[1]), old.list(&[]), new.list(&[2])], [true, false], 0),
            (daily, [true, false], 1),
        ] {
            for join in joints {
                let authorities = join(&[old.issuer.pem(), new.issuer.pem()]);
                let lists = join(&lists);
                let verification = Some(clients(&authorities, Some(&lists)));
                let server = server(certificate.as_bytes(), key.as_bytes(), verification).unwrap();
                let is_served = |ca: &Authority| {
                    server.vouches(std::slice::from_ref(&ca.client), Duration::from_secs(1 << 31)).is_ok()
                };
                assert_eq!([&old, &new].map(is_served), expected, "{lists}");
                let found =
                    crate::security::revocations::warnings(authorities.as_bytes(), Some(lists.as_bytes()));
                assert_eq!(found.len(), warnings, "{found:?}");
            }
        }
    }

    #[test]
    fn file_is_refused_if_the_parser_would_skip_a_part() {
        let (certificate, key) = made(&["a.example"]);
        let [old, new] = [(); 2].map(|()| Authority::new());
        let authorities = [old.issuer.pem(), new.issuer.pem()];
        let lists = [old.list(&[]), old.list(&[1])];
        let utf_16 = |text: &str, order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("\u{feff}{text}").encode_utf16().flat_map(order).collect()
        };
        let little = |text| utf_16(text, u16::to_le_bytes);
        for (part, [first, second]) in [(Part::Authorities, &authorities), (Part::Revoked, &lists)] {
            let cut = &second[..second.len() / 2];
            let unknown = "-----BEGIN DH PARAMETERS-----\nAAAA\n-----END DH PARAMETERS-----\n";
            let files: [(Vec<u8>, &str); _] = [
                (format!("{}{second}", first.trim_end()).into(), "before -----BEGIN"),
                (format!("{}\u{feff}{second}", first.trim_end()).into(), "before -----BEGIN"),
                (format!("{first}  {}", second.replace('\n', "\n  ")).into(), "before -----BEGIN"),
                (format!("{first}{second:?}").into(), "before -----BEGIN"),
                (format!("{first}{}", second.replace("-----END", "  -----END")).into(), "before -----END"),
                (format!("{first}{}", second.replace('\n', "\t\n")).into(), "without a tab"),
                (format!("{first}# comment{second}").into(), "has no start"),
                (format!("{first}{cut}").into(), "has no end"),
                (format!("{first}{cut}\n{unknown}").into(), "has no end"),
                (format!("{first}{}{unknown}", second.replace("END ", "END OF ")).into(), "has no end"),
                ([first.as_bytes(), &little(second)].concat(), "UTF-16"),
                ([&little(first), second.as_bytes()].concat(), "UTF-16"),
                ([little(first), utf_16(second, u16::to_be_bytes)].concat(), "UTF-16"),
                ([first.as_bytes(), &old.client].concat(), "DER"),
                ([&little(first), &*old.client].concat(), "DER"),
            ];
            for (file, cause) in files {
                let mut clients = clients(&authorities[0], Some(&lists[0]));
                if part == Part::Revoked {
                    clients.revoked = Some(&file);
                } else {
                    clients.authorities = &file;
                }
                let found = server(certificate.as_bytes(), key.as_bytes(), Some(clients)).err().expect(cause);
                assert!(found[0].part == part && found[0].rule.contains(cause), "{cause}: {found:?}");
            }
        }
    }

    #[test]
    fn refusal_names_the_cause() {
        let (certificate, key) = made(&["a.example"]);
        let (other, _) = made(&["b.example"]);
        let utf16 = other.chars().flat_map(|c| [c, '\0']).collect::<String>();
        for (second, cause) in [
            (utf16, "UTF-16"),
            (other.replace(" CERTIFICATE", " TRUSTED CERTIFICATE"), "TRUSTED CERTIFICATE"),
            (other.replace("-----BEGIN", "BEGIN"), "has no start"),
            (other.replace("-----END CERTIFICATE-----", "") + &other, "has no end"),
        ] {
            let found = refused(&(certificate.clone() + &second), &key, None);
            assert!(found[0].1.contains(cause), "{found:?}");
        }
        assert!(refused(&(other + &certificate), &key, None)[0].1.contains("must begin with"));
    }

    #[test]
    fn names_come_from_the_certificate() {
        let mut asked =
            rcgen::CertificateParams::new(vec!["A.Example".to_owned(), "10.0.0.1".to_owned()]).unwrap();
        let uri = rcgen::SanType::URI("spiffe://Example/Billing".try_into().unwrap());
        asked.subject_alt_names.push(uri);
        let certificate = asked.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let expected = ["a.example", "spiffe://Example/Billing"].map(CertificateName::parse);
        assert_eq!(names(certificate.der()), expected);
        assert_eq!(CertificateName::parse("A.b"), CertificateName::Dns("a.b".to_owned()));
        assert_eq!(names(&CertificateDer::from(vec![1, 2, 3])), []);
    }
}
