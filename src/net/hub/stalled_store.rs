//! A disk that stalls holds up only the clients that feed the store.
//!
//! Once half of the store's queue is full, a command that would add messages to it waits like one that finds
//! no room, and its connection is not read. Everybody else is served: pings, logins, acknowledgements and
//! messages that are not stored. The other half of the queue is for the little that they write, and for
//! messages that find no memory to wait in. Only when that is full too does the driver stop reading
//! altogether.

use tidegate_model::api::ClientCommand;

use super::Hub;

impl Hub {
    /// So many bytes of submitted batches wait for the store's writer. To be said after each submission and
    /// each receipt.
    #[inline]
    pub fn set_store_backlog(&mut self, bytes: u64) {
        let is_behind = self.is_store_behind_at(bytes);
        if std::mem::replace(&mut self.store_is_behind, is_behind) && !is_behind {
            self.waiting.retry_all();
        }
    }

    /// With such a backlog, in bytes, those who feed the store wait.
    #[inline]
    #[must_use]
    pub fn is_store_behind_at(&self, bytes: u64) -> bool {
        bytes > self.limits.store_queue_bytes_max / 2
    }

    /// The store is behind. Whether this command waits for it.
    #[cold]
    #[inline(never)]
    pub(super) fn waits_for_store(&mut self, command: &ClientCommand) -> bool {
        let waits = !self.exceeds_share(4) && self.broker.feeds_store(command);
        if waits {
            // What the store has must not linger.
            self.broker.write_at_once();
        }
        waits
    }
}
