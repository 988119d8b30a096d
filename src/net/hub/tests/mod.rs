//! Tests of the hub: single turns, and two machines that compare random conversations with a model of what
//! may come back. A fuzzer can drive the one for STOMP.

#[cfg(test)]
mod authentication;
#[cfg(test)]
#[allow(dead_code, reason = "the simulation uses the rest")]
#[path = "../../../../tests/sim/kit/mqtt.rs"]
mod codec;
#[cfg(test)]
mod mqtt_machine;
pub(super) mod rig;
#[cfg(test)]
mod stomp;
pub(super) mod stomp_machine;
#[cfg(test)]
mod turns;
