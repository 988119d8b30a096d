//! Wills: kept with a row while their client is connected or may still come back, and published when it does
//! not. A will follows the durability of its topic. With `memory` it has no row, and ends with the process.
//! With `relaxed` its row is [postponed], and a short connection needs none.
//!
//! A will is published once: its row goes in the batch that enqueues the message.
//! Its owner needs the right to publish it at that time, after a restart too.
//!
//! Many connections can end at once, and no client can be made to wait for that. So a will that is due while
//! the broker is saturated is *deferred* to a timer. It is still published before its client's next session.
//!
//! A will that the start has *restored* waits for `limits.will_grace`. It is discarded if its client is back
//! by then, also [under a new ID](restored).

mod postponed;
mod restored;

use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_access::Identity;
use tidegate_model::api::Will;
use tidegate_model::memory::{Charge, heap_bytes};
use tidegate_model::storage::RowSpace;
use tidegate_model::{Durability, Mono, Now, Qos, SessionKey};

use crate::core::Timer;
use crate::core::ports::WillPort;
use crate::core::restore::RestoreError;
use crate::state::journal::{CommitPoint, Journal};
use crate::state::session::access::WillOwner;
use crate::state::session::owner_rows;
use crate::state::session::rows::{decode_will, encode_will, will_message};
use postponed::{DurabilityPromise, PostponedRows};
use restored::RestoredWills;

/// Milliseconds after which a will that found the store full is tried again.
const WILL_RETRY_MILLIS: u64 = 5_000;

/// Whether a will is in the store.
#[derive(Clone, Copy, Debug)]
enum Row {
    Never,
    Postponed(DurabilityPromise),
    /// The row has joined a batch, which may not be durable yet.
    Stored,
}

/// A will that may still be published.
#[derive(Debug)]
struct PendingWill {
    will: Will,
    /// The owner whose rights are checked. `None` for a bridge's will, or one that is stored without its owner.
    owner: Option<WillOwner>,
    row: Row,
    /// When the will is to be published. `None` while its client is connected.
    due: Option<Mono>,
    /// The time at which the will was due, if the broker was saturated then.
    deferred: Option<Now>,
    /// For a will restored at a restart: its client has until this time to reconnect, even if the session
    /// ends.
    grace_until: Option<Mono>,
    charge: Charge,
}

impl PendingWill {
    fn is_restored(&self) -> bool {
        self.grace_until.is_some()
    }

    fn store(&mut self, client_id: &str, journal: &mut Journal) {
        journal.put(
            RowSpace::Will,
            client_id.as_bytes().into(),
            encode_will(&self.will, self.owner.is_some()),
        );
        if let Some(row) = self.owner.as_ref().and_then(owner_rows::will_row) {
            journal.put(RowSpace::Broker, owner_rows::will_key(client_id), row);
        }
        self.row = Row::Stored;
    }
}

/// The memory of a will. It may outlive its session, so it counts for its client's names and token too.
pub(crate) fn will_bytes(client_id: &str, will: &Will, identity: Option<&Identity>) -> usize {
    // The will's entry in a hash table that may be half empty, plus its timer or its postponed row.
    const PLACES_BYTES: usize = size_of::<(Arc<str>, PendingWill)>() * 16 / 7 + 96;
    let user = identity.and_then(|identity| identity.user.as_deref()).map_or(0, str::len);
    let token = identity.and_then(|identity| identity.rules.as_ref()).map_or(0, |rules| rules.memory());
    let texts = [client_id.len() + 16, user, will.topic.len(), will.payload.len()].map(heap_bytes);
    let properties = will.properties.as_ref().map_or(0, |properties| properties.memory());
    PLACES_BYTES + texts.iter().sum::<usize>() + properties + token
}

/// The wills of all clients, by client identifier.
#[derive(Debug, Default)]
pub(crate) struct Wills {
    pending: HashMap<Arc<str>, PendingWill>,
    postponed: PostponedRows,
    restored: RestoredWills,
    /// When the latest removal of a stored will is durable.
    removed_at: Option<CommitPoint>,
}

