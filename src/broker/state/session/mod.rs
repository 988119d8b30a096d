//! A session: a client's subscriptions, its unsettled deliveries and its QoS 2 state, with or without a
//! connection.
//!
//! A session is *durable* when it was opened with an expiry: then it has rows and a durable queue, and
//! survives restarts. A *transient* one lives and dies with its connection and nothing of it is stored.
//!
//! The fields are private. Their transitions are in `connection` (connect, open, disconnect, expire),
//! `subscriptions`, `consumers`, `outgoing` and `deliveries` (send, acknowledge, resend), `access`, `bridge`
//! and `restore`.
//!
//! Invariants: `resend` names exactly the deliveries that wait to be resent; no delivery is in flight without
//! a connection, except those that wait for PUBCOMP.
//!
//! A message that only transient sessions want is acknowledged without a sync. How far a queue was sent is
//! stored with the session's row. Of a client that was connected at a crash nothing is known, so all its
//! waiting QoS 1 messages get the DUP flag: too often is allowed, too seldom is not.

pub(crate) mod access;
mod bridge;
mod connection;
mod consumers;
mod copies;
mod deliveries;
pub(crate) mod grace;
pub(crate) mod in_flight;
mod inbound;
mod outgoing;
pub(crate) mod owner_rows;
pub(crate) mod prepared_rows;
pub(crate) mod queues;
mod read_gate;
mod restore;
pub(crate) mod rows;
pub(crate) mod share;
mod subscriptions;
pub(crate) mod table;
pub(crate) mod transaction;
pub(crate) mod window;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_model::api::SessionKind;
use tidegate_model::limits::DURABLE_SUBSCRIPTION_PREFIX;
use tidegate_model::memory::Charge;
use tidegate_model::selector::Selector;
use tidegate_model::storage::RowSpace;
use tidegate_model::{ConnId, DeliveryId, GroupKey, Mono, Qos, QueueId, QueueKey, Seq, SessionExpiry, Wall};

use crate::state::ack_delay::HoldCredit;
use crate::state::journal::{CommitPoint, Journal};
use crate::state::pools::Pools;
use access::{SessionAccess, identity_bytes};
use consumers::ConnectionConsumers;
pub(crate) use consumers::ServedQueues;
use in_flight::InFlight;
use inbound::UnreleasedMessages;
pub(crate) use outgoing::OutgoingMessage;
use rows::SessionRow;
pub(crate) use subscriptions::{RetainedJob, Subscription};
use transaction::OpenTransactions;

/// What the broker keeps for one client ID.
#[derive(Debug)]
pub struct Session {
    client_id: Arc<str>,
    kind: SessionKind,
    is_durable_subscription: bool,
    queue: QueueKey,
    /// The group that queues messages on `memory` topics. It is created for the first such message.
    memory_group: Option<GroupKey>,
    /// Messages below this sequence number were stored under earlier topic rules. They are delivered before
    /// those of `memory_group`.
    older_to: Seq,
    /// The ID of a durable session's queue, which also identifies the session in its rows.
    number: Option<QueueId>,

    expiry: SessionExpiry,
    conn: Option<ConnId>,
    /// Whether CONNACK has been sent, so that deliveries may follow.
    open: bool,
    /// Whether the connection's write buffer is too full for more deliveries.
    congested: bool,
    /// The bytes of QoS 0 messages that the connection still takes during this congestion.
    qos0_reserve_bytes: u32,
    /// Whether the session is a bridge's that gets messages of named queues now.
    takes_jobs: bool,
    /// Whether a bridge sends the session's messages only over an unmetered uplink.
    pub(crate) needs_unmetered: bool,
    window: window::SendWindow,
    /// Whether the connection gets a copy of a message for each subscription identifier.
    gets_copies: bool,
    /// See [`ConnectRequest::lacks_reason_codes`](tidegate_model::ConnectRequest::lacks_reason_codes).
    lacks_reason_codes: bool,
    /// Whether the client has sent no ID at its last login.
    has_assigned_id: bool,
    /// The number of this connection's acks that wait in the journal.
    waiting_acks: u32,
    /// The number of this connection's deliveries that wait in the journal.
    waiting_deliveries: u32,
    /// Nothing is delivered until this time, because an operator works on the queue.
    paused_until: Option<Mono>,
    /// When the session expires, unless its client reconnects.
    end_at: Option<Mono>,
    /// When the last connection ended.
    disconnected: Wall,

