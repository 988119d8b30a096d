//! Simulations of one subject each.

mod backlog;
mod budget;
mod clocks;
mod damage;
mod expected;
mod expiry;
mod outage;
mod relaxed;
mod searches;
mod space;
mod transactions;
mod unpack;
