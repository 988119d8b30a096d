//! The hub's lines in the verbose log: each connection at `debug`, and each packet at `trace`.
//!
//! A packet is logged as received when it is handled, and as sent when it enters the outbox. Callers ask
//! [`logs_packets`] first, so that a packet costs one comparison at the other levels.

use std::fmt::Display;

use tidegate_model::rejections::text::plain;
use tracing::field::display;
use tracing::level_filters::LevelFilter;
use tracing::{debug, trace};

use super::DisconnectReason;
use super::connections::ConnectionState;
use crate::adapter::{DecodeStep, Direction};
use crate::detect::wrong_port;

const CONNECTIONS: &str = "tidegate_net::connections";
const PACKETS: &str = "tidegate_net::packets";
/// A longer client ID or user name is cut off.
const NAME_BYTES_MAX: usize = 200;

#[inline(always)]
pub(super) fn logs_packets() -> bool {
    LevelFilter::current() == LevelFilter::TRACE
}

/// Logs the packet at the front of `input`, if `step` has taken or rejected it.
#[cold]
#[inline(never)]
pub(super) fn received(slot: &ConnectionState, input: &[u8], step: &DecodeStep) {
    match step {
        DecodeStep::Command { used, .. }
        | DecodeStep::OpenBranch { used, .. }
        | DecodeStep::Branch { used, .. }
        | DecodeStep::Login { used, .. }
        | DecodeStep::Authenticate { used, .. }
        | DecodeStep::HandledLocally { used } => packets(slot, Direction::Received, &input[..*used]),
        // Log no packet for a peer at the wrong port: the bytes of another protocol would decode as nonsense.
        DecodeStep::End if is_at_wrong_port(slot, input) => {}
        DecodeStep::End => packets(slot, Direction::Rejected, input),
        DecodeStep::Incomplete { .. } | DecodeStep::Blocked => {}
    }
}

/// Logs the packets in the last `bytes` of the connection's outbox.
#[cold]
#[inline(never)]
pub(super) fn sent(slot: &ConnectionState, bytes: usize) {
    for run in slot.outbox.copied_among_last(bytes) {
        packets(slot, Direction::Sent, run);
    }
}

pub(super) fn opened(slot: &ConnectionState) {
    debug!(target: CONNECTIONS, address = address(slot), "a connection is open");
}

/// `user` must be a name that the gateway knows: an unknown one may be a token.
pub(super) fn logged_in(slot: &ConnectionState, user: Option<&str>) {
    debug!(
        target: CONNECTIONS,
        client = client(slot).as_deref(),
        address = address(slot),
        user = user.map(|user| plain(user, NAME_BYTES_MAX)).as_deref(),
        protocol = protocol(slot).as_deref(),
        "a client has logged in"
    );
}

/// Logs the end of a client's connection, with the first reason that becomes known.
pub(super) fn ended(slot: &mut ConnectionState, ending: DisconnectReason) {
    let was_logged = std::mem::replace(&mut slot.is_end_logged, true);
    if !was_logged && slot.origin.is_some() {
        // Report a rejected login as closed by the gateway, although the lost socket is the first end seen here.
        let was_rejected = slot.ending && slot.client.is_none();
        let (_, why) = if was_rejected { DisconnectReason::Closed } else { ending }.describe();
        debug!(
            target: CONNECTIONS,
            client = client(slot).as_deref(),
            address = address(slot),
            "a connection ends: {why}"
        );
    }
}

fn is_at_wrong_port(slot: &ConnectionState, input: &[u8]) -> bool {
    slot.client.is_none() && slot.peer.protocol().is_some_and(|wanted| wrong_port(input, wanted).is_some())
}

fn packets(slot: &ConnectionState, direction: Direction, bytes: &[u8]) {
    let verb = match direction {
        Direction::Received => "received",
        Direction::Rejected => "received and rejected",
        Direction::Sent => "sent",
    };
    slot.peer.summarize(direction, bytes, &mut |packet: &dyn Display| {
        trace!(target: PACKETS, client = client(slot).as_deref(), address = address(slot), "{verb} {packet}");
    });
}

fn client(slot: &ConnectionState) -> Option<Box<str>> {
    slot.client.as_ref().map(|client| plain(client, NAME_BYTES_MAX))
}

fn address(slot: &ConnectionState) -> Option<impl tracing::Value> {
    slot.origin.as_ref().map(|origin| display(origin.peer))
}

/// Such as `MQTT 3.1.1`.
fn protocol(slot: &ConnectionState) -> Option<String> {
    let (version, _) = slot.peer.negotiated()?;
    Some(format!("{:?} {version}", slot.peer.protocol()?).to_uppercase())
}
