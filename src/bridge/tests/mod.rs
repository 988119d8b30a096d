//! Tests of the link as a whole: the shell with real sockets, and long campaigns of the pure machine in
//! virtual time.

mod campaigns;
mod client;
mod config;
