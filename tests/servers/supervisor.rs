//! Notifications to systemd, received by a socket in its place.

use std::ffi::OsStr;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use harness::process::DaemonProcess;
use harness::redis_server::{addresses, servers};
use harness::waiting::{in_time, pause};

const PATIENT: Duration = Duration::from_secs(30);

/// The socket that `NOTIFY_SOCKET` names.
struct Manager {
    socket: UnixDatagram,
    dir: tempfile::TempDir,
    /// All received lines in order.
    heard: Vec<String>,
}

impl Manager {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let socket = UnixDatagram::bind(dir.path().join("notify")).unwrap();
        socket.set_nonblocking(true).unwrap();
        Self { socket, dir, heard: Vec::new() }
    }

    async fn daemon(&self, addresses: &[String]) -> DaemonProcess {
        let path = self.dir.path().join("notify");
        let environment = [("NOTIFY_SOCKET", path.as_os_str()), ("WATCHDOG_USEC", OsStr::new("200000"))];
        DaemonProcess::start_under(addresses, &[], &environment).await
    }

    /// New lines, except watchdog messages.
    fn news(&mut self) -> Vec<String> {
        let mut message = [0; 4096];
        while let Ok(length) = self.socket.recv(&mut message) {
            let text = String::from_utf8(message[..length].to_vec()).unwrap();
            self.heard.extend(text.lines().map(str::to_owned));
        }
        self.heard.iter().filter(|line| *line != "WATCHDOG=1").cloned().collect()
    }

    fn signs_of_life(&mut self) -> usize {
        self.news();
        self.heard.iter().filter(|line| *line == "WATCHDOG=1").count()
    }

    /// Waits until these are the last lines.
    async fn hears_last(&mut self, last: &[&str]) {
        in_time(&format!("{last:?}"), async {
            let is_last = |news: Vec<String>| {
                news.len() >= last.len()
                    && news[news.len() - last.len()..]
                        .iter()
                        .zip(last)
                        .all(|(line, start)| line.starts_with(start))
            };
            while !is_last(self.news()) {
                pause(Duration::from_millis(20)).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn systemd_is_notified_of_start_stop_and_watchdog() {
    let servers = servers(3);
    servers[0].freeze();
    servers[1].freeze();
    let mut manager = Manager::new();
    let mut daemon = manager.daemon(&addresses(&servers)).await;
    manager.hears_last(&["STATUS=DOWN: "]).await;
    assert!(!manager.news().contains(&"READY=1".to_owned()));

    servers.iter().take(2).for_each(|server| server.thaw());
    in_time("READY=1", async {
        while !manager.news().contains(&"READY=1".to_owned()) {
            pause(Duration::from_millis(20)).await;
        }
    })
    .await;
    manager.hears_last(&["STATUS=HEALTHY: 3 of 3 nodes available"]).await;

    servers[0].freeze();
    servers[1].freeze();
    in_time("the loss of the quorum", async {
        while !manager.news().last().is_some_and(|last| last.starts_with("STATUS=DOWN: ")) {
            pause(Duration::from_millis(20)).await;
        }
    })
    .await;
    servers.iter().take(2).for_each(|server| server.thaw());
    manager.hears_last(&["STATUS=HEALTHY: 3 of 3 nodes available"]).await;

    let before = manager.signs_of_life();
    in_time("signs of life", async {
        while manager.signs_of_life() < before + 5 {
            pause(Duration::from_millis(20)).await;
        }
    })
    .await;

    daemon.terminate();
    assert_eq!(daemon.until_ended().await.code(), Some(0));
    manager.hears_last(&["STOPPING=1", "STATUS=STOPPING: running calls are being finished"]).await;
    let ready = manager.news().iter().filter(|line| *line == "READY=1").count();
    assert_eq!(ready, 1);
}

/// Without `NOTIFY_SOCKET` nothing is sent, and a missing socket does not stop the daemon.
#[tokio::test]
async fn missing_systemd_socket_is_harmless() {
    let servers = servers(3);
    let gone = [("NOTIFY_SOCKET", OsStr::new("/nonexistent/notify"))];
    let mut daemon = DaemonProcess::start_under(&addresses(&servers), &[], &gone).await;
    daemon.until_logged(&["could not notify the service manager"]).await;
    daemon.until_health(tonic_health::pb::health_check_response::ServingStatus::Serving).await;
    daemon.terminate();
    assert_eq!(daemon.until_ended().await.code(), Some(0));
}

#[tokio::test]
async fn manager_that_does_not_read_stops_no_call() {
    let servers = servers(1);
    let mut manager = Manager::new();
    let fill = || {
        let socket = UnixDatagram::unbound().unwrap();
        socket.set_nonblocking(true).unwrap();
        socket.send_to(b"WATCHDOG=1", manager.dir.path().join("notify"))
    };
    while fill().is_ok() {}
    let mut daemon = manager.daemon(&addresses(&servers)).await;
    let call = async { daemon.client().await.must_acquire("x", "a", PATIENT, PATIENT).await };
    in_time("a lock", call).await;
    in_time("READY=1", async {
        while !manager.news().contains(&"READY=1".to_owned()) {
            pause(Duration::from_millis(20)).await;
        }
    })
    .await;
    daemon.terminate();
    assert_eq!(daemon.until_ended().await.code(), Some(0));
}
