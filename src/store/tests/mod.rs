//! Tests of the store as a whole: on files, and on media that fail, lose power or are slow.

mod backlogs;
mod byte_sums;
mod copies;
mod deferred;
mod faults;
mod file;
mod filter_costs;
mod filters;
mod format;
mod hangs;
mod histories;
mod holes;
mod in_place;
mod latency;
mod lost_pages;
mod memory;
mod model;
mod numbers;
mod oversize;
mod power;
mod salvage;
mod scratch;
pub(crate) mod support;
mod tools;
mod wear;
mod without_holes;
mod worn;
