//! Files as people save them: texts in any encoding, certificates and keys, and what keeps the gateway from
//! reading or writing them.
//!
//! Every fault is a sentence that names the file and the remedy.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod certificates;
pub mod edit;
pub mod mounts;
pub mod password_files;
pub mod rights;
pub mod system_clock;
pub mod text;
pub mod validity;
