//! What a crash takes of `relaxed` topics: no more than their `within`, of messages or of wills. And no crash
//! brings a false will.
//!
//! Devices log in with a will, publish, leave and vanish, while the disk stalls now and then. The store
//! commits only what is urgent, as with a very long `store.linger`. After each end of the process, a session
//! that was offline reads all that has survived. `TIDEGATE_RELAXED_SEEDS` sets the number of seeds.

use tidegate_model::api::Will;
use tidegate_model::limits::WHOLE_DISK;
use tidegate_model::storage::RowSpace;
use tidegate_model::{
    BrokerConfig, ClientCommand, ClientEvent, ConnId, Durability, MessageHead, Mono, Qos, SessionExpiry,
    TopicRule,
};

use crate::kit::core::{Core, small_store};
use crate::kit::disk::{self, Disks};
use crate::kit::{CheckResult, Random, Tally, commands, seeds};

/// The topics, each with the milliseconds that a crash may lose.
const TOPICS: [(&str, Option<u16>); 3] = [("quick", Some(400)), ("slow", Some(2_000)), ("safe", None)];
const DEVICES: usize = 6;
const STEP_MILLIS: u64 = 20;
const STEPS_MAX: u64 = 300;
/// Starts of the gateway in one run.
const STARTS: usize = 5;
const WILL_DELAY_SECS: u32 = 3;
const OBSERVER: ConnId = ConnId(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Planted {
    Nothing,
    /// Early answers go on while the disk stalls.
    TrustedDisk,
    /// The store drops the rows of wills.
    LostWills,
    /// The broker never hears of a DISCONNECT.
    LostDisconnects,
}

/// A message or a will. Its index is its payload.
#[derive(Debug)]
struct Sent {
    device: usize,
    is_will: bool,
    within_millis: Option<u16>,
    /// When its PUBACK or CONNACK came.
    acknowledged: Option<Mono>,
    is_withdrawn: bool,
    /// A withdrawn will whose row cannot be on the disk any more.
    is_false: bool,
    arrivals: u32,
}

#[derive(Debug, Default)]
struct Device {
    conn: Option<ConnId>,
    /// The will of its connection, or of the last one while that will is delayed.
    will: Option<usize>,
    /// When the delay of that will ends.
    delayed_until: Option<Mono>,
    /// The answer that it waits for.
    awaited: Option<usize>,
}

/// One process of the gateway, with its devices.
struct Site<'a> {
    core: Core,
    random: &'a mut Random,
    planted: Planted,
    devices: [Device; DEVICES],
    sent: Vec<Sent>,
    stalls_until: Mono,
    /// When the disk has last committed all that was urgent.
    caught_up: Mono,
}

fn limits() -> BrokerConfig {
    let rule = |(filter, within): (&str, Option<u16>)| {
        let durability = Durability::Relaxed(within?);
        Some(TopicRule { filter: filter.into(), durability, disk_part: WHOLE_DISK })
    };
    BrokerConfig { topic_rules: TOPICS.into_iter().filter_map(rule).collect(), ..small_store() }
}

/// Every second device has a persistent session and a will with a delay.
fn is_persistent(device: usize) -> bool {
    device.is_multiple_of(2)
}

