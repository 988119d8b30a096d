//! Commands of a client that concern its session: connect, subscribe, disconnect, wills.

mod connect;
mod disconnect;
mod select;
pub(crate) mod subscribe;
pub(crate) mod sys;
pub(crate) mod wills;
