//! A period of lasting failures stays within the budget, and leaves the backlog its share.
//!
//! The site speaks MQTT 5.0, has no alarms, commands, tokens or reboots, and loses sessions only with few
//! retained values: `docs/budget.md` names those exceptions.
//! `TIDEGATE_FAILURE_SEEDS` is the number of seeds.

use super::*;
use crate::kit::net::FailedDial;
use crate::kit::scripted::{Trouble, TroubleAnswer};
use crate::kit::{Tally, mqtt, trace};

const SETTINGS: &str = "[[bridge.in]]\nfilter = \"settings/#\"";
const PERIOD: u64 = PERIOD_DAYS[0] * DAY;
/// The longest pause of a budget, with its jitter.
const PAUSE_MAX: u64 = 16 * HOUR;
/// How far the bytes may be ahead of an even pace. A period begins with a day's share, and a debt of another
/// is allowed.
const PACE_SLACK: u64 = 2 * DAY;
/// Short connections were taken for a NAT, and days of frequent pings followed.
const FAILED_ONCE: [u64; 2] = [14, 125];

#[derive(Clone, Copy, Debug)]
enum Failure {
    Lookups,
    UnansweredSyns,
    ClosesBeforeTls,
    ClosesAtLogin,
    /// The bridge asks for the retained values again, as often as it may.
    ShortConnections,
    /// Each short connection also loses its session, so the next one gets all retained values.
    LostSessions,
}

/// A site whose readings take a third of its budget.
struct Metered {
    site: Site,
    budget: u64,
    /// Of the retained values that come down.
    replay_bytes: u64,
    next_reading_at: u64,
}

impl Metered {
    fn new(seed: u64) -> Self {
        let mut random = Random(!seed);
        let budget = *random.pick(&[5_000_000, 5_000_000, 8_000_000, 20_000_000]);
        let packs = random.pick(&["", RECEIPTS]);
        let keys = format!("{packs}\nbudget = {{ bytes = \"{budget}B\", renews = 5 }}\n{SETTINGS}");
        let mut site = Site::new(&keys, Clock::Battery, seed);
        let values = *random.pick(&[1, 10, 50]);
        for n in 0..values {
            let value = Publish {
                topic: format!("settings/{n}"),
                payload: vec![b'1'; 1_000],
                retain: true,
                ..Publish::default()
            };
            site.broker.publish("operator", value, true, 0).unwrap();
        }
        Self { site, budget, replay_bytes: values * 1_000, next_reading_at: HOUR }
    }

    fn run_until(&mut self, until: u64) {
        while self.next_reading_at <= until {
            self.site.run_until(self.next_reading_at);
            self.site.publish("sensors/a", self.budget / 3 / (PERIOD / HOUR) * 4 / 5);
            self.next_reading_at += HOUR;
        }
        self.site.run_until(until);
    }

    fn suffer(&mut self, failure: Failure, until: u64) {
        let Site { net, broker, random, .. } = &mut self.site;
        let usual = *random.pick(&[SECOND, 5 * SECOND, 30 * SECOND, 2 * MINUTE, 20 * MINUTE]);
        let spread = *random.pick(&[1, 2, 4]);
        let life = usual / spread..=usual * spread;
        trace(net.now, "world", format_args!("{failure:?} until {until}, connections of {life:?}"));
        net.failed_dial = match failure {
            Failure::Lookups => Some(FailedDial { bytes: [200, 360], micros: SECOND / 10 }),
            Failure::UnansweredSyns => Some(FailedDial { bytes: [440, 420], micros: 10 * SECOND }),
            Failure::ClosesBeforeTls => Some(FailedDial { bytes: [720, 580], micros: SECOND / 5 }),
            _ => None,
        };
        broker.trouble = matches!(failure, Failure::ClosesAtLogin).then_some(Trouble {
            packet: mqtt::CONNECT,
            answer: TroubleAnswer::Close,
            alternates: false,
            until,
        });
        broker.behaviour.keeps_sessions = !matches!(failure, Failure::LostSessions);
        net.cut(HOST, 0);
        self.site.connection_life = Some(life);
        self.run_until(until);
        self.site.connection_life = None;
        self.site.net.failed_dial = None;
        self.site.broker.behaviour.keeps_sessions = true;
    }

