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
    let certificates = sections(pem)?;
    if certificates.is_empty() {
        return Err("must have a certificate in PEM (-----BEGIN CERTIFICATE-----)".to_owned());
    }
    Ok(certificates)
}

fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    if text::normalize(pem).windows(ENCRYPTED.len()).any(|window| window == ENCRYPTED) {
        return Err("must not be encrypted, because the daemon can't ask for a passphrase".to_owned());
    }
    let first = sections(pem)?.into_iter().next();
    first.ok_or_else(|| "must have a private key in PEM (-----BEGIN PRIVATE KEY-----)".to_owned())
}

/// Parses all sections of one kind. Text between the sections is a comment.
///
/// # Errors
/// A description of the first problem, also if the parser would skip a part of the file.
pub fn sections<T: PemObject>(pem: &[u8]) -> Result<Vec<T>, String> {
    let normal = text::normalize(pem);
    let text = String::from_utf8_lossy(&normal);
    check_encoding(pem, &text)?;
    check_boundaries(&text)?;
    let sections: Result<_, _> = T::pem_slice_iter(&normal).collect();
    sections.map_err(|error| format!("must be PEM: {}", in_words(&error)))
}

/// The parser takes a part in DER, or in another encoding than the start of the file, for a comment.
fn check_encoding(saved: &[u8], text: &str) -> Result<(), String> {
    // Without its zeros, ASCII is the same in UTF-8 and UTF-16.
    let narrow: Vec<u8> = saved.iter().copied().filter(|byte| *byte != 0).collect();
    let starts = String::from_utf8_lossy(&narrow).matches(BEGIN).count();
    if narrow.iter().any(|byte| *byte < b'\t') || starts != text.matches(BEGIN).count() {
        return Err(
            "has binary data such as DER, or a part in UTF-16: save all of it as PEM in UTF-8".to_owned()
        );
    }
    Ok(())
}

/// The parser skips a section whose start is inside a line, whose end is missing, or whose label it does not know.
fn check_boundaries(text: &str) -> Result<(), String> {
    // The line and the label of the section that has not ended yet.
    let mut open = None;
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with('#')) {
        if let Some(boundary) = [BEGIN, END].into_iter().find(|it| line.rfind(it).is_some_and(|at| at > 0)) {
            let boundary = boundary.trim_end();
            return Err(format!(
                "must be PEM: line {number} has spaces or text before {boundary}, which must start a line"
            ));
        }
        if line.starts_with(BEGIN) && !line.trim_end_matches(' ').ends_with("-----") {
            return Err(format!(
                "must be PEM: line {number} must end with -----, without a tab or text behind it"
            ));
        }
        match (open, line.strip_prefix(BEGIN)) {
            (None, Some(label)) => {
                if let Some(label) = SKIPPED.iter().find(|skipped| label.contains(*skipped)) {
                    return Err(format!(
                        "has a section {label} in line {number}, which can't be used: convert it to CERTIFICATE"
                    ));
                }
                open = Some((number, label.trim_end()));
            }
            (None, None) if line.contains(END) => {
                return Err(format!("must be PEM: the section that ends in line {number} has no start"));
            }
            (None, None) => {}
            (Some(_), Some(_)) => break,
            (Some((_, label)), None) => {
                if line.strip_prefix(END).is_some_and(|rest| rest.starts_with(label)) {
                    open = None;
                }
            }
        }
    }
    open.map_or(Ok(()), |(number, _)| Err(format!("must be PEM: the section in line {number} has no end")))
}

/// Describes an error without the quoted bytes, which may be part of a key.
fn in_words(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::MissingSectionEnd { .. } => "a section has no end",
        pem::Error::IllegalSectionStart { .. } => "a section has an invalid start",
        pem::Error::Base64Decode(_) => "the content of a section is not base64",
        pem::Error::SectionTooLarge => "a section is too large",
        _ => "it can't be read",
    }
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
/// The rule for a certificate that rustls can't parse.
const UNUSABLE: &str = "has a certificate that is damaged or of an unsupported kind";
/// The keys that the provider can sign with.
const KEY_KINDS: &str = "ECDSA with P-256, P-384 or P-521, Ed25519, or RSA with 2,048 to 8,192 bits";
/// Sections with certificates that the parser does not know.
const SKIPPED: [&str; 3] = ["TRUSTED CERTIFICATE", "X509 CERTIFICATE", "PKCS7"];
/// Appears in all encrypted PEM keys, PKCS #8 and older formats.
const ENCRYPTED: &[u8] = b"ENCRYPTED";

/// The cryptography that majorityd uses.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
