//! The broker's counters.

/// Counters since the start; each only grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerStats {
    /// Connections that opened a session.
    pub connects: u64,
    /// Most connections with a session at a time.
    pub connected_max: u64,
    /// Retained messages that were stored.
    pub retained_stored: u64,
    /// Connection requests rejected.
    pub connects_rejected: u64,
    /// Connections ended by another one with the same client identifier.
    pub takeovers: u64,
    /// Connections ended because they violated the protocol.
    pub violations: u64,
    /// Commands of unknown or closed connections, ignored.
    pub commands_ignored: u64,
    /// Acknowledgements for deliveries that are not in flight, ignored.
    pub acknowledgements_ignored: u64,
    /// Sessions that expired because their client did not reconnect in time.
    pub sessions_expired: u64,
    /// Messages published by clients, by quality of service.
    pub published: [u64; 3],
    /// The stored size of the published messages, with their topics, in bytes.
    pub published_bytes: u64,
    /// QoS 2 messages that their publisher resent, and that were recognized as duplicates.
    pub published_again: u64,
    /// Messages that nobody had subscribed to.
    pub published_to_nobody: u64,
    /// Messages rejected because a queue, the disk or the retained messages' space is full.
    pub rejected_quota: u64,
    /// Messages rejected because of their topic.
    pub rejected_topic: u64,
    /// Queued messages found in the store at the start, counted once for each queue.
    pub restored: u64,
    /// Messages and wills that the ACL denied.
    pub denied_publishes: u64,
    /// Subscriptions that the ACL denied.
    pub denied_subscribes: u64,
    /// Queued copies dropped because their client may not read them any more.
    pub dropped_denied: u64,
    /// Connections ended because their login is no longer valid.
    pub logins_ended: u64,
    /// Copies that joined a queue (one message may join many). With `restored`, it is the sum of what was
    /// settled, rejected by its consumer, dropped after it had joined, and what is queued now.
    pub enqueued: u64,
    /// Deliveries sent, by quality of service, repeated ones included.
    pub delivered: [u64; 3],
    /// The stored size of the delivered messages, in bytes.
    pub delivered_bytes: u64,
    /// Deliveries resent.
    pub redelivered: u64,
    /// Queued messages that their consumer has accepted, counted once for each queue.
    pub settled: u64,
    /// Messages of stored queues whose disk write was saved, because their consumer acknowledged them first.
    pub never_written: u64,
    /// Queued messages that their consumer rejected, counted once for each queue.
    pub settled_rejected: u64,
    /// QoS 0 deliveries dropped because their client was offline.
    pub dropped_offline: u64,
    /// QoS 0 deliveries dropped because their client was too slow.
    pub dropped_congested: u64,
    /// Messages dropped because they expired, counted once for each queue.
    pub dropped_expired: u64,
    /// Messages that expired after a bridge had taken them from its queue. `settled` counts them too.
    pub expired_in_bridge: u64,
    /// Queued messages dropped to make room for newer ones, counted once for each queue.
    pub dropped_oldest: u64,
    /// New messages that a full queue has dropped, counted once for each such queue.
    pub dropped_new: u64,
    /// Messages that were still queued when their session ended or their queue was deleted.
    pub dropped_with_session: u64,
    /// Messages that an operator removed from a queue.
    pub purged: u64,
    /// Messages sent to clients that browse a named queue: they read it without removing anything.
    pub browsed: u64,
    /// Messages that became dead letters.
    pub dead_letters: u64,
    /// Transactions committed.
    pub transactions_committed: u64,
    /// Prepared two-phase transactions that were rolled back because no commit or abort came in time.
    pub prepared_timed_out: u64,
    /// Transactions that outgrew the memory for them: a part of them went to the store.
    pub transactions_spilled: u64,
    /// Transactions that ended without effect.
    pub transactions_aborted: u64,
    /// Messages moved from a shared subscription's queue to a member's own, for delivery with QoS 2.
    pub moved: u64,
    /// Deliveries that a consumer of a shared subscription or named queue returned, or left unacknowledged.
    pub returned: u64,
    /// Wills published.
    pub wills: u64,
    /// Retained messages not kept, for lack of room.
    pub retained_rejected: u64,
    /// Stored retained messages that found no room at the start.
    pub retained_unloaded: u64,
    /// Retained messages that expired.
    pub retained_expired: u64,
    /// Pages of queued messages that were requested from the store.
    pub loads: u64,
    /// Times that a queue's messages in memory were trimmed because memory ran short.
    pub windows_trimmed: u64,
}
