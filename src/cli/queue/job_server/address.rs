//! [`JobUrl`]: where the worker's server listens. It is always on this machine.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt as _;

use http::uri::PathAndQuery;
use rustix::fs::{FlockOperation, flock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use url::{Host, Position, Url};

const FORMS: &str =
    "use http://127.0.0.1:PORT/PATH, the same with localhost or [::1], or unix:///SOCKET:/PATH";

pub(super) trait Connection: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Connection for T {}

#[derive(Clone, Debug)]
pub(in crate::cli::queue) struct JobUrl {
    socket: Socket,
    pub(super) host: String,
    /// May have a secret, so no message shows it.
    pub(super) path: PathAndQuery,
}

#[derive(Clone, Debug)]
enum Socket {
    /// `localhost` has a second address. No name is looked up.
    Tcp(SocketAddr, Option<SocketAddr>),
    Unix(String),
}

impl std::str::FromStr for JobUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(rest) = text.strip_prefix("unix://") {
            let (file, path) = rest.split_once(":/").unwrap_or((rest, ""));
            if !file.starts_with('/') || std::os::unix::net::SocketAddr::from_pathname(file).is_err() {
                return Err("a socket needs an absolute path of at most about 100 bytes");
            }
            return Ok(Self {
                socket: Socket::Unix(file.to_owned()),
                ..format!("http://localhost/{path}").parse()?
            });
        }
        let url = Url::parse(text).map_err(|_| FORMS)?;
        let port = url.port().unwrap_or(80);
        let at = |ip: IpAddr| SocketAddr::new(ip, port);
        let socket = match url.host() {
            _ if url.scheme() != "http" || url.authority().contains('@') || port == 0 => return Err(FORMS),
            Some(Host::Domain("localhost")) => {
                Socket::Tcp(at(Ipv4Addr::LOCALHOST.into()), Some(at(Ipv6Addr::LOCALHOST.into())))
            }
            Some(Host::Ipv4(ip)) if ip.is_loopback() => Socket::Tcp(at(ip.into()), None),
            Some(Host::Ipv6(ip)) if ip.is_loopback() => Socket::Tcp(at(ip.into()), None),
            Some(_) | None => return Err(FORMS),
        };
        let path = url[Position::BeforePath..Position::AfterQuery].parse().map_err(|_| FORMS)?;
        Ok(Self { socket, host: url.authority().to_owned(), path })
    }
}

impl JobUrl {
    /// For messages.
    pub(super) fn address(&self) -> &str {
        match &self.socket {
            Socket::Tcp(..) => &self.host,
            Socket::Unix(file) => file,
        }
    }

    pub(super) async fn connect(&self) -> io::Result<Box<dyn Connection>> {
        let (first, second) = match &self.socket {
            Socket::Tcp(first, second) => (first, second),
            Socket::Unix(file) => return Ok(Box::new(UnixStream::connect(file).await?)),
        };
        let stream = match (TcpStream::connect(first).await, second) {
            (Err(error), Some(second)) => TcpStream::connect(second).await.map_err(|_| error)?,
            (first, _) => first?,
        };
        // TCP can connect a socket to itself if nothing listens.
        if stream.local_addr()? == stream.peer_addr()? {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    /// Keeps other workers from this address until the result is dropped. Of two that start together, one would
    /// otherwise post to the other's server, whose handlers it can't end.
    pub(super) fn reserve(&self) -> io::Result<Option<OwnedFd>> {
        match &self.socket {
            // An abstract socket belongs to a network namespace, like the port. Only Linux has those.
            Socket::Tcp(address, _) => match UnixListener::bind(format!("\0majorityd/{address}")) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => Err(error),
                bound => Ok(bound.and_then(UnixListener::into_std).ok().map(Into::into)),
            },
            Socket::Unix(file) => {
                let lock = File::options().create(true).append(true).open(format!("{file}.lock"))?;
                flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| ErrorKind::AddrInUse)?;
                Ok(Some(lock.into()))
            }
        }
    }

    /// Fails if a program listens. Removes the socket that a killed server has left.
    pub(super) async fn clear(&self) -> io::Result<()> {
        match (self.connect().await, &self.socket) {
            (Ok(_), _) => Err(ErrorKind::AddrInUse.into()),
            (Err(error), _) if !is_refused(&error) => Err(error),
            (Err(_), Socket::Unix(file))
                if std::fs::symlink_metadata(file).is_ok_and(|it| it.file_type().is_socket()) =>
            {
                std::fs::remove_file(file)
            }
            (Err(_), _) => Ok(()),
        }
    }
}

/// Whether nothing listens.
pub(super) fn is_refused(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_addresses_are_parsed() {
        for (text, address, path) in [
            ("http://127.0.0.1:3000/job?a=b#c", "127.0.0.1:3000", "/job?a=b"),
            ("http://[::1]:81", "[::1]:81", "/"),
            ("http://localhost/a b", "localhost", "/a%20b"),
            ("unix:///run/app.sock", "/run/app.sock", "/"),
            ("unix:///run/app.sock:/job", "/run/app.sock", "/job"),
        ] {
            let url: JobUrl = text.parse().unwrap();
            assert_eq!((url.address(), url.path.as_str()), (address, path));
        }
        let hosts = ["0.0.0.0", "192.0.2.1", "localhost.example", "a:b@localhost", "localhost:0"];
        assert!(hosts.iter().all(|host| format!("http://{host}/").parse::<JobUrl>().is_err()));
        assert!(
            ["", "localhost:3000", "https://localhost", "unix://app.sock"]
                .iter()
                .all(|it| it.parse::<JobUrl>().is_err())
        );
    }
}
