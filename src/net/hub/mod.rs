//! Every connection and the broker, without a socket: bytes in, bytes out.
//!
//! The driver reads sockets into [`Hub::received`], submits [`Hub::take_batch`] to the store *before* it
//! writes, and then writes what
//! [`Hub::next_dirty`] and [`Hub::output`] name. One read is one turn: all packets of a read are handled
//! before any answer is encoded into an outbox, and an outbox is written once per round.
//!
//! Invariants: an outbox that waits is listed as dirty exactly once; the byte sums equal the sum over all
//! connections; after a connection's last command (goodbye, loss, or the broker's `Close`) none of its input
//! is heard.

mod authentication;
mod close;
mod deadlines;
mod details;
mod flow_control;
mod in_place;
mod large;
mod last_seen;
mod logins;
mod operator_logins;
mod output;
mod peer;
mod read_order;
mod rejections;
mod senders;
mod slot;
mod stalled_store;
mod stomp;
#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(test), allow(dead_code, reason = "tests make choices in another way than fuzzers"))]
mod tests;
mod turn;
mod waiting;

pub use details::ConnectionDetails;
pub use read_order::COARSE_READ_BYTES_MAX;
pub use senders::Sent;
#[cfg(feature = "fuzzing")]
pub use tests::stomp_machine::{fuzz as fuzz_stomp, fuzz_bytes as fuzz_stomp_bytes};

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io::IoSlice;

use bytes::Bytes;
use slab::Slab;
use tidegate_broker::{Broker, Effect, Handled, NotNow};
use tidegate_model::api::protocol::Protocol;
use tidegate_model::api::{ClientCommand, ClientEvent, ConnId, PublishOutcome};
use tidegate_model::limits::Limits;
use tidegate_model::refusals::Refusals;
use tidegate_model::storage::PageRequest;
use tidegate_model::time::{Mono, Now, Wall};

use crate::adapter::{Credentials, Step};
use crate::origin::Origin;
use crate::outbox::{BufferPool, Outbox};
use crate::stomp as net_stomp;
use crate::traffic::Traffic;
use in_place::PacketSizes;
use large::Reservations;
use last_seen::LastSeen;
use logins::Logins;
use peer::Peer;
use read_order::Entry;
use slot::Slot;
use waiting::Waiting;

/// How long the last bytes to a connection that ends may take, in milliseconds.
const ENDING_MILLIS_MAX: u64 = 5_000;
/// Operations that may gather for one batch before it is submitted ahead of the round's end, in bytes of
/// memory. A turn that adds much more is interrupted, see [`stalled_store`].
const BATCH_BYTES_HIGH: usize = 512 << 10;

/// How often a connection that waits for us is looked at again, in milliseconds.
const BLOCKED_RECHECK_MILLIS: u64 = 1_000;
/// The buffer of a partial packet grows beyond this only with what arrives: the length in a header allocates
/// nothing, unless the packet has a reservation.
const RESERVE_BYTES_MAX: usize = 4 << 10;
/// Packets from this size on are handed on as they lie in the buffer that they were received into.
const SHARED_PACKET_BYTES_MIN: usize = 8 << 10;

/// What the reader of a connection does after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Read on.
    Continue,
    /// This turn has filled an outbox above its high mark; let it drain first.
    Congested,
    /// It waits for a reply, for a reservation, or for its outbox to drain. Read again when
    /// [`Hub::take_unblocked`] names it.
    Blocked,
    /// The connection ends; read no more.
    End,
}

/// The result of executing a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Executed {
    /// The next command may follow.
    Continue,
    /// It waits for room, and so does all that follows it.
    Waits,
    /// The connection has ended.
    Ended,
}

