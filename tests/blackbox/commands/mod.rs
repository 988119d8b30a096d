//! The commands, the scripts of the packages and the manual, as an operator runs them.

mod flags;
mod hosts;
pub mod init;
mod kernels;
mod machine;
mod manual;
mod names;
mod other_version;
mod packages;
mod piped_queues;
mod queue_import;
mod queue_names;
mod queue_peek;
mod queue_screens;
mod queue_selection;
mod remedies;
pub mod screen;
mod session_end;
mod support;
pub mod terminal;
mod text_files;
mod version;
