//! The window alone, driven by hand.

use proptest::prelude::*;
use tidegate_model::{DeliveryId, MessageHead};

use super::*;

fn window_of(window: u16, inflight_bytes_max: u32) -> Window {
    Window::new(&LinkConfig { window, inflight_bytes_max, ..LinkConfig::default() })
}

fn entry(n: u16) -> Entry {
    let delivery = DeliveryId::new(n).unwrap();
    Entry::new(
        Priority::Normal,
        delivery,
        Message::new("t", &n.to_be_bytes(), MessageHead::default()),
        false,
        false,
    )
}

/// Delivery, tag, and whether it may have been sent before.
fn send_all(window: &mut Window) -> Vec<(u16, u64, bool)> {
    let mut sent = vec![];
    while let Some(entry) = window.peek() {
        let delivery = entry.delivery.get();
        let (tag, duplicate) = window.send(Mono(0));
        sent.push((delivery, tag.0, duplicate));
    }
    sent
}

#[test]
fn what_is_sent_again_keeps_order_and_tag_and_is_marked() {
    let mut window = window_of(10, 1 << 20);
    for n in 1..=3 {
        window.push(entry(n));
    }
    assert_eq!(send_all(&mut window), [(1, 0, false), (2, 1, false), (3, 2, false)]);
    assert_eq!(window.settle(MessageTag(1)).unwrap().delivery.get(), 2);
    window.rewind(10);
    window.push(entry(4));
    assert_eq!(send_all(&mut window), [(1, 0, true), (3, 2, true), (4, 3, false)]);
}

#[test]
fn the_run_is_contiguous_so_that_a_late_first_acknowledgement_holds_the_rest() {
    let mut window = window_of(3, 1 << 20);
    for n in 1..=5 {
        window.push(entry(n));
    }
    assert_eq!(send_all(&mut window).len(), 3);
    window.settle(MessageTag(1)).unwrap();
    window.settle(MessageTag(2)).unwrap();
    assert!(window.peek().is_none());
    window.settle(MessageTag(0)).unwrap();
    assert_eq!(send_all(&mut window).len(), 2);
}

#[test]
fn bytes_bound_the_run_but_one_message_always_goes() {
    let size = u32::from(entry(1).message.size() as u16);
    let mut window = window_of(100, 2 * size);
    for n in 1..=3 {
        window.push(entry(n));
    }
    assert_eq!(send_all(&mut window).len(), 2);
    let mut tiny = window_of(100, 1);
    for n in 1..=2 {
        tiny.push(entry(n));
    }
    assert_eq!(send_all(&mut tiny).len(), 1);
}

#[test]
fn a_stretched_window_lets_others_pass_a_message_that_is_never_answered() {
    let mut window = window_of(3, 1 << 20);
    for n in 1..=9 {
        window.push(entry(n));
    }
    send_all(&mut window);
    window.settle(MessageTag(1)).unwrap();
    window.settle(MessageTag(2)).unwrap();
    assert!(window.peek().is_none());
    window.stretch();
    assert_eq!(send_all(&mut window), [(4, 3, false), (5, 4, false)], "two beside the one that waits");
    assert_eq!(window.oldest(), Some((MessageTag(0), Mono(0))));
    window.rewind(3);
    assert_eq!(send_all(&mut window).len(), 1, "the next connection starts as always");
}

#[test]
fn a_delivery_that_is_deferred_holds_up_its_own_topic_alone() {
    let on = |n: u16, topic: &str| {
        let message = Message::new(topic, &n.to_be_bytes(), MessageHead::default());
        Entry::new(Priority::Normal, DeliveryId::new(n).unwrap(), message, false, false)
    };
    let mut window = window_of(10, 1 << 20);
    for (n, topic) in [(1, "bad"), (2, "bad"), (3, "good"), (4, "bad"), (5, "good")] {
        window.push(on(n, topic));
    }
    window.peek().unwrap();
    let (tag, _) = window.send(Mono(0));
    window.change_state(tag, |_| SuspicionState::Deferred);
    window.rewind(10);
    assert_eq!(send_all(&mut window), [(3, 2, false), (5, 4, false)]);
    window.settle(MessageTag(2)).unwrap();
    window.change_state(tag, |_| SuspicionState::Resumed);
    assert_eq!((window.deferred(), window.isolating()), (0, 1));
    assert_eq!(send_all(&mut window), [(1, 0, true), (2, 1, false), (4, 3, false)]);
}

