//! [`ServerLink`]: the way from the daemons to one server, which can be cut.
//!
//! A cut link holds bytes back, as a network that drops packets does. When it is mended, they arrive late.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;

use futures::{FutureExt, future};
use majorityd_runtime::system;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

const BUFFER_BYTES: usize = 32 << 10;

/// Dropping it stops the listener.
pub struct ServerLink {
    cut: watch::Sender<Cut>,
}

/// Which bytes are held back.
#[derive(Clone)]
pub enum Cut {
    None,
    /// All from and to the daemons with these process ids.
    Daemons(Vec<i32>),
    /// All that the server sends.
    Replies,
}

impl ServerLink {
    /// Listens at `address`, and passes all bytes on to `server`.
    ///
    /// # Errors
    /// It can't listen.
    pub fn open(address: &Path, server: PathBuf) -> io::Result<Self> {
        let listener = UnixListener::bind(address)?;
        let spawner = system::runtime().spawner;
        let (cut, mut dropped) = watch::channel(Cut::None);
        let cuts = dropped.clone();
        let tasks = spawner.clone();
        let accept = async move {
            while let Ok((daemon, _)) = listener.accept().await {
                tasks.spawn(relay(daemon, server.clone(), cuts.clone()).map(drop).boxed());
            }
        };
        let task = async move {
            future::select(pin!(accept), pin!(dropped.wait_for(|_| false).map(drop))).await;
        };
        spawner.spawn(task.boxed());
        Ok(Self { cut })
    }

    /// Replaces the earlier cut.
    pub fn cut(&self, cut: Cut) {
        self.cut.send_replace(cut);
    }
}

async fn relay(mut daemon: UnixStream, server: PathBuf, cuts: watch::Receiver<Cut>) -> io::Result<()> {
    let id = daemon.peer_cred()?.pid().unwrap_or_default();
    let mut server = UnixStream::connect(server).await?;
    let (requests, to_daemon) = daemon.split();
    let (replies, to_server) = server.split();
    let is_open = |is_reply: bool| {
        move |cut: &Cut| match cut {
            Cut::None => true,
            Cut::Daemons(daemons) => !daemons.contains(&id),
            Cut::Replies => !is_reply,
        }
    };
    let both = (
        pin!(pass_on(requests, to_server, is_open(false), cuts.clone())),
        pin!(pass_on(replies, to_daemon, is_open(true), cuts)),
    );
    future::select(both.0, both.1).await.factor_first().0
}

async fn pass_on(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    is_open: impl Fn(&Cut) -> bool + Copy,
    mut cuts: watch::Receiver<Cut>,
) -> io::Result<()> {
    let mut bytes = vec![0; BUFFER_BYTES];
    loop {
        let length = from.read(&mut bytes).await?;
        if cuts.wait_for(is_open).await.is_err() || length == 0 {
            return Ok(());
        }
        to.write_all(&bytes[..length]).await?;
    }
}
