//! `durability.hold = "auto"` with whole publishers, an uplink and a card, in virtual time.

use std::collections::VecDeque;

use tidegate_model::storage::{CommitReceipt, Op, RowSpace};

use super::hold::{PUBLISHER, World};
use super::*;

mod short_holds;
mod wakings;
mod windows;

const CONSUMER: ConnId = ConnId(2);
const COMMIT_MILLIS: u64 = 5;
/// The time from a PUBREC to its PUBREL.
const LAN_MILLIS: u64 = 5;
/// The start does not count.
const WARM_MILLIS: u64 = 10_000;
const RUN_MILLIS: u64 = 30_000;

/// How a publisher behaves.
#[derive(Clone, Copy, Debug)]
enum Habit {
    /// It sends so many messages every so many milliseconds, whatever is acknowledged.
    Every(u64, usize),
    /// It sends so many values `gap_millis` apart in each second, whatever is acknowledged.
    Bursts { values: u64, gap_millis: u64 },
    /// It sends so many values `gap_millis` apart, and begins again when all are acknowledged.
    Batches { values: u64, gap_millis: u64 },
    /// It keeps up to `window` messages in flight, and pauses after an acknowledgement.
    Waits { window: usize, pause_millis: u64 },
    /// It sends so many values, each after the acknowledgement of the one before, and then sleeps.
    Wakes { values: u16, sleep_millis: u64 },
}

#[derive(Debug, Default)]
struct Outcome {
    acknowledged: u64,
    refused: u64,
    commits: u64,
    slowest_millis: u64,
}

#[derive(Default)]
struct Publisher {
    tag: u16,
    /// Messages that were sent or refused.
    offered: u64,
    /// Tag and time of what is not acknowledged.
    in_flight: VecDeque<(u16, u64)>,
    next_at: u64,
}

struct Site {
    world: World,
    habit: Habit,
    qos: Qos,
    /// `None`: the consumer acknowledges nothing.
    round_trip_millis: Option<u64>,
    /// Whether the consumer acknowledges only while no publisher waits, as in one program that is both.
    consumer_is_publisher: bool,
    commit_millis: u64,
    /// The publishers' library refuses a message while so many are in flight.
    refuses_at: usize,
    publishers: Vec<Publisher>,
    uplink: VecDeque<(u64, DeliveryId)>,
    card: VecDeque<(u64, CommitReceipt)>,
    releases: VecDeque<(u64, (ConnId, ReplyTag))>,
    millis: u64,
    outcome: Outcome,
}

impl Site {
    fn new(hold: AckHold, publishers: u64, habit: Habit, round_trip_millis: Option<u64>) -> Self {
        let mut world = World::with(BrokerConfig { hold, ..BrokerConfig::default() }, 1);
        if round_trip_millis.is_none() {
            world.command(CONSUMER, ClientCommand::Lost);
        }
        for n in 0..publishers {
            world.connect(ConnId(10 + n), SessionExpiry::WithConnection);
        }
        let spread = if let Habit::Every(millis, _) = habit { millis.max(1000) } else { 1000 };
        let publishers =
            (0..publishers).map(|n| Publisher { next_at: n * spread / publishers, ..Publisher::default() });
        let (uplink, card, releases, outcome) = Default::default();
        Self {
            world,
            habit,
            qos: Qos::AtLeastOnce,
            round_trip_millis,
            consumer_is_publisher: false,
            commit_millis: COMMIT_MILLIS,
            refuses_at: usize::MAX,
            publishers: publishers.collect(),
            uplink,
            card,
            releases,
            millis: 0,
            outcome,
        }
    }

    fn run(&mut self, millis: u64) -> Outcome {
        for _ in 0..millis {
            let is_blocked = self.consumer_is_publisher && !self.publishers[0].in_flight.is_empty();
            self.send();
            while !is_blocked && let Some(delivery) = pop_due(&mut self.uplink, self.millis) {
                self.world.settle(CONSUMER, delivery);
            }
            while let Some((conn, tag)) = pop_due(&mut self.releases, self.millis) {
                self.world.command(conn, ClientCommand::Release { tag });
            }
            if let Some(receipt) = pop_due(&mut self.card, self.millis) {
                self.world.broker.store_event(StoreEvent::Committed(receipt), self.world.now);
            }
            if let Some(batch) = self.world.round() {
                self.outcome.commits += u64::from(batch.urgent);
                self.card
                    .push_back((self.millis + self.commit_millis, CommitReceipt::through_batch(batch.id)));
            }
            for effect in std::mem::take(&mut self.world.effects) {
                self.receive(effect);
            }
            self.world.wait(1);
            self.millis += 1;
        }
        std::mem::take(&mut self.outcome)
    }

