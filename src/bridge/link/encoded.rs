//! The last step of `outflow`: what the link records once the protocol has encoded a message, or has failed to.

use tidegate_model::api::RetainedReport;
use tidegate_model::{Message, Mono, Now};

use super::Link;
use super::outflow::wire_bytes;
use super::retained::AckFinality;
use crate::requests::OutMessage;

impl Link {
    /// Records that the protocol has encoded what [`poll_send`](Self::poll_send) returned last, and tells the
    /// local broker which retained messages were in it.
    #[inline]
    pub(crate) fn handle_sent(&mut self) {
        if let Some((message, has_tag)) = self.retained.unstage() {
            self.retained.sent(message, has_tag.then(|| self.window.sequence()), &mut self.outbox);
        } else if let Some(packer) = &mut self.packer {
            let has_receipts = packer.has_receipts();
            for (message, has_flag) in packer.written(&self.mapper, &mut self.outbox) {
                if !has_flag {
                    self.report_overtaken(message);
                } else if has_receipts {
                    self.retained.report(RetainedReport::Packed(message), &mut self.outbox);
                } else {
                    self.retained.sent(message, Some(self.window.sequence()), &mut self.outbox);
                }
            }
        }
    }

    /// Reports an older value that leaves without RETAIN, so that the local broker can repeat the newer one.
    /// With `live_first` nothing is repeated, because the operator has asked for older messages last.
    #[cold]
    pub(super) fn report_overtaken(&mut self, message: Message) {
        if !self.config.live_first {
            self.retained.report(RetainedReport::Overtaken(message), &mut self.outbox);
        }
    }

    /// Gives up a message that the protocol cannot encode: it is larger than the central broker accepts, or
    /// one of its strings is too long. It becomes a dead letter, or is dropped if it has QoS 0. The messages
    /// of a pack are packed again.
    pub(crate) fn handle_unsendable(&mut self, out: &OutMessage, why: String, now: Now) {
        if let Some(packer) = &mut self.packer
            && let Some(tag) = out.tag
            && self.window.is_pack(tag)
        {
            if packer.unsendable(tag, &mut self.window, now.mono) {
                self.outbox.record_rejection(packer.topic(), &why);
            }
            return;
        }
        self.retained.unstage();
        // Undo the counting of this message as sent, since the protocol could not encode it.
        let counters = &mut self.outbox.counters;
        counters.sent -= 1;
        if out.stamps.lacks_time {
            counters.without_time -= 1;
        }
        counters.sent_bytes -= wire_bytes(out);
        let Some(tag) = out.tag else { return self.outbox.account_unsendable(&out.message) };
        counters.parked_oversized += 1;
        self.record_ack(tag, AckFinality::Final, now);
        if let Some(entry) = self.window.settle(tag) {
            self.dead_letter_sent(&entry, &why);
        }
    }

    /// Counts bytes that the protocol has encoded, for messages and control packets alike.
    pub(crate) fn handle_written(&mut self, bytes: usize, now: Now) {
        self.rate_limit.wrote(bytes, now.mono);
        self.acks.wrote(bytes, &mut self.window);
    }

    /// How many of the `pending` encoded bytes may be written to the socket now.
    pub(crate) fn release_bytes(&mut self, pending: usize, now: Mono) -> usize {
        self.acks.release(pending, now)
    }
}
