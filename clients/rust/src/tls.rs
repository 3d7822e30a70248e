//! Reads and checks certificates and keys in PEM. An error names the file that is wrong, and never
//! quotes a part of a key.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys, RootCertStore};

use crate::text;

/// A certificate with its chain and its private key.
pub struct Pair {
    /// The certificate first, then its issuers.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key.
    pub key: PrivateKeyDer<'static>,
}

/// The file that a problem is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The certificate with its chain.
    Certificate,
    /// The private key of the certificate.
    Key,
    /// The CA certificates for the other side's certificates.
    Authorities,
    /// The revocation lists for them.
    Revoked,
}

/// A problem with a file. Never quotes a part of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfit {
    /// The file.
    pub part: Part,
    /// Completes the sentence "the file …", such as "must have a certificate".
    pub rule: String,
}

/// Parses a certificate with its chain, and its private key.
///
/// # Errors
/// All problems of both files, also if the key belongs to another certificate.
pub fn pair(certificate: &[u8], key: &[u8]) -> Result<Pair, Vec<Unfit>> {
    let chain = certificates(certificate).map_err(|rule| unfit(Part::Certificate, rule));
    let key = private_key(key).map_err(|rule| unfit(Part::Key, rule));
    let (chain, key) = match (chain, key) {
        (Ok(chain), Ok(key)) => (chain, key),
        (chain, key) => return Err(chain.err().into_iter().chain(key.err()).collect()),
    };
    match CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider()) {
        Ok(_) => Ok(Pair { chain, key }),
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            let has_key = |own: &CertificateDer<'static>| {
                CertifiedKey::from_der(vec![own.clone()], key.clone_key(), &provider()).is_ok()
            };
            if chain.iter().any(has_key) {
                let rule = "must begin with the certificate of the key, and have its issuers after it";
                return Err(vec![unfit(Part::Certificate, rule.to_owned())]);
            }
            let rule = "must be the key of the certificate: they do not match".to_owned();
            Err(vec![unfit(Part::Key, rule)])
        }
        Err(Error::InvalidCertificate(_)) => Err(vec![unfit(Part::Certificate, UNUSABLE.to_owned())]),
        Err(error) => Err(vec![unfit(Part::Key, format!("has an unusable key ({error}): use {KEY_KINDS}"))]),
    }
}

/// Parses CA certificates (PEM).
///
/// # Errors
/// The problem of the file.
pub fn roots(pem: &[u8]) -> Result<RootCertStore, Unfit> {
    let of = |rule| unfit(Part::Authorities, rule);
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem).map_err(of)? {
        roots.add(certificate).map_err(|_| of(UNUSABLE.to_owned()))?;
    }
    Ok(roots)
}

/// A problem with this file.
pub fn unfit(part: Part, rule: String) -> Unfit {
    Unfit { part, rule }
}

/// Parses certificates.
///
/// # Errors
/// A description of the first problem.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&sections(pem)?).collect();
    match read {
        Ok(certificates) if certificates.is_empty() => {
            Err("must have a certificate in PEM (-----BEGIN CERTIFICATE-----)".to_owned())
        }
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(format!("must be certificates in PEM: {}", in_words(&error))),
    }
}

/// A file in PEM with each line as the parser needs it. The parser silently skips a section that is indented, or that
/// follows a byte order mark or a file without a last line end. Text between the sections is a comment.
///
/// # Errors
/// A part of the file would still be skipped.
pub fn sections(pem: &[u8]) -> Result<Vec<u8>, String> {
    let text = String::from_utf8_lossy(&text::normalize(pem)).replace('\u{feff}', "");
    if text.trim_end_matches(['\0', '\n']).contains(|c| c < '\t') {
        return Err("must be PEM in UTF-8, but has binary data such as UTF-16 or DER".to_owned());
    }
    let mut normal = String::new();
    let mut is_open = false;
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
        let (before, start) = line
            .find("-----BEGIN ")
            .filter(|_| line.starts_with("-----"))
            .map_or((line, ""), |at| line.split_at(at));
        if before.starts_with("-----END ") && !std::mem::take(&mut is_open) {
            return Err("must be PEM: a section has no start".to_owned());
        }
        if !start.is_empty() && std::mem::replace(&mut is_open, true) {
            return Err("must be PEM: a section has no end".to_owned());
        }
        if let Some(label) = SKIPPED.iter().find(|label| start.contains(*label)) {
            return Err(format!("has a section {label}, which can't be used: convert it to CERTIFICATE"));
        }
        normal.extend(
            [before.trim(), start].iter().filter(|part| !part.is_empty()).flat_map(|part| [part, "\n"]),
        );
    }
    Ok(normal.into_bytes())
}

fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    if pem.windows(ENCRYPTED.len()).any(|window| window == ENCRYPTED) {
        return Err("must not be encrypted, because the daemon can't ask for a passphrase".to_owned());
    }
    PrivateKeyDer::from_pem_slice(&sections(pem)?).map_err(|error| match error {
        pem::Error::NoItemsFound => "must have a private key in PEM (-----BEGIN PRIVATE KEY-----)".to_owned(),
        error => format!("must be a private key in PEM: {}", in_words(&error)),
    })
}

/// Describes an error without the quoted bytes, which may be part of a key.
pub fn in_words(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::MissingSectionEnd { .. } => "a section has no end",
        pem::Error::IllegalSectionStart { .. } => "a section has an invalid start",
        pem::Error::Base64Decode(_) => "the content of a section is not base64",
        pem::Error::SectionTooLarge => "a section is too large",
        pem::Error::NoItemsFound => "it has no section",
        _ => "it can't be read",
    }
}

/// The rule for a certificate that rustls can't parse.
const UNUSABLE: &str = "has a certificate that is damaged or of an unsupported kind";
/// The keys that ring can sign with.
const KEY_KINDS: &str = "ECDSA with P-256 or P-384, Ed25519, or RSA with 2,048 to 4,096 bits";
/// Sections with certificates that the parser does not know.
const SKIPPED: [&str; 3] = ["TRUSTED CERTIFICATE", "X509 CERTIFICATE", "PKCS7"];
/// Appears in all encrypted PEM keys, PKCS #8 and older formats.
const ENCRYPTED: &[u8] = b"ENCRYPTED";

/// The cryptography that majorityd uses.
#[allow(deprecated, reason = "ring has no post-quantum key exchange, but is quick to build for any target")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
