//! TCP between hosts, in virtual time. A host may sit behind an uplink that is slow, cut or a black hole.
//!
//! Receive buffers have no bound, and TCP loses nothing on a connection that lives.

pub mod interfaces;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{NEVER, SECOND};

/// Payload of one TCP segment, in bytes.
const SEGMENT_BYTES: usize = 1_448;
/// Headers of TCP and IP, in bytes.
const HEADER_BYTES: u64 = 52;
/// What TLS adds to a write, and what a connection costs before its first one, in bytes. They are only counted.
const TLS_BYTES: u64 = 22;
const HANDSHAKE_BYTES: [u64; 2] = [1_000, 3_500];
/// After so long a peer notices that a host has lost its power, in microseconds.
const DEAD_PEER_MICROS: u64 = 15 * SECOND;

/// A machine, by its name in a URL.
pub type Host = &'static str;

/// Round trip and rate of a network path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub name: &'static str,
    pub rtt_micros: u64,
    pub bytes_per_second: u64,
}

pub const LAN: Shape = Shape { name: "lan", rtt_micros: 400, bytes_per_second: 100_000_000 };
pub const LTE: Shape = Shape { name: "lte", rtt_micros: 60_000, bytes_per_second: 625_000 };
pub const SAT: Shape = Shape { name: "sat", rtt_micros: 600_000, bytes_per_second: 125_000 };
pub const THIN: Shape = Shape { name: "thin", rtt_micros: 1_500_000, bytes_per_second: 2_500 };

/// How an attempt fails before it has a connection.
#[derive(Clone, Copy, Debug)]
pub struct FailedDial {
    /// IP bytes sent and received.
    pub bytes: [u64; 2],
    pub micros: u64,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Socket {
    connection: u64,
    /// 0 for the host that dialed.
    side: usize,
}

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub enum Read {
    Bytes(Vec<u8>),
    Nothing,
    Closed,
}

pub struct Captured {
    pub socket: Socket,
    pub is_written: bool,
    pub bytes: Vec<u8>,
}

/// What travels to one end.
#[derive(Default)]
struct Pipe {
    /// With the time of arrival.
    segments: VecDeque<(u64, Vec<u8>)>,
    /// When the sender learns that a segment has arrived, and its length.
    unacked: VecDeque<(u64, usize)>,
    /// When the path has carried all that was written.
    free_at: u64,
    /// When the end of the stream arrives.
    ends_at: Option<u64>,
    /// A delay that is added to half the round trip.
    lag: u64,
}

struct Connection {
    hosts: [Host; 2],
    /// The host whose uplink it crosses.
    uplink: Option<Host>,
    /// The interface by which its packets leave that host, if that is known.
    interface: Option<&'static str>,
    /// The interface whose address it has, and by which the replies arrive.
    opened_over: Option<&'static str>,
    /// The carrier's NAT drops what the far end sends, before that crosses the uplink.
    is_forgotten: bool,
    shape: Shape,
    open_at: u64,
    is_refused: bool,
    is_accepted: bool,
    /// Nothing passes until this time.
    stalled_until: u64,
    /// By the side that reads.
    pipes: [Pipe; 2],
    is_closed: [bool; 2],
    /// IP bytes on the uplink that the dialing end has not been told of, by the side that sent them.
    wire_bytes: [u64; 2],
}

struct Uplink {
    shape: Shape,
    black_hole_until: u64,
    /// A NAT forgets a connection that is silent for longer.
    nat_micros: u64,
    /// The interface of new connections. `None`: the host has one link, and knows no routes.
    interface: Option<&'static str>,
    is_wifi_free: bool,
}

/// All connections, and the time.
#[derive(Default)]
pub struct Net {
    /// In microseconds.
    pub now: u64,
    /// If `Some`, it records all that the dialing end of each connection writes and reads.
    pub capture: Option<Vec<Captured>>,
    /// If `Some`, it records the whole packets that links encode, before their pacing delays any byte.
    pub encoded: Option<Vec<(Host, Socket, Vec<u8>)>>,
    /// If `Some`, each attempt across an uplink ends like this.
    pub failed_dial: Option<FailedDial>,
    uplinks: BTreeMap<Host, Uplink>,
    /// By host: until this time no connection across an uplink from or to it works.
    cut_until: BTreeMap<Host, u64>,
    /// By host: the IP bytes that its uplink has carried.
    carried: BTreeMap<Host, u64>,
    /// By host: those of them that were still on their way to a connection when the host closed it, or came later.
    carried_in_vain: BTreeMap<Host, u64>,
    listening: BTreeSet<Host>,
    connections: BTreeMap<u64, Connection>,
    dialed: u64,
    /// When something arrives at a host.
    arrivals: BTreeSet<(u64, Host)>,
}

impl Net {
    /// From now on, connections from `host` to others cross an uplink.
    pub fn add_uplink(&mut self, host: Host, shape: Shape) {
        self.uplinks.insert(
            host,
            Uplink { shape, black_hole_until: 0, nat_micros: NEVER, interface: None, is_wifi_free: false },
        );
    }

