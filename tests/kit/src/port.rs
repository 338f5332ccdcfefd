//! Ports for processes that a test starts later, or again after a kill.
//!
//! A port that the kernel chose is free for anyone once its socket is closed, and tests beside this one open many. So
//! these ports are below the kernel's range, and a lock file keeps other tests from them.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

/// Below the node ports of Kubernetes, which begin at 30000, and the ephemeral ports of Linux, which begin at 32768.
const PORTS: Range<u16> = 20_000..30_000;

/// A port of loopback that was free for TCP and UDP, and that no other test gets until this is dropped.
pub struct Port {
    pub number: u16,
    _lock: File,
}

impl Port {
    pub fn reserve() -> Self {
        let folder = std::env::temp_dir().join(format!("peat-test-ports-{}", nix::unistd::geteuid()));
        std::fs::create_dir_all(&folder).unwrap();
        // From a random place, so that a port is seldom used again while packets for its last owner still arrive.
        let first = RandomState::new().hash_one(()) as usize % PORTS.len();
        for number in PORTS.cycle().skip(first).take(PORTS.len()) {
            let lock = File::create(folder.join(number.to_string())).unwrap();
            if lock.try_lock().is_ok() && is_free(number) {
                return Self { number, _lock: lock };
            }
        }
        panic!("no port in {PORTS:?} is free");
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// An address of loopback with a port that is reserved until this process ends.
pub fn free_address() -> SocketAddr {
    let port = Box::leak(Box::new(Port::reserve()));
    SocketAddr::from((Ipv4Addr::LOCALHOST, port.number))
}
