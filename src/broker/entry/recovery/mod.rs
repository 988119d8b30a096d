//! Restoring what the store has recovered.
//!
//! Costs O(queues + rows): no message is loaded but the retained ones. What nobody owns any more (rows or
//! queues that a crash or a bug left behind) is deleted. Sessions whose time is over end in the first turns,
//! a bounded number in each.

pub(crate) mod import;
mod owners;
mod salvage;

use tidegate_model::storage::{FROM_BACKUP_KEY, RecoveredQueue, Row, RowSpace, SALVAGE_KEY};
use tidegate_model::topic::Filter;
use tidegate_model::{Now, QueueId, RecoveredState};

use crate::Broker;
use crate::core::Dispatcher;
use crate::core::classes::stored_rules_hash;
use crate::core::restore::RestoreError;
use crate::features::transactions::Transactions;
use crate::features::unpack::Unpacker;
use crate::state::queue::group::Group;
use crate::state::session::rows::{decode_outbound, decode_subscription, split_key, tag_of};
use crate::state::topics::without_topic_limits;
use owners::QueueOwners;

impl Broker {
    /// Restores what the store has recovered. The first call of a run, before any command.
    ///
    /// # Errors
    /// [`RestoreError`] when a row cannot be read: then the store is not one that this build wrote.
    ///
    /// # Panics
    /// When the broker is not empty.
    pub fn restore(&mut self, mut recovered: RecoveredState, now: Now) -> Result<(), RestoreError> {
        assert!(self.dispatcher.sessions.is_empty(), "the first call of a run");
        self.dispatcher.queues.resume_ids(recovered.next_queue);
        let salvage = recovered.salvage.take();
        if let Some(salvage) = &salvage {
            salvage::repair(&mut self.dispatcher, &mut recovered, salvage);
        }
        let mut owners = QueueOwners::new(recovered.queues, now);
        let rules = stored_rules_hash(&recovered.rows);
        // Subscriptions refer to sessions and groups, so the rows that own queues are restored first.
        let rank = |space: RowSpace| {
            (!matches!(space, RowSpace::Session | RowSpace::Group | RowSpace::NamedQueue), space)
        };
        recovered.rows.sort_unstable_by(|one, other| (rank(other.0), &other.1).cmp(&(rank(one.0), &one.1)));
        while let Some((space, key, value)) = pop_row(&mut recovered.rows) {
            let find = |queue| owners.take(queue);
            match space {
                RowSpace::Session => owners.session(&mut self.dispatcher, text(space, &key)?, &value)?,
                RowSpace::Group => owners.group(&mut self.dispatcher, text(space, &key)?, &value)?,
                RowSpace::NamedQueue => {
                    owners.named_queue(&mut self.dispatcher, text(space, &key)?, &value)?
                }
                RowSpace::Moving => {
                    self.transactions.restore_applying(&mut self.dispatcher, &key, &value, find)?
                }
                RowSpace::Prepared => {
                    self.transactions.restore_prepared(&mut self.dispatcher, &key, &value, find, now)?
                }
                RowSpace::Broker if Unpacker::owns_row(&key) => {
                    self.unpack.restore(&mut self.dispatcher, &key, &value, find, now);
                }
                _ => self.restore_row(&owners, space, &key, &value, now)?,
            }
        }
        for key in recovered.unreleased {
            self.restore_row(&owners, RowSpace::InboundQos2, &key, &[], now)?;
        }
        if recovered.is_from_backup || salvage.is_some() {
            self.dispatcher.with_retained(now, |retained, cx| retained.on_lost_history(cx));
        }
        if recovered.is_from_backup {
            self.dispatcher.journal.delete(RowSpace::Broker, FROM_BACKUP_KEY.into());
        }
        self.transactions.delete_leftover_owners(&mut self.dispatcher.journal);
        self.transactions.delete_leftover_skipping(&mut self.dispatcher);
        delete_leftovers(
            &mut self.dispatcher,
            &mut self.transactions,
            owners.into_orphans(),
            salvage.is_some(),
        );
        self.dispatcher.finish_restore(rules, now);
        Ok(())
    }

    /// Asks for the oldest message of a restored queue, whose age is only a lower bound until then. If the
    /// store is busy, the queue's first search for expired messages reads it later.
    pub fn read_age(&mut self, queue: QueueId) {
        if let Some(&key) = self.dispatcher.queues.by_id().get(&queue) {
            self.dispatcher.load_oldest(key);
        }
    }

