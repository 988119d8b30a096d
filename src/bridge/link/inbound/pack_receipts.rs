//! The unpacker's receipts for the packs that this link has brought. They go back the way of their packs,
//! need no `out` rule, and end with the connection.
//!
//! A central broker with a rate limit disconnects at the receipts for a backlog of packs, and the next
//! connection brings the same packs. Nothing acknowledges a receipt, so `rate` cannot find that limit. Here each
//! short connection with a burst of receipts widens the gap between them, and time narrows it again.
//!
//! Bound: [`WAITING_BYTES_MAX`]. A receipt beyond it is dropped, and its gateway sends the pack again.

use std::collections::VecDeque;

use tidegate_model::{Message, Mono, pack};

use crate::config::rules::RuleSet;
use crate::requests::{MessageStamps, OutMessage};

const WAITING_BYTES_MAX: usize = 1 << 20;
/// The number of receipts that suggests a rate limit, if the connection ends within [`BURST_MILLIS`] of the
/// first receipt.
const BURST: u32 = 5;
const BURST_MILLIS: u64 = 3_000;
/// The pause between two receipts after the central broker has first disconnected at a quick series of them,
/// which suggests a rate limit.
const GAP_MILLIS_MIN: u64 = 16;
const GAP_MILLIS_MAX: u64 = 256;
/// The time after which the pause between two receipts is halved, to return to full speed after a suspected
/// rate limit.
const NARROW_MILLIS: u64 = 10_000;

/// The unpacker's receipts that wait to be sent to the central broker, paced to stay below its rate limit.
#[derive(Debug, Default)]
pub(super) struct OutgoingPackReceipts {
    waiting: VecDeque<Message>,
    bytes: usize,
    /// When the first receipt of this connection was sent, and how many have been sent.
    sent: Option<(Mono, u32)>,
    gap_millis: u64,
    gap_since: Mono,
    next_at: Mono,
    /// When the next receipt may be sent, if a rate limit has delayed it.
    due_at: Option<Mono>,
}

impl OutgoingPackReceipts {
    pub(super) fn push(&mut self, receipt: Message) {
        if self.bytes < WAITING_BYTES_MAX {
            self.bytes += receipt.memory();
            self.waiting.push_back(receipt);
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn due_at(&self) -> Option<Mono> {
        self.due_at
    }

    pub(super) fn handle_timeout(&mut self, now: Mono) {
        self.due_at.take_if(|at| *at <= now);
    }

    /// Drops the unsent receipts. If the connection ended right after a quick series of receipts, the broker
    /// may have a rate limit, so the pause between receipts grows.
    pub(super) fn connection_ended(&mut self, now: Mono) {
        let mut gap_millis = self.gap_millis;
        let mut gap_since = self.gap_since;
        let follows_burst = self
            .sent
            .is_some_and(|(first_at, count)| count >= BURST && now.millis_since(first_at) < BURST_MILLIS);
        if follows_burst {
            gap_millis = (4 * gap_millis).clamp(GAP_MILLIS_MIN, GAP_MILLIS_MAX);
            gap_since = now;
        }
        *self = Self { gap_millis, gap_since, ..Self::default() };
    }

    /// The next receipt, addressed to the receipt topic of its pack at the central broker. `rules` are the
    /// `in` rules. No receipt leaves before `not_before`.
    pub(super) fn poll(
        &mut self,
        rules: &RuleSet,
        not_before: Option<Mono>,
        now: Mono,
    ) -> Option<OutMessage> {
        self.due_at = not_before.max(Some(self.next_at)).filter(|at| *at > now);
        if self.due_at.is_some() {
            return None;
        }
        let (_, count) = self.sent.get_or_insert((now, 0));
        // Halve the gap between receipts once the connection has survived the current gap for a while.
        if *count > 0 && now.millis_since(self.gap_since) >= NARROW_MILLIS {
            self.gap_millis /= 2;
            self.gap_since = now;
        }
        *count = count.saturating_add(1);
        self.next_at = now.plus_millis(self.gap_millis);
        while let Some(message) = self.waiting.pop_front() {
            self.bytes -= message.memory();
            if let Some(topic) = remote_topic(rules, message.topic()) {
                return Some(OutMessage {
                    tag: None,
                    stamps: MessageStamps { omits_path: true, ..MessageStamps::default() },
                    duplicate: false,
                    retain: false,
                    topic,
                    message,
                    expiry_secs: None,
                });
            }
        }
        None
    }
}

/// Maps a local receipt topic to the central broker's, by reversing the `in` rule that brought the pack.
#[inline(never)]
fn remote_topic(rules: &RuleSet, receipt_topic: &str) -> Option<String> {
    let local = pack::pack_topic_of_receipt(receipt_topic)?;
    let mut candidates = rules.subscriptions().filter_map(|(_, rule)| {
        Some(format!("{}{}", rule.remote_prefix, local.strip_prefix(rule.local_prefix.as_str())?))
    });
    let remote = candidates.find(|remote| rules.map(remote).is_some_and(|(mapped, _)| mapped == local))?;
    Some(pack::receipt_topic(&remote))
}

#[cfg(test)]
mod tests {
    use tidegate_model::MessageHead;

    use super::*;
    use crate::config::Rule;
    use crate::config::rules::Direction;

    #[test]
    fn a_receipt_goes_back_by_the_rule_of_its_pack_and_the_waiting_ones_are_bounded() {
        let rule = |filter: &str, local: &str, remote: &str| Rule {
            filter: filter.into(),
            local_prefix: local.into(),
            remote_prefix: remote.into(),
            ..Rule::default()
        };
        let rules = RuleSet::new(Direction::In, &[rule("cmd/#", "", "a/"), rule("+/pack", "sites/", "eu/")]);
        let mut receipts = OutgoingPackReceipts::default();
        let receipt = Message::new("sites/17/pack/receipt", &[0; 1024], MessageHead::default());
        for _ in 0..2000 {
            receipts.push(receipt.clone());
        }
        let sent: Vec<_> = std::iter::from_fn(|| receipts.poll(&rules, None, Mono(0))).collect();
        assert_eq!(sent[0].topic, "eu/17/pack/receipt");
        assert!((500..1024).contains(&sent.len()) && receipts.bytes == 0);
    }

    #[test]
    fn receipts_slow_down_until_a_broker_that_disconnects_above_ten_a_second_takes_them() {
        let rules = RuleSet::new(Direction::In, &[Rule { filter: "+/pack".into(), ..Rule::default() }]);
        let mut receipts = OutgoingPackReceipts::default();
        let mut now = Mono(0);
        let first_seconds = [(); 4].map(|()| {
            for _ in 0..100 {
                receipts.push(Message::new("17/pack/receipt", b"", MessageHead::default()));
            }
            let end = now.plus_millis(1_000);
            let mut sent = 0;
            while now < end && !receipts.is_empty() {
                sent += u32::from(receipts.poll(&rules, None, now).is_some());
                now = receipts.due_at().unwrap_or(now);
            }
            receipts.connection_ended(now);
            sent
        });
        assert_eq!(first_seconds, [100, 63, 16, 4]);
    }
}
