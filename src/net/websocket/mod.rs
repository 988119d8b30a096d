//! WebSocket as clients open it: the opening handshake. The frames are those of
//! [`tidegate_model::websocket`].

mod handshake;
#[cfg(test)]
mod tests;

pub use handshake::{HEAD_BYTES_MAX, Refused, Upgrade, protocol_inside, upgrade};
