//! The commands of a client: connect, publish, subscribe, acknowledge, disconnect.
//!
//! These are methods of the [`Broker`](crate::Broker) itself, because each involves several of its parts: the
//! end of a connection aborts transactions, returns deliveries, publishes a will and tells the bridges.

mod acks;
pub(crate) mod admission;
mod connect;
mod disconnect;
mod logins;
mod publish;
mod subscribe;
mod waiting;
