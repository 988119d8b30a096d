//! Runs seeds, and counts what they cover.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use super::digest;

/// Seeds that failed once, one a line, each with a comment.
pub const FAILED_ONCE: &str = include_str!("../seeds.txt");
/// Failed seeds after which a run ends.
const FAILURES_MAX: usize = 5;

/// `Err`: a check has failed, for this reason.
pub type CheckResult = Result<(), String>;

/// How often each event has happened, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<Cow<'static, str>, u64>);

impl Tally {
    pub fn count(&mut self, name: impl Into<Cow<'static, str>>, n: u64) {
        *self.0.entry(name.into()).or_default() += n;
    }

    pub fn of(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub fn add(&mut self, other: &Self) {
        for (name, n) in &other.0 {
            self.count(name.clone(), *n);
        }
    }

    /// Fails unless each of these has happened.
    pub fn require(&self, names: &[&str]) {
        for name in names {
            assert!(self.of(name) > 0, "the seeds never cause \"{name}\"");
        }
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|(name, n)| writeln!(f, "{n:>10} {name}"))
    }
}

/// The seeds that a variable names as `from..to`.
pub fn seeds_in(variable: &str) -> Option<Range<u64>> {
    let text = std::env::var(variable).ok()?;
    let (from, to) = text.split_once("..").unwrap_or_else(|| panic!("{variable} is from..to"));
    Some(from.parse().expect("a number")..to.parse().expect("a number"))
}

/// The number in a variable of the environment.
pub fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("the variable is a number"))
}

/// So many seeds, from `TIDEGATE_SEED` on.
pub fn first(count: u64) -> Range<u64> {
    let first = number("TIDEGATE_SEED", 1);
    first..first + count
}

/// A panic becomes an error.
pub fn catch<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        Err(format!("panic: {}", text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("?")))
    })
}

/// Runs a simulation whose checks panic.
pub fn run_all(seeds: impl Iterator<Item = u64> + Send, run: impl Fn(u64) -> Tally + Sync) -> Tally {
    let one = |seed, ()| catch(|| Ok(run(seed))).map_err(|what| format!("seed {seed}: {what}"));
    on_all_cores(seeds.map(|seed| (seed, ())), one)
}

/// Runs the seeds until [`FAILURES_MAX`] of them have failed.
pub fn on_all_cores<T>(
    seeds: impl Iterator<Item = (u64, T)> + Send,
    run: impl Fn(u64, T) -> Result<Tally, String> + Sync,
) -> Tally {
    let seeds = Mutex::new(seeds);
    let results = Mutex::new((Tally::default(), vec![]));
    let next = || {
        let is_wanted = results.lock().unwrap().1.len() < FAILURES_MAX;
        is_wanted.then(|| seeds.lock().unwrap().next()).flatten()
    };
    let test = std::thread::current();
    let work = || {
        while let Some((n, list)) = next() {
            match digest::print(test.name().unwrap_or_default(), n, || run(n, list)) {
                Ok(one) => results.lock().unwrap().0.add(&one),
                Err(text) => {
                    println!("{text}\n");
                    results.lock().unwrap().1.push(n);
                }
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            drop(scope.spawn(work));
        }
    });
    let (tally, bad) = results.into_inner().unwrap();
    println!("{tally}");
    assert!(bad.is_empty(), "seeds that failed: {bad:?}");
    tally
}
