//! WebSocket as clients open it: the opening handshake. The frames are those of
//! [`tidegate_model::websocket`].

mod handshake;
#[cfg(test)]
mod tests;

pub use handshake::{Refused, Upgrade, protocol_inside, upgrade};
