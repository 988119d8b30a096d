//! The parts that [`Broker`](crate::Broker) owns beside the core. A part's state is private, and the core does not
//! call it back: a step returns what happened. `wills`, `expected` and `presence` get only a narrow port, and the
//! others borrow the dispatcher for one call.
//!
//! | part | owns |
//! |---|---|
//! | `wills` | the wills of clients |
//! | `expected` | the devices that must publish: which are overdue, and their state topics |
//! | `presence` | the retained states that say which clients are online |
//! | `transactions` | open, prepared and committed transactions |
//! | `durable_subscriptions`, `ack_watch` | the names of STOMP's durable subscriptions, and subscribers without ACKs |
//! | `unpack` | packs from gateways: which messages have come out, and pieces of large ones |
//! | [`bridges`] | what bridges need beside their queues: demand, sharding, saved state |
//! | `page_reader` | the page that is read past a queue's consumers |

pub(crate) mod ack_watch;
pub mod bridges;
pub(crate) mod durable_subscriptions;
pub(crate) mod expected;
pub(crate) mod page_reader;
pub(crate) mod presence;
pub(crate) mod transactions;
pub(crate) mod unpack;
pub(crate) mod wills;
