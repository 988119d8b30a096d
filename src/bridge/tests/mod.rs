//! Tests of the link as a whole: the shell with real sockets, and long campaigns of the pure machine in
//! virtual time.

mod campaigns;
mod client;
#[allow(dead_code, reason = "the simulation uses the rest")]
#[path = "../../../tests/sim/kit/mqtt.rs"]
mod codec;
mod config;
