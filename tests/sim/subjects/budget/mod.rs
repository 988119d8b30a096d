//! A data budget over months: one gateway, a scripted central broker, and the uplink's own count as the judge.
//!
//! `TIDEGATE_BUDGET_PERIODS` is the number of periods, and `TIDEGATE_BUDGET_KB` the budget of the site that
//! sends too much. `TIDEGATE_BUDGET_DAYS` is the length of the run with one reading a minute, and
//! `TIDEGATE_PICTURE_DAYS` that of the runs with pictures.

mod failures;
mod unset_clock;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use tidegate_admin::Overview;
use tidegate_model::pack;

use crate::kit::client::{Client, Seen};
use crate::kit::gateway::{self, Clock, End, Gateway};
use crate::kit::mqtt::Publish;
use crate::kit::net::{LTE, Net};
use crate::kit::scripted::{Behaviour, Scripted};
use crate::kit::{NEVER, Random, SECOND, seeds};

const HOST: &str = "gateway-0";
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// A run begins on 5 February.
const PERIOD_DAYS: [u64; 6] = [28, 31, 30, 31, 30, 31];
const READING_BYTES: u64 = 1_000;
const PACKS: &str = "pack = { topic = \"sites/0/pack\", within = \"10s\", receipts = false }";
const RECEIPTS: &str = "pack = { topic = \"sites/0/pack\", within = \"10s\", receipts = true }";

const LOW_PRIORITY: &str =
    "[[bridge.out]]\nfilter = \"camera/#\"\nremote_prefix = \"sites/0/\"\npriority = \"low\"";
const PICTURE_BYTES: u64 = 60_000;

/// When a message was acknowledged to its device, and when it arrived.
#[derive(Default)]
struct Fate {
    is_alarm: bool,
    is_picture: bool,
    published_at: u64,
    is_acknowledged: bool,
    arrived_at: Option<u64>,
}

struct Site {
    net: Net,
    gateway: Gateway,
    broker: Scripted,
    device: Client,
    /// It unpacks, and answers with receipts.
    consumer: Client,
    /// It answers `later` to a pack in which more messages end.
    room_messages: usize,
    /// The uplink cuts each connection after a time that is drawn from this range at its login.
    connection_life: Option<RangeInclusive<u64>>,
    cut_at: u64,
    messages: Vec<Fate>,
    random: Random,
}

fn config(keys: &str) -> String {
    format!(
        "[[bridge]]\nname = \"dc\"\nurl = \"mqtt://a\"\nclient_id = \"{HOST}\"\n{keys}\n\
         [[bridge.out]]\nfilter = \"sensors/#\"\nremote_prefix = \"sites/0/\"\n\
         [[bridge.out]]\nfilter = \"alarms/#\"\nremote_prefix = \"sites/0/\"\npriority = \"high\""
    )
}

impl Site {
    fn new(keys: &str, clock: Clock, seed: u64) -> Self {
        let mut net = Net::default();
        net.add_uplink(HOST, LTE);
        Self {
            net,
            gateway: Gateway::new(HOST, gateway::load(&config(keys)), clock, Random(seed)),
            broker: Scripted::new("a", Behaviour::default()),
            device: Client::new("device", HOST, HOST, 5),
            consumer: Client::new("consumer", "consumer", "a", 5).subscribed("sites/#"),
            room_messages: usize::MAX,
            connection_life: None,
            cut_at: NEVER,
            messages: Vec::new(),
            random: Random(seed),
        }
    }

    /// The payload is the message's number, and so many random hexadecimal digits.
    fn publish(&mut self, topic: &str, digits: u64) {
        self.publish_as(Publish { topic: topic.into(), qos: 1, ..Publish::default() }, digits);
    }

    fn publish_as(&mut self, message: Publish, digits: u64) {
        let number = self.messages.len() as u64;
        let filler: String = (0..digits / 16).map(|_| format!("{:016x}", self.random.number())).collect();
        let payload = format!("{number} {filler}").into_bytes();
        self.messages.push(Fate {
            is_alarm: message.topic.starts_with("alarms/"),
            is_picture: message.topic.starts_with("camera/"),
            published_at: self.net.now,
            ..Fate::default()
        });
        self.device.publish(number, Publish { payload, ..message });
    }

