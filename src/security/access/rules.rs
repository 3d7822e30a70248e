//! [`Rules`]: all identities, parsed from the rules file (TOML).

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer};
use subtle::{Choice, ConditionallySelectable, ConstantTimeEq};

use super::{AccessGrant, Credentials, Identity, Refusal, Right, Service, bearer};
use crate::security::tls::CertificateName;

/// Maximum size of the rules file. Each call compares its token with all tokens in it.
pub const FILE_BYTES_MAX: usize = 1 << 20;
/// Maximum length of an identity's name. Error messages contain it.
const NAME_BYTES_MAX: usize = 64;
/// Name of clients without credentials.
const ANONYMOUS: &str = "anonymous";

/// Tokens that anyone would try. An earlier guide had the hash of `abc` as its example.
const GUESSABLE: [&str; 8] = ["", "abc", "test", "token", "TOKEN", "secret", "password", "changeme"];

/// All identities with their credentials and permissions.
#[derive(Clone, Debug)]
pub struct Rules {
    identities: Vec<Arc<Identity>>,
    /// Each hash with the index of its identity.
    tokens: Vec<([u8; 32], usize)>,
    certificates: Vec<(CertificateName, usize)>,
    anonymous: Option<Arc<Identity>>,
    /// Whether clients without credentials may use server reflection.
    pub open_reflection: bool,
    /// Entries that probably don't do what their author meant, each as "problem: advice".
    pub warnings: Vec<String>,
}

/// All problems of a rules file. Never quotes values of `token_sha256`, which may be tokens by
/// mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadRules(pub Vec<String>);

impl fmt::Display for BadRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("; "))
    }
}

impl std::error::Error for BadRules {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    open_reflection: bool,
    #[serde(default)]
    anonymous: Option<AnonymousEntry>,
    #[serde(default)]
    identity: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AnonymousEntry {
    grants: Vec<GrantEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    #[serde(default)]
    token_sha256: Vec<String>,
    #[serde(default)]
    certificates: Vec<String>,
    #[serde(default)]
    grants: Vec<GrantEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantEntry {
    services: Vec<Word<Service>>,
    #[serde(default)]
    prefixes: Vec<String>,
    rights: Vec<Word<Right>>,
}

/// One of a few words, in lower or upper case.
struct Word<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Word<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?.to_ascii_lowercase();
        T::deserialize(text.into_deserializer()).map(Self)
    }
}

impl Rules {
    /// Parses the text of a rules file.
    ///
    /// # Errors
    /// [`BadRules`]: the first problem if the file is not valid TOML or has unknown fields;
    /// otherwise all.
    pub fn parse(text: &str) -> Result<Self, BadRules> {
        if text.len() > FILE_BYTES_MAX {
            let rule = format!("has {} bytes; at most {FILE_BYTES_MAX} are allowed", text.len());
            return Err(BadRules(vec![rule]));
        }
        let file: File = toml::from_str(text).map_err(|error| BadRules(vec![explain(&error, text)]))?;
        let mut reading = Reading::default();
        let anonymous = file.anonymous.map(|entry| {
            let grants = reading.grants(ANONYMOUS, entry.grants);
            Arc::new(Identity { name: ANONYMOUS.to_owned(), anonymous: true, grants })
        });
        for entry in file.identity {
            reading.identity(entry);
        }
        if !reading.wrong.is_empty() {
            return Err(BadRules(reading.wrong));
        }
        let Reading { identities, tokens, certificates, mut warnings, .. } = reading;
        if identities.is_empty() && anonymous.is_none() {
            warnings.push("the access file has no identity, so it denies every call: add one".to_owned());
        }
        let open_reflection = file.open_reflection;
        Ok(Self { identities, tokens, certificates, anonymous, open_reflection, warnings })
    }