impl Site<'_> {
    fn step(&mut self) {
        self.core.pass(STEP_MILLIS);
        if self.random.one_in(150) {
            self.stalls_until = self.core.now.mono.plus_millis(self.random.below(4_000));
        }

        let device = self.random.below(DEVICES as u64) as usize;
        match (self.devices[device].conn, self.random.below(12)) {
            _ if self.devices[device].awaited.is_some() => {}
            (None, 0..4) => self.log_in(device),
            (Some(conn), 0..3) => self.publish(device, conn),
            (Some(conn), 3) => self.disconnect(device, conn),
            (Some(conn), 4) if self.random.one_in(2) => self.vanish(device, conn),
            _ => {}
        }

        self.run_store();
        self.take_answers();
    }

    /// Draws the topic of a message or will that the device sends now.
    fn draw(&mut self, device: usize, is_will: bool) -> (usize, &'static str) {
        // A topic without a rule commits everything, so it is rare.
        let (topic, within_millis) =
            if self.random.one_in(25) { TOPICS[2] } else { *self.random.pick(&TOPICS[..2]) };
        let n = self.sent.len();
        self.sent.push(Sent {
            device,
            is_will,
            within_millis,
            acknowledged: None,
            is_withdrawn: false,
            is_false: false,
            arrivals: 0,
        });
        self.devices[device].awaited = Some(n);
        (n, topic)
    }

    fn log_in(&mut self, device: usize) {
        if self.devices[device].delayed_until.take().is_some_and(|until| self.core.now.mono < until) {
            self.withdraw(device);
        }

        let (n, topic) = self.draw(device, true);
        let expiry = if is_persistent(device) { SessionExpiry::Never } else { SessionExpiry::WithConnection };
        let mut login = commands::login(&format!("device-{device}"), expiry, 10);
        login.will = Some(Will {
            topic: topic.into(),
            payload: commands::payload(n as u64, 8).into(),
            qos: Qos::AtLeastOnce,
            retain: self.random.one_in(2),
            properties: None,
            expiry_secs: None,
            delay_secs: if is_persistent(device) { WILL_DELAY_SECS } else { 0 },
        });

        let conn = ConnId(100 + n as u64);
        self.devices[device].conn = Some(conn);
        self.devices[device].will = Some(n);
        self.core.send(conn, commands::connect(login));
    }

    fn publish(&mut self, device: usize, conn: ConnId) {
        let (n, topic) = self.draw(device, false);
        let head = MessageHead { retain: self.random.one_in(4), ..commands::head(self.core.now) };
        self.core.send(conn, commands::publish(1, topic, &commands::payload(n as u64, 8), head));
    }

    fn disconnect(&mut self, device: usize, conn: ConnId) {
        self.withdraw(device);
        self.devices[device].conn = None;
        if self.planted != Planted::LostDisconnects {
            self.core.send(conn, ClientCommand::Disconnect { with_will: false, expiry: None });
        }
    }

    fn vanish(&mut self, device: usize, conn: ConnId) {
        let until = self.core.now.mono.plus_millis(u64::from(WILL_DELAY_SECS) * 1000);
        self.devices[device].delayed_until = is_persistent(device).then_some(until);
        self.devices[device].conn = None;
        self.core.send(conn, ClientCommand::Lost);
    }

    fn withdraw(&mut self, device: usize) {
        if let Some(n) = self.devices[device].will.take() {
            self.sent[n].is_withdrawn = true;
        }
    }

    /// Commits what is urgent, unless the disk stalls.
    fn run_store(&mut self) {
        self.core.submit();
        if self.core.broker.take_hurry() {
            self.core.store.hurry();
        }
        if self.core.now.mono < self.stalls_until {
            return;
        }

        self.core.store.turn(false);
        self.core.store.run_checkpoint(None);
        self.core.handle_store_events(|_| {});
        self.core.submit();
        self.caught_up = self.core.now.mono;
        for sent in &mut self.sent {
            sent.is_false = sent.is_withdrawn;
        }
    }

    fn take_answers(&mut self) {
        for (conn, event) in self.core.take_events() {
            let Some(device) = self.devices.iter().position(|device| device.conn == Some(conn)) else {
                continue;
            };
            let is_answer = matches!(event, ClientEvent::Connected(_) | ClientEvent::Published { .. });
            assert!(is_answer, "{event:?}");
            let n = self.devices[device].awaited.take().expect("each answer was asked for");
            self.sent[n].acknowledged = Some(self.core.now.mono);

            // After a CONNACK, the device's earlier wills must not come back, even while the disk stalls.
            if self.sent[n].is_will {
                for sent in self.sent.iter_mut().filter(|sent| sent.device == device) {
                    sent.is_false = sent.is_withdrawn;
                }
            }
        }
    }
}

/// Lets the restored wills come, and counts what the observer gets.
fn read_survivors(core: &mut Core, sent: &mut [Sent]) {
    core.pass(u64::from(limits().will_grace_secs.max(WILL_DELAY_SECS)) * 1000);
    core.connect(OBSERVER, "observer", SessionExpiry::Never, 10);
    while let Some(delivery) = core.next_delivery() {
        let n = commands::number(delivery.message.payload()).expect("the payload is whole");
        sent[n as usize].arrivals += 1;
        core.send(OBSERVER, commands::settle(delivery.id.unwrap()));
    }

    core.send(OBSERVER, ClientCommand::Lost);
    core.broker.write_at_once();
    core.run();
}