    fn run_until(&mut self, until: u64) {
        loop {
            self.net.take_woken();
            self.broker.step(&mut self.net);
            self.broker.outcomes.clear();
            self.limit_connection_life();
            self.gateway.step(&mut self.net);
            if let Some(process) = &mut self.gateway.process {
                process.sample_millis_min = HOUR / 1000;
                process.timer_millis_min = 2 * MINUTE / 1000;
            }
            self.device.step(&mut self.net);
            self.consumer.step(&mut self.net);
            for seen in self.device.take_seen() {
                if let Seen::Answered(number, reason) = seen {
                    assert!(reason < 0x80, "message {number} is refused");
                    self.messages[number as usize].is_acknowledged = true;
                }
            }
            for seen in self.consumer.take_seen() {
                if let Seen::Message(publish) = seen {
                    self.consume(&publish);
                }
            }
            let clients = [self.device.next_deadline(), self.consumer.next_deadline()];
            let others = [self.gateway.next_deadline(), self.broker.next_deadline(), self.cut_at];
            let next = clients.into_iter().chain(others).fold(self.net.next_arrival(), u64::min);
            self.net.now = self.net.now.max(next.min(until));
            if next > until {
                return;
            }
        }
    }

    fn limit_connection_life(&mut self) {
        if self.broker.logins.drain(..).any(|(client, _)| client == HOST) {
            self.cut_at = match &self.connection_life {
                Some(life) => self.net.now + self.random.between(*life.start(), *life.end()),
                None => NEVER,
            };
        } else if self.cut_at <= self.net.now {
            self.cut_at = NEVER;
            self.net.cut(HOST, 0);
        }
    }