/// What is to be written to a connection.
#[derive(Debug)]
pub enum Output<'a> {
    /// Several runs of bytes, at most `WRITE_SEGMENTS_MAX`.
    Many(Vec<IoSlice<'a>>),
    /// One run of bytes.
    Single(&'a [u8]),
}

/// All connections, and the broker behind them.
#[derive(Debug)]
pub struct Hub {
    broker: Broker,
    stomp: net_stomp::Shared,
    limits: Limits,
    slots: Slab<Slot>,
    opened: u32,
    pool: BufferPool,
    answers: Vec<u8>,
    dirty: VecDeque<ConnId>,
    finished: Vec<ConnId>,
    effects: Vec<Effect>,
    followups: Vec<(ConnId, ClientCommand)>,
    answered: Vec<ConnId>,
    unblocked: Vec<ConnId>,
    loads: Vec<PageRequest>,
    deadlines: BinaryHeap<Reverse<(Mono, ConnId)>>,
    logins: Logins,
    reservations: Reservations,
    /// A buffer for the next large packet.
    spare: Vec<u8>,
    waiting: Waiting,
    /// Silence does not count before this time, because reading was paused.
    grace_until: Mono,
    turn_congested: bool,
    /// Connections above the high mark that are not slow.
    holding_up: usize,
    outbox_bytes: u64,
    read_bytes: u64,
    /// Packets that were looked at, whole or not.
    packets: u64,
    traffic: Traffic,
    refusals: Refusals,
    /// See [`Hub::set_store_backlog`].
    store_is_behind: bool,
    /// When the send rates were last computed.
    sampled: Cell<Mono>,
    heard: LastSeen,
}

impl Hub {
    /// A hub without connections.
    #[must_use]
    pub fn new(broker: Broker, limits: Limits) -> Self {
        Self {
            broker,
            stomp: net_stomp::Shared::new(&limits),
            logins: Logins::new(&limits),
            limits,
            slots: Slab::new(),
            opened: 0,
            pool: BufferPool::default(),
            answers: Vec::new(),
            dirty: VecDeque::new(),
            finished: Vec::new(),
            effects: Vec::new(),
            followups: Vec::new(),
            answered: Vec::new(),
            unblocked: Vec::new(),
            loads: Vec::new(),
            deadlines: BinaryHeap::new(),
            reservations: Reservations::default(),
            spare: Vec::new(),
            waiting: Waiting::default(),
            grace_until: Mono(0),
            turn_congested: false,
            holding_up: 0,
            outbox_bytes: 0,
            read_bytes: 0,
            packets: 0,
            traffic: Traffic::default(),
            refusals: Refusals::default(),
            store_is_behind: false,
            sampled: Cell::new(Mono(0)),
            heard: LastSeen::default(),
        }
    }

    /// The broker, for reading.
    #[must_use]
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// The broker, for operators' requests. [`finish_turn`](Self::finish_turn) must follow.
    pub fn broker_mut(&mut self) -> &mut Broker {
        &mut self.broker
    }

    /// Counters of what went through.
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// The number of connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.slots.len()
    }

    /// Bytes in all outboxes, and in partly received packets.
    #[must_use]
    pub fn buffered(&self) -> (u64, u64) {
        (self.outbox_bytes, self.read_bytes)
    }

    /// A client's socket was accepted, and what comes before the protocol (TLS, say) is done. `None`: the
    /// limit is reached, close it.
    pub fn open(&mut self, protocol: Protocol, origin: Origin, now: Now) -> Option<ConnId> {
        if self.slots.len() >= self.limits.connections_max as usize {
            self.traffic.refused_connections += 1;
            self.note_connection_limit(&origin, now);
            return None;
        }
        let peer = Peer::new(protocol, &origin, &self.broker, &self.stomp, now);
        self.traffic.accepted += 1;
        let deadline = peer.deadline().unwrap_or(now.mono);
        let id = self.add(peer, Some(origin));
        self.list_deadline(index(id), deadline);
        Some(id)
    }

    /// A link inside this process attaches.
    pub fn open_port(&mut self) -> ConnId {
        self.add(Peer::port(), None)
    }

    /// Where a connection comes from; `None`: a link, or a connection that is over.
    #[must_use]
    pub fn origin(&self, id: ConnId) -> Option<&Origin> {
        self.slots[self.key(id)?].origin.as_ref()
    }

    fn add(&mut self, peer: Peer, origin: Option<Origin>) -> ConnId {
        self.opened = self.opened.wrapping_add(1);
        let entry = self.slots.vacant_entry();
        let id = ConnId(u64::from(self.opened) << 32 | entry.key() as u64);
        entry.insert(Slot {
            id,
            peer,
            origin,
            logged_in: Wall(0),
            outbox: Outbox::default(),
            partial: Vec::new(),
            need: 0,
            packet_sizes: PacketSizes::default(),
            blocked: false,
            held: false,
            output_full: false,
            has_reservation: false,
            waits_for_buffer: false,
            entry: Entry::New,
            listed: Mono(0),
            dirty: false,
            attached: false,
            ending: false,
            high: false,
            slow: false,
            congested: false,
            sent: Cell::default(),
        });
        id
    }

    #[inline]
    fn key(&self, id: ConnId) -> Option<usize> {
        let key = index(id);
        self.slots.get(key).is_some_and(|slot| slot.id == id).then_some(key)
    }

    /// Handles the bytes of one read.
    pub fn received(&mut self, id: ConnId, input: &[u8], now: Now) -> Turn {
        self.receive(id, input.len(), now, |hub, key| hub.handle_input(key, input, now))
    }

    #[inline]
    fn receive(
        &mut self,
        id: ConnId,
        bytes: usize,
        now: Now,
        handle_input: impl FnOnce(&mut Self, usize),
    ) -> Turn {
        let Some(key) = self.key(id) else { return Turn::End };
        self.traffic.bytes_in += bytes as u64;
        self.turn_congested = false;
        self.was_read(id);
        let slot = &mut self.slots[key];
        if slot.ending {
            return Turn::End;
        }
        if slot.attached && slot.entry == Entry::New {
            slot.entry = Entry::Known;
        }
        self.waiting.held_back.note_read(id, bytes, now.mono);
        self.slots[key].peer.heard(now);
        let (packets, received) = (self.packets, self.traffic.received());
        handle_input(self, key);
        self.note_sent(key, received, now);
        self.slots[key].packet_sizes.note_read(bytes, self.packets - packets);
        self.note_deadline(key);
        self.note_misbehavior(key, now);
        self.update_reservation(key, now);
        self.bound_read_buffers(now);
        self.finish_turn(now);
        let Some(key) = self.key(id) else { return Turn::End };
        self.check_answers(key);
        match &self.slots[key] {
            slot if slot.ending => Turn::End,
            slot if slot.must_wait() => Turn::Blocked,
            _ if self.turn_congested => Turn::Congested,
            _ => Turn::Continue,
        }
    }

    /// Completes the packet that has begun, then handles what follows it.
    fn handle_input(&mut self, key: usize, mut input: &[u8], now: Now) {
        while !input.is_empty() {
            let slot = &self.slots[key];
            if slot.ending {
                return;
            }
            if slot.blocked || slot.held {
                return self.append(key, input);
            }
            if slot.partial.is_empty() {
                let used = self.feed(key, input, None, now);
                return self.keep(key, &input[used..], now);
            }
            let mut missing = slot.need.saturating_sub(slot.partial.len()).max(1);
            if !slot.peer.lacks_exactly(missing) {
                missing = input.len();
            }
            let (part, rest) = input.split_at(missing.min(input.len()));
            input = rest;
            self.append(key, part);
            if self.slots[key].partial.len() >= self.slots[key].need {
                self.feed_partial(key, now);
            }
        }
    }

    /// Handles the buffered packets. A large one shares its buffer with the message, unless the buffer is
    /// much longer: only the message's length is accounted.
    fn feed_partial(&mut self, key: usize, now: Now) {
        let slot = &mut self.slots[key];
        let (kept, need) = (std::mem::take(&mut slot.partial), slot.need);
        self.read_bytes -= kept.capacity() as u64;
        let fits = kept.capacity() - kept.len() <= kept.len() / 8;
        let kept = if kept.len() < SHARED_PACKET_BYTES_MIN || !fits {
            match self.feed(key, &kept, None, now) {
                0 => kept,
                used => {
                    self.keep(key, &kept[used..], now);
                    return self.keep_spare(kept);
                }
            }
        } else {
            let shared = Bytes::from(kept);
            match self.feed(key, &shared, Some(&shared), now) {
                0 => shared.into(),
                used => {
                    if need > 0 || used < shared.len() {
                        self.slots[key].packet_sizes.note(need);
                    }
                    return self.keep(key, &shared[used..], now);
                }
            }
        };
        self.read_bytes += kept.capacity() as u64;
        self.slots[key].partial = kept;
    }

    /// Handles every whole packet at the front of `bytes`; says how many bytes that were.
    /// `shared` is the buffer that holds them, if messages may share it.
    fn feed(&mut self, key: usize, bytes: &[u8], shared: Option<&Bytes>, now: Now) -> usize {
        let mut at = 0;
        loop {
            let slot = &mut self.slots[key];
            if slot.ending {
                // The login was refused; what follows it is ignored.
                return bytes.len();
            }
            if self.broker.is_saturated() && at < bytes.len() {
                self.pause(key);
                return at;
            }
            self.answers.clear();
            self.packets += 1;
            let calendar = self.broker.calendar();
            let step =
                slot.peer.next(&bytes[at..], shared, now, calendar, &mut self.answers, &mut self.traffic);
            let Some(step) = step else { return bytes.len() };
            self.flush_answers(key);
            let slot = &mut self.slots[key];
            match step {
                Step::Command { used, command: ClientCommand::Connect(request) } => {
                    at += used;
                    self.log_in(key, Credentials::default(), request, now);
                }
                Step::Login { used, credentials, request } => {
                    at += used;
                    self.log_in(key, credentials, request, now);
                }
                Step::Command { used, command } => {
                    at += used;
                    match self.execute(key, command, now) {
                        Executed::Continue => self.bound_effects(now),
                        Executed::Ended => return bytes.len(),
                        Executed::Waits => {
                            self.slots[key].need = 0;
                            return at;
                        }
                    }
                }
                Step::Branch { used, branch, command } => {
                    at += used;
                    self.branch_command(key, branch, command, now);
                }
                Step::Authenticate { used, begins, message } => {
                    at += used;
                    self.authentication_message(key, begins, message, now);
                }
                Step::Answered { used } => at += used,
                Step::Incomplete { need } => {
                    slot.need = need;
                    return at;
                }
                Step::Blocked => {
                    slot.blocked = true;
                    slot.need = 0;
                    return at;
                }
                Step::End => {
                    self.note_misbehavior(key, now);
                    self.end_as_lost(key, now);
                    return bytes.len();
                }
            }
            if self.broker.take_over_mark().is_some_and(|cause| self.pause_for_answers(key, cause)) {
                return at;
            }
        }
    }

    /// Hands a client's command to the broker.
    fn execute(&mut self, key: usize, command: ClientCommand, now: Now) -> Executed {
        let slot = &mut self.slots[key];
        let last = matches!(command, ClientCommand::Disconnect { .. });
        slot.attached = !last;
        slot.ending = last;
        match self.carry_out(key, command, true, now) {
            Ok(_) if last => {
                self.list_deadline(key, now.mono.plus_millis(ENDING_MILLIS_MAX));
                self.mark_dirty(key);
                Executed::Ended
            }
            Ok(executed) => executed,
            Err(later) => self.hold(key, later, now),
        }
    }

    /// The broker carries out a command. `Err`: its client is to wait.
    #[inline(always)]
    fn carry_out(
        &mut self,
        key: usize,
        command: ClientCommand,
        may_wait: bool,
        now: Now,
    ) -> Result<Executed, NotNow> {
        if self.store_is_behind && may_wait && self.waits_for_store(&command) {
            return Err(NotNow { command: Box::new(command), consumer: None });
        }
        let slot = &self.slots[key];
        let (id, always_waits) = (slot.id, slot.peer.always_waits());
        let closes = slot.peer.closes_to_refuse(&command);
        let handled = if may_wait {
            self.broker.handle_or_wait(id, command, always_waits, now)
        } else {
            self.broker.handle(id, command, now)
        };
        match handled {
            Handled::NotNow(later) => return Err(later),
            Handled::Refused(refusal) if always_waits => self.refuse(key, &refusal, now),
            Handled::Refused(refusal) if closes && is_quota_refusal(&refusal) => {
                // Later messages must not overtake the one that the client will resend.
                self.end_as_lost(key, now);
                return Ok(Executed::Ended);
            }
            Handled::Refused(_) | Handled::Done => {}
        }
        Ok(Executed::Continue)
    }

    #[inline(always)]
    fn flush_answers(&mut self, key: usize) {
        if !self.answers.is_empty() {
            self.outbox_bytes += self.answers.len() as u64;
            self.slots[key].outbox.writer(&mut self.pool).extend_from_slice(&self.answers);
            self.mark_dirty(key);
        }
    }

    fn append(&mut self, key: usize, input: &[u8]) {
        let slot = &mut self.slots[key];
        let (before, len) = (slot.partial.capacity(), slot.partial.len());
        let wanted = len + input.len();
        if wanted > before {
            let room = slot.need.min(before * 2).max(slot.need.min(RESERVE_BYTES_MAX));
            // Allocate a reserved packet at once, because growing might copy it.
            let room = if slot.has_reservation { slot.need } else { room }.max(wanted);
            slot.partial.reserve_exact(room - len);
        }
        slot.partial.extend_from_slice(input);
        self.read_bytes += (slot.partial.capacity() - before) as u64;
    }

    fn keep(&mut self, key: usize, rest: &[u8], now: Now) {
        if !rest.is_empty() && !self.slots[key].ending {
            let slot = &self.slots[key];
            if slot.partial.is_empty() {
                self.reserve_buffer(key, slot.need, now);
            }
            self.append(key, rest);
        }
    }

    /// Discards the connection's partial input.
    fn forget_input(&mut self, key: usize) {
        let partial = std::mem::take(&mut self.slots[key].partial);
        self.read_bytes -= partial.capacity() as u64;
    }
}

fn index(id: ConnId) -> usize {
    (id.0 & u64::from(u32::MAX)) as usize
}

/// A queue or the disk was full.
fn is_quota_refusal(refusal: &ClientEvent) -> bool {
    matches!(refusal, ClientEvent::Published { outcome: PublishOutcome::QuotaExceeded, .. })
}