    /// Restores a row that owns no queue.
    fn restore_row(
        &mut self,
        owners: &QueueOwners,
        space: RowSpace,
        key: &[u8],
        value: &[u8],
        now: Now,
    ) -> Result<(), RestoreError> {
        match space {
            RowSpace::Subscription | RowSpace::InboundQos2 | RowSpace::OutboundQos2 => {
                let (number, rest) = split_key(key)?;
                match (owners.session_of(number), space) {
                    (None, _) => self.dispatcher.journal.delete_leftover(space, key.into()),
                    (Some(session), RowSpace::Subscription) => {
                        let filter = text(space, rest)?;
                        let (options, id) = decode_subscription(value)?;
                        self.add_subscription(session, filter, &stored_filter(space, filter)?, options, id);
                    }
                    (Some(session), RowSpace::InboundQos2) => {
                        self.dispatcher.sessions[session].restore_inbound(tag_of(rest)?);
                    }
                    (Some(session), _) => {
                        let (id, stage, seq) = decode_outbound(rest, value)?;
                        let Dispatcher { sessions, queues, journal, .. } = &mut self.dispatcher;
                        sessions[session].restore_outbound(id, stage, seq, queues, journal);
                    }
                }
            }
            RowSpace::Retained => self.dispatcher.restore_retained(value, now)?,
            RowSpace::Will => self.wills.restore(&mut self.dispatcher, text(space, key)?, value, now)?,
            RowSpace::Decided => self.transactions.restore_decision(key, value)?,
            RowSpace::Broker => {
                self.bridges.saved_state.restore(key, value);
                self.expected.restore(key, value);
                self.presence.restore(&self.dispatcher, key, value);
                self.wills.restore_owner(&mut self.dispatcher.journal, key, value);
                self.transactions.restore_owner(key, value);
                self.transactions.restore_skipping(&self.dispatcher, key, value);
                self.bridges.sharding.restore(key, value);
                let session_of = |number| owners.session_of(number);
                self.durable_subscriptions.restore(key, value, session_of, &mut self.dispatcher.journal);
                self.dispatcher.restore_row(key, value, session_of, now);
            }
            RowSpace::Session
            | RowSpace::Group
            | RowSpace::NamedQueue
            | RowSpace::Moving
            | RowSpace::Prepared => {}
        }
        Ok(())
    }
}

/// Deletes shared subscriptions without members, and queues without an owner. After damage such a queue may
/// have lost its row, so its messages become dead letters instead.
fn delete_leftovers(
    dispatcher: &mut Dispatcher,
    transactions: &mut Transactions,
    orphans: Vec<RecoveredQueue>,
    is_damaged: bool,
) {
    let is_unused = |group: &Group| group.members().is_empty() && !group.is_named();
    let unused: Vec<_> =
        dispatcher.groups.iter().filter(|(_, group)| is_unused(group)).map(|(key, _)| key).collect();
    for key in unused {
        dispatcher.record_queue_end(dispatcher.groups[key].queue());
        dispatcher.delete_group(key);
        dispatcher.journal.split_point();
    }
    for orphan in orphans {
        if is_damaged && orphan.messages > 0 {
            transactions.move_to_dead_letters(dispatcher, &orphan);
        } else {
            dispatcher.journal.delete_queue(orphan.queue);
        }
        dispatcher.journal.split_point();
    }
    if is_damaged {
        dispatcher.journal.delete(RowSpace::Broker, SALVAGE_KEY.into());
    }
}

/// Takes the last row. The list shrinks as the broker grows, so a start needs no more memory than a run.
fn pop_row(rows: &mut Vec<Row>) -> Option<Row> {
    if rows.len() < rows.capacity() / 8 * 7 {
        rows.shrink_to_fit();
    }
    rows.pop()
}

fn text(space: RowSpace, key: &[u8]) -> Result<&str, RestoreError> {
    std::str::from_utf8(key).map_err(|_| RestoreError::Key(space))
}

/// Parses a stored filter without today's limits: it was accepted once, and messages may wait for it.
fn stored_filter(space: RowSpace, filter: &str) -> Result<Filter, RestoreError> {
    Filter::parse(filter, &without_topic_limits()).map_err(|_| RestoreError::Key(space))
}
