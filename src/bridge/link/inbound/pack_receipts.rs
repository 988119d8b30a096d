//! The unpacker's receipts for the packs that this link has brought. They go back the way of their packs,
//! need no `out` rule, and end with the connection.
//!
//! Bound: [`WAITING_BYTES_MAX`]. A receipt beyond it is dropped, and its gateway sends the pack again.

use std::collections::VecDeque;

use tidegate_model::{Message, pack};

use crate::config::rules::RuleSet;
use crate::orders::{OutMessage, Stamps};

const WAITING_BYTES_MAX: usize = 1 << 20;

/// Those that wait for the socket.
#[derive(Debug, Default)]
pub(super) struct PackReceipts {
    waiting: VecDeque<Message>,
    bytes: usize,
}

impl PackReceipts {
    pub(super) fn push(&mut self, receipt: Message) {
        if self.bytes < WAITING_BYTES_MAX {
            self.bytes += receipt.memory();
            self.waiting.push_back(receipt);
        }
    }

    /// The next one, on the receipt topic of its pack at the central broker. `rules` are the `in` rules.
    #[inline]
    pub(super) fn poll(&mut self, rules: &RuleSet) -> Option<OutMessage> {
        while let Some(message) = self.waiting.pop_front() {
            self.bytes -= message.memory();
            if let Some(topic) = remote_topic(rules, message.topic()) {
                return Some(OutMessage {
                    tag: None,
                    stamps: Stamps { omits_path: true, ..Stamps::default() },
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
        let mut receipts = PackReceipts::default();
        let receipt = Message::new("sites/17/pack/receipt", &[0; 1024], MessageHead::default());
        (0..2000).for_each(|_| receipts.push(receipt.clone()));
        let sent: Vec<_> = std::iter::from_fn(|| receipts.poll(&rules)).collect();
        assert_eq!(sent[0].topic, "eu/17/pack/receipt");
        assert!((500..1024).contains(&sent.len()) && receipts.bytes == 0);
    }
}
