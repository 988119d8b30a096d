use super::*;
use crate::DeferredCommand;
use crate::state::queue::flow_control::ConsumerWait;

/// Memory for queues in these tests: a queue without a copy in the store may have a fifth of the half of it.
const MEMORY: usize = 2 << 20;

fn rig() -> Rig {
    Rig::with(BrokerConfig { queue_memory_bytes_max: MEMORY as u64, ..BrokerConfig::default() })
}

/// What the hub does for a publisher: it keeps a command that was given back, and offers it again when the
/// broker says so.
struct Publisher {
    conn: ConnId,
    topic: &'static str,
    size: usize,
    qos: Qos,
    held: Option<(Box<ClientCommand>, ConsumerWait)>,
    sent: usize,
}

impl Publisher {
    fn new(rig: &mut Rig, name: &str, topic: &'static str) -> Self {
        Self { conn: rig.transient(name), topic, size: 8000, qos: Qos::AtLeastOnce, held: None, sent: 0 }
    }

    /// Offers the next message; `false`: it waits.
    fn offer(&mut self, rig: &mut Rig) -> bool {
        let command = match self.held.take() {
            Some((command, wait)) if rig.broker.keeps_waiting(self.conn, &wait, rig.now()) => {
                self.held = Some((command, wait));
                return false;
            }
            Some((command, _)) => *command,
            None => {
                let payload = "0".repeat(self.size - 8) + &format!("{:0>8}", self.sent);
                let message = rig.message(self.topic, &payload, self.qos, false);
                ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message })
            }
        };
        let handled = rig.broker.handle_or_wait(self.conn, command, false, rig.now());
        let wait = |later: DeferredCommand| (later.command, later.consumer.expect("it waits for a consumer"));
        self.held = handled.not_now().map(wait);
        rig.turn();
        if self.qos == Qos::ExactlyOnce && self.held.is_none() {
            rig.send(self.conn, ClientCommand::Release { tag: ReplyTag(1) });
        }
        assert!(rig.broker.gauges().queue_memory <= MEMORY, "I5");
        self.sent += usize::from(self.held.is_none());
        self.held.is_none()
    }

    /// Offers messages until one has to wait; says how many passed.
    fn fill(&mut self, rig: &mut Rig) -> usize {
        (0..1000).take_while(|_| self.offer(rig)).count()
    }

    /// Waits for so long, with a check of it now and then; says after how many milliseconds it waited no
    /// longer.
    fn wait(&mut self, rig: &mut Rig, millis: u64) -> Option<u64> {
        for at in (0..millis).step_by(5) {
            if self.offer(rig) {
                return Some(at);
            }
            rig.mono = rig.mono.plus_millis(5);
            rig.broker.check_flow_control(rig.now());
        }
        None
    }
}

/// A consumer that has ten messages in flight at most.
fn consumer(rig: &mut Rig, name: &str, filter: &str) -> ConnId {
    let conn = rig.connect_with(name, |request| {
        request.expiry = SessionExpiry::WithConnection;
        request.receive_max = 10;
    });
    rig.heard(conn);
    rig.subscribe(conn, filter, Qos::AtLeastOnce);
    conn
}

/// Acknowledges up to `count` deliveries, and hands their numbers on.
fn take(rig: &mut Rig, conn: ConnId, count: usize, taken: &mut Vec<usize>) {
    let mut deliveries = rig.deliveries(conn);
    let rest = deliveries.split_off(count.min(deliveries.len()));
    for delivery in &deliveries {
        taken.push(payload(delivery).trim_start_matches('0').parse().unwrap_or(0));
        rig.broker.handle(conn, settled(delivery.id.unwrap()), rig.now());
    }
    rig.turn();
    let fresh = rig.heard(conn);
    rig.heard.insert(conn, rest.into_iter().map(ClientEvent::Deliver).chain(fresh).collect());
}

#[test]
fn publishers_wait_for_a_consumer_with_too_much_waiting_and_nothing_is_written() {
    let mut rig = rig();
    let slow = consumer(&mut rig, "slow", "t");
    let mut publisher = Publisher::new(&mut rig, "p", "t");
    let mut taken = Vec::new();
    let first = publisher.fill(&mut rig);
    assert!((20..60).contains(&first), "{first} messages");
    for _ in 0..100 {
        take(&mut rig, slow, 1, &mut taken);
        publisher.fill(&mut rig);
    }
    assert!(publisher.sent <= first + 100, "it goes at the consumer's pace");
    assert_eq!(taken, (0..100).collect::<Vec<_>>());
    assert_eq!((rig.queue("slow").id, rig.store.applied.queues.len()), (None, 0));
}