    /// Has each publisher send `count` messages at once.
    fn burst(&mut self, count: usize) {
        let habit = std::mem::replace(&mut self.habit, Habit::Every(0, count));
        let due: Vec<_> = self.publishers.iter_mut().map(|one| std::mem::take(&mut one.next_at)).collect();
        self.send();
        for (publisher, at) in self.publishers.iter_mut().zip(due) {
            publisher.next_at = at;
        }
        self.habit = habit;
    }

    fn send(&mut self) {
        for (n, publisher) in (10..).zip(&mut self.publishers).filter(|(_, one)| one.next_at <= self.millis) {
            let count = match self.habit {
                Habit::Every(millis, count) => {
                    publisher.next_at += millis;
                    count
                }
                Habit::Bursts { values, gap_millis } => {
                    let is_last = (publisher.offered + 1).is_multiple_of(values);
                    publisher.next_at += if is_last { 1000 - (values - 1) * gap_millis } else { gap_millis };
                    1
                }
                Habit::Batches { values, .. }
                    if publisher.offered.is_multiple_of(values) && !publisher.in_flight.is_empty() =>
                {
                    0
                }
                Habit::Batches { gap_millis, .. } => {
                    publisher.next_at = self.millis + gap_millis;
                    1
                }
                Habit::Waits { window, .. } => window - publisher.in_flight.len(),
                Habit::Wakes { .. } => 1 - publisher.in_flight.len(),
            };
            for _ in 0..count {
                publisher.offered += 1;
                if publisher.in_flight.len() >= self.refuses_at {
                    self.outcome.refused += 1;
                    continue;
                }
                publisher.tag = publisher.tag.wrapping_add(1);
                publisher.in_flight.push_back((publisher.tag, self.millis));
                let qos = self.qos;
                let published = self.world.now.wall;
                let message = Message::new("a/b", b"1", MessageHead { qos, published, ..Default::default() });
                self.world.command(
                    ConnId(n),
                    ClientCommand::Publish(PublishRequest { tag: ReplyTag(publisher.tag), message }),
                );
            }
        }
    }

