//! Runs a seed, and shrinks a failing list of steps.

use super::action::{Step, scale_of};
use super::world::{Planted, World};
use crate::kit::{Tally, seeds};

/// Steps of one run.
pub const STEPS: usize = 220;
/// Runs that shrinking may take.
const SHRINK_RUNS_MAX: usize = 1500;

/// Where and why a run failed.
#[derive(Clone, Debug)]
pub struct Failure {
    pub at: usize,
    pub what: String,
}

/// Carries out the steps.
pub fn run(steps: &[Step], planted: Planted) -> Result<Tally, Failure> {
    let mut at = 0;
    let result = seeds::catch(|| {
        let mut world = World::new(scale_of(steps), planted)?;
        for (n, step) in steps.iter().enumerate() {
            at = n;
            world.step(n, step)?;
        }
        at = steps.len();
        world.finish()?;
        Ok(world.tally)
    });
    result.map_err(|what| Failure { at, what })
}

/// Leaves out steps as long as the run still fails.
pub fn shrink(mut steps: Vec<Step>, planted: Planted) -> (Vec<Step>, Failure) {
    let mut failure = run(&steps, planted).expect_err("it failed before");
    steps.truncate(failure.at + 1);
    let mut runs = 0;
    let mut size = steps.len().div_ceil(2).max(1);
    loop {
        let mut at = 0;
        let mut changed = false;
        while at < steps.len() && runs < SHRINK_RUNS_MAX {
            let mut shorter = steps.clone();
            shorter.drain(at..(at + size).min(shorter.len()));
            runs += 1;
            match run(&shorter, planted) {
                Err(found) => {
                    shorter.truncate(found.at + 1);
                    steps = shorter;
                    failure = found;
                    changed = true;
                }
                Ok(_) => at += size,
            }
        }
        if runs >= SHRINK_RUNS_MAX || (size == 1 && !changed) {
            return (steps, failure);
        }
        size = (size / 2).max(1);
    }
}

/// Runs the steps of a seed. An error has the shrunk list.
pub fn seed(seed: u64, list: Vec<Step>, planted: Planted) -> Result<Tally, String> {
    run(&list, planted).map_err(|first| {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(|_| {}));
        let (short, failure) = shrink(list, planted);
        std::panic::set_hook(hook);
        let lines: Vec<String> = short.iter().map(|step| format!("    {step:?}")).collect();
        format!(
            "seed {seed}, step {}: {}\nshrunk to {} steps, which fail with: {}\n{}",
            first.at,
            first.what,
            short.len(),
            failure.what,
            lines.join("\n")
        )
    })
}
