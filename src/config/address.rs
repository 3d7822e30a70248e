//! Node addresses in `nodes.addresses`: parsing, and display without credentials.

use std::fmt;
use std::path::PathBuf;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde::{Deserializer, Serialize, Serializer, de};
use url::Url;

use super::{REDACTED, Secret};

/// Separates the scheme from the rest of an address.
const SCHEME_END: &str = "://";

/// Default port of Redis.
const PORT_DEFAULT: u16 = 6379;

/// Where a server is, and the credentials for it if the address has any. `Display` and `Debug` hide
/// user and password: a password may have been written where the user belongs.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// Host and port, or a socket file.
    pub server: NodeServer,
    /// Whether the scheme is `rediss://`.
    pub tls: bool,
    /// ACL user; never set without a password.
    pub username: Option<String>,
    /// Password of the user, or of the default user.
    pub password: Option<Secret>,
    /// Number of the database to select.
    pub database: u8,
}

/// The server's location. Two nodes must not share one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeServer {
    /// A TCP server.
    Tcp {
        /// Host name in lower case, or IP address. IPv6 without brackets.
        host: String,
        /// TCP port.
        port: u16,
    },
    /// A Unix socket.
    Unix {
        /// Path of the socket file.
        path: PathBuf,
    },
}

/// Why an address is invalid. Messages quote no part of the address: in an invalid one, the
/// password may be in any place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    /// It is neither a URL nor `host:port`.
    #[error("is not an address such as redis://host:port, rediss://host:port or redis+unix:///path ({0})")]
    NotAUrl(url::ParseError),
    /// The scheme is not one of Redis.
    #[error("has an unknown scheme; use redis://, rediss:// or redis+unix://")]
    Scheme,
    /// There are credentials but no scheme. (`redis://` is assumed only for `host:port` alone.)
    #[error("has a user or a password but no scheme; write redis://user:password@host:port")]
    NoScheme,
    /// The host is missing.
    #[error("has no host")]
    NoHost,
    /// The port is 0.
    #[error("has port 0; ports are from 1 to 65535")]
    NoPort,
    /// The path of a Unix socket is relative.
    #[error("must be redis+unix:///path for a socket file, with an absolute path and no host")]
    NotAPath,
    /// The database is not a number below 256.
    #[error("must have a database number from 0 to 255 after the host, as in redis://host:port/1")]
    Database,
    /// The URL has a part that node addresses do not use.
    #[error("has {0}, which is not allowed in a node address")]
    Surplus(&'static str),
    /// There is a user but no password. Redis would refuse the login, and the "user" may be a
    /// password whose colon is missing.
    #[error("has a user but no password; write user:password@, or :password@ for the default user")]
    NoPassword,
    /// Decoding user or password gives invalid UTF-8.
    #[error("has a user or password that is not UTF-8 after percent-decoding")]
    Encoding,
}

impl NodeAddress {
    /// Parses `redis://[user:password@]host[:port][/database]`, `rediss://…`,
    /// `redis+unix:///path[?db=database]`, `unix:///path`, `/path`, or `host[:port][/database]`,
    /// which means `redis://`. User and password are percent-encoded.
    ///
    /// An address with credentials needs a scheme. A list that was split at a comma inside a
    /// password is therefore refused, instead of taking half of the password for a host.
    ///
    /// # Errors
    /// [`InvalidAddress`] says which rule is broken.
    pub fn parse(text: &str) -> Result<Self, InvalidAddress> {
        if text.starts_with('/') {
            return Ok(Self::plain(NodeServer::Unix { path: text.into() }, false));
        }
        let url = match (text.contains(SCHEME_END), text.contains('@')) {
            (true, _) => Url::parse(text),
            (false, true) => return Err(InvalidAddress::NoScheme),
            (false, false) => Url::parse(&format!("redis{SCHEME_END}{text}")),
        };
        let url = url.map_err(InvalidAddress::NotAUrl)?;
        if url.fragment().is_some() {
            return Err(InvalidAddress::Surplus("a fragment (#…)"));
        }
        match url.scheme() {
            "redis" => parse_tcp(&url, false),
            "rediss" => parse_tcp(&url, true),
            "redis+unix" | "unix" => parse_unix(&url),
            _ => Err(InvalidAddress::Scheme),
        }
    }