#[test]
#[ignore = "slow"]
fn publishers_of_messages_of_any_size_wait_before_anything_is_written() {
    for size in (1..=16).map(|n| n * 25_000) {
        let mut rig = rig();
        let slow = consumer(&mut rig, "slow", "t");
        let mut publisher = Publisher { size, ..Publisher::new(&mut rig, "p", "t") };
        let mut taken = Vec::new();
        for _ in 0..50 {
            publisher.fill(&mut rig);
            assert_eq!(rig.queue("slow").id, None, "{size} bytes, message {}", publisher.sent);
            take(&mut rig, slow, 1, &mut taken);
        }
        assert_eq!(taken, (0..50).collect::<Vec<_>>());
    }
}

#[test]
fn who_stands_still_is_waited_for_a_second_and_then_its_messages_go_to_disk_and_come_back() {
    let mut rig = rig();
    let slow = consumer(&mut rig, "slow", "t");
    let mut publisher = Publisher::new(&mut rig, "p", "t");
    publisher.fill(&mut rig);
    assert!((1000..1050).contains(&publisher.wait(&mut rig, 5000).expect("it goes on")));
    for _ in 0..1000 {
        assert!(publisher.offer(&mut rig), "nobody waits for it any more");
    }
    assert!(rig.queue("slow").id.is_some());
    let mut taken = Vec::new();
    rig.advance_secs(1);
    while rig.queue("slow").id.is_some() {
        take(&mut rig, slow, 10, &mut taken);
    }
    assert!(rig.queue("slow").messages > 0, "it need not become empty for that");
    publisher.fill(&mut rig);
    assert_eq!(rig.queue("slow").id, None);
    while taken.len() < publisher.sent {
        take(&mut rig, slow, 10, &mut taken);
    }
    assert_eq!(taken, (0..publisher.sent).collect::<Vec<_>>());
}

#[test]
fn who_stands_still_with_one_large_message_is_waited_for_a_second_too() {
    let mut rig = rig();
    let _slow = consumer(&mut rig, "slow", "t");
    // Another one has no room beside it, neither at the consumer nor in memory.
    let mut publisher = Publisher { size: 1_100_000, ..Publisher::new(&mut rig, "p", "t") };
    assert_eq!(publisher.fill(&mut rig), 1);
    let waited = publisher.wait(&mut rig, 5000).expect("it goes on");
    assert!((1000..1050).contains(&waited), "{waited} ms");
}

#[test]
fn who_keeps_others_waiting_is_not_waited_for() {
    for topics in [["t", "t"], ["slow", "quick"]] {
        let mut rig = rig();
        let _slow = consumer(&mut rig, "slow", topics[0]);
        let quick = consumer(&mut rig, "quick", topics[1]);
        let mut publisher = Publisher::new(&mut rig, "p", topics[0]);
        let mut taken = Vec::new();
        while publisher.offer(&mut rig) {
            // By turns, if there are two topics.
            publisher.topic = topics[publisher.sent % 2];
            take(&mut rig, quick, 10, &mut taken);
        }
        let waited = publisher.wait(&mut rig, 1000).expect("it goes on");
        assert!((50..100).contains(&waited), "{waited} ms");
    }
}

#[test]
#[ignore = "slow"]
fn nobody_waits_for_a_link_or_for_itself_and_a_link_waits_for_nobody() {
    let mut rig = rig();
    let link = rig.connect_with("link", |request| {
        request.kind = SessionKind::Bridge;
        request.receive_max = 10;
    });
    rig.settle_store();
    rig.heard(link);
    rig.subscribe(link, "up", Qos::AtLeastOnce);
    let mut publisher = Publisher::new(&mut rig, "p", "up");
    assert_eq!(publisher.fill(&mut rig), 1000);
    rig.subscribe(publisher.conn, "own", Qos::AtLeastOnce);
    publisher.topic = "own";
    assert_eq!(publisher.fill(&mut rig), 1000);
    let _slow = consumer(&mut rig, "slow", "down");
    for n in 0..1000 {
        rig.publish(link, "down", &"x".repeat(1000), Qos::AtLeastOnce, n);
    }
    assert_eq!(rig.queue("slow").messages, 1000);
}

#[test]
fn who_owes_acknowledgements_waits_for_a_moment_only() {
    let mut rig = rig();
    let _slow = consumer(&mut rig, "slow", "t");
    let mut publisher = Publisher::new(&mut rig, "p", "t");
    rig.subscribe(publisher.conn, "news", Qos::AtLeastOnce);
    let reporter = rig.transient("reporter");
    rig.publish(reporter, "news", "x", Qos::AtLeastOnce, 1);
    publisher.fill(&mut rig);
    assert_eq!(publisher.wait(&mut rig, 1000), Some(20));
    assert_eq!(publisher.fill(&mut rig), 1000);
}