    /// The identities that differ from those of the `earlier` rules, each as "added NAME", "changed NAME" or "removed NAME".
    pub fn changes(&self, earlier: &Self) -> Vec<String> {
        #[derive(PartialEq)]
        struct Entry<'a> {
            identity: &'a Identity,
            tokens: Vec<&'a [u8; 32]>,
            certificates: Vec<&'a CertificateName>,
        }
        let [old, new] = [earlier, self].map(|rules| {
            let all = rules.identities.iter().chain(&rules.anonymous);
            let mut entries: Vec<_> = all
                .map(|identity| Entry { identity, tokens: Vec::new(), certificates: Vec::new() })
                .collect();
            rules.tokens.iter().for_each(|(hash, at)| entries[*at].tokens.push(hash));
            rules.certificates.iter().for_each(|(name, at)| entries[*at].certificates.push(name));
            std::collections::BTreeMap::from_iter(
                entries.into_iter().map(|entry| (&entry.identity.name, entry)),
            )
        });
        let changed = new.iter().filter(|(name, entry)| old.get(*name) != Some(entry));
        let changed = changed
            .map(|(name, _)| format!("{} {name}", if old.contains_key(name) { "changed" } else { "added" }));
        changed
            .chain(old.keys().filter(|name| !new.contains_key(*name)).map(|name| format!("removed {name}")))
            .collect()
    }

    /// Finds the identity for these credentials. If there is a token, only the token counts. If
    /// several identities match a certificate, the first in the file wins.
    ///
    /// # Errors
    /// [`Refusal`] if there is none; never [`Refusal::Denied`].
    pub fn identify(&self, credentials: &Credentials) -> Result<&Arc<Identity>, Refusal> {
        if let Some(hash) = &credentials.token {
            return self.of_token(hash).ok_or(Refusal::UnknownToken);
        }
        let names = &credentials.certificate;
        let mut known = self.certificates.iter();
        if let Some((_, at)) = known.find(|(name, _)| names.contains(name)) {
            return Ok(&self.identities[*at]);
        }
        match (&self.anonymous, names.is_empty()) {
            (Some(anonymous), _) => Ok(anonymous),
            (None, true) => Err(Refusal::NoCredentials),
            (None, false) => {
                let names: Vec<String> = names.iter().map(ToString::to_string).collect();
                Err(Refusal::UnknownCertificate { names: names.join(", ") })
            }
        }
    }

    /// Compares with all tokens in constant time, so that response times reveal nothing about them.
    fn of_token(&self, hash: &[u8; 32]) -> Option<&Arc<Identity>> {
        // 0 means not found, so indexes start at 1 here.
        let mut found = 0_u64;
        for (known, at) in &self.tokens {
            let same: Choice = known[..].ct_eq(&hash[..]);
            found.conditional_assign(&(*at as u64 + 1), same);
        }
        let at = usize::try_from(found).ok()?.checked_sub(1)?;
        self.identities.get(at)
    }

    /// Number of identities, without the anonymous one.
    pub fn count(&self) -> usize {
        self.identities.len()
    }

    /// Whether there is more than one identity, with the anonymous one.
    pub fn has_several(&self) -> bool {
        self.identities.len() + usize::from(self.anonymous.is_some()) > 1
    }

    /// Whether there is an identity with this name.
    pub fn has(&self, name: &str) -> bool {
        self.identities.iter().chain(&self.anonymous).any(|identity| identity.name == name)
    }

    /// The prefixes of all grants.
    pub fn prefixes(&self) -> Vec<String> {
        let grants = self.identities.iter().chain(&self.anonymous).flat_map(|identity| &identity.grants);
        BTreeSet::from_iter(grants.flat_map(|grant| grant.prefixes.iter().cloned())).into_iter().collect()
    }
}

/// Formats a parser error with its line number, but without the quoted line.
fn explain(error: &toml::de::Error, text: &str) -> String {
    let place = error.span().map(|span| {
        let before = text.get(..span.start).unwrap_or(text);
        format!("line {}: ", before.matches('\n').count() + 1)
    });
    // The found value may be a token in the wrong place, so only the expected type is shown.
    let message = error.message().lines().next().unwrap_or_default();
    let message = match message.strip_prefix("invalid type: ").and_then(|rest| rest.split_once(", expected "))
    {
        Some((_, expected)) => format!("must be {expected}"),
        None => message.to_owned(),
    };
    format!("{}{message}", place.unwrap_or_default())
}

#[derive(Default)]
struct Reading {
    identities: Vec<Arc<Identity>>,
    tokens: Vec<([u8; 32], usize)>,
    certificates: Vec<(CertificateName, usize)>,
    wrong: Vec<String>,
    warnings: Vec<String>,
}

