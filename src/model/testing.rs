//! What the tests of several crates share.

use std::io::Write;

use proptest::test_runner::{Config, FileFailurePersistence};

use crate::Random;

/// Seeds that made a property test fail. Every property test tries them first.
const REGRESSIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/regressions.txt");

/// For each `proptest!` below `src`.
pub fn proptest_config() -> Config {
    let kept = FileFailurePersistence::Direct(REGRESSIONS);
    Config { failure_persistence: Some(Box::new(kept)), ..Config::default() }
}

/// Says that the calling test returns without having tested anything, and where.
#[track_caller]
pub fn say_skipped(reason: &str) {
    let test = std::panic::Location::caller();
    let line = format!("skipped, nothing was tested: {test}: {reason}\n");
    // Write to stderr directly: `cargo test` hides what `eprintln!` writes in a test that passes.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}

impl Random {
    /// Takes the seed from `TIDEGATE_SEED`, or from the clock, and prints it.
    pub fn for_test(name: &str) -> Self {
        let clock = || std::time::UNIX_EPOCH.elapsed().map_or(1, |age| age.as_nanos() as u64);
        let given = std::env::var("TIDEGATE_SEED").ok().and_then(|text| text.parse().ok());
        let seed = given.unwrap_or_else(clock);
        eprintln!("{name}: TIDEGATE_SEED={seed}");
        Self(seed)
    }
}
