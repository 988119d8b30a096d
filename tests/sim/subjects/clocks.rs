//! Jumps of the date, downtime, restarts and power cuts, over days: the broker and the real store against the
//! true time. Nothing expires early, what is known to be over does, and dates are right.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_broker::Broker;
use tidegate_model::api::{ClientCommand, PublishRequest, ReplyTag, SessionExpiry};
use tidegate_model::limits::{Hold, Limits};
use tidegate_model::message::{Message, MessageHead, Qos};
use tidegate_model::time::{ClockState, DATE_MIN, Mono, Start, SystemDate, Timeline, Wall};
use tidegate_store::simulation::{CutStyle, InlineStore, Sabotage, SimMedia};

use super::expiry::Rig;
use crate::kit::Random;
use crate::kit::Tally;
use crate::single::gateway::{Scale, options};
use crate::single::machine::SYSTEM_START;
use crate::single::world::fresh;

/// Seeds, if `TIDEGATE_CLOCK_SEEDS` does not say otherwise.
const SEEDS_DEFAULT: u64 = 24;
const STEPS: usize = 60;
const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const LIFE_MILLIS_MAX: u64 = 3 * DAY;
/// A new boot begins a millisecond behind the store's newest time.
const SLACK_MILLIS: u64 = 1_000;
/// The date at which a machine without a real-time clock begins each boot.
const OLD_DATE: u64 = SYSTEM_START - 240 * DAY;
const READER: u64 = 1;
const DEVICE: u64 = 2;

/// What the system's clock shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shows {
    Truth,
    Behind(u64),
    Ahead(u64),
    /// 1970.
    Epoch,
    /// From [`OLD_DATE`] on, as the boot has left it.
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
    /// It has shown the truth or more, so later jumps are no news of downtime.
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
struct Made {
    at: u64,
    life: u64,
    boot: usize,
    /// A later boot began with a date in the future, or a boot ended with a clock that was set to a date in
    /// the past and never to the truth.
    is_excused: bool,
}

struct Site {
    media: Arc<SimMedia>,
    rig: Rig,
    timeline: Timeline,
    truth: u64,
    shows: Shows,
    boots: Vec<Boot>,
    /// The clock is never set to a wrong date, so downtime after a confirmed boot is known exactly.
    is_honest: bool,
    /// Steps for which the clock stays at the old date.
    steps_without_server: u64,
    /// By their numbers, which are payload and client identifier.
    messages: BTreeMap<u64, Made>,
    sessions: BTreeMap<u64, Made>,
    random: Random,
    tally: Tally,
}

fn open(media: &Arc<SimMedia>, start: Start) -> (Rig, Timeline) {
    let (store, recovered) =
        InlineStore::open(media.clone(), &options(Scale::Small), Sabotage::default()).unwrap();
    let mut broker = Broker::new(Limits { hold: Hold::OFF, ..Limits::default() }, start.uptime_millis);
    let timeline = broker.resume_time(&recovered, start);
    let now = timeline.at(start.mono);
    broker.restore(recovered, now).unwrap();
    let mut rig = Rig::around(broker, store, now);
    rig.connect(DEVICE, "device", SessionExpiry::WithConnection);
    (rig, timeline)
}

