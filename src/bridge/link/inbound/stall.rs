//! Notices that the local broker has had no room for an inbound message for seconds. Pure.

use tidegate_model::Mono;
use tidegate_model::status::BlockedInbound;

/// How long an incoming message must find no room at the local broker before the log and the status report
/// it.
const LONG_MILLIS: u64 = 3_000;
/// An incoming message that found no room is no longer reported if it was not retried for this long: no new
/// connection has resent it.
const GONE_MILLIS: u64 = 3 * super::RETRY_MILLIS_MAX;

/// Remembers, for the log and the status, the first topic whose incoming message found no room at the local
/// broker. It is kept across reconnects, until a message on that topic is stored.
#[derive(Debug, Default)]
pub(super) struct InboundStall(Option<StalledTopic>);

#[derive(Debug)]
struct StalledTopic {
    topic: String,
    since: Mono,
    last: Mono,
}

impl InboundStall {
    /// Records that a message on `topic` has found no room. Returns whether the stall has just become long
    /// enough to report.
    pub(super) fn record_no_room(&mut self, topic: &str, now: Mono) -> bool {
        self.0.take_if(|stalled| now.millis_since(stalled.last) > GONE_MILLIS);
        let stalled =
            self.0.get_or_insert_with(|| StalledTopic { topic: topic.into(), since: now, last: now });
        let was_long = stalled.is_long();
        if stalled.topic == topic {
            stalled.last = now;
        }
        stalled.is_long() && !was_long
    }

    #[inline]
    pub(super) fn stored(&mut self, topic: &[u8]) {
        self.0.take_if(|stalled| stalled.topic.as_bytes() == topic);
    }

    /// The status of a topic whose incoming messages have found no room for seconds, if there is one.
    /// `messages` is the number that wait for the local broker.
    #[inline]
    pub(super) fn report(&self, messages: usize, now: Mono) -> Option<BlockedInbound> {
        let stalled = self.0.as_ref().filter(|stalled| messages > 0 && stalled.is_long())?;
        let topic = stalled.topic.clone();
        let age_ms = now.millis_since(stalled.since);
        (now.millis_since(stalled.last) <= GONE_MILLIS).then_some(BlockedInbound {
            topic,
            age_ms,
            messages: messages as u64,
        })
    }
}

impl StalledTopic {
    fn is_long(&self) -> bool {
        self.last.millis_since(self.since) >= LONG_MILLIS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_without_room_is_a_problem_after_seconds_and_until_one_of_its_messages_is_stored() {
        let mut stall = InboundStall::default();
        let at = |millis| Mono(0).plus_millis(millis);
        let logged = [0, 2_000, 4_000, 8_000].map(|millis| stall.record_no_room("a", at(millis)));
        assert_eq!(logged, [false, false, true, false]);
        stall.stored(b"b");
        assert_eq!(
            stall.report(2, at(9_000)).map(|stalled| (stalled.age_ms, stalled.messages)),
            Some((9_000, 2))
        );
        assert_eq!(stall.report(2, at(9_000 + GONE_MILLIS)), None);
        stall.stored(b"a");
        assert!(!stall.record_no_room("a", at(9_000)) && stall.report(1, at(9_000)).is_none());
    }
}
