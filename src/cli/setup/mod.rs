//! Commands that write or check a configuration.

pub(crate) mod acl;
pub(crate) mod bridge;
pub(crate) mod check;
pub(crate) mod init;
pub(crate) mod passwd;
pub(crate) mod service;
mod topic;