    fn consume(&mut self, publish: &Publish) {
        if publish.topic.ends_with("/receipt") {
            return;
        }
        if !publish.topic.ends_with("/pack") {
            return self.arrive(&publish.payload);
        }
        let pack = pack::read(&publish.payload).unwrap();
        let is_inner_piece = pack
            .piece
            .is_some_and(|piece| piece.offset as usize + pack.entries[0].payload.len() < piece.size as usize);
        let is_taken = is_inner_piece || pack.entries.len() <= self.room_messages;
        // Only the first piece of a message has its number.
        if is_taken && pack.piece.is_none_or(|piece| piece.offset == 0) {
            for entry in &pack.entries {
                self.arrive(&entry.payload);
            }
        }
        if let Some(pack::PackSequence { stream, number, .. }) = pack.head.sequence {
            let result = if is_taken { r#""taken""# } else { r#""later","reason":"a queue is full""# };
            let payload =
                format!(r#"{{"stream":{stream},"number":{number},"result":{result}}}"#).into_bytes();
            let topic = pack::receipt_topic(&publish.topic);
            self.consumer.publish(0, Publish { topic, payload, ..Publish::default() });
        }
    }

    fn arrive(&mut self, payload: &[u8]) {
        let number: usize = std::str::from_utf8(payload).unwrap().split(' ').next().unwrap().parse().unwrap();
        self.messages[number].arrived_at.get_or_insert(self.net.now);
    }

    fn overview(&self) -> Overview {
        self.gateway.process.as_ref().unwrap().overview(&self.net)
    }

    fn headline(&self) -> String {
        self.overview().health.headline
    }

    /// Acknowledged messages that have not arrived.
    fn missing(&self) -> impl Iterator<Item = &Fate> {
        self.messages.iter().filter(|fate| fate.is_acknowledged && fate.arrived_at.is_none())
    }

    /// A power cut about every third day, and with a clock a wrong date about every fifth, for an hour. Logins
    /// are rejected from the tenth day on, for a week.
    fn inject(&mut self, hour: u64, clock: Clock) {
        if hour == 10 * 24 {
            self.broker.rejects_logins_until = self.net.now + 7 * DAY;
            self.net.cut(HOST, SECOND);
        }
        if self.random.one_in(72) && self.gateway.is_running() {
            let how = End::PowerCut(1 + self.random.below(6));
            self.gateway.end(how, self.random.below(MINUTE), &self.net);
        } else if clock == Clock::Battery {
            let days = if self.random.one_in(120) { *self.random.pick(&[-300, -9, 3, 40]) } else { 0 };
            self.gateway.set_date(days * 86_400_000);
        }
    }
}

/// Devices send three times the budget.
fn overload(packs: &str, clock: Clock) {
    let budget = seeds::number("TIDEGATE_BUDGET_KB", 1_000) * 1_000;
    let seed = seeds::first(1).start;
    let keys = format!("keep_alive = \"1h\"\n{packs}");
    let mut site =
        Site::new(&format!("{keys}\nbudget = {{ bytes = \"{budget}B\", renews = 5 }}"), clock, seed);
    let mut hour = 0;
    let mut owed = 0;
    let mut used = Vec::new();
    for days in PERIOD_DAYS.into_iter().take(seeds::number("TIDEGATE_BUDGET_PERIODS", 1) as usize) {
        let before = site.net.carried(HOST);
        for _ in 0..24 * if clock == Clock::Battery { days } else { 31 } {
            site.inject(hour, clock);
            site.run_until(hour * HOUR + 30 * MINUTE);
            owed += 3 * budget / (30 * 24);
            for _ in 0..owed / READING_BYTES {
                site.publish("sensors/a", READING_BYTES);
            }
            owed %= READING_BYTES;
            // Each costs about 450 bytes, so they take about half of their tenth.
            if site.random.below(8_000_000) < budget {
                site.publish("alarms/fire", 16);
            }
            hour += 1;
            site.run_until(hour * HOUR);
            if hour == 25 * 24 {
                assert!(site.headline().starts_with("The budget of dc has held"), "{}", site.headline());
            }
        }
        used.push((site.net.carried(HOST) - before) as f64 * 100.0 / budget as f64);
    }
    let alarms = site.messages.iter().filter(|fate| fate.is_alarm).count();
    println!("seed {seed}, {clock:?}, {packs:?}: {hour} h, {alarms} alarms, periods used {used:.1?} %");
    assert!(used.iter().all(|percent| (85.0..=100.0).contains(percent)), "{used:?}");
    assert!(alarms > 0 && site.missing().all(|fate| !fate.is_alarm), "an alarm has not arrived");
    assert!(site.missing().count() > 0, "the budget has held nothing");
    site.gateway.reload(gateway::load(&config(&keys)));
    site.run_until(site.net.now + 2 * HOUR);
    assert_eq!(site.missing().count(), 0, "messages were dropped");
}

#[test]
#[ignore = "slow"]
fn three_times_the_budget_without_packs_stays_within_it() {
    overload("", Clock::Battery);
}

#[test]
#[ignore = "slow"]
fn three_times_the_budget_without_packs_and_without_a_clock_stays_within_it() {
    overload("", Clock::Timesyncd);
}

#[test]
#[ignore = "slow"]
fn three_times_the_budget_in_packs_with_receipts_stays_within_it() {
    overload(RECEIPTS, Clock::Battery);
}

#[test]
#[ignore = "slow"]
fn three_times_the_budget_in_packs_without_a_clock_stays_within_it() {
    overload(PACKS, Clock::Timesyncd);
}

/// Readings use two thirds of a budget of 20 MB, all of it in working hours, so they depend on the savings.
/// The uplink is down on every fourteenth day. Returns how long each reading has waited.
fn working_days(packs: &str, readings_per_round: u64, has_pictures: bool) -> Vec<u64> {
    let days = seeds::number("TIDEGATE_PICTURE_DAYS", 3);
    let budget = "budget = { bytes = \"20MB\", renews = 5 }";
    let mut site =
        Site::new(&format!("keep_alive = \"1h\"\n{packs}\n{budget}\n{LOW_PRIORITY}"), Clock::Battery, 1);
    for minute in (0..days * 24 * 60).step_by(10) {
        site.run_until(minute * MINUTE + SECOND);
        if minute == PERIOD_DAYS[0] * 24 * 60 {
            assert!(site.net.carried(HOST) <= 20_000_000, "{}", site.net.carried(HOST));
        }
        if minute % (14 * 24 * 60) == 24 * 60 {
            site.net.cut(HOST, DAY);
        }
        if has_pictures && minute % 60 == 0 {
            site.publish("camera/gate", PICTURE_BYTES);
        }
        if (8..16).contains(&(minute / 60 % 24)) {
            for _ in 0..readings_per_round {
                site.publish("sensors/a", READING_BYTES);
            }
        }
    }
    // The last day may be one of the outages, so its readings get a further day to arrive.
    site.run_until((days + 1) * DAY);
    let (pictures, readings): (Vec<_>, Vec<_>) = site.messages.iter().partition(|fate| fate.is_picture);
    let arrived = pictures.iter().filter(|fate| fate.arrived_at.is_some()).count();
    println!(
        "{packs:?}, {days} days: {} B, {arrived} of {} pictures",
        site.net.carried(HOST),
        pictures.len()
    );
    assert!(!has_pictures || (days as usize..pictures.len() / 2).contains(&arrived));
    readings.iter().map(|fate| fate.arrived_at.expect("each reading arrives") - fate.published_at).collect()
}

fn assert_pictures_delay_no_reading(packs: &str, readings_per_round: u64) {
    let without = working_days(packs, readings_per_round, false);
    let with = working_days(packs, readings_per_round, true);
    let longest =
        with.iter().zip(&without).map(|(with, without)| with.saturating_sub(*without)).max().unwrap();
    println!("{packs:?}: of {} readings, pictures delay one by {} ms at most", with.len(), longest / 1000);
    // A reading cannot overtake a picture that is in flight.
    assert!(longest < SECOND);
}

#[test]
#[ignore = "slow"]
fn more_pictures_than_the_budget_pays_for_delay_no_reading_in_packs() {
    assert_pictures_delay_no_reading(RECEIPTS, 14);
}

#[test]
#[ignore = "slow"]
fn more_pictures_than_the_budget_pays_for_delay_no_plain_reading() {
    assert_pictures_delay_no_reading("", 8);
}

#[test]
fn a_retained_value_is_resent_while_pictures_wait_and_a_retained_picture_is_not_queued_twice() {
    let keys = format!("keep_alive = \"1h\"\nbudget = {{ bytes = \"1MB\", renews = 5 }}\n{LOW_PRIORITY}");
    let mut site = Site::new(&keys, Clock::Battery, 1);
    let retained =
        |topic: &str, qos| Publish { topic: topic.into(), qos, retain: true, ..Publish::default() };
    site.run_until(MINUTE);
    site.publish_as(retained("camera/gate", 1), PICTURE_BYTES);
    site.net.cut(HOST, 10 * MINUTE);
    site.run_until(5 * MINUTE);
    // With QoS 0 these two are dropped in the outage.
    site.publish_as(retained("camera/mode", 0), 16);
    site.publish_as(retained("sensors/mode", 0), 16);
    site.run_until(30 * MINUTE);
    let arrivals =
        |site: &Site| site.messages.iter().map(|fate| fate.arrived_at.is_some()).collect::<Vec<_>>();
    assert_eq!(arrivals(&site), [false, false, true]);
    site.run_until(7 * DAY);
    assert_eq!(arrivals(&site), [true; 3]);
    assert_eq!(site.overview().bridges[0].ledger.retained_resent, 2);
}

#[test]
fn each_new_alarm_causes_an_attempt_at_most_once_a_minute_however_many_wait() {
    let mut site = Site::new("budget = { bytes = \"5MB\", renews = 5 }", Clock::Battery, 1);
    let failures =
        |site: &Site| site.gateway.process.as_ref().unwrap().links[0].status.snapshot().counters.failures;
    site.broker.rejects_logins_until = HOUR;
    site.run_until(30 * MINUTE);
    let before = failures(&site);
    for second in 0..600 {
        site.publish("alarms/fire", 16);
        site.run_until(30 * MINUTE + second * SECOND);
    }
    site.publish("sensors/a", 16);
    site.run_until(HOUR + MINUTE);
    let attempts = failures(&site) - before;
    assert!((10..=11).contains(&attempts), "{attempts} attempts in ten minutes of alarms");
    assert_eq!(site.missing().count(), 601);
    site.publish("alarms/fire", 16);
    site.run_until(site.net.now + 10 * SECOND);
    assert_eq!(site.missing().filter(|fate| fate.is_alarm).count(), 0);
}

#[test]
#[ignore = "slow"]
fn the_status_names_the_client_whose_alarms_have_overrun_the_budget_also_after_a_power_cut() {
    // Small alarms cost many times their own bytes.
    for (alarms, digits) in [(30, 20_000), (1_000, 16)] {
        let keys = "keep_alive = \"1h\"\nbudget = { bytes = \"200kB\", renews = 5 }";
        let mut site = Site::new(keys, Clock::Battery, 1);
        for second in 1..=alarms {
            site.run_until(second * SECOND);
            site.publish("alarms/door", digits);
        }
        site.publish("sensors/a", 16);
        for _ in 0..2 {
            site.run_until(site.net.now + 5 * MINUTE);
            let text = site.overview().health.text;
            assert!(text.contains("from the client device, on topics such as alarms/door."), "{text}");
            site.gateway.end(End::PowerCut(1), SECOND, &site.net);
        }
    }
}

#[test]
fn a_picture_that_the_unpacker_has_no_room_for_is_sent_twice_and_then_tried_with_small_pieces() {
    for digits in [10_000, 120_000] {
        let mut site = Site::new(&format!("keep_alive = \"1h\"\n{RECEIPTS}"), Clock::Battery, 1);
        site.room_messages = 0;
        site.publish("sensors/picture", digits);
        site.run_until(10 * MINUTE);
        // Hexadecimal digits compress to a little more than half, and a try costs about 1 kB.
        let carried = site.net.carried(HOST);
        assert!(carried < digits * 5 / 4 + 40_000, "{carried} bytes for {digits} digits");
        assert!(site.overview().health.text.contains("a queue is full"), "{:?}", site.overview().health);
        site.room_messages = 1;
        site.run_until(30 * MINUTE);
        assert_eq!(site.overview().flow.waiting, 0);
    }
}

#[test]
fn packs_shrink_for_an_unpacker_that_has_room_for_a_few_messages_only() {
    let mut site = Site::new(&format!("keep_alive = \"1h\"\n{RECEIPTS}"), Clock::Battery, 1);
    site.room_messages = 20;
    for _ in 0..1_000 {
        site.publish("sensors/a", 160);
    }
    site.run_until(HOUR);
    assert_eq!(site.missing().count(), 0);
    // A try holds a few messages, so a full pack after each try would cost megabytes.
    assert!(site.net.carried(HOST) < 1_000_000, "{} bytes", site.net.carried(HOST));
}

#[test]
#[ignore = "slow"]
fn one_reading_a_minute_fits_into_5_mb_with_receipts_and_an_alarm_goes_at_once() {
    let days = seeds::number("TIDEGATE_BUDGET_DAYS", 2);
    let keys = format!("keep_alive = \"20m\"\n{RECEIPTS}\nbudget = {{ bytes = \"5MB\", renews = 5 }}");
    let mut site = Site::new(&keys, Clock::Battery, 1);
    let mut headlines = BTreeMap::new();
    for minute in 1..=days * 24 * 60 {
        site.run_until(minute * MINUTE);
        site.publish(if minute % 500 == 0 { "alarms/fire" } else { "sensors/hall-3/temperature" }, 32);
        if minute % 60 == 0 {
            *headlines.entry(site.headline()).or_insert(0) += 1;
        }
    }
    let carried = site.net.carried(HOST);
    site.run_until(site.net.now + HOUR + MINUTE);
    let longest = |is_alarm: bool| {
        let of_kind = site.messages.iter().filter(|fate| fate.is_alarm == is_alarm);
        of_kind.map(|fate| fate.arrived_at.expect("it arrives") - fate.published_at).max().unwrap()
    };
    let reading = longest(false);
    let alarm = longest(true);
    println!(
        "{days} days: {carried} B; a reading waits up to {} min, an alarm {} ms",
        reading / MINUTE,
        alarm / 1000
    );
    assert!(carried <= 4_500_000 * (days + 1) / 28 && reading <= HOUR && alarm < SECOND);
    assert_eq!(headlines.keys().collect::<Vec<_>>(), ["Forwarding to dc"]);
}
