//! [`ClientFlags`]: which daemons to call, and how to authenticate.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use clap::builder::{BoolishValueParser, OsStringValueParser, TypedValueParser};
use futures::FutureExt;
use majorityd_client::text;
use majorityd_client::{Client, Daemons, Security, TlsFiles, parse_address};
use majorityd_runtime::system;

use crate::exit_code::EXIT_USAGE;

/// The heading of these flags in `--help`, below the flags of the command itself.
const CONNECTION: &str = "Connection";

/// The flags of every command that calls a daemon.
#[derive(Clone, Debug, Args)]
pub struct ClientFlags {
    /// Daemon to call: HOST:PORT, https://HOST:PORT or unix:///PATH; several, separated by commas, for
    /// failover
    #[arg(
        long,
        global = true,
        help_heading = CONNECTION,
        value_name = "URL",
        env = "MAJORITYD_ENDPOINT",
        default_value = "http://127.0.0.1:7480",
        value_delimiter = ',',
        value_parser = parse_endpoint
    )]
    pub endpoint: Vec<String>,

    /// CA certificates (PEM) that sign the daemon's certificate [default: the CA certificates of
    /// this machine]
    #[arg(
        long,
        global = true,
        help_heading = CONNECTION,
        value_name = "FILE",
        env = "MAJORITYD_TLS_CA",
        hide_env_values = true,
        value_parser = file_name()
    )]
    pub tls_ca: Option<PathBuf>,

    /// Client certificate (PEM) with its chain, for mTLS
    #[arg(
        long,
        global = true,
        help_heading = CONNECTION,
        value_name = "FILE",
        env = "MAJORITYD_TLS_CERT",
        hide_env_values = true,
        value_parser = file_name()
    )]
    pub tls_cert: Option<PathBuf>,

    /// Private key (PEM) of the client certificate
    #[arg(
        long,
        global = true,
        help_heading = CONNECTION,
        value_name = "FILE",
        env = "MAJORITYD_TLS_KEY",
        hide_env_values = true,
        value_parser = file_name()
    )]
    pub tls_key: Option<PathBuf>,

    /// File with the bearer token; or set MAJORITYD_TOKEN to the token itself
    #[arg(
        long,
        global = true,
        help_heading = CONNECTION,
        value_name = "FILE",
        env = "MAJORITYD_TOKEN_FILE",
        hide_env_values = true,
        value_parser = file_name()
    )]
    pub token_file: Option<PathBuf>,

    /// Send the token to another machine without TLS, where others on the network can read it
    #[arg(
        long,
        global = true,
        help_heading = CONNECTION,
        env = "MAJORITYD_ALLOW_PLAINTEXT_TOKEN",
        hide_env_values = true,
        value_parser = BoolishValueParser::new()
    )]
    pub allow_plaintext_token: bool,
}

/// The token itself. There is no flag for it, because other users of this machine can read command
/// lines.
const TOKEN_VARIABLE: &str = "MAJORITYD_TOKEN";

/// How often a command that runs for long reads its token file.
const TOKEN_READ_INTERVAL: Duration = Duration::from_millis(500);

/// The port of a host that is given alone.
const DEFAULT_PORT: u16 = 7480;

/// Checks an endpoint. The error does not repeat the text, because it may contain a password.
fn parse_endpoint(text: &str) -> Result<String, String> {
    let usage = "use HOST:PORT, https://HOST:PORT or unix:///PATH";
    let text = text.trim();
    let address = if text.contains("://") {
        text.to_owned()
    } else if text.contains(':') {
        format!("http://{text}")
    } else {
        format!("http://{text}:{DEFAULT_PORT}")
    };
    parse_address(&address).map(|_| address).map_err(|_| usage.to_owned())
}

/// Parses the name of a file. For an empty variable, clap would ask for the value of a flag that the user never typed.
fn file_name() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(|name| {
        if name.is_empty() {
            Err("it is empty: name a file, or unset the environment variable of this flag")
        } else {
            Ok(PathBuf::from(name))
        }
    })
}

impl ClientFlags {
    /// Creates the client. It connects when it makes its first call. Prints what is wrong with the
    /// flags.
    ///
    /// # Errors
    /// The exit code.
    pub fn connect(&self) -> Result<Client, u8> {
        self.client().map_err(|message| {
            eprintln!("majorityd: {message}");
            EXIT_USAGE
        })
    }

