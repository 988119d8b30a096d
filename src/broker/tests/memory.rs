//! Queues whose messages do not fit into the memory for queues.

use std::collections::BTreeSet;

use tidegate_model::QueueDef;
use tidegate_model::Random;

use super::queues::consumer;
use super::walks::choosy;
use super::*;

const WINDOWS_BYTES: usize = 64 << 10;

fn limits() -> BrokerConfig {
    BrokerConfig {
        packet_bytes_max: 32 << 10,
        queue_memory_bytes_max: WINDOWS_BYTES as u64,
        queue_window_bytes_max: 4 << 10,
        queue_defs: vec![QueueDef { redeliveries_max: None, ..QueueDef::default() }],
        ..BrokerConfig::default()
    }
}

fn padded(text: &str, bytes: usize) -> String {
    text.to_owned() + &" ".repeat(bytes)
}

impl Rig {
    /// Acknowledges whatever comes. Returns the payloads without padding, and the redelivery counts.
    fn drain_counted(&mut self, conn: ConnId) -> Vec<(String, u32)> {
        let mut all = Vec::new();
        loop {
            let deliveries = self.deliveries(conn);
            if deliveries.is_empty() {
                return all;
            }
            for delivery in deliveries {
                all.push((payload(&delivery).trim_end().to_owned(), delivery.redeliveries));
                self.ack(conn, delivery.id.unwrap());
            }
        }
    }
}

#[test]
fn returned_messages_are_trimmed_and_come_again_in_order_with_their_counts() {
    let mut rig = Rig::with(limits());
    let publisher = rig.transient("p");
    let leaving = rig.worker("leaving");
    let staying = rig.transient("staying");
    rig.consume(staying, ConsumeRequest { messages_max: 3, ..consumer(1) });
    for n in 0..12 {
        rig.put(publisher, &[&padded(&n.to_string(), 3000)]);
    }
    let held = rig.deliveries(staying);
    assert_eq!(
        held.iter().map(|held| payload(held).trim_end().to_owned()).collect::<Vec<_>>(),
        ["1", "3", "5"]
    );
    rig.lose(leaving);
    rig.broker.dispatcher.reclaim(WINDOWS_BYTES);
    assert!(rig.broker.gauges().queue_memory < 4 * 3000, "only what is in flight stays");

    // One is settled and one returned while the page is on its way. The third stays in flight.
    rig.auto = false;
    rig.ack(staying, held[0].id.unwrap());
    assert_eq!(rig.loads.len(), 1);
    rig.reject(staying, held[1].id.unwrap(), true);
    rig.auto = true;
    rig.turn();
    let expected = [0, 2, 3, 4, 6, 7, 8, 9, 10, 11].map(|n| (n.to_string(), 1));
    assert_eq!(rig.drain_counted(staying), expected);
    rig.reject(staying, held[2].id.unwrap(), true);
    assert_eq!(rig.drain_counted(staying), [("5".to_owned(), 1)]);
    assert_eq!(rig.broker.gauges().queued, 0);
}

#[test]
fn a_delayed_job_keeps_no_returned_one_in_memory() {
    let delayed = QueueDef { redelivery_delay_millis: 2000, ..QueueDef::default() };
    let mut rig = Rig::with(BrokerConfig { queue_defs: vec![delayed], ..limits() });
    let publisher = rig.transient("p");
    let leaving = rig.worker("leaving");
    for n in 0..12 {
        rig.put(publisher, &[&padded(&n.to_string(), 3000)]);
    }
    let first = rig.deliveries(leaving).remove(0);
    rig.reject(leaving, first.id.unwrap(), true);
    rig.goodbye(leaving);
    rig.broker.dispatcher.reclaim(WINDOWS_BYTES);
    assert!(rig.broker.gauges().queue_memory < 2 * 3000, "only the delayed job stays");

    let next = rig.worker("next");
    let jobs = |rig: &mut Rig| Vec::from_iter(rig.drain_counted(next).into_iter().map(|(job, _)| job));
    assert_eq!(jobs(&mut rig), Vec::from_iter((1..12).map(|n| n.to_string())));
    rig.advance_secs(2);
    assert_eq!(jobs(&mut rig), ["0"]);
}

