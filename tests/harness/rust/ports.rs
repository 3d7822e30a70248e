//! Ports for programs that can't listen on port 0, or that come back on the same port.
//!
//! They lie below the range from which the kernel takes ports. Tests, in any process, reserve one by binding
//! the UDP port with its number. The Python harness does the same.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

const FIRST: u32 = 10_000;
/// A Redis Cluster also listens 10,000 ports higher.
const COUNT: u32 = 10_000;

/// A TCP port of 127.0.0.1 that no other test takes while this value lives.
pub struct Port {
    pub number: u16,
    _reservation: UdpSocket,
}

impl Port {
    pub fn reserve() -> Self {
        static TRIED: AtomicU32 = AtomicU32::new(0);
        let attempt = |_| {
            let next = std::process::id() % COUNT * 101 + TRIED.fetch_add(1, Ordering::Relaxed);
            let number = (FIRST + next % COUNT) as u16;
            let reservation = UdpSocket::bind(("127.0.0.1", number)).ok()?;
            TcpListener::bind(("127.0.0.1", number)).ok()?;
            Some(Self { number, _reservation: reservation })
        };
        (0..COUNT).find_map(attempt).expect("a free port")
    }
}

/// Consecutive ports, because scripts in the manual compute one from another. They stay reserved until the test
/// program ends.
pub fn free_ports<const N: usize>() -> [u16; N] {
    loop {
        let ports: [Port; N] = std::array::from_fn(|_| Port::reserve());
        if ports.array_windows().all(|[port, next]| port.number + 1 == next.number) {
            return ports.map(|port| std::mem::ManuallyDrop::new(port).number);
        }
    }
}
