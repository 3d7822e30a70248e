//! A relay in front of a daemon that cuts its connections, as a proxy does, or delays an answer.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// Longer than the time within which clients take a broken call for a failure.
const CUT_AFTER: Duration = Duration::from_millis(700);

/// The relay holds back the first answer with this text, and all that follows on its connection.
pub const OVERDUE: &str = "overdue";

#[derive(Default)]
struct Delay {
    has_begun: AtomicBool,
    has_ended: AtomicBool,
    spares_one: AtomicBool,
}

pub struct Relay {
    pub url: String,
    /// Both sides of each connection.
    sockets: Arc<Mutex<Vec<TcpStream>>>,
    delay: Arc<Delay>,
}

impl Relay {
    pub fn to(daemon: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let sockets = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::downgrade(&sockets);
        let delay = Arc::<Delay>::default();
        let of_answers = delay.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(sockets) = shared.upgrade() else { return };
                let Ok(daemon) = TcpStream::connect(daemon) else { continue };
                let mut sockets = sockets.lock().unwrap();
                forward(&client, &daemon, None);
                forward(&daemon, &client, Some(of_answers.clone()));
                sockets.extend([client, daemon]);
            }
        });
        Self { url, sockets, delay }
    }

    /// Holds back the second answer with [`OVERDUE`] instead of the first.
    pub fn spare_one(&self) {
        self.delay.spares_one.store(true, Ordering::SeqCst);
    }

    /// Waits for an answer with [`OVERDUE`], and passes it on when `meanwhile` has completed.
    pub async fn delay<T>(&self, meanwhile: impl Future<Output = T>) -> T {
        let has_begun = || async { self.delay.has_begun.load(Ordering::SeqCst).then_some(()) };
        crate::waiting::seen("an answer to delay", has_begun).await;
        let result = meanwhile.await;
        self.delay.has_ended.store(true, Ordering::SeqCst);
        result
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

fn forward(from: &TcpStream, to: &TcpStream, delay: Option<Arc<Delay>>) {
    let mut from = from.try_clone().unwrap();
    let mut to = to.try_clone().unwrap();
    to.set_nodelay(true).unwrap();
    thread::spawn(move || {
        let mut buffer = [0; 8_192];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let is_overdue = buffer[..count].windows(OVERDUE.len()).any(|bytes| bytes == OVERDUE.as_bytes());
            let delay = delay.as_ref().filter(|delay| {
                is_overdue
                    && !delay.spares_one.swap(false, Ordering::SeqCst)
                    && !delay.has_begun.swap(true, Ordering::SeqCst)
            });
            while delay.is_some_and(|delay| !delay.has_ended.load(Ordering::SeqCst)) {
                thread::sleep(Duration::from_millis(20));
            }
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
            if delay.is_some() {
                // The news of a lost lease is later still.
                thread::sleep(Duration::from_millis(300));
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