impl Reading {
    fn identity(&mut self, entry: Entry) {
        let name = entry.name;
        let at = self.identities.len();
        let word = |b: u8| b.is_ascii_alphanumeric() || b"-_./@:".contains(&b);
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(word) {
            let shown = name.escape_debug();
            self.wrong.push(format!(
                "identity \"{shown}\": name must have 1 to {NAME_BYTES_MAX} characters of a-z, A-Z, 0-9 and -_./@:"
            ));
        }
        if name == ANONYMOUS {
            self.wrong.push(format!(
                "identity {name}: this name is reserved for clients without credentials; use [anonymous]"
            ));
        } else if self.identities.iter().any(|other| other.name == name) {
            self.wrong.push(format!("identity {name}: is defined twice"));
        }
        if entry.token_sha256.is_empty() && entry.certificates.is_empty() {
            self.wrong.push(format!(
                "identity {name}: must have token_sha256 or certificates, otherwise no client can use it"
            ));
        }
        for (position, text) in entry.token_sha256.iter().enumerate() {
            self.token(&name, position, text, at);
        }
        for text in &entry.certificates {
            self.certificate(&name, text, at);
        }
        let grants = self.grants(&name, entry.grants);
        self.identities.push(Arc::new(Identity { name, anonymous: false, grants }));
    }

    fn token(&mut self, name: &str, position: usize, text: &str, at: usize) {
        let Some(hash) = bearer::parse_hash(text) else {
            self.wrong.push(format!(
                "identity {name}: token_sha256[{position}] must be the SHA-256 of a token (64 hexadecimal digits), as printed by `majorityd token`"
            ));
            return;
        };
        if self.tokens.iter().any(|(other, _)| *other == hash) {
            self.wrong.push(format!("identity {name}: token_sha256[{position}] is used twice"));
        }
        if GUESSABLE
            .iter()
            .any(|token| [bearer::hash(token), bearer::hash(&format!("{token}\n"))].contains(&hash))
        {
            self.warnings.push(format!(
                "identity {name}: token_sha256[{position}] is the hash of an empty text or of an example: replace it by one from `majorityd token`"
            ));
        }
        self.tokens.push((hash, at));
    }

    fn certificate(&mut self, name: &str, text: &str, at: usize) {
        if text.is_empty() || text.contains('*') {
            let shown = text.escape_debug();
            self.wrong.push(format!(
                "identity {name}: certificates contains \"{shown}\"; each entry must be a DNS name or a URI, without *"
            ));
        }
        let certificate = CertificateName::parse(text);
        if matches!(&certificate, CertificateName::Dns(name) if name.contains(['=', ' ', ',']))
            || text.starts_with("DNS:")
            || text.starts_with("URI:")
        {
            self.warnings.push(format!(
                "identity {name}: no certificate has the name {text:?}: write a DNS name or a URI of its subjectAltName, without a label"
            ));
        }
        if self.certificates.iter().any(|(other, _)| *other == certificate) {
            let shown = text.escape_debug();
            self.wrong.push(format!("identity {name}: the certificate name \"{shown}\" is used twice"));
        }
        self.certificates.push((certificate, at));
    }

    fn grants(&mut self, name: &str, entries: Vec<GrantEntry>) -> Vec<AccessGrant> {
        let mut grants = Vec::new();
        for (position, GrantEntry { services, prefixes, rights }) in entries.into_iter().enumerate() {
            let services: Vec<Service> = services.into_iter().map(|Word(service)| service).collect();
            let rights: Vec<Right> = rights.into_iter().map(|Word(right)| right).collect();
            let place = format!("{name}: grants[{position}]");
            if services.is_empty() || rights.is_empty() {
                self.wrong.push(format!("{place} must have services and rights"));
            }
            // The service `cluster` has no names, so it needs no prefixes.
            if prefixes.is_empty() && services.iter().any(|service| *service != Service::Cluster) {
                self.wrong.push(format!("{place} must have prefixes; use [\"\"] for all names"));
            }
            for right in &rights {
                if !services.is_empty() && !services.iter().any(|service| exists(*service, *right)) {
                    self.wrong.push(format!(
                        "{place} has the right {right}, which does not exist in any of its services"
                    ));
                }
            }
            let is_narrow = !prefixes.is_empty() && !prefixes.iter().any(String::is_empty);
            if is_narrow && services.contains(&Service::Cluster) && rights.contains(&Right::Admin) {
                self.warnings.push(format!(
                    "{place} administers the whole cluster, whatever its prefixes are: remove the service cluster, or give it a grant without prefixes"
                ));
            }
            for prefix in prefixes.iter().filter(|prefix| prefix.ends_with('*')) {
                self.warnings.push(format!(
                    "{place} has the prefix {prefix:?}, in which * is no wildcard: remove the *"
                ));
            }
            grants.push(AccessGrant { services, prefixes, rights });
        }
        grants
    }
}

