//! Central brokers that cannot be reached while others of the same bridge can.

use super::*;

#[test]
fn while_a_broker_is_offline_the_list_does_not_change_and_nothing_else_waits_for_it() {
    let mine = moving("a b", "a b c", ["a", "a"]);
    let moved = moving("a b", "a b c", ["b", "c"]);
    let mut rig = Rig::new();
    rig.share("a b", 0);
    let a = rig.attach("a");
    let b = rig.attach("b");
    rig.tell(a, "a", true);
    rig.tell(b, "b", false);
    rig.say(&moved, 0..3);
    rig.share("a b c", 0);
    let c = rig.attach("c");
    rig.tell(c, "c", true);
    rig.advance_secs(PATIENCE_SECS - 10);
    rig.say(&moved, 3..5);
    rig.say(&mine, 0..2);
    assert_eq!((rig.waiting("b"), rig.waiting("c"), rig.drain(a)), (5, 0, numbers(0..2)));
    // Nobody takes its place: the others continue without it.
    rig.advance_secs(20);
    rig.say(&moved, 5..7);
    rig.say(&mine, 2..4);
    assert_eq!((rig.waiting("b"), rig.drain(c), rig.drain(a)), (5, numbers(5..7), numbers(2..4)));
    rig.tell(b, "b", true);
    assert_eq!(rig.drain(b), numbers(0..5));
}

#[test]
fn other_rules_wait_for_a_broker_that_is_offline_only_as_long_as_it_may_come_back_soon() {
    let mut rig = Rig::new();
    rig.share("a b", 0);
    let a = rig.attach("a");
    let b = rig.attach("b");
    rig.tell(a, "a", false);
    rig.tell(b, "b", false);
    let of =
        |broker: &str| (0..).map(|n| format!("t/{n}")).find(|topic| master("a b", topic) == broker).unwrap();
    rig.say(&of("b"), 0..3);
    rig.share("a b", 7);
    // Nobody can be reached: whoever is first must not overtake the other one.
    rig.advance_secs(10 * PATIENCE_SECS);
    rig.tell(a, "a", true);
    let topic = (0..).map(|n| format!("t/{n}")).find(|topic| {
        let map = BrokerRanking::new([("a", 1), ("b", 1)]);
        map.master(fnv(topic.as_bytes()) ^ 7, 1, 0) == Some(0)
    });
    rig.say(&topic.unwrap(), 0..2);
    rig.advance_secs(PATIENCE_SECS - 10);
    assert!(rig.payloads(a).is_empty());
    rig.advance_secs(20);
    assert_eq!(rig.drain(a), numbers(0..2));
}

#[test]
fn a_broker_that_is_offline_holds_up_the_others_no_longer_when_their_uplink_breaks_again_and_again() {
    let mut rig = Rig::new();
    rig.share("a b", 0);
    let a = rig.attach("a");
    let b = rig.attach("b");
    rig.tell(a, "a", true);
    rig.tell(b, "b", false);
    let by = |mark: u64, topic: &str| {
        BrokerRanking::new([("a", 1), ("b", 1)]).master(fnv(topic.as_bytes()) ^ mark, 1, 0).unwrap()
    };
    let topic = (0..).map(|n| format!("t/{n}")).find(|topic| (by(0, topic), by(7, topic)) == (1, 0)).unwrap();
    rig.say(&topic, 0..3);
    rig.share("a b", 7);
    rig.say(&topic, 3..5);
    assert!(rig.payloads(a).is_empty());
    for _ in 0..4 {
        rig.advance_secs(PATIENCE_SECS / 2);
        rig.tell(a, "a", false);
        rig.advance_secs(1);
        rig.tell(a, "a", true);
    }
    rig.advance_secs(2);
    assert_eq!(rig.drain(a), numbers(3..5));
}