#[test]
#[ignore = "slow"]
fn a_message_in_many_queues_takes_memory_once() {
    let mut rig = rig();
    let consumers: Vec<_> = (0..50).map(|n| consumer(&mut rig, &format!("c{n}"), "t")).collect();
    let mut publisher = Publisher::new(&mut rig, "p", "t");
    let first = publisher.fill(&mut rig);
    assert!(first > 20, "{first} messages");
    let mut taken = vec![Vec::new(); consumers.len()];
    while taken[0].len() < 200 {
        for (conn, taken) in consumers.iter().zip(&mut taken) {
            take(&mut rig, *conn, 10, taken);
        }
        publisher.fill(&mut rig);
    }
    assert_eq!(rig.store.applied.queues.len(), 0, "nothing was written");
    assert!(taken.iter().all(|taken| taken.iter().copied().eq(0..taken.len())));
}

#[test]
#[ignore = "slow"]
fn the_waits_for_thirty_stalled_consumers_do_not_add_up_and_each_is_waited_for_again_once_it_works() {
    let mut rig = rig();
    let mut publisher = Publisher::new(&mut rig, "p", "t");
    let screens: Vec<_> = (0..30).map(|n| consumer(&mut rig, &format!("screen-{n}"), "t")).collect();
    let waited: u64 = (0..200).map(|_| publisher.wait(&mut rig, 60_000).expect("it goes on")).sum();
    assert!((1000..1100).contains(&waited), "{waited} ms");
    rig.advance_secs(1);
    for screen in &screens {
        assert_eq!(rig.drain(*screen).len(), 200);
    }
    assert!(publisher.fill(&mut rig) < 100);
    assert_eq!(rig.store.applied.queues.len(), 0, "all are served from memory");
}

#[test]
fn a_consumer_that_works_is_still_waited_for_after_publishers_have_given_up_on_another() {
    let mut rig = rig();
    let _stalled = consumer(&mut rig, "stalled", "t");
    let working = consumer(&mut rig, "working", "u");
    let mut first = Publisher::new(&mut rig, "first", "t");
    let mut second = Publisher::new(&mut rig, "second", "u");
    let mut taken = Vec::new();
    first.fill(&mut rig);
    while first.wait(&mut rig, 50).is_none() {
        second.fill(&mut rig);
        take(&mut rig, working, 10, &mut taken);
    }
    assert!(second.fill(&mut rig) < 100);
    assert_eq!(rig.queue("working").id, None);
}

#[test]
fn a_hung_worker_stops_a_publisher_of_its_empty_queue_for_only_a_second() {
    let mut rig = rig();
    let worker = consumer(&mut rig, "worker", "$share/g/readings");
    rig.subscribe(worker, "$share/g/pictures", Qos::AtLeastOnce);
    let mut sensor = Publisher::new(&mut rig, "sensor", "readings");
    for _ in 0..10 {
        assert!(sensor.offer(&mut rig));
    }
    let mut camera = Publisher { size: 1_100_000, ..Publisher::new(&mut rig, "camera", "pictures") };
    let waited = camera.wait(&mut rig, 5000).expect("it goes on");
    assert!((1000..1050).contains(&waited), "{waited} ms");
    assert_eq!(rig.drain(worker).len(), 11);
}

#[test]
fn a_shared_subscription_that_has_caught_up_is_served_from_memory_again() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let mut rig = rig();
        let worker = consumer(&mut rig, "worker", "other");
        rig.subscribe(worker, "$share/g/t", qos);
        let mut publisher = Publisher { qos, ..Publisher::new(&mut rig, "p", "t") };
        publisher.fill(&mut rig);
        publisher.wait(&mut rig, 5000).expect("it goes on");
        assert!((0..200).all(|_| publisher.offer(&mut rig)), "nobody waits for a worker that pauses");
        assert!(!rig.store.applied.queues.is_empty());
        rig.advance_secs(1);
        assert_eq!(rig.drain(worker).len(), publisher.sent);
        for _ in 0..3 {
            let burst = publisher.fill(&mut rig);
            assert!((20..100).contains(&burst), "{qos:?}: the publisher waits after {burst} messages");
            assert!(rig.store.applied.queues.is_empty());
            assert_eq!(rig.drain(worker).len(), burst);
        }
    }
}