    in_flight: InFlight,
    /// The deliveries that must be resent with their original packet identifiers.
    resend: BTreeMap<Seq, DeliveryId>,
    /// Messages of `queue` below this sequence number have been sent at least once.
    sent_below: Seq,
    /// Messages below this sequence number get the DUP flag: they may have been sent before the restart, or
    /// were delayed when the last connection ended.
    repeated_below: Seq,
    /// The NACKs that have delayed a message of this durable subscription. The count wraps around.
    delaying_nacks: u16,
    inbound: UnreleasedMessages,
    /// When the last change to a row of an outbound QoS 2 delivery is durable.
    qos2_stored_at: CommitPoint,

    /// The subscriptions, by the filter as the client wrote it.
    subscriptions: BTreeMap<Box<str>, Subscription>,
    /// Only messages that match this selector are queued.
    selector: Option<Arc<Selector>>,
    /// When the rows of a durable STOMP subscription's selector and owner are durable.
    selected_at: CommitPoint,
    groups: SmallVec<[GroupKey; 1]>,
    /// Allocated when the connection first consumes a named queue.
    consumers: Option<Box<ConnectionConsumers>>,
    /// Whether `groups` have their turn before `queue` when the window is next filled.
    groups_first: bool,
    #[expect(clippy::box_collection, reason = "few sessions have jobs, and the list would enlarge each")]
    retained_jobs: Option<Box<VecDeque<RetainedJob>>>,
    /// Whether the session is in the dispatcher's list of those that wait for retained messages.
    retained_queued: bool,
    /// The open transactions. Allocated for the first one.
    pub(crate) transactions: Option<Box<OpenTransactions>>,

    /// Set for a bridge with several queues or several central brokers.
    share: Option<Box<share::BridgeShare>>,
    /// The topics on which a bridge queues QoS 0 messages.
    keep_qos0: Option<Arc<tidegate_model::bridge::topic_flag::TopicFlagRules>>,
    /// The topics on which a bridge queues messages without a promise.
    pub(crate) best_effort: Option<Box<tidegate_model::bridge::topic_flag::TopicFlagRules>>,

    /// The client's identity and rights. `None` for an anonymous client without restrictions.
    access: Option<Box<SessionAccess>>,
    /// Whether each message is checked against the ACL, because the client may not read all that reaches it.
    filtered: bool,
    /// The memory of the client's names and rights beyond that of an ordinary session.
    identity_charge: Charge,

    topic_sample: u32,
    counted_qos: u8,
    hold_credit: Option<Box<HoldCredit>>,
}

impl Session {
    /// A session without a connection.
    pub fn new(client_id: Arc<str>, queue: QueueKey, number: Option<QueueId>, pools: &Pools) -> Self {
        let mut identity_charge = pools.clients.charge();
        identity_charge.set(identity_bytes(&client_id, None, None));
        Self {
            is_durable_subscription: number.is_some() && client_id.starts_with(DURABLE_SUBSCRIPTION_PREFIX),
            client_id,
            kind: SessionKind::Client,
            queue,
            memory_group: None,
            older_to: 0,
            number,
            expiry: SessionExpiry::WithConnection,
            conn: None,
            open: false,
            congested: false,
            qos0_reserve_bytes: 0,
            takes_jobs: false,
            needs_unmetered: false,
            window: window::SendWindow::fixed(1),
            gets_copies: false,
            lacks_reason_codes: false,
            has_assigned_id: false,
            waiting_acks: 0,
            waiting_deliveries: 0,
            in_flight: InFlight::new(&pools.deliveries),
            resend: BTreeMap::new(),
            sent_below: 0,
            repeated_below: 0,
            delaying_nacks: 0,
            inbound: UnreleasedMessages::new(&pools.unreleased),
            qos2_stored_at: CommitPoint::PAST,
            subscriptions: BTreeMap::new(),
            selector: None,
            selected_at: CommitPoint::PAST,
            groups: SmallVec::new(),
            consumers: None,
            transactions: None,
            groups_first: false,
            share: None,
            keep_qos0: None,
            best_effort: None,
            paused_until: None,
            end_at: None,
            disconnected: Wall(0),
            retained_jobs: None,
            retained_queued: false,
            access: None,
            filtered: false,
            topic_sample: 0,
            counted_qos: 0,
            hold_credit: None,
            identity_charge,
        }
    }

