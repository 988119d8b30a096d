//! Consumers that fail: workers that answer the durable subscription with NACK, and a worker with a clean
//! session and QoS 2 that never acknowledges.
//!
//! Their steps are put between those of a seed, from a random source of their own, so the seed keeps its draws.

use tidegate_model::{ClientEvent, Qos, SessionExpiry};

use super::action::{Action, Pace, Step};
use super::jobs::Answer;
use super::queue_action::WorkerAction;
use super::roles::QUEUE_FILTERS;
use super::worker::WORKERS;
use super::world::World;
use crate::kit::{Random, commands, hub};

/// One step in so many is followed by one of a failing consumer.
const ONE_IN: u64 = 4;

/// The same steps, with those of failing consumers between them.
pub fn with_failing_consumers(list: Vec<Step>, seed: u64) -> Vec<Step> {
    let mut random = Random(seed ^ 0xfa11);
    // On a disk that fills, a rejected message may be dropped (docs/stomp.md). So a run that rejects has no
    // `DiskFull`. It keeps `FillUp`, and `nack_durable` excuses the rejections that then meet a full disk.
    let rejects = random.one_in(2);
    let worker = random.below(WORKERS as u64) as usize;
    let mut all = Vec::new();
    for step in list {
        if !(rejects && matches!(step.action, Action::DiskFull { .. })) {
            all.push(step);
        }
        if !random.one_in(ONE_IN) {
            continue;
        }
        let answer = if rejects && random.one_in(2) { Answer::Reject } else { Answer::Requeue };
        let action = match random.below(8) {
            0 => Action::Work { worker, action: WorkerAction::Connect },
            1..=2 => Action::Work { worker, action: WorkerAction::SubscribeDurably },
            3..=5 => Action::Work { worker, action: WorkerAction::NackDurable(answer) },
            _ => Action::CleanWorker,
        };
        all.push(Step { action, pace: Pace::Full, rounds: 3, seed: random.number() });
    }
    all
}

impl World {
    /// The clean worker connects, or vanishes with the jobs that it has got. The model never learns of those,
    /// so it still demands them.
    pub(super) fn toggle_clean_worker(&mut self) {
        let now = self.gateway().now();
        if let Some(conn) = self.clean_worker.take() {
            while let Some(event) = hub::next_port_event(&mut self.gateway().hub, conn, now) {
                let is_qos2 =
                    matches!(event, ClientEvent::Deliver(job) if job.message.qos() == Qos::ExactlyOnce);
                self.tally.count("QoS 2 jobs left by a clean worker", is_qos2.into());
            }
            self.gateway().hub.lost(conn, now);
            return self.orphans.push(conn);
        }
        let hub = &mut self.gateway().hub;
        let conn = hub.open_port();
        hub.command(
            conn,
            commands::connect(commands::login("clean-worker", SessionExpiry::WithConnection, 4)),
            now,
        );
        hub.command(conn, commands::subscribe(1, &QUEUE_FILTERS, Qos::ExactlyOnce), now);
        self.clean_worker = Some(conn);
    }
}