    /// A NAT on the uplink of `host` forgets connections that are silent for longer than `micros`.
    pub fn add_nat(&mut self, host: Host, micros: u64) {
        self.uplinks.get_mut(host).unwrap().nat_micros = micros;
    }

    pub fn listen(&mut self, host: Host) {
        self.listening.insert(host);
    }

    pub fn next_arrival(&self) -> u64 {
        self.arrivals.first().map_or(NEVER, |(at, _)| *at)
    }

    /// The hosts at which something has arrived since the last call.
    pub fn take_woken(&mut self) -> BTreeSet<Host> {
        let later = self.arrivals.split_off(&(self.now + 1, ""));
        std::mem::replace(&mut self.arrivals, later).into_iter().map(|(_, host)| host).collect()
    }

    pub fn dial(&mut self, from: Host, to: Host) -> Socket {
        let uplink = if from == to { None } else { self.uplinks.get(from) };
        let shape = uplink.map_or(LAN, |uplink| uplink.shape);
        let failure = uplink.and(self.failed_dial);
        let micros = failure.map_or(shape.rtt_micros, |failure| failure.micros);
        let open_at = self.now.max(uplink.map_or(0, |uplink| uplink.black_hole_until)) + micros;
        let connection = Connection {
            hosts: [from, to],
            uplink: uplink.map(|_| from),
            interface: uplink.and_then(|uplink| uplink.interface),
            opened_over: uplink.and_then(|uplink| uplink.interface),
            is_forgotten: false,
            shape,
            open_at,
            is_refused: failure.is_some()
                || !self.listening.contains(to)
                || uplink.is_some() && (self.is_cut(from) || self.is_cut(to)),
            is_accepted: false,
            stalled_until: 0,
            pipes: Default::default(),
            is_closed: [false; 2],
            wire_bytes: [0; 2],
        };
        self.arrivals.extend([(open_at, from), (open_at, to)]);
        self.dialed += 1;
        let handshake = if connection.is_refused { [HEADER_BYTES; 2] } else { HANDSHAKE_BYTES };
        self.connections.insert(self.dialed, connection);
        let socket = Socket { connection: self.dialed, side: 0 };
        self.carry(socket, failure.map_or(handshake, |failure| failure.bytes));
        socket
    }

    /// Counts IP bytes from this end and to it, unless they are free, or no link carries them.
    fn carry(&mut self, socket: Socket, [from, to]: [u64; 2]) {
        let connection = self.connections.get_mut(&socket.connection).unwrap();
        let Some(host) = connection.uplink else { return };
        let uplink = &self.uplinks[host];
        let is_free = uplink.is_wifi_free
            && [connection.interface, connection.opened_over] == [Some(interfaces::WIFI); 2];
        let has_lost_address = uplink.interface.is_some() && connection.interface.is_none();
        let ends_at_nat = connection.is_forgotten && socket.side == 1;
        if is_free || has_lost_address || ends_at_nat {
            return;
        }
        connection.wire_bytes[socket.side] += from;
        connection.wire_bytes[1 - socket.side] += to;
        *self.carried.entry(host).or_default() += from + to;
        self.note_bytes_in_vain(socket);
    }

    fn note_bytes_in_vain(&mut self, socket: Socket) {
        if let Connection { uplink: Some(host), is_closed: [true, _], wire_bytes, .. } =
            self.connections.get_mut(&socket.connection).unwrap()
        {
            *self.carried_in_vain.entry(*host).or_default() += std::mem::take(wire_bytes).iter().sum::<u64>();
        }
    }

    /// What the carrier of this host's uplink has counted.
    pub fn carried(&self, host: Host) -> u64 {
        self.carried.get(host).copied().unwrap_or(0)
    }

    /// The part of it that the host's open connections have seen.
    pub fn carried_while_open(&self, host: Host) -> u64 {
        self.carried(host) - self.carried_in_vain.get(host).copied().unwrap_or(0)
    }