impl Wills {
    /// Discards the will of a client that has reconnected or disconnected cleanly. A deferred will is
    /// published first.
    pub(crate) fn cancel(&mut self, core: &mut impl WillPort, client_id: &Arc<str>) {
        let Some(pending) = self.pending.get(client_id) else { return };
        if let Some(due) = pending.deferred {
            self.distribute(core, client_id, due);
        }
        self.remove(core, client_id);
    }

    /// Discards the restored wills that a client has left under other IDs. Call it after
    /// [`keep`](Self::keep), so that a power cut in between leaves the client with a will.
    pub(crate) fn withdraw_former(&mut self, core: &mut impl WillPort, client_id: &str) {
        let Some(new) = self.pending.get(client_id) else { return };
        let Some(former_ids) = self.restored.take_former_ids(&new.will) else { return };
        // Compare the topics themselves, not only their hashes: the ACL has allowed the client only this topic.
        let topic = new.will.topic.clone();
        for former_id in former_ids {
            if self.pending.get(&former_id).is_some_and(|old| old.is_restored() && old.will.topic == topic) {
                self.remove(core, &former_id);
                core.journal().split_point();
            }
        }
    }

    fn remove(&mut self, core: &mut impl WillPort, client_id: &Arc<str>) {
        let Some(pending) = self.pending.remove(client_id) else { return };
        if pending.is_restored() {
            self.restored.record_end();
        }
        if let Some(at) = pending.due {
            core.timers().cancel(at, Timer::Will(client_id.clone()));
        }
        if let Row::Postponed(promise) = pending.row {
            self.postponed.remove(client_id.clone(), promise);
        }
        if let Row::Stored = pending.row {
            core.journal().delete(RowSpace::Will, client_id.as_bytes().into());
            if pending.owner.is_some_and(|owner| owner.user.is_some() || owner.listener.is_some()) {
                core.journal().delete(RowSpace::Broker, owner_rows::will_key(client_id));
            }
            // Commit the deletion at once: after a power cut, the stale row would report a connection loss that
            // never was.
            core.journal().make_urgent();
            self.removed_at = Some(core.journal().commit_point());
        }
    }

    /// Publishes the will of a client whose connection has ended, or starts the will's delay.
    pub(crate) fn connection_lost(&mut self, core: &mut impl WillPort, client_id: &Arc<str>, now: Now) {
        let Some(pending) = self.pending.get(client_id) else { return };
        match pending.will.delay_secs {
            0 => self.publish(core, client_id, now),
            seconds => self.schedule(core, client_id, now.mono.plus_millis(u64::from(seconds) * 1000)),
        }
    }

    /// Publishes the will of a client whose session has ended. Only the grace period after a restart still
    /// delays it.
    pub(crate) fn session_ended(&mut self, core: &mut impl WillPort, client_id: &Arc<str>, now: Now) {
        match self.pending.get(client_id).map(|pending| pending.grace_until) {
            Some(Some(grace)) if grace > now.mono => self.schedule(core, client_id, grace),
            Some(_) => self.publish(core, client_id, now),
            None => {}
        }
    }

    fn schedule(&mut self, core: &mut impl WillPort, client_id: &Arc<str>, at: Mono) {
        let Some(pending) = self.pending.get_mut(client_id) else { return };
        if let Some(old) = pending.due.replace(at) {
            core.timers().cancel(old, Timer::Will(client_id.clone()));
        }
        core.timers().set(at, Timer::Will(client_id.clone()));
    }

    /// Publishes the will now, or defers it.
    pub(crate) fn publish(&mut self, core: &mut impl WillPort, client_id: &Arc<str>, now: Now) {
        let Some(pending) = self.pending.get_mut(client_id) else { return };
        pending.deferred = core.must_defer().then_some(now);
        match pending.deferred {
            Some(_) => self.schedule(core, client_id, now.mono),
            None => self.distribute(core, client_id, now),
        }
    }