#[test]
fn a_selector_finds_a_returned_message_that_was_trimmed_behind_others() {
    let mut rig = Rig::with(limits());
    let publisher = rig.transient("p");
    let leaving = rig.transient("leaving");
    let staying = rig.transient("staying");
    rig.consume(leaving, ConsumeRequest { messages_max: 21, ..consumer(1) });
    for wanted in ["b1", "b2"] {
        for _ in 0..20 {
            rig.put(publisher, &[&padded("a", 1000)]);
        }
        rig.put(publisher, &[wanted]);
    }
    rig.consume(staying, ConsumeRequest { messages_max: 1, ..choosy("b") });
    let held = rig.deliveries(staying);
    assert_eq!(held.iter().map(payload).collect::<Vec<_>>(), ["b2"]);
    rig.lose(leaving);
    rig.broker.dispatcher.reclaim(WINDOWS_BYTES);
    assert!(rig.broker.gauges().queue_memory < 1000, "only what is in flight stays");
    rig.ack(staying, held[0].id.unwrap());
    assert_eq!(rig.drain_counted(staying), [("b1".to_owned(), 1)]);
}

#[test]
fn backlogs_of_messages_above_every_limit_drain_together() {
    const MESSAGE_BYTES: usize = 2 << 20;
    let mut rig = Rig::with(limits());
    let publisher = rig.transient("p");
    let names = ["a", "b", "c", "d", "e"];
    for (name, text) in names.iter().flat_map(|name| [(name, "1"), (name, "2")]) {
        rig.publish(publisher, &format!("$queue/{name}"), &padded(text, MESSAGE_BYTES), Qos::AtLeastOnce, 1);
    }
    let workers = names.map(|name| rig.transient(name));
    for (conn, name) in workers.into_iter().zip(names) {
        let request = ConsumeRequest { queue: format!("$queue/{name}").into(), ..consumer(1) };
        rig.broker.handle(conn, ClientCommand::Consume(Box::new(request)), rig.now());
    }
    rig.turn();
    assert!(rig.broker.gauges().queue_memory < 3 * MESSAGE_BYTES, "one in flight and one in a window");
    let mut drained = names.map(|_| String::new());
    for (at, conn) in workers.into_iter().enumerate().cycle().take(50) {
        drained[at].extend(rig.drain_counted(conn).into_iter().map(|(text, _)| text));
    }
    assert_eq!(drained, ["12"; 5]);
}

#[test]
fn messages_that_only_a_volatile_queue_still_holds_count_towards_the_ceiling() {
    const MESSAGE_BYTES: usize = 8000;
    let limits = BrokerConfig { queue_window_bytes_max: 48 << 10, ..limits() };
    let ceiling = WINDOWS_BYTES + limits.overshoot_bytes_high() as usize;
    let mut rig = Rig::with(limits);
    let publisher = rig.transient("p");
    for (name, expiry) in [("stored", SessionExpiry::Never), ("volatile", SessionExpiry::WithConnection)] {
        let conn = rig.connect_with(name, |request| {
            request.receive_max = 1;
            request.expiry = expiry;
        });
        rig.subscribe(conn, "t", Qos::AtLeastOnce);
    }
    for _ in 0..5 {
        rig.publish(publisher, "t", &padded("", MESSAGE_BYTES), Qos::AtLeastOnce, 1);
    }
    assert!(rig.broker.gauges().queue_memory > 4 * MESSAGE_BYTES);
    for _ in 0..150 {
        rig.put(publisher, &[&padded("", MESSAGE_BYTES)]);
    }
    for n in 0..150 {
        rig.worker(&format!("w{n}"));
    }
    let memory = rig.broker.gauges().queue_memory;
    assert!((ceiling..ceiling + 3 * MESSAGE_BYTES).contains(&memory), "{memory} of {ceiling}");
}

/// Consumers of one queue, and what each holds.
struct Holders {
    rig: Rig,
    held: Vec<(ConnId, Vec<Delivery>)>,
    /// How often each unsettled message has failed, by its payload.
    returns: BTreeMap<String, u32>,
    delivered: BTreeSet<String>,
}

impl Holders {
    /// A new consumer takes the place `at`. Those at odd places have a selector.
    fn join(&mut self, at: usize) {
        self.rig.auto = true;
        let conn = self.rig.transient(&format!("c{at}"));
        let request = if at % 2 == 1 { choosy("b") } else { consumer(1) };
        self.rig.consume(conn, ConsumeRequest { messages_max: 4, ..request });
        self.held[at].0 = conn;
    }

