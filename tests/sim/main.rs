//! Deterministic simulations: the real code on a simulated disk, clock and network. See `README.md`.
#![allow(clippy::unwrap_used)]

mod bridges;
mod chain;
mod kit;
mod single;
mod subjects;
