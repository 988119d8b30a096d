//! Tests of the public interface, as one program.
#![allow(clippy::unwrap_used)]

mod closing;
mod connection;
mod conversation;
mod framing;
mod fuzz_seeds;
mod headers;
mod heart_beats;
mod limits;
mod login;
mod needless_acks;
mod round_trip;
mod stale_acks;
mod support;
mod unrecorded;
