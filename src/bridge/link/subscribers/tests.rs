use tidegate_model::{DeliveryId, Message, MessageHead, Wall};

use super::*;

const HOME: u64 = 0xabc;
const WAIT_MILLIS: u64 = 600_000;

fn at(secs: u64) -> Now {
    Now { mono: Mono(secs * 1_000_000), wall: Wall(secs * 1000) }
}

fn recalled(note: &[&str], now: Now) -> Subscribers {
    let mut subscribers = Subscribers::new(WAIT_MILLIS);
    subscribers.recall(note.iter().map(|text| (*text).into()).collect(), &[HOME], now);
    subscribers
}

fn connect(subscribers: &mut Subscribers, memory: Memory, now: Now) {
    subscribers.down();
    subscribers.login_started(HOME, false);
    subscribers.login_accepted(memory);
    subscribers.up(now);
}

fn window_of(topics: &[&str]) -> Window {
    let mut window = Window::new(&crate::config::LinkConfig::default());
    for (topic, id) in topics.iter().zip(1..) {
        let message = Message::new(topic, b"", MessageHead::default());
        window.push(Entry::new(Priority::Normal, DeliveryId::new(id).unwrap(), message, false, false));
    }
    window
}

/// The deliveries that are sent at this moment, if each gets 0x10 at once.
fn tries(subscribers: &mut Subscribers, window: &mut Window, now: Mono) -> Vec<u16> {
    let mut sent = Vec::new();
    while let Ok(Some(entry)) = subscribers.peek(window, now, now) {
        sent.push(entry.delivery().get());
        let (tag, _) = window.send(now);
        subscribers.sent();
        assert!(!matches!(subscribers.peek(window, now, now), Ok(Some(_))), "one at a time");
        assert!(matches!(subscribers.unrouted(now), Unrouted::Held { .. }));
        window.put_back(tag);
    }
    sent
}

#[test]
fn only_a_lost_session_at_a_broker_that_had_subscribers_begins_a_wait() {
    for (note, memory, waits) in [
        ("abc subscribed", Memory::New, true),
        ("abc subscribed", Memory::Kept, false),
        ("abc subscribed", Memory::Unwanted, false),
        ("abc lost", Memory::Kept, true),
        ("def subscribed", Memory::New, false),
        ("abc unreadable", Memory::New, false),
    ] {
        let mut subscribers = recalled(&[note], at(0));
        connect(&mut subscribers, memory, at(1));
        assert_eq!(subscribers.is_waiting(), waits, "{note}, {memory:?}");
    }
}

#[test]
fn a_session_that_a_probe_or_an_unanswered_login_has_made_counts_as_lost() {
    let causes: [fn(&mut Subscribers); 2] = [|it| it.session_lost(HOME), |it| it.login_started(HOME, false)];
    for cause in causes {
        let mut subscribers = recalled(&["abc subscribed"], at(0));
        cause(&mut subscribers);
        connect(&mut subscribers, Memory::Kept, at(1));
        assert!(subscribers.is_waiting());
    }
}

#[test]
fn idle_reconnects_and_acknowledgements_write_nothing_and_refused_logins_write_once() {
    let mut subscribers = recalled(&["abc subscribed"], at(0));
    connect(&mut subscribers, Memory::Kept, at(1));
    subscribers.routed(at(2).mono);
    assert_eq!(subscribers.history.take_note(), None);
    let mut notes = Vec::new();
    for _ in 0..10 {
        subscribers.login_started(HOME, true);
        notes.extend(subscribers.history.take_note());
        subscribers.login_refused();
        notes.extend(subscribers.history.take_note());
    }
    assert_eq!(notes, [NoteUpdate { texts: ["abc lost".into()].into(), is_urgent: true }]);
    connect(&mut subscribers, Memory::Kept, at(3));
    assert!(!subscribers.is_waiting());
}

#[test]
fn a_recalled_wait_has_what_is_left_of_it_and_never_more_than_all() {
    for (now, until) in [(400, Some(700)), (50, Some(650)), (700, None)] {
        let mut subscribers = recalled(&["abc waiting 100000"], at(now));
        connect(&mut subscribers, Memory::New, at(now));
        assert_eq!(subscribers.holds_until(), until.map(|secs| at(secs).mono));
    }
}

#[test]
fn a_round_has_the_oldest_message_and_those_of_other_topics_in_rotation_and_rounds_get_rarer() {
    let mut subscribers = recalled(&["abc lost"], at(0));
    connect(&mut subscribers, Memory::Kept, at(0));
    let window = &mut window_of(&["a", "a", "b", "c", "b", "d", "e", "f", "g"]);
    let mut round = |secs| tries(&mut subscribers, window, at(secs).mono);
    assert_eq!([round(0), round(4), round(5)], [vec![1, 3, 4, 6, 7], vec![], vec![1, 8, 9, 3, 4]]);
    assert_eq!([500, 529, 530].map(|secs| round(secs).len()), [5, 0, 5]);
    subscribers.retry(at(531).mono);
    assert_eq!(tries(&mut subscribers, window, at(531).mono).len(), tries::ROUND_MESSAGES_MAX);
}

#[test]
fn a_try_that_is_never_answered_holds_up_only_its_own_topic() {
    let mut subscribers = recalled(&["abc lost"], at(0));
    connect(&mut subscribers, Memory::Kept, at(0));
    let window = &mut window_of(&["a", "a", "b"]);
    tries(&mut subscribers, window, at(0).mono);
    let sent_at = at(5).mono;
    assert!(subscribers.peek(window, sent_at, sent_at).unwrap().is_some());
    window.send(sent_at);
    subscribers.sent();
    assert_eq!(subscribers.peek(window, sent_at, at(6).mono).err(), Some(at(15).mono));
    assert_eq!(subscribers.peek(window, sent_at, at(15).mono).unwrap().unwrap().delivery().get(), 3);
}