/// `caught_up` is when the disk has last done its work, or `None` after a normal stop.
fn check(sent: &[Sent], caught_up: Option<Mono>, tally: &mut Tally) -> CheckResult {
    if let Some(will) = sent.iter().find(|sent| sent.is_false && sent.arrivals > 0) {
        return Err(format!("a false will: {will:?}"));
    }
    if let Some(twice) = sent.iter().find(|sent| sent.arrivals > 1) {
        return Err(format!("a duplicate: {twice:?}"));
    }

    let missing = sent.iter().filter(|sent| sent.arrivals == 0 && !sent.is_withdrawn);
    let lost: Vec<_> = missing.filter_map(|sent| Some((sent, sent.acknowledged?))).collect();
    // In a stall the time counts up to the last early answer.
    let last_answer = lost.iter().map(|(_, acknowledged)| *acknowledged).max();
    let end = caught_up.max(last_answer);
    for (loss, acknowledged) in lost {
        let promised = loss.within_millis.map(|millis| acknowledged.plus_millis(millis.into()));
        if caught_up.is_none() || promised < end {
            return Err(format!("a loss: {loss:?}, up to {end:?}"));
        }
        tally.count(if loss.is_will { "young wills lost" } else { "young messages lost" }, 1);
    }

    let wills = || sent.iter().filter(|sent| sent.is_will);
    tally.count("wills published", wills().filter(|will| will.arrivals > 0).count() as u64);
    tally.count("wills withdrawn", wills().filter(|will| will.is_false).count() as u64);
    Ok(())
}

fn run(seed: u64, planted: Planted) -> Result<Tally, String> {
    let limits = limits();
    let mut random = Random(seed);
    let mut tally = Tally::default();
    let mut disks = Disks::new(disk::options(&limits));
    disks.sabotage.rows_lost = (planted == Planted::LostWills).then_some(RowSpace::Will);

    let mut core = Core::start(&disks, &limits, seed, crate::kit::core::START);
    core.leave_subscribed(OBSERVER, "observer", "#");
    core.run();

    for _ in 0..STARTS {
        core.take_events();
        if planted == Planted::TrustedDisk {
            core.broker.trust_disk();
        }
        let mut site = Site {
            stalls_until: core.now.mono,
            caught_up: core.now.mono,
            core,
            random: &mut random,
            planted,
            devices: Default::default(),
            sent: Vec::new(),
        };
        for _ in 0..site.random.below(STEPS_MAX) {
            site.step();
        }
        site.core.broker.check();

        let Site { core: mut old, mut sent, caught_up, .. } = site;
        let is_stop = random.one_in(4);
        if is_stop {
            old.broker.shutdown(old.now);
            old.run();
        }
        if random.one_in(2) {
            disks.kill()
        } else {
            disks.lose_power(&mut random)
        }
        tally.count(if is_stop { "normal stops" } else { "crashes" }, 1);

        core = Core::start(&disks, &limits, seed, old.now);
        read_survivors(&mut core, &mut sent);
        check(&sent, (!is_stop).then_some(caught_up), &mut tally)?;
    }
    Ok(tally)
}

#[test]
fn a_crash_takes_only_what_is_younger_than_within_and_brings_no_false_will() {
    let all = seeds::first(seeds::number("TIDEGATE_RELAXED_SEEDS", 3));
    let tally = seeds::run_all(all, |seed| run(seed, Planted::Nothing).unwrap());
    tally.require(&[
        "young wills lost",
        "young messages lost",
        "wills published",
        "wills withdrawn",
        "normal stops",
    ]);
}

#[test]
#[ignore = "slow"]
fn the_simulation_notices_lost_and_false_wills() {
    for (planted, expected) in [
        (Planted::TrustedDisk, "a loss"),
        (Planted::LostWills, "a loss"),
        (Planted::LostDisconnects, "a false will"),
    ] {
        let failure = (1..50).find_map(|seed| run(seed, planted).err());
        assert!(failure.as_ref().is_some_and(|what| what.starts_with(expected)), "{planted:?}: {failure:?}");
    }
}
