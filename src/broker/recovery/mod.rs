//! Restoring what the store has recovered.
//!
//! Costs O(queues + rows): no message is loaded but the retained ones. What nobody owns any more (rows or
//! queues that a crash or a bug left behind) is deleted. Sessions whose time is over end in the first turns,
//! a bounded number in each.

mod salvage;

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use tidegate_model::api::table::{QueueKey, SessionKey};
use tidegate_model::limits::Limits;
use tidegate_model::message::{BadRecord, Message};
use tidegate_model::storage::indexed_headers::IndexedHeaders;
use tidegate_model::storage::{FROM_BACKUP_KEY, QueueId, Recovered, RecoveredQueue, Row, SALVAGE_KEY, Space};
use tidegate_model::time::{Now, Wall};
use tidegate_model::topic::{self, Filter};

use crate::Broker;
use crate::dispatch::Dispatcher;
use crate::dispatch::classes::stored_mark;
use crate::dispatch::named::limits_of_queue;
use crate::journal::Moment;
use crate::queue::group::Group;
use crate::queue::{Owner, Queue, QueueRef};
use crate::session::Session;
use crate::session::inflight::{Awaits, Slot};
use crate::session::rows::{
    BadRow, SessionRow, decode_group, decode_named, decode_outbound, decode_subscription, split_key, tag_of,
};
use crate::unpack::Unpack;

