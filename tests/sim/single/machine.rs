//! The clocks of the simulated machine, and the time by which the models judge expiry.

use tidegate_model::time::{ClockState, StartupClocks, SystemDate};
use tidegate_model::{Mono, Wall};

use crate::kit::gateway::DATE_AT_START;

#[derive(Clone, Copy, Debug, Default)]
pub struct Machine {
    /// True time since the run began.
    elapsed: u64,
    /// The date minus the true one.
    error: i64,
    reboots: u64,
    booted: u64,
    /// The largest error of the date that the gateway may have mistaken for downtime.
    excused: u64,
}

impl Machine {
    pub fn pass(&mut self, millis: u64) {
        self.elapsed += millis;
    }

    /// The system clock is set. After a reboot the gateway may count the jump as downtime.
    pub fn jump(&mut self, millis: i64) {
        self.error += millis;
        if self.reboots > 0 {
            self.excuse();
        }
    }

    pub fn reboot(&mut self) {
        self.reboots += 1;
        self.booted = self.elapsed;
        self.excuse();
    }

    fn excuse(&mut self) {
        self.excused = self.excused.max(self.error.try_into().unwrap_or(0));
    }

    /// The true time, plus jumps into the future that look like downtime. Each boot may add a millisecond.
    pub fn reference(&self) -> u64 {
        DATE_AT_START + self.elapsed + self.excused + self.reboots
    }

    pub fn system(&self) -> SystemDate {
        let date = Wall((DATE_AT_START + self.elapsed).saturating_add_signed(self.error));
        SystemDate { date, state: ClockState::Confirmed }
    }

    pub fn start(&self) -> StartupClocks {
        let uptime_millis = self.elapsed - self.booted;
        StartupClocks { mono: Mono(0), system: self.system(), boot_id: self.reboots + 1, uptime_millis }
    }
}