    /// Checks that a secret may be sent to these daemons. `secret` names it, such as "the token".
    ///
    /// # Errors
    /// A message for the user.
    pub fn check_encryption(&self, daemons: &Daemons, secret: &str) -> Result<(), String> {
        match daemons.unencrypted_address() {
            Some(address) if !self.allow_plaintext_token => Err(format!(
                "{address}: the connection is not encrypted, so {secret} is not sent. Use an https:// endpoint, or \
                 on a trusted network, add --allow-plaintext-token or set MAJORITYD_ALLOW_PLAINTEXT_TOKEN=true"
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn client(&self) -> Result<Client, String> {
        // The check below takes the place of the client's, because its message names the flag.
        let mut security = Security { allow_plaintext_token: true, ..Security::default() };
        security.token = self.token()?;
        // A Unix socket needs no TLS. Ignore the files, because the environment may name them for
        // other endpoints.
        let is_local = self.endpoint.iter().all(|endpoint| endpoint.starts_with("unix://"));
        let files = if is_local { TlsFiles::default() } else { self.tls_files()? };
        let client = Client::with_tls_files(self.endpoint.clone(), &security, files, crate::message::say);
        let client = client.map_err(|error| error.to_string())?;
        if security.token.is_some() {
            self.check_encryption(&client.daemons(), "the token")?;
        }
        // A pipe can be read only once.
        if let Some(file) = self.token_file.clone().filter(|file| file.is_file()) {
            system::runtime().spawner.spawn(follow_token(file, client.clone(), security.token).boxed());
        }
        Ok(client)
    }

    fn token(&self) -> Result<Option<String>, String> {
        let from_environment = std::env::var(TOKEN_VARIABLE).ok();
        // A value that was read from a file may have its line end.
        let from_environment =
            from_environment.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty());
        match (&self.token_file, from_environment) {
            (Some(_), Some(_)) => Err(format!("both a token file and {TOKEN_VARIABLE} are set: remove one")),
            (Some(file), None) => read_token(file).map(Some),
            (None, token) => Ok(token),
        }
    }

    fn tls_files(&self) -> Result<TlsFiles, String> {
        let files = self.tls_ca.iter().fold(TlsFiles::default(), TlsFiles::authorities);
        match (&self.tls_cert, &self.tls_key) {
            (Some(certificate), Some(key)) => Ok(files.certificate(certificate, key)),
            (None, None) => Ok(files),
            (Some(_), None) => Err("--tls-cert needs --tls-key".to_owned()),
            (None, Some(_)) => Err("--tls-key needs --tls-cert".to_owned()),
        }
    }
}

/// Gives the client each token that two reads in a row have found, because the file may be half written. While it is
/// missing or has no token that a daemon knows, the last one stays.
async fn follow_token(file: PathBuf, client: Client, mut used: Option<String>) {
    let mut last = None;
    loop {
        system::runtime().sleep(TOKEN_READ_INTERVAL).await;
        let found = text::reread(&file).await.ok().and_then(|bytes| text::decode(&bytes).ok());
        let found = found.map(|text| text.trim().to_owned());
        if let Some(token) = found.as_ref().filter(|_| found == last && found != used)
            && client.set_token_if_known(token).await.is_ok()
        {
            used.clone_from(&found);
        }
        last = found;
    }
}

/// Reads the token in a file, without spaces and line ends around it.
///
/// # Errors
/// A message for the user.
pub fn read_token(file: &Path) -> Result<String, String> {
    let text = text::read(file);
    let text =
        text.map_err(|error| format!("can't read the token file {}: {error}", text::shown_path(file)))?;
    let token = text.trim();
    if token.is_empty() || token.contains(char::is_whitespace) {
        return Err(format!(
            "the token file {} must contain one line with the token",
            text::shown_path(file)
        ));
    }
    Ok(token.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_alone_has_the_default_port() {
        for (text, address) in [
            ("localhost", "http://localhost:7480"),
            ("a.example:1\r", "http://a.example:1"),
            ("https://a.example", "https://a.example"),
            ("[::1]:7480", "http://[::1]:7480"),
        ] {
            assert_eq!(parse_endpoint(text).as_deref(), Ok(address));
        }
    }

    #[test]
    fn token_files_may_be_saved_on_any_system() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        for saved in ["mjd_a", "mjd_a\n", "mjd_a\r\n", "\u{feff}mjd_a\r\n", "mjd_a\r", "mjd_a \n  \n"] {
            std::fs::write(&file, saved).unwrap();
            assert_eq!(read_token(&file).as_deref(), Ok("mjd_a"), "{saved:?}");
        }
        for bad in ["", "\r\n", "mjd_a mjd_b\n", "mjd_a\r\nmjd_b\r\n"] {
            std::fs::write(&file, bad).unwrap();
            assert!(read_token(&file).is_err(), "{bad:?}");
        }
    }
}