    /// Writes the session's rows, if it is durable.
    pub(crate) fn store(&self, journal: &mut Journal) {
        if self.is_durable() {
            self.store_row(journal);
            self.store_method(journal);
        }
    }

    /// Writes only the session's main row. Recovery uses this before it has read how the owner logged in.
    pub(crate) fn store_row(&self, journal: &mut Journal) {
        let Some(queue) = self.number else { return };
        let row = SessionRow {
            queue,
            expiry: self.expiry,
            connected: self.conn.is_some(),
            disconnected: self.disconnected,
            sent_below: self.sent_below,
            owner: self.owner(),
            listener: self.identity().and_then(|identity| identity.listener.clone()),
        };
        journal.put(RowSpace::Session, self.client_id.as_bytes().into(), row.encode());
    }

    /// Deletes what [`store`](Self::store) has stored.
    pub(crate) fn delete(&self, journal: &mut Journal) {
        if self.is_durable() {
            journal.delete(RowSpace::Session, self.client_id.as_bytes().into());
            if self.user().is_some() {
                journal.delete(RowSpace::Broker, owner_rows::password_key(&self.client_id));
            }
        }
    }

    /// Whether the session is stored, so that it survives its connection and a restart.
    #[inline]
    pub fn is_durable(&self) -> bool {
        self.number.is_some()
    }

    #[inline]
    pub(crate) fn client_id(&self) -> &Arc<str> {
        &self.client_id
    }

    #[inline]
    pub(crate) fn kind(&self) -> SessionKind {
        self.kind
    }

    /// Whether the session is that of a durable STOMP subscription.
    #[inline]
    pub(crate) fn is_durable_subscription(&self) -> bool {
        self.is_durable_subscription
    }

    /// The session's own queue.
    #[inline]
    pub(crate) fn queue(&self) -> QueueKey {
        self.queue
    }

    /// The number that identifies a durable session in its rows.
    #[inline]
    pub(crate) fn number(&self) -> Option<QueueId> {
        self.number
    }

    /// The state with which the observer samples this client's messages for its list of topics.
    #[inline]
    pub(crate) fn topic_sample_mut(&mut self) -> &mut u32 {
        &mut self.topic_sample
    }

    /// A set of bits: bit `n` is set if a sampled message of this client had QoS `n`.
    pub(crate) fn counted_qos(&self) -> u8 {
        self.counted_qos
    }

    /// Records the QoS of a sampled message.
    pub(crate) fn count_qos(&mut self, qos: Qos) {
        self.counted_qos |= 1 << qos as u8;
    }

    /// The journal's record of how long this client's PUBACKs may be held. `None` until `durability.hold =
    /// "auto"` first applies.
    #[inline]
    pub(crate) fn hold_credit_mut(&mut self) -> &mut Option<Box<HoldCredit>> {
        &mut self.hold_credit
    }
}

#[cfg(test)]
impl Session {
    /// A transient session that takes deliveries on connection 1, for the tests of a single part.
    pub(crate) fn for_test(client_id: &str) -> Self {
        use tidegate_model::api::table::Key;
        let pools = Pools::new(&tidegate_model::BrokerConfig::default());
        Self {
            conn: Some(ConnId(1)),
            open: true,
            ..Self::new(client_id.into(), QueueKey::at(0), None, &pools)
        }
    }
}
