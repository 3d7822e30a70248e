//! [`Revocations`]: the certificate revocation lists of a file, of which each counts. Pure.
//!
//! rustls uses only the first list that has the name of a certificate's issuer. But operators append a new list to
//! the file, and two CAs may have one name while they replace each other. So `EveryList` asks once for each order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use majorityd_client::tls::{Part, Unfit, certificates, in_words, sections, unfit};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::crl::CertificateList;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{Decode, ErrorKind, Tag};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};

/// The most orders of the lists. Each verifies every client's certificate.
const ORDERS_MAX: usize = 16;
/// The extension with which a list says that it covers only some certificates (RFC 5280, section 5.2.5).
const DISTRIBUTION_POINT: &str = "2.5.29.28";

/// The lists of a file by the name of their issuer, without those that a later one replaces.
pub struct Revocations(BTreeMap<String, Vec<List>>);

struct List {
    der: CertificateRevocationListDer<'static>,
    /// The extension that names the issuer's key.
    key: Option<Vec<u8>>,
    scope: Option<Vec<u8>>,
    serials: BTreeSet<Vec<u8>>,
    until_unix_s: u64,
}

impl Revocations {
    /// Parses lists in PEM.
    ///
    /// # Errors
    /// The problem of the file.
    pub fn parse(pem: &[u8]) -> Result<Self, Unfit> {
        let of = |rule: String| unfit(Part::Revoked, rule);
        let mut by_issuer = BTreeMap::<_, Vec<List>>::new();
        for der in CertificateRevocationListDer::pem_slice_iter(&sections(pem).map_err(of)?) {
            let der = der.map_err(|error| of(format!("must be lists in PEM: {}", in_words(&error))))?;
            let (issuer, list) = List::parse(der).map_err(of)?;
            let lists = by_issuer.entry(issuer).or_default();
            if !lists.iter().any(|other| other.replaces(&list)) {
                lists.retain(|other| !list.replaces(other));
                lists.push(list);
            }
        }
        match by_issuer.values().map(Vec::len).fold(1, usize::saturating_mul) {
            _ if by_issuer.is_empty() => {
                Err(of("must have a list in PEM (-----BEGIN X509 CRL-----)".to_owned()))
            }
            ..=ORDERS_MAX => Ok(Self(by_issuer)),
            _ => {
                Err(of("has too many different lists of one issuer: keep only the latest list of each CA"
                    .to_owned()))
            }
        }
    }

    /// The earliest date by which a list must be replaced, in Unix seconds.
    pub fn until_unix_s(&self) -> u64 {
        self.0.values().flatten().map(|list| list.until_unix_s).min().unwrap_or(u64::MAX)
    }

    /// All lists, once for each choice of the first list of each issuer.
    pub(super) fn orders(&self) -> Vec<Vec<CertificateRevocationListDer<'static>>> {
        self.0.values().fold(vec![Vec::new()], |orders, lists| {
            let from =
                |first| lists.iter().cycle().skip(first).take(lists.len()).map(|list| list.der.clone());
            let longer = |order: &Vec<_>| {
                Vec::from_iter(
                    (0..lists.len()).map(|first| order.iter().cloned().chain(from(first)).collect()),
                )
            };
            orders.iter().flat_map(longer).collect()
        })
    }

    fn has_list_of(&self, authority: &Certificate) -> bool {
        let key = authority.tbs_certificate.get::<SubjectKeyIdentifier>().ok().flatten();
        let is_own = |list: &List| {
            let named = list
                .key
                .as_deref()
                .and_then(|der| AuthorityKeyIdentifier::from_der(der).ok()?.key_identifier);
            named.zip(key.as_ref()).is_none_or(|(named, (_, key))| named == key.0)
        };
        self.0
            .get(&authority.tbs_certificate.subject.to_string())
            .is_some_and(|lists| lists.iter().any(is_own))
    }
}

/// Slips in the files of the clients' CAs and lists, for operators.
pub fn warnings(authorities: &[u8], revoked: Option<&[u8]>) -> Vec<String> {
    let lists = revoked.and_then(|pem| Revocations::parse(pem).ok());
    let parsed = certificates(authorities).unwrap_or_default();
    let parsed = parsed.iter().filter_map(|der| Certificate::from_der(der).ok());
    let lacking =
        parsed.filter(|authority| lists.as_ref().is_some_and(|lists| !lists.has_list_of(authority)));
    let mut warnings = Vec::from_iter(lacking.map(|authority| {
        format!(
            "grpc.tls.client_crl_file has no list of the CA {:?}, so its clients are refused: add its list",
            authority.tbs_certificate.subject.to_string()
        )
    }));
    if revoked != Some(authorities) && Revocations::parse(authorities).is_ok() {
        warnings.push(
            "grpc.tls.client_ca_file has a revocation list, which does not count there: move it to client_crl_file"
                .to_owned(),
        );
    }
    warnings
}

impl List {
    /// Also returns the name of its issuer.
    fn parse(der: CertificateRevocationListDer<'static>) -> Result<(String, Self), String> {
        let parsed = CertificateList::from_der(&der).map_err(|error| match error.kind() {
            ErrorKind::TagUnexpected { expected: Some(Tag::Integer), actual: Tag::Sequence } => {
                "has a list of version 1: set crlnumber and crl_extensions in the CA's configuration, and make it again"
                    .to_owned()
            }
            _ => format!("has an invalid X.509 list: {error}"),
        })?;
        let list = parsed.tbs_cert_list;
        let extension = |id: &str| {
            let found = list.crl_extensions.iter().flatten().find(|it| it.extn_id.to_string() == id);
            found.map(|it| it.extn_value.as_bytes().to_vec())
        };
        let (key, scope) =
            (extension(&AuthorityKeyIdentifier::OID.to_string()), extension(DISTRIBUTION_POINT));
        let serials =
            list.revoked_certificates.iter().flatten().map(|it| it.serial_number.as_bytes().to_vec());
        let until_unix_s = list.next_update.map_or(u64::MAX, |next| next.to_unix_duration().as_secs());
        Ok((list.issuer.to_string(), Self { der, key, scope, serials: serials.collect(), until_unix_s }))
    }

    /// Whether this list is known to be of the same CA, revokes all that the other does, and lasts as long.
    fn replaces(&self, other: &Self) -> bool {
        self.der == other.der
            || self.key.is_some()
                && (&self.key, &self.scope) == (&other.key, &other.scope)
                && self.serials.is_superset(&other.serials)
                && self.until_unix_s >= other.until_unix_s
    }
}

/// One verifier for each [order](Revocations::orders). A certificate is valid if one accepts it, and none finds it
/// revoked. A list of another CA with the same name fails its verifier by its signature.
#[derive(Debug)]
pub(super) struct EveryList(pub(super) Vec<Arc<dyn ClientCertVerifier>>);

impl ClientCertVerifier for EveryList {
    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let results = self.0.iter().map(|verifier| verifier.verify_client_cert(shown, others, now));
        let rank = |result: &Result<_, _>| match result {
            Err(Error::InvalidCertificate(CertificateError::Revoked)) => 0,
            Ok(_) => 1,
            Err(_) => 2,
        };
        results.min_by_key(rank).expect("there is at least one order")
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0[0].client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0[0].root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0[0].verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0[0].verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0[0].supported_verify_schemes()
    }
}
