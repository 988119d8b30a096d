//! WebSocket as clients open it: the opening handshake, and the messages that the gateway sends. The frames
//! are those of [`tidegate_model::websocket`].

mod handshake;
mod outbound;
#[cfg(test)]
mod tests;

pub use handshake::{Upgrade, UpgradeRejection, protocol_inside, upgrade};
pub use outbound::{ENCODE_BYTES_MAX, Framer};
