//! Jumps of the date, downtime, restarts and power cuts, over days: the broker and the real store against the
//! true time. Nothing expires early, what is known to be over does, and dates are right.

use std::collections::BTreeMap;

use tidegate_broker::Broker;
use tidegate_model::time::{ClockState, DATE_MIN, StartupClocks, SystemDate};
use tidegate_model::{
    AckHold, BrokerConfig, ClientCommand, ConnId, Message, Mono, SessionExpiry, Timeline, Wall,
};
use tidegate_store::simulation::PowerCutStyle;

use crate::kit::core::Core;
use crate::kit::disk::Disks;
use crate::kit::gateway::{DATE_AT_START, DATE_OF_SYSTEMD};
use crate::kit::{Random, Tally, commands, hub, seeds};
use crate::single::gateway::Scale;

/// Seeds, if `TIDEGATE_CLOCK_SEEDS` does not say otherwise.
const SEEDS_DEFAULT: u64 = 24;
const STEPS: usize = 60;
const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const LIFE_MILLIS_MAX: u64 = 3 * DAY;
/// A new boot begins a millisecond behind the store's newest time.
const SLACK_MILLIS: u64 = 1_000;
const READER: ConnId = ConnId(1);
const DEVICE: ConnId = ConnId(2);

/// What the system's clock shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shows {
    Truth,
    Behind(u64),
    Ahead(u64),
    /// 1970.
    Epoch,
    /// From [`DATE_OF_SYSTEMD`] on, as the boot has left it.
    Old,
    /// Three days behind, and the system says that it is not synchronized.
    Unsynchronized,
}

/// What has happened to the clock in one boot.
#[derive(Debug, Default)]
struct Boot {
    at: u64,
    /// The last date that counted as set.
    set: Option<Shows>,
    /// It has shown the true date or a later one, so later jumps do not look like downtime.
    has_caught_up: bool,
    /// The system says so when it shows the truth, as it does with systemd-timesyncd or a real-time clock.
    confirms: bool,
    /// The truth was confirmed, by the system or by a jump to it.
    is_confirmed: bool,
    /// The clock was set to a date in the past.
    is_set_back: bool,
}

/// A message, or a session.
#[derive(Clone, Copy, Debug)]
struct Expiring {
    at: u64,
    life: u64,
    boot: usize,
    /// A later boot began with a date in the future, or a boot ended with a clock that was set to a date in
    /// the past and never to the truth.
    is_excused: bool,
    /// time.md, "Expiry": a wrong date that is not confirmed can make a message expire so much too early.
    early_millis: u64,
}

struct Site {
    disks: Disks,
    core: Core,
    timeline: Timeline,
    truth: u64,
    shows: Shows,
    boots: Vec<Boot>,
    /// The clock is never set to a wrong date, so downtime after a confirmed boot is known exactly.
    is_never_wrong: bool,
    /// Steps for which the clock stays at the old date.
    steps_without_ntp: u64,
    /// By their numbers, which are payload and client identifier.
    messages: BTreeMap<u64, Expiring>,
    sessions: BTreeMap<u64, Expiring>,
    random: Random,
    tally: Tally,
}

fn start(disks: &Disks, clocks: StartupClocks) -> (Core, Timeline) {
    let opened = disks.open().unwrap();
    let mut broker =
        Broker::new(BrokerConfig { hold: AckHold::OFF, ..BrokerConfig::default() }, clocks.uptime_millis);
    let timeline = broker.resume_time(&opened.1, clocks);
    let mut core = Core::restore(opened, broker, timeline.at(clocks.mono));
    core.connect(DEVICE, "device", SessionExpiry::WithConnection, 10);
    core.run();
    (core, timeline)
}

impl Site {
    fn new(seed: u64) -> Self {
        let disks = Scale::Small.disks();
        let mut random = Random(seed);
        let (shows, date, state, steps_without_ntp) = match seed % 3 {
            0 => (Shows::Truth, DATE_AT_START, ClockState::Confirmed, 0),
            _ => (Shows::Old, DATE_OF_SYSTEMD, ClockState::Unknown, 1 + random.below(STEPS as u64 / 3)),
        };
        let system = SystemDate { date: Wall(date), state };
        let is_true = shows == Shows::Truth;
        let (mut core, timeline) =
            start(&disks, StartupClocks { mono: Mono(0), system, boot_id: 1, uptime_millis: 0 });
        core.leave_subscribed(READER, "reader", "t");
        core.run();
        Self {
            disks,
            core,
            timeline,
            truth: DATE_AT_START,
            shows,
            boots: vec![Boot {
                at: DATE_AT_START,
                set: Some(shows),
                has_caught_up: is_true,
                confirms: is_true,
                is_confirmed: is_true,
                is_set_back: false,
            }],
            is_never_wrong: seed.is_multiple_of(2),
            steps_without_ntp,
            messages: BTreeMap::new(),
            sessions: BTreeMap::new(),
            random,
            tally: Tally::default(),
        }
    }

