//! What the broker hands to its driver beside the batches.

use tidegate_model::{ClientEvent, ConnId, PageRequest};

/// An I/O action that the broker asks its event loop to carry out. Effects are carried out in order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Send this to the connection.
    Client(ConnId, ClientEvent),
    /// Ask the store for messages; the page comes back as `StoreEvent::Page`.
    Load(PageRequest),
}
