//! An in-process client connection. A bridge runs on another thread and attaches to the broker through it.
//!
//! Both channels are bounded; the broker bounds deliveries by the session's Receive Maximum.

use tidegate_model::{ClientCommand, ClientEvent};
use tokio::sync::mpsc;

use crate::link::window::QUARANTINED_MAX;

/// Commands that may wait for the broker, in messages.
pub(crate) const PORT_COMMANDS_MAX: usize = 256;

/// Answers that may wait for the bridge: two for each pack that it has brought from its central broker,
/// which names them with 16 bits. A commit answers for all of them at a time.
pub(crate) const PORT_ANSWERS_MAX: usize = 2 * 65_535;

/// QoS 0 messages that may wait for the bridge; those beyond are dropped. They have places of their own, so
/// that they take none from what must not be lost.
pub const PORT_UNQUEUED_MAX: usize = 256;

/// The bridge's end. Dropping it ends the connection (`ClientCommand::Lost`).
#[derive(Debug)]
pub struct Port {
    /// To the broker. Waits when the broker is behind.
    pub commands: mpsc::Sender<ClientCommand>,
    /// From the broker. Closed when the broker ended the connection.
    pub events: mpsc::Receiver<ClientEvent>,
}

/// The broker's end.
#[derive(Debug)]
pub struct PortPeer {
    /// From the bridge.
    pub commands: mpsc::Receiver<ClientCommand>,
    /// To the bridge. An event that finds no place ends the connection: the window bounds what may be in
    /// flight.
    pub events: mpsc::Sender<ClientEvent>,
}

/// Makes both ends. `receive_max` is the window that the bridge's `Connect` will offer.
pub fn port(receive_max: u16) -> (Port, PortPeer) {
    let (command_tx, command_rx) = mpsc::channel(PORT_COMMANDS_MAX);
    let deliveries = usize::from(receive_max) + usize::from(QUARANTINED_MAX);
    let never_lost = 2 * deliveries + PORT_ANSWERS_MAX + PORT_COMMANDS_MAX;
    let (event_tx, event_rx) = mpsc::channel(never_lost + PORT_UNQUEUED_MAX);
    (Port { commands: command_tx, events: event_rx }, PortPeer { commands: command_rx, events: event_tx })
}

/// Where a bridge gets its port: the driver serves the requests.
pub type PortRequests = mpsc::Sender<PortPeer>;
