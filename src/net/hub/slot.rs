//! The state of one connection in the hub.

use std::cell::Cell;

use tidegate_model::api::ConnId;
use tidegate_model::time::Mono;

use super::Sent;
use super::in_place::PacketSizes;
use super::peer::Peer;
use super::read_order::Entry;
use crate::origin::Origin;
use crate::outbox::Outbox;

#[derive(Debug)]
pub(super) struct Slot {
    pub(super) id: ConnId,
    pub(super) peer: Peer,
    /// `None`: a link.
    pub(super) origin: Option<Origin>,
    pub(super) outbox: Outbox,
    /// The start of a packet whose end has not arrived.
    pub(super) partial: Vec<u8>,
    /// Length of that packet, once known.
    pub(super) need: usize,
    /// How long its packets are.
    pub(super) habit: PacketSizes,
    /// The packet at the front of `partial` waits for an answer to an earlier one.
    pub(super) blocked: bool,
    /// Its last command waits for room, see [`waiting`].
    pub(super) held: bool,
    /// It does not read what it is answered: it is not read either until it does.
    pub(super) output_full: bool,
    /// It has a place for the large packet that it sends, see [`large`].
    pub(super) placed: bool,
    /// It waits for such a place: it is not read until it gets one.
    pub(super) waits_for_buffer: bool,
    /// How it gets to be read, see [`read_order`].
    pub(super) entry: Entry,
    /// The deadline that counts in `Hub::deadlines`.
    pub(super) listed: Mono,
    /// Listed in `Hub::dirty`.
    pub(super) dirty: bool,
    /// The broker knows it and has not been told of its end.
    pub(super) attached: bool,
    /// Nothing more is heard from it; it closes when its outbox is empty.
    pub(super) ending: bool,
    /// Its outbox is above the high mark.
    pub(super) high: bool,
    /// It stayed above the high mark although its publishers waited: they wait no longer.
    pub(super) slow: bool,
    /// Its outbox is at its bound: the broker sends it nothing.
    pub(super) congested: bool,
    /// What it has sent lately.
    pub(super) sent: Cell<Sent>,
}

impl Slot {
    /// What the connection has sent, or would send, has to wait: it is not read.
    pub(super) fn must_wait(&self) -> bool {
        self.blocked || self.is_unread()
    }

    /// What it has sent may wait in its socket, for our sake or because it does not read.
    pub(super) fn is_unread(&self) -> bool {
        self.held || self.output_full || self.waits_for_buffer || self.entry == Entry::Queued
    }
}