    fn step(&mut self, number: u64) {
        match self.random.below(12) {
            0..=2 => self.publish(number),
            3 => self.leave_session(number),
            4 | 5 => {
                let millis = self.random.below(2 * HOUR);
                self.pass(millis);
            }
            6 | 7 => {
                let shows = self.any_clock();
                self.jump(shows);
            }
            8 => self.restart(false),
            9 | 10 => self.restart(true),
            _ => self.read(),
        }
        self.check_sessions();
        self.steps_without_ntp = self.steps_without_ntp.saturating_sub(1);
    }

    fn any_clock(&mut self) -> Shows {
        if self.steps_without_ntp > 0 {
            return Shows::Old;
        }
        let span = *self.random.pick(&[HOUR, 30 * DAY, 300 * DAY]);
        let error = SLACK_MILLIS + self.random.below(span);
        match self.random.below(if self.is_never_wrong { 4 } else { 7 }) {
            0 | 1 => Shows::Truth,
            2 => Shows::Epoch,
            3 => Shows::Unsynchronized,
            4 | 5 => Shows::Behind(error),
            _ => Shows::Ahead(error),
        }
    }

    /// The clock shows something else, and the model notes what follows from that.
    fn show(&mut self, shows: Shows) {
        let current = self.boots.len() - 1;
        let boot = &mut self.boots[current];
        let is_jump = self.truth > boot.at;
        // A clock that was set in this boot is never reported as unsynchronized again.
        self.shows = if shows == Shows::Unsynchronized && boot.set.is_some() { Shows::Truth } else { shows };
        if matches!(self.shows, Shows::Epoch | Shows::Unsynchronized) {
            return;
        }
        if matches!(self.shows, Shows::Ahead(_)) && !boot.has_caught_up {
            let all = self.messages.values_mut().chain(self.sessions.values_mut());
            for item in all.filter(|item| item.boot < current) {
                item.is_excused = true;
            }
        }
        if !boot.is_confirmed {
            self.excuse_presumed_downtime();
        }

        let boot = &mut self.boots[current];
        let is_true = self.shows == Shows::Truth;
        boot.is_confirmed |= is_true && (boot.confirms || (is_jump && boot.set != Some(Shows::Truth)));
        boot.is_set_back |= is_jump && matches!(self.shows, Shows::Behind(_));
        boot.set = Some(self.shows);
        // The date of a boot that is behind an earlier one is not believed yet.
        boot.has_caught_up |= is_true && self.tally.of("dates in the future") == 0;
        self.tally.count("dates in the future", u64::from(matches!(self.shows, Shows::Ahead(_))));
    }

    /// The clock is ahead, or a message's boot has ended with a date in the past.
    fn excuse_presumed_downtime(&mut self) {
        let current = self.boots.len() - 1;
        for message in self.messages.values_mut().filter(|message| message.boot < current) {
            let was_behind = matches!(self.boots[message.boot].set, Some(Shows::Behind(_) | Shows::Old));
            if was_behind || matches!(self.shows, Shows::Ahead(_)) {
                message.early_millis = DAY;
            }
        }
    }

    fn uptime(&self) -> u64 {
        self.truth - self.boots.last().unwrap().at
    }

    fn system(&self) -> SystemDate {
        let date = match self.shows {
            Shows::Truth => self.truth,
            Shows::Behind(millis) => (self.truth - millis).max(DATE_MIN.0),
            Shows::Ahead(millis) => self.truth + millis,
            Shows::Epoch => self.uptime(),
            Shows::Old => DATE_OF_SYSTEMD + self.uptime(),
            Shows::Unsynchronized => self.truth - 3 * DAY,
        };
        let state = match self.shows {
            Shows::Truth if self.boots.last().unwrap().confirms => ClockState::Confirmed,
            Shows::Unsynchronized => ClockState::Unsynchronized,
            _ => ClockState::Unknown,
        };
        SystemDate { date: Wall(date), state }
    }

    fn jump(&mut self, shows: Shows) {
        self.show(shows);
        let system = self.system();
        self.tally.count("jumps", hub::follow_date(&mut self.core.broker, system, self.core.now).into());
        self.pass(1);
    }

    fn pass(&mut self, millis: u64) {
        self.truth += millis;
        self.core.now = self.timeline.at(self.core.now.mono.plus_millis(millis));
        self.core.broker.tick(self.core.now);
        self.core.run();
    }

    fn restart(&mut self, is_power_cut: bool) {
        let longest = *self.random.pick(&[60_000, 2 * DAY]);
        self.truth += 1 + self.random.below(longest);
        if is_power_cut {
            self.reboot();
            self.disks.lose_power_as(PowerCutStyle { grain: 512, garbage: true }, &mut self.random);
        } else {
            self.disks.kill();
        }
        self.tally.count(if is_power_cut { "power cuts" } else { "restarts" }, 1);
        let shows = if is_power_cut && self.random.below(4) == 0 { Shows::Old } else { self.any_clock() };
        self.show(shows);
        let boot_id = self.boots.len() as u64;
        let uptime_millis = self.uptime();
        let clocks = StartupClocks { mono: Mono(0), system: self.system(), boot_id, uptime_millis };
        (self.core, self.timeline) = start(&self.disks, clocks);
        self.pass(1);
    }

