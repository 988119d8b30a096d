//! Tests of the public interface, as one program.
#![allow(clippy::unwrap_used)]

mod connection;
mod conversation;
mod fuzz_seeds;
mod login;
mod malformed;
mod round_trip;
mod support;
mod vectors;