    /// Server and database, without credentials and without the choice of TLS. [`NodeAddress::parse`] reads
    /// it.
    pub fn location(&self) -> String {
        match (&self.server, self.database) {
            (server, 0) => server.to_string(),
            (server @ NodeServer::Tcp { .. }, database) => format!("{server}/{database}"),
            (server @ NodeServer::Unix { .. }, database) => {
                const SPECIAL: &AsciiSet = &CONTROLS.add(b'%').add(b'?').add(b'#');
                format!("unix://{}?db={database}", utf8_percent_encode(&server.to_string(), SPECIAL))
            }
        }
    }

    fn plain(server: NodeServer, tls: bool) -> Self {
        Self { server, tls, username: None, password: None, database: 0 }
    }
}

fn parse_tcp(url: &Url, tls: bool) -> Result<NodeAddress, InvalidAddress> {
    if url.query().is_some() {
        return Err(InvalidAddress::Surplus("a query (?…)"));
    }
    let host = url.host_str().filter(|host| !host.is_empty()).ok_or(InvalidAddress::NoHost)?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
    let port = match url.port() {
        Some(0) => return Err(InvalidAddress::NoPort),
        port => port.unwrap_or(PORT_DEFAULT),
    };
    let username = Some(decode(url.username())?).filter(|username| !username.is_empty());
    let password = url.password().map(decode).transpose()?.filter(|text| !text.is_empty()).map(Secret::new);
    if username.is_some() && password.is_none() {
        return Err(InvalidAddress::NoPassword);
    }
    Ok(NodeAddress {
        username,
        password,
        database: parse_database(url.path().trim_start_matches('/'))?,
        ..NodeAddress::plain(NodeServer::Tcp { host, port }, tls)
    })
}

fn parse_unix(url: &Url) -> Result<NodeAddress, InvalidAddress> {
    if url.host_str().is_some_and(|host| !host.is_empty()) || url.path().len() < 2 {
        return Err(InvalidAddress::NotAPath);
    }
    let database = match url.query() {
        None => "",
        Some(query) => query.strip_prefix("db=").ok_or(InvalidAddress::Surplus("a query other than ?db="))?,
    };
    let server = NodeServer::Unix { path: decode(url.path())?.into() };
    Ok(NodeAddress { database: parse_database(database)?, ..NodeAddress::plain(server, false) })
}

fn parse_database(text: &str) -> Result<u8, InvalidAddress> {
    if text.is_empty() { Ok(0) } else { text.parse().map_err(|_| InvalidAddress::Database) }
}

fn decode(text: &str) -> Result<String, InvalidAddress> {
    let decoded = percent_decode_str(text).decode_utf8().map_err(|_| InvalidAddress::Encoding)?;
    Ok(decoded.into_owned())
}

impl fmt::Display for NodeServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeServer::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            NodeServer::Tcp { host, port } => write!(f, "{host}:{port}"),
            NodeServer::Unix { path } => write!(f, "{}", path.display()),
        }
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.server, self.tls) {
            (NodeServer::Unix { .. }, _) => f.write_str("redis+unix://")?,
            (NodeServer::Tcp { .. }, true) => f.write_str("rediss://")?,
            (NodeServer::Tcp { .. }, false) => f.write_str("redis://")?,
        }
        if self.username.is_some() || self.password.is_some() {
            write!(f, "{REDACTED}@")?;
        }
        write!(f, "{}", self.server)?;
        match (&self.server, self.database) {
            (_, 0) => Ok(()),
            (NodeServer::Tcp { .. }, database) => write!(f, "/{database}"),
            (NodeServer::Unix { .. }, database) => write!(f, "?db={database}"),
        }
    }
}

impl fmt::Debug for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeAddress({self})")
    }
}

