//! [`Revocations`]: the certificate revocation lists of a file, of which each counts. Pure.
//!
//! rustls uses only the first list that has a certificate's issuer and distribution point. But operators append a new
//! list to the file, CAs split theirs into parts, and two CAs may have one name while they replace each other. So
//! `EveryList` lets each key's lists come first once, and also asks each list that has one of the serial numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use majorityd_client::tls::{Part, Unfit, certificates, sections, unfit};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::crl::CertificateList;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{Decode, ErrorKind, Tag};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, SubjectKeyIdentifier};

/// The most orders of the lists. Each verifies every client's certificate.
const ORDERS_MAX: usize = 16;
/// The extension with which a list says that it covers only some certificates (RFC 5280, section 5.2.5).
const DISTRIBUTION_POINT: &str = "2.5.29.28";

type Der = CertificateRevocationListDer<'static>;
type Serials = BTreeSet<Vec<u8>>;

/// The lists of a file by the name of their issuer, without those that a later one replaces.
pub struct Revocations(BTreeMap<String, Vec<List>>);

struct List {
    der: Der,
    /// The extension that names the issuer's key.
    key: Option<Vec<u8>>,
    scope: Option<Vec<u8>>,
    serials: Serials,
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
        for der in sections(pem).map_err(of)? {
            let (issuer, list) = List::parse(der).map_err(of)?;
            let lists = by_issuer.entry(issuer).or_default();
            if !lists.iter().any(|other| other.replaces(&list)) {
                lists.retain(|other| !list.replaces(other));
                lists.push(list);
            }
        }
        if by_issuer.is_empty() {
            Err(of("must have a list in PEM (-----BEGIN X509 CRL-----)".to_owned()))
        } else {
            Ok(Self(by_issuer))
        }
    }

    /// The earliest date by which a list must be replaced, in Unix seconds.
    pub fn until_unix_s(&self) -> u64 {
        self.0.values().flatten().map(|list| list.until_unix_s).min().unwrap_or(u64::MAX)
    }

    /// All lists, once for each choice of the key whose lists come first for each issuer. With too many choices, each
    /// key still comes first once, which is enough unless two CAs of one chain have namesakes.
    pub(super) fn orders(&self) -> Vec<Vec<Der>> {
        let issuers: Vec<_> = self.0.values().map(|lists| by_key(lists)).collect();
        let choices = issuers.iter().map(Vec::len).fold(1, usize::saturating_mul);
        let most = issuers.iter().map(Vec::len).max().unwrap_or(1);
        let order = |mut choice: usize| {
            let mut order = Vec::new();
            for keys in &issuers {
                order.extend(
                    keys.iter().cycle().skip(choice % keys.len()).take(keys.len()).flatten().cloned(),
                );
                choice /= if choices <= ORDERS_MAX { keys.len() } else { 1 };
            }
            order
        };
        (0..if choices <= ORDERS_MAX { choices } else { most.min(ORDERS_MAX) }).map(order).collect()
    }

    /// The lists that another one of their issuer may hide, with the serial numbers that they revoke.
    pub(super) fn into_hidden(self) -> impl Iterator<Item = (Serials, Der)> {
        self.0.into_values().filter(|lists| lists.len() > 1).flatten().map(|list| (list.serials, list.der))
    }

    fn has_list_of(&self, authority: &Certificate) -> bool {
        let key = authority.tbs_certificate().get_extension::<SubjectKeyIdentifier>().ok().flatten();
        let is_own = |list: &List| {
            let named = list
                .key
                .as_deref()
                .and_then(|der| AuthorityKeyIdentifier::from_der(der).ok()?.key_identifier);
            named.zip(key.as_ref()).is_none_or(|(named, (_, key))| named == key.0)
        };
        self.0
            .get(&authority.tbs_certificate().subject().to_string())
            .is_some_and(|lists| lists.iter().any(is_own))
    }
}

/// Groups the lists of one issuer by its keys. Lists that name no key and have the same scope may have different ones.
fn by_key(lists: &[List]) -> Vec<Vec<Der>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (at, list) in lists.iter().enumerate() {
        let rivals =
            lists[..at].iter().filter(|other| list.key.is_none() && other.scope == list.scope).count();
        groups.entry((&list.key, rivals)).or_default().push(list.der.clone());
    }
    groups.into_values().collect()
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
            authority.tbs_certificate().subject().to_string()
        )
    }));
    if revoked != Some(authorities) && Revocations::parse(authorities).is_ok() {
        warnings.push(
            "grpc.tls.client_ca_file has a revocation list, which does not count there: move it to client_crl_file"
                .to_owned(),
        );
    }
    warnings.extend(lacks_authority(authorities).map(|rule| format!("grpc.tls.client_ca_file {rule}")));
    warnings
}

/// The rule that a file of CAs breaks if it has only certificates of servers or clients.
pub fn lacks_authority(pem: &[u8]) -> Option<&'static str> {
    let is_leaf = |der: &CertificateDer<'_>| {
        Certificate::from_der(der).is_ok_and(|certificate| {
            let own = certificate.tbs_certificate();
            own.issuer() != own.subject()
                && !matches!(own.get_extension(), Ok(Some((_, BasicConstraints { ca: true, .. }))))
        })
    };
    certificates(pem).ok()?.iter().all(is_leaf).then_some("has no certificate of a CA")
}

impl List {
    /// Also returns the name of its issuer.
    fn parse(der: Der) -> Result<(String, Self), String> {
        let parsed: CertificateList = CertificateList::from_der(&der).map_err(|error| match error.kind() {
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
        let key = extension(&AuthorityKeyIdentifier::OID.to_string());
        let scope = extension(DISTRIBUTION_POINT);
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

/// A certificate is valid if one order accepts it, and no verifier finds it revoked. A list of another CA with the same
/// name fails its verifier by its signature.
#[derive(Debug)]
pub(super) struct EveryList {
    /// One verifier for each [order](Revocations::orders).
    pub(super) orders: Vec<Arc<dyn ClientCertVerifier>>,
    /// One for each list that [may be hidden](Revocations::into_hidden).
    pub(super) single: Vec<(Serials, Arc<dyn ClientCertVerifier>)>,
}

impl ClientCertVerifier for EveryList {
    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify = |verifier: &Arc<dyn ClientCertVerifier>| verifier.verify_client_cert(shown, others, now);
        let serial = |der: &CertificateDer<'_>| {
            Some(Certificate::from_der(der).ok()?.tbs_certificate().serial_number().clone())
        };
        let serials: Vec<_> = others.iter().map(serial).chain([serial(shown)]).collect();
        let may_revoke = |listed: &Serials| {
            serials.iter().any(|own| own.as_ref().is_none_or(|own| listed.contains(own.as_bytes())))
        };
        let single =
            self.single.iter().filter(|(listed, _)| may_revoke(listed)).map(|(_, verifier)| verify(verifier));
        let results = self.orders.iter().map(verify).chain(single.filter(Result::is_err));
        let rank = |result: &Result<_, _>| match result {
            Err(Error::InvalidCertificate(CertificateError::Revoked)) => 0,
            Ok(_) => 1,
            Err(_) => 2,
        };
        results.min_by_key(rank).expect("there is at least one order")
    }

    fn client_auth_mandatory(&self) -> bool {
        self.orders[0].client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.orders[0].root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.orders[0].verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.orders[0].verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.orders[0].supported_verify_schemes()
    }
}
