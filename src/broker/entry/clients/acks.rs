//! A client's acknowledgements, and their consequences outside of the dispatcher.

use tidegate_model::rejections::RejectionCause;
use tidegate_model::{CloseReason, Now, SessionKey};

use crate::Broker;
use crate::core::Dispatcher;
use crate::core::deliver::acks::AckOutcome;

impl Broker {
    /// Runs `take`, which handles an acknowledgement in the dispatcher. Then reports progress to sharding, or
    /// disconnects the client for a protocol violation.
    #[inline(always)]
    pub(crate) fn acknowledge(
        &mut self,
        key: SessionKey,
        now: Now,
        take: impl FnOnce(&mut Dispatcher) -> AckOutcome,
    ) {
        match take(&mut self.dispatcher) {
            AckOutcome::Settled => self.bridges.sharding.on_settled(&mut self.dispatcher, key, now),
            AckOutcome::Other => {}
            AckOutcome::Violation => self.violation(key, now),
        }
    }

    /// Disconnects a client that has violated the protocol.
    #[cold]
    pub(super) fn violation(&mut self, key: SessionKey, now: Now) {
        self.dispatcher.stats.violations += 1;
        self.dispatcher.record_rejection(key, "", |_| {
            (RejectionCause::Protocol, "a packet is unexpected in this state".to_owned())
        });
        self.close(key, CloseReason::ProtocolViolation, now);
    }
}