impl Serialize for NodeAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Reads a list of addresses, or one string separated by commas, as in an environment variable.
/// Errors name an invalid address by its position and never quote it.
pub(super) fn deserialize_list<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<NodeAddress>, D::Error> {
    deserializer.deserialize_any(ListVisitor)
}

struct ListVisitor;

impl<'de> de::Visitor<'de> for ListVisitor {
    type Value = Vec<NodeAddress>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of addresses")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        parse_list(text.split(',').map(str::trim).filter(|text| !text.is_empty()))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut texts = Vec::new();
        while let Some(text) = list.next_element::<String>()? {
            texts.push(text);
        }
        parse_list(texts.iter().map(String::as_str))
    }
}

fn parse_list<'a, E: de::Error>(texts: impl Iterator<Item = &'a str>) -> Result<Vec<NodeAddress>, E> {
    let texts: Vec<&str> = texts.collect();
    let mut addresses = Vec::new();
    let mut wrong = Vec::new();
    for (position, text) in (1..).zip(&texts) {
        match NodeAddress::parse(text) {
            Ok(address) => addresses.push(address),
            Err(error) => wrong.push(format!("address {position} of {} {error}", texts.len())),
        }
    }
    if wrong.is_empty() {
        return Ok(addresses);
    }
    if texts.iter().any(|text| text.contains('@')) {
        wrong.push("in a user or password, write , / ? # @ % as %2C %2F %3F %23 %40 %25".to_owned());
    }
    Err(E::custom(wrong.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_and_displayed_without_passwords() {
        for (text, shown) in [
            ("redis://a", "redis://a:6379"),
            ("redis://A.Example:7001", "redis://a.example:7001"),
            ("redis://a:7001/", "redis://a:7001"),
            ("redis://a:7001/3", "redis://a:7001/3"),
            ("rediss://a:7001", "rediss://a:7001"),
            ("redis://me:pw%40x@a:7001/3", "redis://***@a:7001/3"),
            ("redis://:pw@a", "redis://***@a:6379"),
            ("redis://[::1]:7001", "redis://[::1]:7001"),
            ("redis://10.0.0.1", "redis://10.0.0.1:6379"),
            ("redis+unix:///run/r.sock", "redis+unix:///run/r.sock"),
            ("redis+unix:///run/r.sock?db=2", "redis+unix:///run/r.sock?db=2"),
            ("unix:///run/r%20s.sock", "redis+unix:///run/r s.sock"),
            ("/run/r.sock", "redis+unix:///run/r.sock"),
            ("a", "redis://a:6379"),
            ("redis:7001", "redis://redis:7001"),
            ("10.0.0.1:7001/3", "redis://10.0.0.1:7001/3"),
            ("[::1]:7001", "redis://[::1]:7001"),
        ] {
            let address = NodeAddress::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(address.to_string(), shown, "{text}");
        }
        let address = NodeAddress::parse("redis://me:pw%40x@a").expect("good");
        assert_eq!(address.password.expect("has one").expose(), "pw@x");
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for (text, found) in [
            ("", "host"),
            (":6379", "host"),
            ("a:pw", "not an address"),
            ("a b", "not an address"),
            ("me:pw@a", "no scheme"),
            ("http://a", "unknown scheme"),
            ("redis://", "host"),
            ("redis://:6379", "host"),
            ("redis://a:0", "port 0"),
            ("redis://a:70000", "not an address"),
            ("redis://a/x", "database"),
            ("redis://a/256", "database"),
            ("redis://a?x=1", "query"),
            ("redis://a#x", "fragment"),
            ("redis://%ff@a", "UTF-8"),
            ("redis://secret@a", "no password"),
            ("rediss://secret:@a", "no password"),
            ("redis+unix://run/r.sock", "absolute"),
            ("redis+unix:///", "absolute"),
            ("redis+unix:///run/r.sock?x=2", "query"),
        ] {
            let message = NodeAddress::parse(text).expect_err(text).to_string();
            assert!(message.contains(found), "{text}: {message}");
        }
    }
}
