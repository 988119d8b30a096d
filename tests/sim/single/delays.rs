//! Runs with a `redelivery_delay`, in which an operator also purges the queues of subscribers.
//!
//! Their steps are put between those of a seed, from a random source of their own, so the seed keeps its draws.

use std::collections::BTreeMap;

use tidegate_stomp::AckMode;

use super::action::{Action, Pace, Step};
use super::jobs::Answer;
use super::queue_action::{Consume, WorkerAction};
use super::queues::SENT_TO;
use super::worker::WORKERS;
use crate::kit::{CheckResult, Random};

/// One step in so many is followed by one of these runs.
const ONE_IN: u64 = 3;
const DOUBLED_MILLIS_MAX: u64 = 60_000;

/// The same steps with a delay, with a worker that often fails, and with purges.
pub fn with_delays_and_purges(list: Vec<Step>, seed: u64) -> Vec<Step> {
    let mut random = Random(seed ^ 0xde1a);
    let millis = *random.pick(&[20, 100, 1_000, 90_000]);
    let worker = random.below(WORKERS as u64) as usize;
    let work = |action| Action::Work { worker, action };

    let mut all = vec![Step { action: Action::SetDelay { millis }, pace: Pace::Full, rounds: 1, seed: 1 }];
    for step in list {
        all.push(step);
        if !random.one_in(ONE_IN) {
            continue;
        }
        let action = match random.below(12) {
            0 => work(WorkerAction::Connect),
            1..=3 => work(WorkerAction::Consume(consumer(&mut random))),
            4..=8 => work(WorkerAction::Answer { answer: Answer::Requeue, count: 8, within: false }),
            9 => Action::Tick { millis },
            _ => Action::PurgeSubscriber,
        };
        all.push(Step { action, pace: Pace::Full, rounds: 3, seed: random.number() });
    }
    all
}

fn consumer(random: &mut Random) -> Consume {
    Consume {
        queue: random.below(SENT_TO as u64) as usize,
        mode: AckMode::ClientIndividual,
        prefetch: 4,
        selects: random.one_in(5),
        browses: false,
        exclusive: false,
        priority: 1,
    }
}

/// The model of delays: the NACKs of one connection, by subscription and message. A message comes to the same
/// subscription again only if the gateway has handled its NACK, so then its delay must be over.
#[derive(Debug, Default)]
pub struct Nacks(BTreeMap<(u32, u64), Failures>);

#[derive(Debug, Default)]
struct Failures {
    /// Failures at other consumers only lengthen the delay.
    count: u32,
    /// In milliseconds of the run.
    last_at: u64,
}

impl Nacks {
    pub fn note(&mut self, subscription: u32, message: u64, now: u64) {
        let failures = self.0.entry((subscription, message)).or_default();
        failures.count += 1;
        failures.last_at = now;
    }

    /// Checks the arrival of a message in a queue whose delay is `millis`.
    pub fn check(&self, subscription: u32, message: u64, millis: u64, now: u64) -> CheckResult {
        let Some(Failures { count, last_at }) = self.0.get(&(subscription, message)) else { return Ok(()) };
        let longest = millis.max(DOUBLED_MILLIS_MAX);
        let delay = (1..*count).fold(millis, |delay, _| longest.min(2 * delay));
        let waited = now - last_at;
        if waited < delay {
            return Err(format!("message {message} came {waited} ms after its NACK {count}, not {delay} ms"));
        }
        Ok(())
    }
}