    /// Routes the will's message if the ACL allows it. If there is no room, the will is retried later.
    fn distribute(&mut self, core: &mut impl WillPort, client_id: &Arc<str>, now: Now) {
        let Some(pending) = self.pending.get(client_id) else { return };
        let message = will_message(&pending.will, now.wall);
        // Check the topic again, since a `[[delivery_report]]` may have reserved it after the login.
        if core.view().limits.is_gateway_topic(message.topic())
            || !core.view().access.may_publish_will(client_id, pending.owner.as_ref(), message.topic())
        {
            core.count_denied_will();
            return self.remove(core, client_id);
        }
        let Ok(distributed) = core.publish_will(&message, now) else {
            return self.schedule(core, client_id, now.mono.plus_millis(WILL_RETRY_MILLIS));
        };

        // Give the will's message the deadline of the postponed row that it replaces.
        if let Row::Postponed(DurabilityPromise { login, within_millis }) = pending.row
            && distributed.stored
        {
            // Pass no operation index for QoS 0, since a kept QoS 0 message has a deadline under that index already.
            let place = if message.qos() == Qos::AtMostOnce { None } else { distributed.op_index };
            core.journal().write_within(place, within_millis, login);
        }

        self.remove(core, client_id);
    }

    /// Registers the will of a client that connects.
    pub(crate) fn keep(&mut self, core: &mut impl WillPort, key: SessionKey, will: Will, now: Mono) {
        let durability = core.durability_of(&will.topic);
        let session = &core.view().sessions[key];
        let client_id = session.client_id().clone();
        debug_assert!(
            !self.pending.contains_key(&client_id),
            "the client's earlier will was cancelled first"
        );
        let owner = session.will_owner();
        let mut charge = core.view().pools.clients.charge();
        charge.set(will_bytes(&client_id, &will, session.identity()));
        let mut pending = PendingWill {
            will,
            owner,
            row: Row::Never,
            due: None,
            deferred: None,
            grace_until: None,
            charge,
        };

        let journal = core.journal();
        match durability {
            Durability::Memory(_) => {}
            Durability::Relaxed(within_millis) if self.may_postpone(journal, now) => {
                let promise = DurabilityPromise { login: now, within_millis };
                self.postponed.add(client_id.clone(), promise);
                pending.row = Row::Postponed(promise);
            }
            _ => pending.store(&client_id, journal),
        }
        self.pending.insert(client_id, pending);
    }

    /// Whether the disk keeps up with what was promised. If not, a further postponed will would add to what a
    /// power cut can lose.
    fn may_postpone(&mut self, journal: &mut Journal, now: Mono) -> bool {
        self.store_due(journal, now);
        !self.postponed.is_due(now) && journal.keeps_up(now)
    }

    /// What the CONNACK of a client that has just logged in waits for, on account of its will.
    pub(crate) fn connack_after(&self, client_id: &str, journal: &Journal) -> CommitPoint {
        match self.pending.get(client_id).map(|pending| pending.row) {
            Some(Row::Stored) => journal.commit_point(),
            // Wait for the last removal of a stored will, so that no crash brings back the client's previous one.
            Some(Row::Postponed(_)) => self.removed_at.unwrap_or(CommitPoint::PAST),
            Some(Row::Never) | None => CommitPoint::PAST,
        }
    }

