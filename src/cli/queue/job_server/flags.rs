//! [`ServerFlags`]: the flags of `queue work --url`.

use std::time::Duration;

use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, TRANSFER_ENCODING, UPGRADE};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::address::JobUrl;
use crate::cli::queue::item_command::parse_timeout;

#[derive(Debug, clap::Args)]
pub(in crate::cli::queue) struct ServerFlags {
    /// Start COMMAND once, as a server, and post each item to this address: `http://127.0.0.1:PORT/PATH` or
    /// `unix:///SOCKET:/PATH`
    #[arg(long, requires = "content_type", conflicts_with_all = ["exit_code", "dead_exit_code"])]
    pub(super) url: Option<JobUrl>,
    /// Required with --url: the type of the payloads, such as application/json or application/octet-stream
    // There is no default: `express.json()` gives its handler an empty object for another type, and the item is acked.
    #[arg(long, value_name = "TYPE", requires = "url", value_parser = parse_content_type)]
    content_type: Option<HeaderValue>,
    /// With --url: a header for each request, such as 'Host: example.com' (repeatable)
    #[arg(long, value_name = "NAME: VALUE", requires = "url", value_parser = parse_header)]
    header: Vec<(HeaderName, HeaderValue)>,
    /// With --url: the server is ready when it answers a GET of this path with 2xx; needed behind a proxy such as nginx
    #[arg(long, value_name = "PATH", requires = "url", value_parser = parse_path)]
    pub(super) ready_path: Option<PathAndQuery>,
    /// With --url: how long the server may take until it is ready
    #[arg(long, value_name = "DURATION", default_value = "1m", requires = "url", value_parser = parse_timeout)]
    pub(super) start_timeout: Duration,
}

impl ServerFlags {
    /// The headers that the user has set.
    pub(super) fn headers(&self) -> HeaderMap {
        let content_type = self.content_type.iter().map(|value| (CONTENT_TYPE, value.clone()));
        let mut headers = HeaderMap::new();
        for (name, value) in self.header.iter().cloned().chain(content_type) {
            // Servers refuse a second one of these.
            if name == HOST || name == CONTENT_TYPE {
                headers.remove(&name);
            }
            headers.append(name, value);
        }
        headers
    }
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let (name, value) = text.split_once(':').ok_or("write it as 'NAME: VALUE'")?;
    let name: HeaderName = name.parse().map_err(|_| "a name has only letters, digits and signs such as -")?;
    if [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE].contains(&name)
        || name.as_str().starts_with("majorityd-")
    {
        return Err(format!("the worker needs the header {name} for itself"));
    }
    Ok((name, parse_value(value)?))
}

fn parse_value(text: &str) -> Result<HeaderValue, &'static str> {
    text.trim_matches([' ', '\t'])
        .parse()
        .map_err(|_| "a value can't have line breaks or other control characters")
}

fn parse_content_type(text: &str) -> Result<HeaderValue, &'static str> {
    if text.contains('/') { parse_value(text) } else { Err("use a media type, such as application/json") }
}

fn parse_path(text: &str) -> Result<PathAndQuery, &'static str> {
    let path = text.parse().ok().filter(|_| text.starts_with('/'));
    path.ok_or("use a path without spaces that begins with /, such as /health")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_can_not_change_the_request() {
        assert_eq!(parse_header("Host:  a:1 ").unwrap(), (HOST, HeaderValue::from_static("a:1")));
        for text in
            ["a", ": b", "a b: c", "a: b\r\nc: d", "a: b\n", "Content-Length: 1", "Majorityd-Attempt: 1"]
        {
            assert!(parse_header(text).is_err(), "{text:?}");
        }
        assert!(parse_content_type("json").is_err() && parse_content_type("a/b\nc: d").is_err());
        assert!(["", "up", "*", "/a b", "http://localhost/"].iter().all(|text| parse_path(text).is_err()));
    }
}
