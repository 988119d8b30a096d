//! How full a message may make its file: a pure table from the class of the message and of its consumer to a ceiling.

use tidegate_model::storage::MessageSpace;

use super::SCARCE_PERCENT;

/// How the consumer of a queue is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsumerClass {
    /// It takes a new message at once, and so frees its room.
    KeepsUp,
    /// It has freed the room for the message since the file became full.
    Drains,
    /// It has a backlog, as a bridge in an outage, or it is stalled and its queue is nearly empty.
    Behind,
    /// It is offline or acknowledges nothing, and its queue is not nearly empty.
    Stalled,
}

/// A mark in a file, the lowest first. A file counts as full while it still has a reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ceiling {
    /// For stalled consumers, so that the last of the disk is kept for bridges and working consumers.
    Scarce,
    /// For other backlogs.
    Full,
    /// For the first retained states of expected devices, of which thousands must not take the room of alarms.
    FirstStates,
    /// For messages that replace others, whose room is free only after the next checkpoint.
    Replacing,
    /// For wills, and a bridge's messages of high priority.
    Urgent,
    /// For consumers that keep up, so that local traffic continues while an outage has filled the disk.
    Exhausted,
}

impl Ceiling {
    pub(super) fn of(consumer: ConsumerClass, is_urgent: bool) -> Self {
        match (consumer, is_urgent) {
            (ConsumerClass::KeepsUp, _) => Self::Exhausted,
            (_, true) => Self::Urgent,
            (ConsumerClass::Drains, false) => Self::Replacing,
            (ConsumerClass::Behind, false) => Self::Full,
            (ConsumerClass::Stalled, false) => Self::Scarce,
        }
    }

    /// The bytes in use at which a file has reached this mark.
    pub(super) fn bytes(self, room: MessageSpace) -> u64 {
        let eighth = room.reserve / 8;
        match self {
            Self::Scarce => room.total.saturating_mul(SCARCE_PERCENT.into()).div_ceil(100),
            Self::Full => room.total,
            Self::FirstStates => room.total + eighth,
            Self::Replacing => room.total + 6 * eighth,
            Self::Urgent => room.total + 7 * eighth,
            Self::Exhausted => room.total + room.reserve,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_better_consumer_or_an_urgent_message_may_fill_more_of_the_file() {
        let room = MessageSpace { used: 0, total: 1000, reserve: 80 };
        for (consumer, expected) in [
            (ConsumerClass::Stalled, [950, 1070]),
            (ConsumerClass::Behind, [1000, 1070]),
            (ConsumerClass::Drains, [1060, 1070]),
            (ConsumerClass::KeepsUp, [1080, 1080]),
        ] {
            assert_eq!([false, true].map(|is_urgent| Ceiling::of(consumer, is_urgent).bytes(room)), expected);
        }
    }
}