    /// The slack never extends the budget itself.
    fn assert_within_pace(&self) {
        let now = self.site.net.now;
        let share = self.budget * ((now + PACE_SLACK).min(PERIOD) / HOUR) / (PERIOD / HOUR);
        let carried = self.site.net.carried(HOST);
        assert!(carried <= share, "{carried} B of {share} after {} h", now / HOUR);
    }
}

fn period_of_failures(seed: u64) -> Tally {
    use Failure::*;
    let mut metered = Metered::new(seed);
    let mut random = Random(seed);
    let mut tally = Tally::default();
    let last = *random.pick(&[24 * DAY, PERIOD - PAUSE_MAX - 13 * HOUR]);
    let mut failures = vec![Lookups, UnansweredSyns, ClosesBeforeTls, ClosesAtLogin, ShortConnections];
    if metered.replay_bytes <= metered.budget / 400 {
        failures.push(LostSessions);
    }
    while metered.site.net.now < last {
        metered.run_until(metered.site.net.now + *random.pick(&[MINUTE, HOUR, 12 * HOUR]));
        let failure = *random.pick(&failures);
        let length = *random.pick(&[8 * HOUR, DAY, 3 * DAY, 10 * DAY]);
        metered.suffer(failure, last.min(metered.site.net.now + length));
        metered.assert_within_pace();
        tally.count(format!("{failure:?}"), 1);
    }
    let end = metered.site.net.now;
    metered.run_until(end + PAUSE_MAX);
    assert_eq!(metered.site.broker.version_of(HOST), Some(5), "the bridge is back");
    metered.run_until(PERIOD - MINUTE);
    metered.assert_within_pace();
    let percent = metered.site.net.carried(HOST) * 100 / metered.budget;
    let late = metered.site.missing().filter(|fate| fate.published_at < end).count();
    // Only the tenth for alarms may be left while readings wait.
    assert!(late == 0 || percent >= 85, "{late} readings wait, and {percent} % are used");
    tally.count("periods with a backlog at their end", (late > 0).into());
    tally.count(format!("periods that use {}0 % or more", percent / 10), 1);
    if late > 0 {
        metered.run_until(PERIOD + 7 * DAY);
        assert!(metered.site.missing().all(|fate| fate.published_at >= end), "the backlog stays");
    }
    tally
}

#[test]
#[ignore = "slow"]
fn lasting_failures_stay_within_the_budget_and_the_backlog_leaves_at_its_pace() {
    let seeds = seeds::first(seeds::number("TIDEGATE_FAILURE_SEEDS", 3));
    seeds::run_all(seeds.chain(FAILED_ONCE), period_of_failures);
}

#[test]
fn a_waiting_alarm_limits_the_pause_to_a_quarter_of_its_age_also_after_a_restart() {
    let keys = "budget = { bytes = \"5MB\", renews = 5 }\n[[bridge.out]]\nlocal_prefix = \"$queue/\"\n\
                filter = \"urgent\"\nremote_prefix = \"sites/0/\"\npriority = \"high\"";
    for (topic, restarts) in
        [("alarms/fire", false), ("alarms/fire", true), ("$queue/urgent", false), ("$queue/urgent", true)]
    {
        let mut site = Site::new(keys, Clock::Battery, 1);
        site.net.failed_dial = Some(FailedDial { bytes: [1_000, 5_000], micros: SECOND });
        site.run_until(DAY);
        assert!(site.overview().health.problems.iter().any(|it| it.hint.contains("because the budget")));
        site.publish(topic, 16);
        site.run_until(DAY + MINUTE);
        if restarts {
            site.gateway.end(End::Kill, SECOND, &site.net);
        }
        let failures =
            |site: &Site| site.gateway.process.as_ref().unwrap().links[0].status.snapshot().counters.failures;
        site.run_until(DAY + 10 * MINUTE);
        let before = failures(&site);
        site.run_until(DAY + 40 * MINUTE);
        assert!((5..=7).contains(&(failures(&site) - before)), "{topic}, {restarts}");
        site.net.failed_dial = None;
        site.run_until(DAY + 51 * MINUTE);
        assert_eq!(site.missing().count(), 0);
    }
}