#[test]
fn what_the_central_broker_rejected_for_now_goes_next_and_the_rest_is_not_repeated() {
    let mut window = window_of(10, 1 << 20);
    for n in 1..=4 {
        window.push(entry(n));
    }
    send_all(&mut window);
    window.put_back(MessageTag(1));
    window.push(entry(5));
    assert_eq!(window.in_flight(), 3);
    assert_eq!(send_all(&mut window), [(2, 1, false), (5, 4, false)]);
}

#[test]
fn an_acknowledgement_for_what_this_connection_has_not_sent_settles_nothing() {
    let mut window = window_of(1, 1 << 20);
    for n in 1..=2 {
        window.push(entry(n));
    }
    send_all(&mut window);
    assert!(window.settle(MessageTag(1)).is_none() && window.settle(MessageTag(9)).is_none());
    window.rewind(1);
    assert!(window.settle(MessageTag(0)).is_none(), "it waits to be sent again");
    assert_eq!(window.unsettled(), 2);
}

#[test]
fn after_a_reconnect_a_higher_priority_overtakes_what_is_resent() {
    let high = |n| Entry { priority: Priority::High, ..entry(n) };
    let mut window = window_of(4, 1 << 20);
    for n in 1..=3 {
        window.push(entry(n));
    }
    send_all(&mut window);
    window.push(high(4));
    send_all(&mut window);
    window.rewind(4);
    window.push(high(5));
    assert_eq!(send_all(&mut window), [(4, 3, true), (5, 4, false), (1, 0, true), (2, 1, true)]);
    assert_eq!(window.oldest().map(|(tag, _)| tag), Some(MessageTag(3)), "in the order of this connection");
}

#[test]
fn a_higher_priority_overtakes_at_most_one_window_long() {
    let mut window = window_of(2, 1 << 20);
    window.push(entry(1));
    send_all(&mut window);
    window.rewind(2);
    for n in 2..=9 {
        window.push(Entry { priority: Priority::High, ..entry(n) });
    }
    for (_, tag, _) in send_all(&mut window) {
        window.settle(MessageTag(tag)).unwrap();
    }
    assert_eq!(send_all(&mut window), [(1, 0, true)]);
}

proptest! {
    #![proptest_config(tidegate_model::testing::proptest_config())]

    #[test]
    fn nothing_is_lost_and_first_sends_keep_the_order(ops in prop::collection::vec(0u8..6, 1..200)) {
        let mut window = window_of(4, 1 << 20);
        let mut next = 1u16;
        let mut first_sends = vec![];
        let mut settled = vec![];
        let mut in_flight: Vec<MessageTag> = vec![];
        for op in ops {
            match op {
                0 | 1 => { window.push(entry(next)); next += 1; }
                2 => for (delivery, tag, duplicate) in send_all(&mut window) {
                    if !duplicate { first_sends.push(delivery); }
                    in_flight.push(MessageTag(tag));
                },
                3 => if let Some(tag) = in_flight.pop() { settled.push(window.settle(tag).unwrap().delivery.get()); },
                4 => if !in_flight.is_empty() { settled.push(window.settle(in_flight.remove(0)).unwrap().delivery.get()); },
                _ => { window.rewind(4); in_flight.clear(); }
            }
            prop_assert_eq!(window.unsettled() + settled.len(), usize::from(next - 1));
            prop_assert!(in_flight.len() <= 4 && window.in_flight() == in_flight.len());
        }
        prop_assert!(first_sends.is_sorted());
        while window.unsettled() > 0 {
            in_flight.extend(send_all(&mut window).iter().map(|s| MessageTag(s.1)));
            settled.extend(in_flight.drain(..).map(|tag| window.settle(tag).unwrap().delivery.get()));
        }
        settled.sort_unstable();
        prop_assert_eq!(settled, (1..next).collect::<Vec<_>>());
    }
}