    fn reboot(&mut self) {
        let ended = self.boots.last().unwrap();
        self.tally.count("boots that ended at the old date", u64::from(ended.set == Some(Shows::Old)));
        if ended.is_set_back && !ended.has_caught_up {
            for item in self.messages.values_mut().chain(self.sessions.values_mut()) {
                item.is_excused = true;
            }
        }
        self.boots.push(Boot { at: self.truth, confirms: self.random.below(2) == 0, ..Boot::default() });
    }

    fn new_expiring(&mut self) -> Expiring {
        let life = 1_000 * (1 + self.random.below(LIFE_MILLIS_MAX / 1_000));
        Expiring { at: self.truth, life, boot: self.boots.len() - 1, is_excused: false, early_millis: 0 }
    }

    fn publish(&mut self, number: u64) {
        let item = self.new_expiring();
        self.core.publish(DEVICE, "t", &number.to_be_bytes(), Some(item.life / 1_000));
        self.core.run();
        self.messages.insert(number, item);
    }

    fn leave_session(&mut self, number: u64) {
        let item = self.new_expiring();
        let conn = ConnId(10 + number);
        self.core.connect(conn, &number.to_string(), SessionExpiry::After((item.life / 1_000) as u32), 10);
        self.core.run();
        self.core.send(conn, ClientCommand::Lost);
        self.core.run();
        self.sessions.insert(number, item);
    }

    /// `Some(true)`: it must be there. `Some(false)`: it must have expired. `None`: either is right.
    fn must_live(&self, item: Expiring) -> Option<bool> {
        let age = self.truth - item.at;
        let current = self.boots.len() - 1;
        if age + item.early_millis + SLACK_MILLIS < item.life && !item.is_excused {
            return Some(true);
        }
        let are_dated = self.boots[item.boot].is_confirmed && self.boots[current].set == Some(Shows::Truth);
        let known_age = if self.is_never_wrong && are_dated { age } else { age.min(self.uptime()) };
        (known_age > item.life + SLACK_MILLIS).then_some(false)
    }

    fn check_sessions(&mut self) {
        for (number, item) in self.sessions.clone() {
            let lives = self.core.broker.session(&number.to_string()).is_some();
            assert_ne!(self.must_live(item), Some(!lives), "session {number}, {item:?}, at {}", self.truth);
            if !lives {
                self.tally.count("sessions expired", 1);
                self.sessions.remove(&number);
            }
        }
    }

    /// The reader takes all that waits.
    fn read(&mut self) {
        self.core.connect(READER, "reader", SessionExpiry::Never, 10);
        while let Some(delivery) = self.core.next_delivery() {
            let number = u64::from_be_bytes(delivery.message.payload().try_into().unwrap());
            let item = self.messages.remove(&number).unwrap();
            assert_ne!(self.must_live(item), Some(false), "message {number}, {item:?}, at {}", self.truth);
            self.check_date(&delivery.message, item);
            self.core.send(READER, commands::settle(delivery.id.unwrap()));
        }
        self.core.send(READER, ClientCommand::Lost);
        self.core.run();
        for (number, item) in std::mem::take(&mut self.messages) {
            assert_ne!(self.must_live(item), Some(true), "message {number}, {item:?}, at {}", self.truth);
            self.tally.count("messages expired", 1);
        }
    }

    fn check_date(&mut self, message: &Message, item: Expiring) {
        let date = self.core.broker.calendar().true_date(message.published(), self.core.now.wall);
        match self.boots[item.boot].set {
            None => assert_eq!(date, None),
            Some(Shows::Truth) => {
                assert!(date.unwrap().0.abs_diff(item.at) < SLACK_MILLIS, "{date:?}, {item:?}")
            }
            Some(_) => return,
        }
        self.tally.count(if date.is_some() { "true dates" } else { "dates left out" }, 1);
    }

    /// Whatever the clock shows, everything expires in the end, with nobody there to read it.
    fn finish(&mut self) {
        for _ in 0..8 {
            self.pass(LIFE_MILLIS_MAX / 6);
        }
        self.check_sessions();
        assert_eq!((self.sessions.len(), self.core.broker.gauges().queued), (0, 0));
    }
}

#[test]
#[ignore = "slow"]
fn whatever_the_date_does_nothing_expires_early_and_everything_in_the_end() {
    let tally = seeds::run_all(0..seeds::number("TIDEGATE_CLOCK_SEEDS", SEEDS_DEFAULT), |seed| {
        let mut site = Site::new(seed);
        for number in 0..STEPS as u64 {
            site.step(number);
        }
        site.finish();
        site.tally
    });
    tally.require(&[
        "jumps",
        "power cuts",
        "boots that ended at the old date",
        "restarts",
        "sessions expired",
        "messages expired",
        "true dates",
        "dates left out",
    ]);
}