    fn receive(&mut self, effect: Effect) {
        match effect {
            Effect::Client(_, ClientEvent::Deliver(Delivery { id: Some(id), .. })) => {
                self.uplink.extend(self.round_trip_millis.map(|millis| (self.millis + millis, id)));
            }
            Effect::Client(conn, ClientEvent::Published { tag, qos: Qos::ExactlyOnce, .. }) => {
                self.releases.push_back((self.millis + LAN_MILLIS, (conn, tag)));
            }
            Effect::Client(conn, ClientEvent::Published { tag, .. } | ClientEvent::Released { tag, .. }) => {
                let publisher = &mut self.publishers[conn.0 as usize - 10];
                let (oldest, sent) = publisher.in_flight.pop_front().unwrap();
                assert_eq!(tag.0, oldest, "acknowledgements keep their order");
                self.outcome.acknowledged += 1;
                self.outcome.slowest_millis = self.outcome.slowest_millis.max(self.millis - sent);
                match self.habit {
                    Habit::Waits { pause_millis, .. } => publisher.next_at = self.millis + pause_millis,
                    Habit::Wakes { values, sleep_millis } if tag.0.is_multiple_of(values) => {
                        publisher.next_at = self.millis + sleep_millis;
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

fn pop_due<T>(events: &mut VecDeque<(u64, T)>, millis: u64) -> Option<T> {
    events.front().filter(|(at, _)| *at <= millis)?;
    events.pop_front().map(|(_, event)| event)
}

/// The outcome for publishers that have shown a large window.
fn steady(publishers: u64, habit: Habit, round_trip_millis: Option<u64>) -> Outcome {
    let mut site = Site::new(AckHold::Auto, publishers, habit, round_trip_millis);
    site.burst(11);
    site.run(WARM_MILLIS);
    let outcome = site.run(RUN_MILLIS);
    assert!(outcome.slowest_millis <= 250 + COMMIT_MILLIS, "{habit:?}: {outcome:?}");
    outcome
}

/// Publishers that lose nothing by a hold: many devices, one gateway of sensors, a poller, and fast streams.
const UNHURRIED: [(u64, Habit); 6] = [
    (50, Habit::Every(1000, 1)),
    (1, Habit::Every(20, 1)),
    (1, Habit::Every(1000, 50)),
    (1, Habit::Every(100, 1)),
    (5, Habit::Every(100, 1)),
    (1, Habit::Every(1, 1)),
];

#[test]
#[ignore = "slow"]
fn with_a_healthy_uplink_nothing_is_written_whatever_its_round_trip() {
    for (publishers, habit) in UNHURRIED {
        for millis in [1, 15, 60, 70, 200] {
            let outcome = steady(publishers, habit, Some(millis));
            assert!(
                outcome.commits <= 1 && outcome.acknowledged >= 290,
                "{habit:?}, {millis} ms: {outcome:?}"
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn without_an_uplink_there_are_about_four_commits_a_second() {
    for (publishers, habit) in UNHURRIED {
        for millis in [None, Some(600)] {
            let outcome = steady(publishers, habit, millis);
            assert!(outcome.commits <= RUN_MILLIS / 230, "{habit:?}, {millis:?} ms: {outcome:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_publisher_that_waits_keeps_three_quarters_of_its_rate() {
    for (window, pause_millis) in [(1, 0), (1, 10), (1, 50), (1, 500), (2, 100), (20, 0), (20, 20), (200, 5)]
    {
        for millis in [None, Some(60)] {
            let habit = Habit::Waits { window, pause_millis };
            let [off, auto] =
                [AckHold::OFF, AckHold::Auto].map(|hold| Site::new(hold, 1, habit, millis).run(4_000));
            assert!(
                auto.acknowledged * 4 >= off.acknowledged * 3,
                "{habit:?}, {millis:?}: {auto:?}, {off:?}"
            );
        }
    }
}

#[test]
fn no_uplink_makes_a_hold_longer_than_250_ms() {
    for round_trip in [270, 550, 5000] {
        let outcome = steady(50, Habit::Every(5000, 1), Some(round_trip));
        assert_eq!(outcome.slowest_millis, 250 + COMMIT_MILLIS, "{round_trip} ms");
    }
}

#[test]
fn a_stream_that_begins_to_wait_is_quick_again_within_a_second() {
    let mut site = Site::new(AckHold::Auto, 1, Habit::Every(20, 1), None);
    site.run(WARM_MILLIS);
    site.habit = Habit::Waits { window: 20, pause_millis: 0 };
    site.run(1000);
    assert!(site.run(1000).acknowledged > 20 * 1000 / (COMMIT_MILLIS + 1) * 3 / 4);
}

#[test]
fn the_first_twenty_commits_are_made_without_a_hold() {
    let mut site = Site::new(AckHold::Auto, 1, Habit::Every(400, 1), None);
    // The three messages of the first second need no free commit.
    assert_eq!(site.run(23 * 400).slowest_millis, COMMIT_MILLIS);
    assert_eq!(site.run(400).slowest_millis, 250 + COMMIT_MILLIS);
}

/// A site whose free commits are spent.
fn long_running(publishers: u64, habit: Habit, round_trip_millis: Option<u64>) -> Site {
    let mut site = Site::new(AckHold::Auto, publishers, habit, round_trip_millis);
    site.world.broker.spend_free_commits(site.world.now);
    site
}

#[test]
fn a_lone_sensor_is_not_held_in_an_outage_or_behind_packs() {
    let sensors = [
        (1, Habit::Every(1000, 1)),
        (1, Habit::Every(3000, 5)),
        (2, Habit::Every(5000, 1)),
        (1, Habit::Wakes { values: 5, sleep_millis: 2000 }),
    ];
    for (publishers, habit) in sensors {
        for millis in [None, Some(20_000)] {
            let outcome = long_running(publishers, habit, millis).run(RUN_MILLIS);
            assert_eq!(outcome.slowest_millis, COMMIT_MILLIS, "{habit:?}, {millis:?} ms: {outcome:?}");
        }
    }
}

#[test]
fn a_lone_sensor_is_still_held_for_a_healthy_uplink() {
    let mut site = long_running(1, Habit::Every(2000, 1), Some(60));
    site.run(2 * WARM_MILLIS);
    let outcome = site.run(RUN_MILLIS);
    assert_eq!((outcome.commits, outcome.slowest_millis), (0, 60));
}

#[test]
fn a_sensor_is_quick_again_when_the_site_has_become_quiet() {
    let mut site = long_running(1, Habit::Every(20, 1), None);
    site.run(WARM_MILLIS);
    site.habit = Habit::Every(1000, 1);
    site.run(3000);
    assert_eq!(site.run(WARM_MILLIS).slowest_millis, COMMIT_MILLIS);
}

#[test]
fn devices_that_all_send_at_the_top_of_the_second_share_one_commit() {
    let mut site = long_running(50, Habit::Every(1000, 1), None);
    for (publisher, millis) in site.publishers.iter_mut().zip(0..) {
        publisher.next_at = millis;
    }
    site.run(WARM_MILLIS);
    assert_eq!(site.run(RUN_MILLIS).commits, RUN_MILLIS / 1000);
}

/// The publisher's last message, with the tag 2, is held for a probe. Its consumer has settled it.
fn probed() -> World {
    let mut world = World::with(BrokerConfig::default(), 1);
    world.broker.spend_free_commits(world.now);
    let neighbour = ConnId(9);
    world.connect(neighbour, SessionExpiry::WithConnection);
    world.publish_to("a", Qos::AtLeastOnce, 1);
    world.round().unwrap();
    world.wait(1000);
    // A lone publisher would not be held.
    let message = Message::new("b", b"1", MessageHead { qos: Qos::AtLeastOnce, ..MessageHead::default() });
    world.command(neighbour, ClientCommand::Publish(PublishRequest { tag: ReplyTag(7), message }));
    world.commit();
    world.publish_to("a", Qos::AtLeastOnce, 2);
    world.round();
    for delivery in world.deliveries(CONSUMER) {
        world.settle(CONSUMER, delivery);
    }
    assert!(world.round().is_some_and(|batch| !batch.urgent), "the settlements of the earlier ones");
    assert_eq!(world.published(), [1]);
    world
}

#[test]
fn a_probe_ends_on_time_without_a_commit() {
    let mut world = probed();
    assert_eq!(world.broker.next_deadline(), Some(world.now.mono.plus_millis(250)));
    world.wait(250);
    assert!(world.round().is_none() && !world.broker.take_hurry());
    assert_eq!(world.published(), [2]);
}

#[test]
fn a_client_that_asks_for_something_else_or_for_receipts_ends_its_probe() {
    for command in [
        ClientCommand::Unsubscribe { tag: ReplyTag(9), filters: vec!["x".into()] },
        ClientCommand::NoAutoHold,
    ] {
        let mut world = probed();
        world.command(PUBLISHER, command);
        world.round();
        assert_eq!(world.published(), [2]);
    }
}

#[test]
fn a_client_that_asks_for_receipts_is_not_held_in_an_outage() {
    let mut site = Site::new(AckHold::Auto, 1, Habit::Every(100, 1), None);
    site.world.command(ConnId(10), ClientCommand::NoAutoHold);
    assert_eq!(site.run(WARM_MILLIS).slowest_millis, COMMIT_MILLIS);
}

#[test]
fn a_retained_value_that_changes_often_is_written_every_ten_seconds_unless_somebody_waits() {
    for (hold, qos, expected) in [
        (AckHold::Auto, Qos::AtMostOnce, 3),
        (AckHold::OFF, Qos::AtMostOnce, 25),
        (AckHold::Auto, Qos::AtLeastOnce, 25),
    ] {
        let mut world = World::with(BrokerConfig { hold, ..BrokerConfig::default() }, 0);
        let mut written = 0;
        for second in 0..25u8 {
            let head = MessageHead { qos, retain: true, published: world.now.wall, ..MessageHead::default() };
            let message = Message::new("state", &[second], head);
            world.command(PUBLISHER, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
            world.wait(1000);
            let Some(batch) = world.round() else { continue };
            assert!(
                matches!(&batch.ops[..], [Op::Put { space: RowSpace::Retained, value, .. }] if value.ends_with(&[second]))
            );
            written += 1;
        }
        assert_eq!(written, expected, "{hold:?}, {qos:?}");
    }
}

#[test]
fn messages_after_a_restart_are_no_duplicates_of_those_that_were_never_written() {
    let mut rig = Rig::with(BrokerConfig { hold: AckHold::Millis(250), ..BrokerConfig::default() });
    let (consumer, _) = rig.durable("consumer");
    rig.subscribe(consumer, "t", Qos::AtLeastOnce);
    let device = rig.transient("device");
    rig.publish(device, "t", "never written", Qos::AtLeastOnce, 1);
    rig.drain(consumer);
    rig.goodbye(consumer);
    rig.kill_and_restart(1);
    let consumer = rig.durable("consumer").0;
    let device = rig.transient("device");
    rig.publish(device, "t", "new", Qos::AtLeastOnce, 1);
    assert!(matches!(rig.deliveries(consumer)[..], [Delivery { duplicate: false, .. }]));
}

#[test]
fn cancelled_messages_do_not_fill_a_disk_that_is_nearly_full() {
    let mut rig = Rig::with(BrokerConfig { hold: AckHold::Millis(250), ..BrokerConfig::default() });
    let (consumer, _) = rig.durable("consumer");
    rig.subscribe(consumer, "t", Qos::AtLeastOnce);
    let device = rig.transient("device");
    let reading = "x".repeat(2000);
    rig.fill_disk(99);
    for _ in 0..4000 {
        rig.publish(device, "t", &reading, Qos::AtLeastOnce, 1);
        assert_eq!(rig.drain(consumer).len(), 1);
    }
    assert!(rig.broker.stats().never_written > 3800);
}
