//! The protocol layer, without sockets: from bytes to commands and from events to bytes.
//!
//! The [`hub`] owns all connections and the broker. A protocol adapter is a folder beside `mqtt`: it returns
//! `adapter::DecodeStep` and `adapter::EncodeOutcome`, and is a variant of the hub's `Peer`.
//!
//! Nothing here does IO or reads a clock. Bad input ends its connection and never panics. Read buffers,
//! outboxes and waiting commands are bounded by the configured limits, for each connection and in total.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod adapter;
pub mod detect;
pub mod hub;
mod mqtt;
pub mod origin;
mod outbox;
pub mod proxy_protocol;
mod stomp;
mod tcp_ack;
mod traffic;
pub mod websocket;
