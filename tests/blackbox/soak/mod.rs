//! Large amounts: memory, restart, order, space and wear, measured on the program itself.
//!
//! Without variables these are small runs that check what does not depend on the machine's speed. The
//! campaigns in `tests/campaigns` make them large; then the bounds on time hold too, and the figures are
//! worth reading.

mod age;
mod beside;
mod bodies;
mod central;
mod durability_classes;
mod failover;
mod footprint;
mod holes;
mod limits;
mod outage;
mod policies;
mod sizes;
mod space;
mod switches;
mod uplinks;
mod viewer;
mod wear;
mod wire;

use std::fmt::Display;
use std::str::FromStr;

/// A number from the environment.
fn parameter<T: FromStr>(name: &str) -> Option<T>
where
    T::Err: Display,
{
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

/// Bytes as MiB, for people.
fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
