//! The end of a run: everything that is owed must be delivered.

use super::action::Pace;
use super::roles::{CLIENTS, READER};
use super::world::World;
use crate::kit::{CheckResult, Random};

/// Rounds in which any answer has come.
const ANSWER_ROUNDS_MAX: usize = 60;
/// Attempts to drain every queue; far more than any run needs.
const DRAINS_MAX: usize = 600;
/// How long devices with a will stay offline: longer than any will delay and the grace period after a
/// restart.
const WILL_WAIT_MILLIS: u64 = 60_000;

impl World {
    /// Ends all faults, reconnects all clients, drains the queues and runs the final checks.
    pub fn finish(&mut self) -> CheckResult {
        self.random = Random(0xf1_4151);
        self.model.step += 1;
        self.give_space();
        self.disks.own.stop_failing();
        self.disks.own.keep_power();
        self.restart()?;
        if let Some(card) = &mut self.disks.card {
            card.bring_back();
            self.restart()?;
        }
        self.wait_for_wills()?;
        self.black_hole = false;
        for _ in 0..DRAINS_MAX {
            self.reconnect();
            self.finish_work()?;
            // The rollback of a prepared transaction delays its jobs.
            if self.gateway().has_delayed() {
                self.pass(1_000);
            }
            for _ in 0..4 {
                self.round(Pace::Full)?;
            }
            self.check()?;
            let gauges = self.gateway().hub.broker().gauges();
            let mut publishers = self.clients.iter().filter(|client| client.role.publishes);
            let quiet = publishers.all(|client| client.is_open() && client.is_done());
            let there = self.clients.iter().all(|client| client.is_open() || client.role.will);
            if quiet && there && self.work_is_done() && gauges.queued == 0 && gauges.waiting_for_store == 0 {
                break;
            }
        }
        self.check_end()
    }

    /// Devices with a will stay offline until it is published.
    fn wait_for_wills(&mut self) -> CheckResult {
        for _ in 0..10 {
            self.pass(WILL_WAIT_MILLIS / 10);
            self.round(Pace::Full)?;
        }
        let wills: Vec<_> = self.clients.iter().filter_map(|client| client.will).collect();
        for n in wills {
            self.model.will_is_due(n);
        }
        Ok(())
    }

    fn reconnect(&mut self) {
        for number in 0..CLIENTS {
            let client = &self.clients[number];
            if client.conn.is_none() && !client.role.will {
                self.connect(number, false);
            }
        }
    }

    /// Checks the retained values that a new subscription gets.
    fn read_retained(&mut self) -> CheckResult {
        self.connect(READER, true);
        for _ in 0..ANSWER_ROUNDS_MAX {
            if !self.clients[READER].is_open() {
                self.round(Pace::Full)?;
            }
        }
        self.clients[READER].retained.clear();
        self.clients[READER].subscribe("r/#", 1, &mut self.model);
        for _ in 0..ANSWER_ROUNDS_MAX {
            self.round(Pace::Full)?;
        }
        self.model.check_retained(&self.clients[READER].retained)
    }

    fn check_end(&mut self) -> CheckResult {
        self.model.check_delivered()?;
        self.check_work()?;
        let stuck = self.clients.iter().find(|client| client.role.publishes && !client.is_done());
        if let Some(client) = stuck {
            return Err(format!("a publisher is stuck: {}", client.describe()));
        }
        self.read_retained()?;
        self.tally.count("messages published", self.model.messages() as u64);
        self.tally.count("messages received", self.model.received);
        self.end_process()?;
        let kept = self.model.check_kept(self.tally.of("dropped for the bridge"))?;
        self.tally.count("QoS 0 kept and forwarded", kept);
        Ok(())
    }
}
