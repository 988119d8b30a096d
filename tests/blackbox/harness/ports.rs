//! Free ports of 127.0.0.1. A port stays with its test while nothing listens on it, as during an outage.
//!
//! Several test programs may run on one machine. Each reserves blocks of ports by listening on the first of each block.

use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Mutex;

/// Below the ephemeral ports, so that no outgoing connection takes one.
const PORTS: Range<u16> = 15_000..32_000;
const BLOCK_PORTS: u16 = 100;
/// A third of all blocks. A program that has used them up begins again with its first.
const BLOCKS_MAX: usize = 56;

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}

/// Closing is not enough: a process that another test is starting has a copy of the socket until its `exec`.
fn release(listener: TcpListener) {
    TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both).unwrap();
}

/// The ports of one test program.
struct Ports {
    reservations: Vec<TcpListener>,
    ports: Vec<u16>,
    next: usize,
}

impl Ports {
    const fn new() -> Self {
        Self { reservations: Vec::new(), ports: Vec::new(), next: 0 }
    }

    /// The next reserved port on which nothing listens.
    fn take(&mut self) -> u16 {
        for _ in PORTS {
            if self.next == self.ports.len() && !self.reserve_block() {
                self.next = 0;
            }
            let Some(&port) = self.ports.get(self.next) else { break };
            self.next += 1;
            if let Some(probe) = listen(port) {
                release(probe);
                return port;
            }
        }
        panic!("no port of {PORTS:?} is free; end other test runs");
    }

    fn reserve_block(&mut self) -> bool {
        if self.reservations.len() == BLOCKS_MAX {
            return false;
        }
        let free = PORTS.step_by(BLOCK_PORTS.into()).find_map(|first| Some((first, listen(first)?)));
        let Some((first, reservation)) = free else { return false };
        self.reservations.push(reservation);
        self.ports.extend(first + 1..first + BLOCK_PORTS);
        true
    }
}

/// A port on which nothing listens, and which no other test has.
pub fn free_port() -> u16 {
    static OWN: Mutex<Ports> = Mutex::new(Ports::new());
    OWN.lock().unwrap().take()
}

#[test]
fn a_released_port_is_free_while_a_copy_of_its_socket_is_open() {
    let port = free_port();
    let probe = listen(port).unwrap();
    let _copy = probe.try_clone().unwrap();
    release(probe);
    assert!(listen(port).is_some());
}

#[test]
fn two_programs_never_get_the_same_port() {
    let mut programs = [Ports::new(), Ports::new()];
    let mut taken = std::collections::BTreeSet::new();
    for turn in 0..usize::from(BLOCK_PORTS) * 3 {
        let port = programs[turn % 2].take();
        assert!(taken.insert(port), "port {port} was handed out twice");
    }
}
