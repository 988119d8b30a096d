//! A flood of `relaxed` messages beside a publisher that waits for the disk.

use tidegate_model::api::*;
use tidegate_model::limits::{FLOOD_MILLIS, SYNC_PRECEDENCE_MILLIS};
use tidegate_model::{Message, MessageHead, Qos};

use super::classes::limits;
use super::hold::World;

const CONSUMER: ConnId = ConnId(2);
const CAREFUL: ConnId = ConnId(9);
const FLOOD: u16 = 500;
/// A flood begins at an amount of memory, and a message takes less of it with pointers of 32 bits.
const EARLY_MAX: u16 = if usize::BITS == 32 { 300 } else { 250 };

impl World {
    fn after_an_alarm() -> Self {
        let mut world = Self::with(limits(), 1);
        world.connect(CAREFUL, SessionExpiry::WithConnection);
        world.alarm();
        world.effects.clear();
        world
    }

    fn alarm(&mut self) {
        let message =
            Message::new("sync/a", b"", MessageHead { qos: Qos::AtLeastOnce, ..MessageHead::default() });
        self.command(CAREFUL, ClientCommand::Publish(PublishRequest { tag: ReplyTag(1), message }));
        self.commit();
    }

    /// How many are acknowledged at once.
    fn flood(&mut self, qos: Qos) -> u16 {
        for tag in 1..=FLOOD {
            self.publish_to("relaxed/a", qos, tag);
        }
        assert!(self.round().is_none());
        self.published().len() as u16
    }
}

#[test]
fn a_flood_is_acknowledged_in_order_with_the_next_commit() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let mut world = World::after_an_alarm();
        let early = world.flood(qos);
        assert!((50..EARLY_MAX).contains(&early), "{early}");
        world.alarm();
        assert_eq!(world.published(), Vec::from_iter(early + 1..=FLOOD));
    }
}

#[test]
fn a_flood_is_held_only_for_a_moment_and_not_written_if_its_consumer_has_it() {
    for is_consumed in [false, true] {
        let mut world = World::after_an_alarm();
        let early = world.flood(Qos::AtLeastOnce);
        let batches = world.batches;
        world.commit();
        assert!(world.published().is_empty() && !world.broker.has_batch());
        assert_eq!(world.broker.next_deadline(), Some(world.now.mono.plus_millis(FLOOD_MILLIS)));
        if is_consumed {
            for delivery in world.deliveries(CONSUMER) {
                world.settle(CONSUMER, delivery);
            }
        } else {
            world.wait(FLOOD_MILLIS);
        }
        world.commit();
        assert_eq!(world.published(), Vec::from_iter(early + 1..=FLOOD));
        assert_eq!(world.batches - batches, u64::from(!is_consumed));
    }
}

#[test]
fn a_flood_is_slowed_neither_for_its_own_session_nor_long_after_the_last_alarm() {
    let mut world = World::after_an_alarm();
    world.wait(SYNC_PRECEDENCE_MILLIS);
    assert_eq!(world.flood(Qos::AtLeastOnce), FLOOD);
    world.publish_to("sync/a", Qos::AtLeastOnce, 1);
    world.commit();
    assert_eq!(world.published(), [1]);
    assert_eq!(world.flood(Qos::AtLeastOnce), FLOOD);
}

#[test]
fn some_thousand_messages_a_second_are_no_flood() {
    let mut world = World::after_an_alarm();
    for tag in 1..=2000 {
        world.publish_to("relaxed/a", Qos::AtLeastOnce, tag);
        assert!(world.round().is_none());
        assert_eq!(world.published(), [tag]);
        world.wait(u64::from(tag % 4 == 0));
    }
}
