//! Tests of the store as a whole: on files, and on media that fail, lose power or are slow.

mod backlogs;
mod byte_sums;
mod compaction;
mod contradictions;
mod copies;
mod cut_compaction;
mod damaged_backlogs;
mod deferred;
mod faults;
mod file;
mod filter_costs;
mod filters;
mod format;
mod full_backlogs;
#[cfg(feature = "simulation")]
mod full_checkpoints;
mod gaps;
mod hangs;
mod histories;
mod holes;
#[cfg(feature = "simulation")]
mod idle;
mod in_place;
mod latency;
mod losses;
mod lost_pages;
mod memory;
mod model;
mod numbers;
mod old_files;
mod oversize;
mod power;
mod salvage;
mod scratch;
mod stale;
mod stops;
pub(crate) mod support;
mod tools;
mod two_backlogs;
#[cfg(feature = "simulation")]
mod unlogged;
mod wear;
mod without_holes;
mod worn;