    fn receive(&mut self) {
        for (conn, held) in &mut self.held {
            for delivery in self.rig.deliveries(*conn) {
                let is_repeated = !self.delivered.insert(payload(&delivery));
                assert_eq!(delivery.redeliveries, self.returns[&payload(&delivery)].max(is_repeated.into()));
                held.push(delivery);
            }
        }
        let all: Vec<String> = self.held.iter().flat_map(|(_, held)| held).map(payload).collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "nothing is in flight twice");
    }

    fn answer(&mut self, at: usize, accepts: bool) {
        let (conn, held) = &mut self.held[at];
        let Some(delivery) = held.pop() else { return };
        if accepts {
            self.returns.remove(&payload(&delivery));
            self.rig.ack(*conn, delivery.id.unwrap());
        } else {
            self.returns.entry(payload(&delivery)).and_modify(|count| *count += 1);
            self.rig.reject(*conn, delivery.id.unwrap(), true);
        }
    }

    fn leave(&mut self, at: usize) {
        self.rig.settle_store();
        self.receive();
        let held = std::mem::take(&mut self.held[at].1);
        let number = |text: &String| text[1..].trim_end().parse::<u32>().unwrap();
        if let Some(oldest) = held.iter().map(payload).min_by_key(number) {
            self.returns.entry(oldest).and_modify(|count| *count += 1);
        }
        self.rig.lose(self.held[at].0);
    }
}

#[test]
fn every_message_is_settled_once_however_returns_trims_and_pages_interleave() {
    const CONSUMERS: usize = 4;
    for seed in 0..8 {
        eprintln!("seed {seed}");
        let mut random = Random(seed);
        let mut rig = Rig::with(limits());
        let publisher = rig.transient("p");
        let texts = (0..80).map(|n| padded(&format!("{}{n}", ["a", "a", "b"][n % 3]), 1500));
        let returns = texts.inspect(|text| rig.put(publisher, &[text])).map(|text| (text, 0)).collect();
        let mut all = Holders {
            rig,
            held: vec![(publisher, Vec::new()); CONSUMERS],
            returns,
            delivered: BTreeSet::new(),
        };
        for at in 0..CONSUMERS {
            all.join(at);
        }
        for _ in 0..300 {
            all.receive();
            all.rig.auto = false;
            let at = random.number() as usize % CONSUMERS;
            match random.number() % 12 {
                0 => {
                    all.leave(at);
                    all.rig.broker.dispatcher.reclaim(WINDOWS_BYTES);
                    all.join(at);
                }
                1..=3 => all.rig.broker.dispatcher.reclaim(WINDOWS_BYTES),
                4..=6 => all.answer(at, false),
                7..=8 => all.answer(at, true),
                _ => _ = all.rig.serve_page(),
            }
            all.rig.turn();
        }
        all.rig.auto = true;
        all.rig.turn();
        for at in (0..CONSUMERS).cycle().take(400) {
            all.receive();
            all.answer(at, true);
        }
        assert_eq!((all.returns.len(), all.rig.broker.gauges().queued), (0, 0));
    }
}

/// Workers with a queue each, which together hold more jobs than memory allows. Each queue has `jobs`.
fn crowded(workers: usize, jobs: usize) -> (Rig, Vec<ConnId>) {
    let mut rig = Rig::new();
    let publisher = rig.transient("p");
    let mut conns = Vec::new();
    for number in 0..workers {
        let queue = format!("$queue/{number}");
        for _ in 0..jobs {
            rig.publish(publisher, &queue, &padded("job", 1_000_000), Qos::AtLeastOnce, 1);
        }
        let worker = rig.transient(&format!("worker-{number}"));
        rig.consume(worker, ConsumeRequest { queue: queue.into(), messages_max: 1, ..consumer(1) });
        conns.push(worker);
    }
    rig.settle_store();
    (rig, conns)
}

fn paused_secs(rig: &Rig) -> Option<u64> {
    rig.broker.paused_queue(rig.now()).map(|(_, time)| time.as_secs())
}

#[test]
fn a_pause_for_memory_lasts_since_the_last_delivery() {
    let (mut rig, workers) = crowded(16, 1);
    rig.advance_secs(40);
    assert_eq!(paused_secs(&rig), Some(40));

    let job = rig.deliveries(workers[0]).remove(0);
    rig.ack(workers[0], job.id.unwrap());
    rig.advance_secs(5);
    assert_eq!(paused_secs(&rig), Some(5));
}

#[test]
fn queues_are_not_paused_while_all_their_workers_are_busy() {
    let (mut rig, workers) = crowded(16, 2);
    for worker in workers {
        if rig.deliveries(worker).is_empty() {
            rig.lose(worker);
        }
    }
    rig.advance_secs(40);
    assert!(rig.broker.view().budget.is_at_ceiling());
    assert_eq!(paused_secs(&rig), None);
}