    /// The IP bytes that the dialing end has sent and received since the last call.
    pub fn take_wire_bytes(&mut self, socket: Socket) -> [u64; 2] {
        std::mem::take(&mut self.connections.get_mut(&socket.connection).unwrap().wire_bytes)
    }

    /// What is written to the socket arrives so much later.
    pub fn add_lag(&mut self, socket: Socket, micros: u64) {
        self.connections.get_mut(&socket.connection).unwrap().pipes[1 - socket.side].lag = micros;
    }

    /// Whether a dial has succeeded. `None`: it has no answer yet.
    pub fn is_open(&self, socket: Socket) -> Option<bool> {
        let connection = &self.connections[&socket.connection];
        (connection.open_at <= self.now).then_some(!connection.is_refused)
    }

    pub fn accept(&mut self, host: Host) -> Option<Socket> {
        let is_new = |new: &Connection| !new.is_accepted && !new.is_refused && new.open_at <= self.now;
        let (id, new) = self.connections.iter_mut().find(|(_, new)| new.hosts[1] == host && is_new(new))?;
        new.is_accepted = true;
        Some(Socket { connection: *id, side: 1 })
    }

    /// The connection crosses an uplink.
    pub fn is_remote(&self, socket: Socket) -> bool {
        self.connections[&socket.connection].uplink.is_some()
    }

    pub fn write(&mut self, socket: Socket, bytes: &[u8]) {
        self.record(socket, true, bytes);
        if let segments @ 1.. = bytes.len().div_ceil(SEGMENT_BYTES) as u64 {
            let sent = bytes.len() as u64 + TLS_BYTES + segments * HEADER_BYTES;
            self.carry(socket, [sent, segments.div_ceil(2) * HEADER_BYTES]);
        }
        let connection = self.connections.get_mut(&socket.connection).unwrap();
        if !bytes.is_empty() {
            let carried_at =
                connection.pipes.iter().map(|pipe| pipe.free_at).fold(connection.open_at, u64::max);
            let silence = self.now.saturating_sub(carried_at);
            if connection.uplink.is_some_and(|host| silence > self.uplinks[host].nat_micros) {
                connection.stalled_until = connection.stalled_until.max(self.now + NEVER);
            }
        }
        let Shape { rtt_micros, bytes_per_second, .. } = connection.shape;
        let peer = 1 - socket.side;
        let pipe = &mut connection.pipes[peer];
        let start = self.now.max(connection.stalled_until).max(connection.open_at);
        for segment in bytes.chunks(if connection.uplink.is_some() { SEGMENT_BYTES } else { usize::MAX }) {
            let micros = (segment.len() as u64 + HEADER_BYTES) * SECOND / bytes_per_second;
            pipe.free_at = pipe.free_at.max(start) + micros;
            pipe.unacked.push_back((pipe.free_at + rtt_micros, segment.len()));
            if pipe.ends_at.is_none() {
                let arrives = pipe.free_at + rtt_micros / 2 + pipe.lag;
                pipe.segments.push_back((arrives, segment.to_vec()));
                self.arrivals.insert((arrives, connection.hosts[peer]));
            }
        }
    }

    /// One segment.
    pub fn read(&mut self, socket: Socket) -> Read {
        let pipe = &mut self.connections.get_mut(&socket.connection).unwrap().pipes[socket.side];
        match pipe.segments.front() {
            Some((at, _)) if *at <= self.now => {
                let (_, bytes) = pipe.segments.pop_front().unwrap();
                self.record(socket, false, &bytes);
                Read::Bytes(bytes)
            }
            _ if pipe.ends_at.is_some_and(|at| at <= self.now) => Read::Closed,
            _ => Read::Nothing,
        }
    }

    fn record(&mut self, socket: Socket, is_written: bool, bytes: &[u8]) {
        if let Some(capture) = &mut self.capture
            && socket.side == 0
            && !bytes.is_empty()
        {
            capture.push(Captured { socket, is_written, bytes: bytes.to_vec() });
        }
    }

