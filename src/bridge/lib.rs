//! Bridges: store and forward to central brokers over MQTT, STOMP and NATS.
//!
//! Everything but `io` is sans-IO. A bridge attaches to the broker like a client, through `io::port`.
//!
//! Invariants:
//! * A delivery is settled only on the upstream's acknowledgement, or counted as parked, expired or matched
//!   by no rule.
//! * An inbound message of QoS 1 or 2 is acknowledged only after the local broker said that it is durable.
//! * What is sent again goes in its first order, under its first packet identifier, with DUP set.
//!
//! Bounds: `window` messages and about `inflight_bytes_max` bytes in flight, as many held while the upstream
//! is away, `inbound_window` messages from upstream, [`config::WRITE_BUFFER_BYTES_HIGH`] plus one packet in
//! the write buffer, one packet in the read buffer.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod config;
pub mod io;
pub mod link;
pub mod orders;
pub mod presence;
mod progress;
pub mod proxy;
mod redact;
pub mod status;
pub mod targets;
#[cfg(test)]
mod tests;
mod token;
pub mod uplink;
mod upstream;