    /// When [`store_due`](Self::store_due) must be called next.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.postponed.deadline()
    }

    /// Stores the postponed rows whose time has come, as far as the journal has room.
    pub(crate) fn store_due(&mut self, journal: &mut Journal, now: Mono) {
        if !self.postponed.is_due(now) {
            return;
        }
        while !journal.is_full()
            && let Some((client_id, promise)) = self.postponed.pop_old(now)
        {
            self.store_postponed(journal, &client_id, promise);
        }
    }

    /// Stores all postponed rows, for a normal stop.
    pub(crate) fn store_all(&mut self, journal: &mut Journal) {
        while let Some((client_id, promise)) = self.postponed.pop() {
            self.store_postponed(journal, &client_id, promise);
        }
    }

    fn store_postponed(&mut self, journal: &mut Journal, client_id: &str, promise: DurabilityPromise) {
        let Some(pending) = self.pending.get_mut(client_id) else { return };
        pending.store(client_id, journal);
        journal.write_within(None, promise.within_millis, promise.login);
        journal.split_point();
    }

    /// Restores a stored will. The sessions must have been restored first.
    pub(crate) fn restore(
        &mut self,
        core: &mut impl WillPort,
        client_id: &str,
        value: &[u8],
        now: Now,
    ) -> Result<(), RestoreError> {
        let (will, knows_owner) = decode_will(value)?;
        let owner = knows_owner.then(WillOwner::default);
        let client_id: Arc<str> = client_id.into();
        let grace = now.mono.plus_millis(u64::from(core.view().limits.will_grace_secs) * 1000);
        // Skip the will's delay without a session: it ends with the session [MQTT-3.1.2-8], and a clean one has
        // ended.
        let has_session = core.view().sessions.of_client(&client_id).is_some();
        let delay_secs = if has_session { will.delay_secs } else { 0 };
        let delay = now.mono.plus_millis(u64::from(delay_secs) * 1000);
        let mut charge = core.view().pools.clients.charge();
        charge.set(will_bytes(&client_id, &will, None));
        self.restored.add(client_id.clone(), &will);
        let pending = PendingWill {
            will,
            owner,
            row: Row::Stored,
            due: None,
            deferred: None,
            grace_until: Some(grace),
            charge,
        };
        self.pending.insert(client_id.clone(), pending);
        self.schedule(core, &client_id, grace.max(delay));
        Ok(())
    }

    /// Restores the owner of a will, and ignores other rows. The wills must have been restored first.
    pub(crate) fn restore_owner(&mut self, journal: &mut Journal, key: &[u8], value: &[u8]) {
        let Some((client_id, stored)) = owner_rows::read_will(key, value) else { return };
        match self.pending.get_mut(client_id).and_then(|pending| pending.owner.as_mut()) {
            Some(owner) => *owner = stored,
            // Delete the owner row, since its will no longer exists.
            None => journal.delete_leftover(RowSpace::Broker, key.into()),
        }
    }

    /// Publishes a will whose timer has expired.
    pub(crate) fn timer_expired(&mut self, core: &mut impl WillPort, client_id: &Arc<str>, now: Now) {
        if let Some(pending) = self.pending.get_mut(client_id) {
            pending.due = None;
        }
        self.publish(core, client_id, now);
    }

    pub(crate) fn of(&self, client_id: &str) -> Option<&Will> {
        self.pending.get(client_id).map(|pending| &pending.will)
    }

    /// Whether the client has a will that a restart would find.
    pub(crate) fn is_stored(&self, client_id: &str) -> bool {
        self.pending.get(client_id).is_some_and(|pending| matches!(pending.row, Row::Stored))
    }

    pub(crate) fn delay_secs(&self, client_id: &str) -> Option<u32> {
        self.pending.get(client_id).map(|pending| pending.will.delay_secs)
    }

    /// The memory of the client's will, if it has one.
    pub(crate) fn memory_of(&self, client_id: &str) -> usize {
        self.pending.get(client_id).map_or(0, |pending| pending.charge.bytes())
    }

    pub(crate) fn count(&self) -> usize {
        self.pending.len()
    }

    /// Asserts that the indexes count the restored wills and the postponed rows.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check_indexes(&self) {
        let restored = self.pending.values().filter(|pending| pending.is_restored()).count();
        assert_eq!(restored, self.restored.pending(), "I4: restored wills");
        let postponed = self.pending.values().filter(|pending| matches!(pending.row, Row::Postponed(_)));
        assert_eq!(postponed.count(), self.postponed.len(), "I4: postponed wills");
    }

    /// The timers that wills have set.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn timers(&self) -> impl Iterator<Item = (Mono, Timer)> {
        self.pending
            .iter()
            .filter_map(|(client_id, pending)| Some((pending.due?, Timer::Will(client_id.clone()))))
    }
}
