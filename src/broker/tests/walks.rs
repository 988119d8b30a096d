use std::sync::Arc;

use tidegate_model::QueueDef;
use tidegate_model::message::fields::DatedMessage;

use super::queues::{QUEUE, consumer};
use super::*;

/// Wants payloads that contain the text.
#[derive(Debug)]
struct Contains(&'static str);

impl Selector for Contains {
    fn wants(&self, DatedMessage(message, _): DatedMessage<'_>, _: u32) -> bool {
        String::from_utf8_lossy(message.payload()).contains(self.0)
    }

    fn memory(&self) -> usize {
        self.0.len()
    }
}

pub(super) fn choosy(text: &'static str) -> ConsumeRequest {
    ConsumeRequest { selector: Some(Arc::new(Contains(text))), ..consumer(1) }
}

/// A real selector, which knows what it can pass over.
fn selecting(text: &str) -> ConsumeRequest {
    let selector = tidegate_model::selector::Selector::parse(text).unwrap();
    ConsumeRequest { selector: Some(Arc::new(selector)), ..consumer(1) }
}

/// Publishes messages with the header `key`.
fn put_keys(rig: &mut Rig, publisher: ConnId, keys: impl Iterator<Item = (usize, &'static str)>) {
    for (n, key) in keys {
        let user = vec![("key".into(), key.into())];
        let properties = Some(Box::new(tidegate_model::Properties { user, ..Default::default() }));
        let head = MessageHead { qos: Qos::AtLeastOnce, properties, ..MessageHead::default() };
        let message = Message::new(QUEUE, format!("{key}{n}").as_bytes(), head);
        rig.send(publisher, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
    }
}

/// A small memory, so that backlogs are in the store alone.
fn small() -> Rig {
    Rig::with(BrokerConfig {
        queue_memory_bytes_max: 64 << 10,
        queue_window_bytes_max: 4 << 10,
        queue_defs: vec![QueueDef { redeliveries_max: None, ..QueueDef::default() }],
        ..BrokerConfig::default()
    })
}

fn ends(rig: &mut Rig, conn: ConnId) -> (Vec<String>, usize) {
    let heard = rig.heard(conn);
    let ends = heard.iter().filter(|event| matches!(event, ClientEvent::BrowseEnd { .. })).count();
    let texts = heard.iter().filter_map(|event| match event {
        ClientEvent::Deliver(delivery) => Some(payload(delivery)),
        _ => None,
    });
    (texts.collect(), ends)
}

#[test]
fn a_consumer_gets_what_it_wants_and_the_rest_waits_for_others_in_order() {
    let mut rig = Rig::new();
    let worker = rig.transient("w");
    rig.consume(worker, choosy("b"));
    let publisher = rig.transient("p");
    rig.put(publisher, &["a1", "b1", "a2", "b2", "a3"]);
    assert_eq!(rig.drain(worker), ["b1", "b2"]);
    let other = rig.worker("other");
    assert_eq!(rig.drain(other), ["a1", "a2", "a3"]);
}

#[test]
fn what_one_consumer_wants_lies_behind_a_deep_backlog_that_is_read_once() {
    let mut rig = small();
    let publisher = rig.transient("p");
    for n in 0..2000 {
        let text = if n % 500 == 499 { format!("wanted{n}") } else { format!("other{n}") };
        rig.publish(publisher, QUEUE, &text, Qos::AtLeastOnce, 1);
    }
    let worker = rig.transient("w");
    let read = rig.read;
    rig.consume(worker, choosy("wanted"));
    assert_eq!(rig.drain(worker), ["wanted499", "wanted999", "wanted1499", "wanted1999"]);
    let once = rig.read - read;
    assert!(once < 2500, "{once}");
    rig.publish(publisher, QUEUE, "wanted2000", Qos::AtLeastOnce, 1);
    assert_eq!(rig.drain(worker), ["wanted2000"]);
    assert!(rig.read - read - once < 200, "{}", rig.read - read - once);
    let other = rig.worker("other");
    let rest = rig.drain(other);
    assert_eq!((rest.len(), &*rest[0], &*rest[1995]), (1996, "other0", "other1998"));
}

#[test]
fn what_was_taken_out_of_turn_goes_back_to_its_place() {
    let mut rig = small();
    let publisher = rig.transient("p");
    for n in 0..600 {
        rig.publish(
            publisher,
            QUEUE,
            &format!("{}{n}", if n % 2 == 0 { "a" } else { "b" }),
            Qos::AtLeastOnce,
            1,
        );
    }
    let worker = rig.transient("w");
    rig.consume(worker, ConsumeRequest { messages_max: 1000, ..choosy("b") });
    let sent = rig.deliveries(worker).len();
    assert!(sent >= 100, "{sent}");
    let choosy_too = rig.transient("c");
    rig.consume(choosy_too, choosy("b1"));
    rig.lose(worker);
    assert!(rig.payloads(choosy_too).contains(&"b1".to_owned()));
    rig.lose(choosy_too);
    let other = rig.worker("other");
    let all = rig.drain(other);
    let numbers: Vec<u32> = all.iter().map(|text| text[1..].parse().unwrap()).collect();
    assert_eq!(numbers, (0..600).collect::<Vec<_>>());
}

#[test]
#[ignore = "slow"]
fn choosy_and_plain_consumers_together_take_every_message_once() {
    for seed in 0..20_u64 {
        let mut rig = small();
        let mut random = tidegate_model::Random(seed);
        let mut next = move |n: u64| random.below(n);
        let publisher = rig.transient("p");
        let mut put = 0;
        let mut taken = Vec::new();
        for round in 0..60 {
            for _ in 0..next(40) {
                rig.publish(
                    publisher,
                    QUEUE,
                    &format!("{}{put}", ["a", "b", "c"][put % 3]),
                    Qos::AtLeastOnce,
                    1,
                );
                put += 1;
            }
            let conn = rig.transient(&format!("w{round}"));
            let request = match next(4) {
                0 => consumer(1),
                1 => choosy("a"),
                2 => choosy("b"),
                _ => ConsumeRequest { messages_max: 1, ..choosy("c") },
            };
            rig.consume(conn, request);
            for delivery in rig.deliveries(conn) {
                if next(3) > 0 {
                    taken.push(payload(&delivery));
                    rig.ack(conn, delivery.id.unwrap());
                }
            }
            if next(2) == 0 {
                taken.extend(rig.drain(conn));
            }
            rig.lose(conn);
        }
        let last = rig.worker("last");
        taken.extend(rig.drain(last));
        taken.sort_unstable();
        let mut all: Vec<_> = (0..put).map(|n| format!("{}{n}", ["a", "b", "c"][n % 3])).collect();
        all.sort_unstable();
        assert_eq!(taken, all, "seed {seed}");
    }
}

#[test]
fn a_browser_sees_what_waits_takes_nothing_and_hears_the_end_once() {
    for count in [0, 3, 700] {
        let mut rig = small();
        let publisher = rig.transient("p");
        for n in 0..count {
            rig.publish(publisher, QUEUE, &n.to_string(), Qos::AtLeastOnce, 1);
        }
        let browser = rig.transient("b");
        rig.consume(browser, ConsumeRequest { browse: true, ..consumer(1) });
        let (texts, end) = ends(&mut rig, browser);
        assert_eq!(texts, (0..count).map(|n| n.to_string()).collect::<Vec<_>>());
        assert_eq!(end, 1);
        rig.publish(publisher, QUEUE, "late", Qos::AtLeastOnce, 1);
        assert_eq!(ends(&mut rig, browser), (vec![], 0));
        let worker = rig.worker("w");
        assert_eq!(rig.drain(worker).len(), count + 1);
    }
}

#[test]
fn a_browser_that_cannot_be_sent_more_goes_on_later_where_it_was() {
    let mut rig = small();
    let publisher = rig.transient("p");
    for n in 0..100 {
        rig.publish(publisher, QUEUE, &n.to_string(), Qos::AtLeastOnce, 1);
    }
    let browser = rig.transient("b");
    rig.broker.set_congested(browser, true, rig.now());
    rig.consume(browser, ConsumeRequest { browse: true, ..consumer(1) });
    assert_eq!(ends(&mut rig, browser), (vec![], 0));
    rig.broker.set_congested(browser, false, rig.now());
    rig.turn();
    let (texts, end) = ends(&mut rig, browser);
    assert_eq!((texts.len(), end), (100, 1));
}

#[test]
fn a_selector_that_finds_nothing_ends_and_hears_of_what_comes_later() {
    let mut rig = small();
    let publisher = rig.transient("p");
    put_keys(&mut rig, publisher, (0..1500).map(|n| (n, "a")));
    let worker = rig.transient("w");
    let read = rig.read;
    rig.consume(worker, selecting("key = 'b'"));
    assert_eq!(rig.drain(worker), Vec::<String>::new());
    assert!(rig.read - read < 200, "{} messages were read", rig.read - read);
    put_keys(&mut rig, publisher, [(7, "b")].into_iter());
    assert_eq!(rig.drain(worker), ["b7"]);
    let browser = rig.transient("b");
    rig.consume(browser, ConsumeRequest { browse: true, ..selecting("key = 'c'") });
    assert_eq!(ends(&mut rig, browser), (vec![], 1));
}

#[test]
fn whoever_selects_hides_nothing_from_others_who_look_for_something_else_or_for_everything() {
    let keys = ["a", "b", "c", "d"];
    let mut rig = small();
    let publisher = rig.transient("p");
    put_keys(&mut rig, publisher, (0..1600).map(|n| (n, keys[n / 400])));
    let [one, other, late, plain] = ["one", "other", "late", "plain"].map(|name| rig.transient(name));
    rig.consume(one, ConsumeRequest { messages_max: 5, ..selecting("key = 'b'") });
    rig.consume(other, ConsumeRequest { messages_max: 5, ..selecting("key = 'd' AND topic <> 'x'") });
    let browser = rig.transient("browser");
    rig.consume(browser, ConsumeRequest { browse: true, ..consumer(1) });
    rig.consume(late, ConsumeRequest { browse: true, ..selecting("key = 'c'") });
    let (seen, end) = ends(&mut rig, browser);
    // What the others had in flight by then is not shown.
    assert!(seen.len() >= 1590 && end == 1, "{} seen", seen.len());
    let (seen, end) = ends(&mut rig, late);
    assert_eq!((seen.len(), &*seen[0], end), (400, "c800", 1));
    let expected =
        |key: &str, from: usize| (from..from + 400).map(|n| format!("{key}{n}")).collect::<Vec<_>>();
    assert_eq!(rig.drain(one), expected("b", 400));
    assert_eq!(rig.drain(other), expected("d", 1200));
    rig.consume(plain, consumer(1));
    assert_eq!(rig.drain(plain), [expected("a", 0), expected("c", 800)].concat());
}