    /// The length of the kernel's send queue.
    pub fn unacked_bytes(&mut self, socket: Socket) -> usize {
        let pipe = &mut self.connections.get_mut(&socket.connection).unwrap().pipes[1 - socket.side];
        pipe.unacked.retain(|(at, _)| *at > self.now);
        pipe.unacked.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Closes behind what was written.
    pub fn close(&mut self, socket: Socket) {
        let written_at = self.connections[&socket.connection].pipes[1 - socket.side].free_at;
        self.end(socket, written_at.max(self.now), 0);
    }

    /// Resets the connection: what has not left yet is lost.
    pub fn abort(&mut self, socket: Socket) {
        self.end(socket, self.now, 0);
    }

    /// What has left by `last` arrives, and the end of the stream `delay` later.
    fn end(&mut self, socket: Socket, last: u64, delay: u64) {
        let connection = self.connections.get_mut(&socket.connection).unwrap();
        let peer = 1 - socket.side;
        let arrives = last + connection.shape.rtt_micros / 2 + connection.pipes[peer].lag;
        let pipe = &mut connection.pipes[peer];
        let ends_at = (arrives + delay).max(connection.stalled_until);
        pipe.segments.retain(|(at, _)| *at <= arrives);
        pipe.ends_at = Some(pipe.ends_at.map_or(ends_at, |at| at.min(ends_at)));
        self.arrivals.insert((ends_at, connection.hosts[peer]));
        connection.is_closed[socket.side] = true;
        let is_over = connection.is_closed[peer] || socket.side == 0 && connection.is_refused;
        self.note_bytes_in_vain(socket);
        if is_over {
            self.connections.remove(&socket.connection);
        }
    }

    /// The server on `host` ends, and its sockets that were not accepted with it. `sockets` are the others.
    pub fn stop(&mut self, host: Host, sockets: impl IntoIterator<Item = Socket>, has_power: bool) {
        self.listening.remove(host);
        let is_waiting = |new: &Connection| new.hosts[1] == host && !new.is_accepted && !new.is_refused;
        let mut all: Vec<Socket> = sockets.into_iter().collect();
        for (id, new) in self.connections.iter_mut().filter(|(_, new)| is_waiting(new)) {
            new.is_accepted = true;
            all.push(Socket { connection: *id, side: 1 });
        }
        for socket in all {
            if has_power { self.close(socket) } else { self.end(socket, self.now, DEAD_PEER_MICROS) }
        }
    }

    /// The uplink of `host`, or the way to it from all uplinks, is down for a while. Both ends notice, and
    /// what is in flight is lost.
    pub fn cut(&mut self, host: Host, micros: u64) {
        let now = self.now;
        let until = self.cut_until.entry(host).or_default();
        *until = (now + micros).max(*until);
        for connection in
            self.connections.values_mut().filter(|one| one.uplink.is_some() && one.hosts.contains(&host))
        {
            let noticed = now + connection.shape.rtt_micros;
            for (pipe, reader) in connection.pipes.iter_mut().zip(connection.hosts) {
                pipe.segments.retain(|(at, _)| *at <= now);
                pipe.ends_at = Some(pipe.ends_at.map_or(noticed, |at| at.min(noticed)));
                self.arrivals.insert((noticed, reader));
            }
        }
    }

    /// Nothing passes the uplink for a while, and nobody is told. Its connections go on afterwards, unless a
    /// NAT on the way `forgets` them.
    pub fn black_hole(&mut self, host: Host, micros: u64, forgets: bool) {
        let now = self.now;
        let uplink = self.uplinks.get_mut(host).unwrap();
        uplink.black_hole_until = uplink.black_hole_until.max(now + micros);
        self.stall(if forgets { NEVER } else { micros }, |crossing| crossing.uplink == Some(host));
    }

    /// Delays all that is on the connections that `is_hit` accepts, or is written to them meanwhile.
    fn stall(&mut self, delay: u64, is_hit: impl Fn(&Connection) -> bool) {
        let now = self.now;
        for connection in self.connections.values_mut().filter(|one| is_hit(one)) {
            connection.stalled_until = connection.stalled_until.max(now + delay);
            for (pipe, reader) in connection.pipes.iter_mut().zip(connection.hosts) {
                let in_flight = pipe.segments.iter_mut().map(|(at, _)| at).chain(&mut pipe.ends_at);
                let acks = pipe.unacked.iter_mut().map(|(at, _)| at);
                for at in in_flight.chain(acks).chain([&mut pipe.free_at]).filter(|at| **at > now) {
                    *at += delay;
                    self.arrivals.insert((*at, reader));
                }
            }
        }
    }

    /// The uplink is neither cut nor a black hole.
    pub fn passes(&self, host: Host) -> bool {
        !self.is_cut(host) && self.uplinks[host].black_hole_until <= self.now
    }

    fn is_cut(&self, host: Host) -> bool {
        self.cut_until.get(host).is_some_and(|until| *until > self.now)
    }
}
