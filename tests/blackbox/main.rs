//! The black-box tests: one program, with a module for each kind. `tests/README.md` says what each kind
//! shows.
#![allow(clippy::unwrap_used)]

mod admin;
mod broker;
mod commands;
mod crash;
mod exchange;
mod harness;
mod interop;
mod page;
mod reference;
mod released;
mod soak;
mod stomp;
mod tidy;
