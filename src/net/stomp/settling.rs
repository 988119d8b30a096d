//! Tracks when deliveries are settled: by the client's ACK, or by the write to the socket.

use std::collections::{BTreeMap, VecDeque};

use super::subscriptions::DeliveryHandle;

/// Deliveries in flight.
#[derive(Debug)]
pub(super) struct SettlementTracker {
    /// The total of bytes written to the socket.
    written: u64,
    /// The `ack:auto` deliveries, each with the value of `written` at which it is settled.
    unwritten: VecDeque<(u64, DeliveryHandle)>,
    /// The deliveries that went to several subscriptions, each with its number of missing acknowledgements.
    shared: BTreeMap<DeliveryHandle, u16>,
}

impl SettlementTracker {
    pub(super) const fn new() -> Self {
        Self { written: 0, unwritten: VecDeque::new(), shared: BTreeMap::new() }
    }

    /// Records a delivery that `waiting` subscriptions must acknowledge; `outbox` bytes are unwritten now.
    pub(super) fn sent(&mut self, handle: DeliveryHandle, waiting: u16, outbox: usize) {
        match waiting {
            0 => self.unwritten.push_back((self.written + outbox as u64, handle)),
            1 => {}
            more => {
                self.shared.insert(handle, more);
            }
        }
    }

    /// Whether the delivery went to several subscriptions, and not all of them have acknowledged it.
    pub(super) fn is_shared(&self, handle: DeliveryHandle) -> bool {
        self.shared.contains_key(&handle)
    }

    /// Counts one subscription's acknowledgement of the delivery. Returns whether it was the last one
    /// missing.
    pub(super) fn acknowledged(&mut self, handle: DeliveryHandle) -> bool {
        let Some(waiting) = self.shared.get_mut(&handle) else { return true };
        *waiting -= 1;
        let last = *waiting == 0;
        if last {
            self.shared.remove(&handle);
        }
        last
    }

    /// Records that `bytes` were written to the socket, and calls `settle` for each delivery that they
    /// complete.
    pub(super) fn wrote(&mut self, bytes: usize, mut settle: impl FnMut(DeliveryHandle)) {
        self.written += bytes as u64;
        while let Some(&(end, handle)) = self.unwritten.front()
            && end <= self.written
        {
            self.unwritten.pop_front();
            settle(handle);
        }
        if self.unwritten.is_empty() {
            self.unwritten = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use tidegate_model::DeliveryId;

    use super::*;

    fn handle(id: u16) -> DeliveryHandle {
        DeliveryHandle { branch: 0, id: DeliveryId::new(id) }
    }

    #[test]
    fn a_message_is_settled_when_its_last_byte_is_written() {
        let mut settling = SettlementTracker::new();
        settling.sent(handle(1), 0, 10);
        settling.sent(handle(2), 0, 25);
        let mut settled = vec![];
        settling.wrote(9, |handle| settled.push(handle));
        assert!(settled.is_empty());
        settling.wrote(1, |handle| settled.push(handle));
        assert_eq!(settled, [handle(1)]);
        settling.sent(handle(3), 0, 15);
        settling.wrote(15, |handle| settled.push(handle));
        assert_eq!(settled, [1, 2, 3].map(handle));
    }

    #[test]
    fn a_message_for_several_subscriptions_waits_for_all_of_them() {
        let mut settling = SettlementTracker::new();
        settling.sent(handle(1), 2, 0);
        assert!(!settling.acknowledged(handle(1)));
        assert!(settling.acknowledged(handle(1)));
        settling.sent(handle(2), 1, 0);
        assert!(settling.acknowledged(handle(2)));
    }
}