/// Why a recovered state cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A row does not decode.
    #[error("{0}")]
    Row(#[from] BadRow),
    /// A retained message does not decode.
    #[error("retained message: {0}")]
    Retained(#[from] BadRecord),
    /// A key is no text.
    #[error("a key of {0:?} is not UTF-8")]
    Key(Space),
    /// A session or a shared subscription without its queue.
    #[error("queue {0} is missing")]
    MissingQueue(u32),
}

/// What is needed while rows refer to each other.
struct Restoring {
    queues: HashMap<QueueId, RecoveredQueue>,
    sessions: HashMap<QueueId, SessionKey>,
    now: Now,
}

impl Broker {
    /// Restores what the store has recovered. The first call of a run, before any command.
    ///
    /// # Errors
    /// [`RestoreError`] when a row cannot be read: then the store is not one that this build wrote.
    ///
    /// # Panics
    /// When the broker is not empty.
    pub fn restore(&mut self, mut recovered: Recovered, now: Now) -> Result<(), RestoreError> {
        assert!(
            self.dispatcher.sessions.is_empty() && self.dispatcher.sessions.by_conn().is_empty(),
            "the first call of a run"
        );
        self.dispatcher.queues.resume_ids(recovered.next_queue);
        let salvage = recovered.salvage.take();
        salvage.iter().for_each(|salvage| self.repair_recovered(&mut recovered, salvage));
        let mut state = Restoring {
            queues: recovered.queues.into_iter().map(|queue| (queue.queue, queue)).collect(),
            sessions: HashMap::new(),
            now,
        };
        let rules = stored_mark(&recovered.rows);
        // Subscriptions refer to sessions and to groups, so groups come before their place in the order of
        // rows.
        let rank =
            |space: Space| (!matches!(space, Space::Session | Space::Group | Space::NamedQueue), space);
        recovered.rows.sort_unstable_by(|one, other| (rank(other.0), &other.1).cmp(&(rank(one.0), &one.1)));
        while let Some((space, key, value)) = pop_row(&mut recovered.rows) {
            let find = |queue| state.queues.remove(&queue);
            match space {
                Space::Session => self.restore_session(&mut state, text(space, &key)?, &value)?,
                Space::Group => self.restore_group(&mut state, text(space, &key)?, &value)?,
                Space::NamedQueue => self.restore_named_queue(&mut state, text(space, &key)?, &value)?,
                Space::Moving => self.transactions.restore_move(&mut self.dispatcher, &key, &value, find)?,
                Space::Prepared => {
                    self.transactions.restore_prepared(&mut self.dispatcher, &key, &value, find, now)?
                }
                Space::Broker if Unpack::owns_row(&key) => {
                    self.unpack.restore(&mut self.dispatcher, (&key, &value), find, now);
                }
                _ => self.restore_row(&state, space, &key, &value)?,
            }
        }
        for key in recovered.unreleased {
            self.restore_row(&state, Space::InboundQos2, &key, &[])?;
        }
        if recovered.is_from_backup || salvage.is_some() {
            self.dispatcher.with_retained_sync(now, |sync, cx| sync.note_lost_history(cx));
        }
        if recovered.is_from_backup {
            self.dispatcher.journal.delete(Space::Broker, FROM_BACKUP_KEY.into());
        }
        self.transactions.delete_leftover_owners(&mut self.dispatcher);
        self.delete_leftovers(state, salvage.is_some());
        self.dispatcher.compare_rules(rules);
        self.dispatcher.define_queues();
        self.dispatcher.delete_unused_queues();
        let keys: Vec<QueueKey> = self.dispatcher.queues.by_id().values().copied().collect();
        keys.into_iter().for_each(|key| self.dispatcher.note_absence(key, now));
        Ok(())
    }

    fn restore_queue(
        &mut self,
        state: &mut Restoring,
        id: QueueId,
        owner: Owner,
        name: &str,
    ) -> Result<QueueKey, RestoreError> {
        let found = state.queues.remove(&id).ok_or(RestoreError::MissingQueue(id.0))?;
        let serial = self.dispatcher.queues.new_serial();
        self.dispatcher.stats.restored += found.messages;
        let queue = Queue::recovered(owner, serial, &found, limits_of_queue(&self.dispatcher.limits, name));
        Ok(self.dispatcher.add_queue(name, queue))
    }

    fn restore_session(
        &mut self,
        state: &mut Restoring,
        client_id: &str,
        value: &[u8],
    ) -> Result<(), RestoreError> {
        let row = SessionRow::decode(value)?;
        let key = self.dispatcher.sessions.next_key();
        let queue = self.restore_queue(state, row.queue, Owner::Session(key), client_id)?;
        let tail = self.dispatcher.queues[queue].tail();
        let client_id: Arc<str> = client_id.into();
        let owner = row.owner.clone();
        let mut session = Session::new(client_id, queue, Some(row.queue), &self.dispatcher.pools);
        session.expiry = row.expiry;
        // What was sent to a client that was there at the end is not known: anything may have been. The
        // numbers of messages that were never written are used again.
        session.sent_below = if row.connected { tail } else { row.sent_below.min(tail) };
        session.repeated_below = session.sent_below;
        // Nothing tells until when the client was there: an idle gateway stores no time. Its interval must
        // not end early.
        session.disconnected = if row.connected { state.now.wall } else { row.disconnected };
        self.dispatcher.sessions.insert(session);
        self.plan_session_end(key, state.now);

        state.sessions.insert(row.queue, key);
        if let Some(owner) = owner {
            self.dispatcher.sessions[key].restore_owner(owner);
        }
        if row.connected {
            self.put_session_row(key);
            self.dispatcher.journal.split_point();
        }
        Ok(())
    }

    fn restore_group(&mut self, state: &mut Restoring, name: &str, value: &[u8]) -> Result<(), RestoreError> {
        let id = decode_group(value)?;
        let filter = stored_filter(Space::Group, name)?;
        let key = self.dispatcher.groups.next_key();
        let queue = self.restore_queue(state, id, Owner::Group(key), name)?;
        self.dispatcher.groups.insert(Group::new(name, &filter.filter, queue), &mut self.dispatcher.router);
        Ok(())
    }

    fn restore_named_queue(
        &mut self,
        state: &mut Restoring,
        topic: &str,
        value: &[u8],
    ) -> Result<(), RestoreError> {
        let (id, mark) = decode_named(value)?;
        if !topic::is_queue(topic) {
            return Err(BadRow("named queue's topic").into());
        }
        let key = self.dispatcher.groups.next_key();
        let queue = self.restore_queue(state, id, Owner::Group(key), topic)?;
        let group = self.dispatcher.named_group(topic, queue, mark);
        self.dispatcher.groups.insert(group, &mut self.dispatcher.router);
        Ok(())
    }

    fn restore_row(
        &mut self,
        state: &Restoring,
        space: Space,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RestoreError> {
        match space {
            Space::Subscription | Space::InboundQos2 | Space::OutboundQos2 => {
                let (number, rest) = split_key(key)?;
                match state.sessions.get(&number) {
                    Some(&session) => self.restore_part(session, space, key, rest, value)?,
                    None => self.dispatcher.journal.delete_leftover(space, key.into()),
                }
            }
            Space::Retained => {
                self.dispatcher.restore_retained(Message::decode(&Bytes::copy_from_slice(value))?, state.now);
            }
            Space::Will => self.wills.restore(&mut self.dispatcher, text(space, key)?, value, state.now)?,
            Space::Decided => self.transactions.restore_decision(key, value)?,
            Space::Broker => {
                self.links.notes.restore(key, value);
                self.wills.restore_owner(&mut self.dispatcher, key, value);
                self.transactions.restore_owner(key, value);
                self.links.sharding.restore(key, value);
                self.dispatcher.with_retained_sync(state.now, |sync, _| sync.restore(key, value));
                let Dispatcher { groups, queues, limits, journal, .. } = &mut self.dispatcher;
                groups.restore_auto_delete(key, queues, limits, journal);
                if let Some(queue) = IndexedHeaders::queue_of(space, key) {
                    groups.restore_indexed_headers(queue, value, queues, journal);
                } else {
                    // Rows that a newer program has written are left alone.
                    let _ = self.restore_selector(key, value, |number| state.sessions.get(&number).copied());
                }
            }
            Space::Session | Space::Group | Space::NamedQueue | Space::Moving | Space::Prepared => {}
        }
        Ok(())
    }

    fn restore_part(
        &mut self,
        session: SessionKey,
        space: Space,
        key: &[u8],
        rest: &[u8],
        value: &[u8],
    ) -> Result<(), RestoreError> {
        match space {
            Space::Subscription => {
                let filter = text(space, rest)?;
                let (options, id) = decode_subscription(value)?;
                let parsed = stored_filter(space, filter)?;
                self.add_subscription(session, filter, &parsed, options, id);
            }
            Space::InboundQos2 => {
                let tag = tag_of(rest)?;
                self.dispatcher.sessions[session].inbound.insert(tag, Moment::PAST);
            }
            _ => self.restore_outbound(session, key, rest, value)?,
        }
        Ok(())
    }

    fn restore_outbound(
        &mut self,
        key: SessionKey,
        row: &[u8],
        rest: &[u8],
        value: &[u8],
    ) -> Result<(), RestoreError> {
        let (id, stage, seq) = decode_outbound(rest, value)?;
        let session = &mut self.dispatcher.sessions[key];
        let queue = &self.dispatcher.queues[session.queue];
        let waits = queue.spilled_from() <= seq && seq < queue.tail();
        let queue = QueueRef { key: session.queue, serial: queue.serial() };
        let slot = Slot {
            id,
            stage,
            has_row: true,
            size: 0,
            published: Wall(0),
            seq,
            queue,
            stored_at: Moment::PAST,
            held: None,
        };
        if stage == Awaits::Resend && !waits || !session.inflight.restore(slot) {
            self.dispatcher.journal.delete_leftover(Space::OutboundQos2, row.into());
        } else if stage == Awaits::Resend {
            session.resend.insert(seq, id);
        }
        Ok(())
    }

    /// After damage, a queue without an owner may have lost its row: its messages become dead letters.
    fn delete_leftovers(&mut self, state: Restoring, is_damaged: bool) {
        let is_unused = |group: &Group| group.members().is_empty() && !group.is_named();
        let unused: Vec<_> =
            self.dispatcher.groups.iter().filter(|(_, group)| is_unused(group)).map(|(key, _)| key).collect();
        for key in unused {
            self.dispatcher.delete_group(key);
            self.dispatcher.journal.split_point();
        }
        let mut orphans: Vec<RecoveredQueue> = state.queues.into_values().collect();
        orphans.sort_unstable_by_key(|orphan| orphan.queue);
        for orphan in orphans {
            if is_damaged && orphan.messages > 0 {
                self.transactions.move_to_dead_letters(&mut self.dispatcher, &orphan);
            } else {
                self.dispatcher.journal.delete_queue(orphan.queue);
            }
            self.dispatcher.journal.split_point();
        }
        if is_damaged {
            self.dispatcher.journal.delete(Space::Broker, SALVAGE_KEY.into());
        }
    }
}

/// Takes the last row. The list shrinks as the broker grows, so a start needs no more memory than a run.
fn pop_row(rows: &mut Vec<Row>) -> Option<Row> {
    if rows.len() < rows.capacity() / 8 * 7 {
        rows.shrink_to_fit();
    }
    rows.pop()
}

fn text(space: Space, key: &[u8]) -> Result<&str, RestoreError> {
    std::str::from_utf8(key).map_err(|_| RestoreError::Key(space))
}

/// A filter that was taken before. The limits may be narrower now: it stays all the same, with what waits for
/// it.
fn stored_filter(space: Space, filter: &str) -> Result<Filter, RestoreError> {
    let wide = Limits { topic_levels_max: u16::MAX, topic_bytes_max: u16::MAX, ..Limits::default() };
    Filter::parse(filter, &wide).map_err(|_| RestoreError::Key(space))
}
