//! A relay in front of a daemon that cuts its connections, as a proxy does.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// Longer than the time within which clients take a broken call for a failure.
const CUT_AFTER: Duration = Duration::from_millis(700);

pub struct Relay {
    pub url: String,
    /// Both sides of each connection.
    sockets: Arc<Mutex<Vec<TcpStream>>>,
}

impl Relay {
    pub fn to(daemon: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let sockets = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::downgrade(&sockets);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(sockets) = shared.upgrade() else { return };
                let Ok(daemon) = TcpStream::connect(daemon) else { continue };
                let mut sockets = sockets.lock().unwrap();
                forward(&client, &daemon);
                forward(&daemon, &client);
                sockets.extend([client, daemon]);
            }
        });
        Self { url, sockets }
    }

    /// Waits for a connection, and then for as long as a proxy would.
    pub fn let_connect(&self) {
        let deadline = crate::waiting::now() + crate::waiting::PATIENCE;
        while self.sockets.lock().unwrap().is_empty() {
            assert!(crate::waiting::now() < deadline, "timed out waiting for: a connection to the relay");
            thread::sleep(Duration::from_millis(20));
        }
        thread::sleep(CUT_AFTER);
    }

    /// Cuts all connections after [`Relay::let_connect`]. New ones get through when `meanwhile` has returned.
    pub fn cut(&self, meanwhile: impl FnOnce()) {
        self.let_connect();
        let mut sockets = self.sockets.lock().unwrap();
        for socket in sockets.drain(..) {
            let _ = socket.shutdown(Shutdown::Both);
        }
        meanwhile();
    }
}

fn forward(from: &TcpStream, to: &TcpStream) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    to.set_nodelay(true).unwrap();
    thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}
