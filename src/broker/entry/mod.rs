//! The top floor: what calls the broker. Each job that involves several parts is a method of
//! [`Broker`](crate::Broker) here.
//!
//! | module | is called for |
//! |---|---|
//! | `clients` | the commands of a connection |
//! | [`operate`], `census` | operators' work on queues, the status, and `$SYS/` |
//! | `store_events` | the events of the store |
//! | `tick`, `dates` | timers, and changes of the clock |
//! | `recovery`, [`mosquitto_db`] | the start, on a store or on Mosquitto's file |

pub(crate) mod census;
#[cfg(any(test, feature = "simulation"))]
mod check;
pub(crate) mod clients;
mod dates;
pub mod mosquitto_db;
pub mod operate;
mod recovery;
mod store_events;
mod tick;
