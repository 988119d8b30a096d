//! The broker and its bridges together, in virtual time.

mod plan;
mod retained;
mod ring;