impl Site {
    fn new(seed: u64) -> Self {
        let media = Arc::new(SimMedia::holding(fresh(Scale::Small)));
        let mut random = Random(seed);
        let (shows, date, state, steps_without_server) = match seed % 3 {
            0 => (Shows::Truth, SYSTEM_START, ClockState::Confirmed, 0),
            _ => (Shows::Old, OLD_DATE, ClockState::Unknown, 1 + random.below(STEPS as u64 / 3)),
        };
        let (system, is_true) = (SystemDate { date: Wall(date), state }, shows == Shows::Truth);
        let (mut rig, timeline) = open(&media, Start { mono: Mono(0), system, boot_id: 1, uptime_millis: 0 });
        rig.leave_subscribed(READER, "reader", "t");
        rig.turn();
        Self {
            media,
            rig,
            timeline,
            truth: SYSTEM_START,
            shows,
            boots: vec![Boot {
                at: SYSTEM_START,
                set: Some(shows),
                has_caught_up: is_true,
                confirms: is_true,
                is_confirmed: is_true,
                is_set_back: false,
            }],
            is_honest: seed.is_multiple_of(2),
            steps_without_server,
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
        self.steps_without_server = self.steps_without_server.saturating_sub(1);
    }

    fn any_clock(&mut self) -> Shows {
        if self.steps_without_server > 0 {
            return Shows::Old;
        }
        let span = *self.random.pick(&[HOUR, 30 * DAY, 300 * DAY]);
        let error = SLACK_MILLIS + self.random.below(span);
        match self.random.below(if self.is_honest { 4 } else { 7 }) {
            0 | 1 => Shows::Truth,
            2 => Shows::Epoch,
            3 => Shows::Unsynchronized,
            4 | 5 => Shows::Behind(error),
            _ => Shows::Ahead(error),
        }
    }

    /// The clock shows something else, and the reference notes what follows from that.
    fn show(&mut self, shows: Shows) {
        let current = self.boots.len() - 1;
        let boot = &mut self.boots[current];
        let is_jump = self.truth > boot.at;
        // A system that was synchronized does not take it back.
        self.shows = if shows == Shows::Unsynchronized && boot.set.is_some() { Shows::Truth } else { shows };
        if matches!(self.shows, Shows::Epoch | Shows::Unsynchronized) {
            return;
        }
        if matches!(self.shows, Shows::Ahead(_)) && !boot.has_caught_up {
            let all = self.messages.values_mut().chain(self.sessions.values_mut());
            all.filter(|made| made.boot < current).for_each(|made| made.is_excused = true);
        }
        let is_true = self.shows == Shows::Truth;
        boot.is_confirmed |= is_true && (boot.confirms || (is_jump && boot.set != Some(Shows::Truth)));
        boot.is_set_back |= is_jump && matches!(self.shows, Shows::Behind(_));
        boot.set = Some(self.shows);
        // The date of a boot that is behind an earlier one is not believed yet.
        boot.has_caught_up |= is_true && self.tally.of("dates in the future") == 0;
        self.tally.count("dates in the future", u64::from(matches!(self.shows, Shows::Ahead(_))));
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
            Shows::Old => OLD_DATE + self.uptime(),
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
        let now = self.rig.now;
        if let Some(calendar) = self.rig.broker.calendar().observe(self.system(), now.wall) {
            self.tally.count("jumps", 1);
            self.rig.broker.set_calendar(Arc::new(calendar), now);
        }
        self.pass(1);
    }

    fn pass(&mut self, millis: u64) {
        self.truth += millis;
        self.rig.now = self.timeline.at(self.rig.now.mono.plus_millis(millis));
        self.rig.broker.tick(self.rig.now);
        self.rig.turn();
    }

    fn restart(&mut self, is_power_cut: bool) {
        let longest = *self.random.pick(&[60_000, 2 * DAY]);
        self.truth += 1 + self.random.below(longest);
        let left = if is_power_cut {
            self.reboot();
            self.media.after_power_cut(CutStyle { grain: 512, garbage: true }, &mut || self.random.next())
        } else {
            self.media.after_kill()
        };
        self.tally.count(if is_power_cut { "power cuts" } else { "restarts" }, 1);
        self.media = Arc::new(left);
        let shows = if is_power_cut && self.random.below(4) == 0 { Shows::Old } else { self.any_clock() };
        self.show(shows);
        let (boot_id, uptime_millis) = (self.boots.len() as u64, self.uptime());
        let start = Start { mono: Mono(0), system: self.system(), boot_id, uptime_millis };
        (self.rig, self.timeline) = open(&self.media, start);
        self.pass(1);
    }

    fn reboot(&mut self) {
        let ended = self.boots.last().unwrap();
        self.tally.count("boots that ended at the old date", u64::from(ended.set == Some(Shows::Old)));
        if ended.is_set_back && !ended.has_caught_up {
            self.messages
                .values_mut()
                .chain(self.sessions.values_mut())
                .for_each(|made| made.is_excused = true);
        }
        self.boots.push(Boot { at: self.truth, confirms: self.random.below(2) == 0, ..Boot::default() });
    }

    fn made(&mut self) -> Made {
        let life = 1_000 * (1 + self.random.below(LIFE_MILLIS_MAX / 1_000));
        Made { at: self.truth, life, boot: self.boots.len() - 1, is_excused: false }
    }

    fn publish(&mut self, number: u64) {
        let (made, published) = (self.made(), self.rig.now.wall);
        let expires = Some(published.plus_secs(made.life / 1_000));
        let head = MessageHead { qos: Qos::AtLeastOnce, published, expires, ..MessageHead::default() };
        let message = Message::new("t", &number.to_be_bytes(), head);
        self.rig.send(DEVICE, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
        self.rig.turn();
        self.messages.insert(number, made);
    }

    fn leave_session(&mut self, number: u64) {
        let (made, conn) = (self.made(), 10 + number);
        self.rig.connect(conn, &number.to_string(), SessionExpiry::After((made.life / 1_000) as u32));
        self.rig.send(conn, ClientCommand::Lost);
        self.rig.turn();
        self.sessions.insert(number, made);
    }

    /// Whether it must be there, must be gone, or may be either.
    fn must_live(&self, made: Made) -> Option<bool> {
        let (age, current) = (self.truth - made.at, self.boots.len() - 1);
        if age + SLACK_MILLIS < made.life && !made.is_excused {
            return Some(true);
        }
        let are_dated = self.boots[made.boot].is_confirmed && self.boots[current].set == Some(Shows::Truth);
        let known_age = if self.is_honest && are_dated { age } else { age.min(self.uptime()) };
        (known_age > made.life + SLACK_MILLIS).then_some(false)
    }

    fn check_sessions(&mut self) {
        for (number, made) in self.sessions.clone() {
            let lives = self.rig.broker.session(&number.to_string()).is_some();
            assert_ne!(self.must_live(made), Some(!lives), "session {number}, {made:?}, at {}", self.truth);
            if !lives {
                self.tally.count("sessions expired", 1);
                self.sessions.remove(&number);
            }
        }
    }

    /// The reader takes all that waits.
    fn read(&mut self) {
        self.rig.connect(READER, "reader", SessionExpiry::Never);
        while let Some(delivery) = self.rig.delivered.pop() {
            let number = u64::from_be_bytes(delivery.message.payload().try_into().unwrap());
            let made = self.messages.remove(&number).unwrap();
            assert_ne!(self.must_live(made), Some(false), "message {number}, {made:?}, at {}", self.truth);
            self.check_date(&delivery.message, made);
            self.rig.send(READER, ClientCommand::Settle { delivery: delivery.id.unwrap(), accepted: true });
            self.rig.turn();
        }
        self.rig.send(READER, ClientCommand::Lost);
        self.rig.turn();
        for (number, made) in std::mem::take(&mut self.messages) {
            assert_ne!(self.must_live(made), Some(true), "message {number}, {made:?}, at {}", self.truth);
            self.tally.count("messages expired", 1);
        }
    }

    fn check_date(&mut self, message: &Message, made: Made) {
        let date = self.rig.broker.calendar().true_date(message.published(), self.rig.now.wall);
        match self.boots[made.boot].set {
            None => assert_eq!(date, None),
            Some(Shows::Truth) => {
                assert!(date.unwrap().0.abs_diff(made.at) < SLACK_MILLIS, "{date:?}, {made:?}")
            }
            Some(_) => return,
        }
        self.tally.count(if date.is_some() { "true dates" } else { "dates left out" }, 1);
    }

    /// Whatever the clock shows, everything expires in the end, with nobody there to read it.
    fn finish(&mut self) {
        (0..8).for_each(|_| self.pass(LIFE_MILLIS_MAX / 6));
        self.check_sessions();
        assert_eq!((self.sessions.len(), self.rig.broker.gauges().queued), (0, 0));
    }
}

#[test]
fn whatever_the_date_does_nothing_expires_early_and_everything_in_the_end() {
    let seeds = std::env::var("TIDEGATE_CLOCK_SEEDS").map_or(SEEDS_DEFAULT, |text| text.parse().unwrap());
    let mut tally = Tally::default();
    for seed in 0..seeds {
        let run = std::panic::catch_unwind(|| {
            let mut site = Site::new(seed);
            (0..STEPS as u64).for_each(|number| site.step(number));
            site.finish();
            site.tally
        });
        tally.add(&run.unwrap_or_else(|_| panic!("seed {seed}")));
    }
    println!("{tally}");
    for name in [
        "jumps",
        "power cuts",
        "boots that ended at the old date",
        "restarts",
        "sessions expired",
        "messages expired",
        "true dates",
        "dates left out",
    ] {
        assert!(tally.of(name) > 0, "no {name}");
    }
}