/// Whether the right exists in the service. A right that does not exist is probably a mistake in
/// the file.
fn exists(service: Service, right: Right) -> bool {
    match (service, right) {
        (_, Right::Read) => true,
        (Service::Cluster, Right::Use | Right::Force) => false,
        // Reserved for future methods.
        (Service::Cluster, Right::Admin) => true,
        (Service::Locks | Service::Queues | Service::Keys, Right::Use) => true,
        (Service::Locks | Service::Queues, Right::Force) => true,
        (Service::Queues, Right::Admin) => true,
        (Service::Keys, Right::Force) | (Service::Locks | Service::Keys, Right::Admin) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::access::{AccessScope, Need};

    #[test]
    fn services_and_rights_may_be_in_upper_case() {
        let file =
            "[anonymous]\ngrants = [{ services = [\"Locks\"], prefixes = [\"\"], rights = [\"READ\"] }]";
        let rules = Rules::parse(file).unwrap();
        let grant = &rules.anonymous.unwrap().grants[0];
        assert_eq!((&grant.services[..], &grant.rights[..]), (&[Service::Locks][..], &[Right::Read][..]));
        let wrong = Rules::parse(&file.replace("READ", "reed")).unwrap_err().to_string();
        assert!(wrong.contains("line 2") && wrong.contains("`read`"), "{wrong}");
    }

    fn credentials(token: Option<&str>, names: &[&str]) -> Credentials {
        let certificate = names.iter().map(|name| CertificateName::parse(name)).collect();
        Credentials { token: token.map(bearer::hash), certificate }
    }

    fn file(more: &str) -> String {
        let hash = |text: &str| bearer::hash_text(&bearer::hash(text));
        format!(
            r#"
            [[identity]]
            name = "billing"
            token_sha256 = ["{}", "{}"]
            certificates = ["spiffe://x/billing"]
            grants = [{{ services = ["locks"], prefixes = ["billing/"], rights = ["read", "use"] }}]
            [[identity]]
            name = "ops"
            token_sha256 = ["{}"]
            certificates = ["ops.example", "spiffe://x/ops"]
            grants = [{{ services = ["cluster"], rights = ["read"] }}]
            {more}"#,
            hash("old"),
            hash("new"),
            hash("ops")
        )
    }

    #[test]
    fn credentials_identify_clients_and_tokens_come_first() {
        let rules = Rules::parse(&file("")).unwrap();
        let identify = |token, names: &[&str]| {
            rules.identify(&credentials(token, names)).map(|identity| identity.name.clone())
        };
        assert_eq!(identify(Some("old"), &[]).unwrap(), "billing");
        assert_eq!(identify(Some("new"), &[]).unwrap(), "billing");
        assert_eq!(identify(Some("ops"), &["spiffe://x/billing"]).unwrap(), "ops");
        assert_eq!(identify(None, &["other", "OPS.example"]).unwrap(), "ops");
        assert_eq!(identify(None, &["spiffe://x/ops", "spiffe://x/billing"]).unwrap(), "billing");
        assert_eq!(identify(Some("unknown"), &["ops.example"]), Err(Refusal::UnknownToken));
        assert_eq!(identify(Some(""), &[]), Err(Refusal::UnknownToken));
        assert_eq!(identify(None, &[]), Err(Refusal::NoCredentials));
        let names = "spiffe://X/ops, sub.ops.example".to_owned();
        let refused = identify(None, &["spiffe://X/ops", "sub.ops.example"]);
        assert_eq!(refused, Err(Refusal::UnknownCertificate { names }));
        assert_eq!(rules.count(), 2);
    }

    #[test]
    fn anonymous_clients_have_their_own_grants() {
        let grants = r#"grants = [{ services = ["keys"], prefixes = ["public/"], rights = ["read"] }]"#;
        let rules = Rules::parse(&file(&format!("[anonymous]\n{grants}"))).unwrap();
        let anonymous = rules.identify(&credentials(None, &[])).unwrap();
        let read = Need { service: Service::Keys, right: Right::Read };
        assert!(anonymous.anonymous && anonymous.may(read, AccessScope::Name("public/a")).is_ok());
        assert!(
            anonymous
                .may(read, AccessScope::Name("private"))
                .unwrap_err()
                .to_string()
                .starts_with("anonymous ")
        );
        assert!(rules.identify(&credentials(None, &["unknown.example"])).unwrap().anonymous);
        assert_eq!(rules.identify(&credentials(Some("x"), &[])), Err(Refusal::UnknownToken));
    }

    #[test]
    fn example_in_the_security_guide_is_valid() {
        let document = include_str!("../../../docs/guides/security.md");
        let blocks = document.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
        let file = blocks.into_iter().find(|block| block.contains("[[identity]]")).unwrap();
        let rules = Rules::parse(file).unwrap();
        assert_eq!((rules.count(), rules.warnings), (1, vec![]));
    }

    #[test]
    fn slips_are_loaded_with_a_warning() {
        let token = |text: &str| format!("token_sha256 = [\"{}\"]", bearer::hash_text(&bearer::hash(text)));
        let grant = |service: &str, prefix: &str| {
            let grant =
                format!("services = [\"{service}\"], prefixes = [\"{prefix}\"], rights = [\"admin\"]");
            format!("{}\ngrants = [{{ {grant} }}]", token("mjd_random"))
        };
        for (entry, warning) in [
            (token(""), "an empty text"),
            (token("\n"), "an empty text"),
            (token("abc"), "an example"),
            ("certificates = [\"CN=billing\"]".to_owned(), "no certificate has"),
            (grant("cluster", "billing/"), "the whole cluster"),
            (grant("queues", "billing/*"), "no wildcard"),
            (grant("cluster", ""), ""),
        ] {
            let found = Rules::parse(&format!("[[identity]]\nname = \"billing\"\n{entry}"))
                .unwrap()
                .warnings
                .concat();
            assert!(found.contains(warning) && found.is_empty() == warning.is_empty(), "{entry}: {found}");
        }
    }

    #[test]
    fn empty_rules_refuse_everything() {
        let rules = Rules::parse("").unwrap();
        assert_eq!(rules.identify(&credentials(None, &[])), Err(Refusal::NoCredentials));
        assert_eq!(rules.identify(&credentials(Some("x"), &[])), Err(Refusal::UnknownToken));
        assert!(!rules.open_reflection);
    }

    #[test]
    fn all_problems_are_reported_without_tokens() {
        let text = r#"
            [[identity]]
            name = "a b"
            token_sha256 = ["mjd_secret"]
            certificates = ["*.example", "x.example"]
            [[identity]]
            name = "anonymous"
            certificates = ["X.example"]
            grants = [{ services = ["locks"], rights = ["admin"] }, { services = [], rights = [] }]
            [[identity]]
            name = "ops"
            [[identity]]
            name = "ops"
            token_sha256 = ["ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad", "BA7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"]
            grants = [{ services = ["cluster"], rights = ["use"] }]
        "#;
        let BadRules(wrong) = Rules::parse(text).unwrap_err();
        for (at, expected) in [
            "\"a b\": name must",
            "a b: token_sha256[0] must be",
            "\"*.example\"",
            "identity anonymous: this name",
            "\"X.example\" is used twice",
            "anonymous: grants[0] must have prefixes",
            "anonymous: grants[0] has the right admin, which does not",
            "anonymous: grants[1] must have services",
            "ops: must have token_sha256 or",
            "ops: is defined twice",
            "ops: token_sha256[1] is used twice",
            "ops: grants[0] has the right use, which does not",
        ]
        .into_iter()
        .enumerate()
        {
            assert!(wrong[at].contains(expected), "{expected}: {wrong:#?}");
        }
        assert_eq!(wrong.len(), 12, "{wrong:#?}");
        assert!(!format!("{wrong:?}").contains("secret"));
    }

    #[test]
    fn parse_errors_name_the_line_without_quoting_it() {
        for (text, line, also) in [
            ("[[identity]]\nname = \"a\"\ntokens = [\"mjd_secret\"]", "line 3: ", "unknown field"),
            ("[[identity]]\nname = \"a\"\ntoken_sha256 = \"mjd_secret\"", "line 3: ", "must be a sequence"),
            ("\n[[identity]\nname = \"mjd_secret\"", "line 2: ", ""),
            ("[[identity]]\nname = \"a\"\ntoken_sha256 = [mjd_secret]", "line 3: ", ""),
            ("open_reflection = \"mjd_secret\"", "line 1: ", "must be a boolean"),
            (
                "[anonymous]\ngrants = [{ services = [\"doors\"], rights = [\"use\"] }]",
                "line 2: ",
                "unknown variant",
            ),
        ] {
            let shown = Rules::parse(text).unwrap_err().to_string();
            assert!(shown.starts_with(line) && shown.contains(also), "{shown}");
            assert!(!shown.contains("secret"), "{shown}");
        }
        let large = " ".repeat(FILE_BYTES_MAX + 1);
        assert!(Rules::parse(&large).unwrap_err().to_string().contains("at most"));
    }
}
