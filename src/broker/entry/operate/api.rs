//! The jobs of operators, as the driver calls them: one bounded step in each call.

use tidegate_model::status::QueueKind;
use tidegate_model::{CloseReason, Message, Now};

use super::names::{ResolvedQueues, check_readable, named_queue, reject_subscriber_queue};
use super::search::{MoveContext, SearchStep};
use super::transfer::TargetQueue;
use super::{OperateError, QueueEnd, SearchAction, SearchCondition, SearchRange, SearchResult};
use crate::Broker;

impl Broker {
    /// Puts messages into a queue, which is created if need be. Returns how many found room; the others wait
    /// for another call. Without messages it only checks the name.
    ///
    /// # Errors
    /// [`OperateError`] says why not even the first one did.
    pub fn import_some(&mut self, name: &str, messages: &[Message], now: Now) -> Result<u64, OperateError> {
        let target = TargetQueue { name, sharding: &self.bridges.sharding };
        if messages.is_empty() {
            target.check(self.dispatcher.view())?;
        }
        let mut done = 0;
        for message in messages {
            // Allow a split before each message: one request can be larger than a record of the write-ahead log.
            self.dispatcher.journal.split_point();
            match target.import(&mut self.dispatcher, message, now) {
                Ok(()) => done += 1,
                Err(error) if done == 0 => return Err(error),
                Err(_) => break,
            }
        }
        Ok(done)
    }

    /// Searches a part of a queue. `None` means that the store is not ready: call it again with the same
    /// arguments.
    ///
    /// # Errors
    /// [`OperateError`] says why nothing was done.
    pub fn search(
        &mut self,
        name: &str,
        condition: &SearchCondition,
        action: SearchAction<'_>,
        search_range: SearchRange,
        now: Now,
    ) -> Result<Option<SearchResult>, OperateError> {
        if matches!(action, SearchAction::Move(_)) {
            reject_subscriber_queue(name)?;
        }
        if condition.epoch.is_some_and(|epoch| epoch != self.operate.epoch) {
            return Err(OperateError::Outdated);
        }
        let selection = ResolvedQueues::of(name, self.dispatcher.session_queues())?;
        if search_range.is_stale(&selection) || condition.is_stale(&selection, &self.dispatcher.queues) {
            return Err(OperateError::Renumbered);
        }

        let changes_queues = action.is_change();
        let Some(step) = SearchStep::first(&selection, condition, search_range, &self.dispatcher.queues)
        else {
            if changes_queues {
                self.operate.end_job(&mut self.dispatcher, &selection, now);
            }
            return Ok(Some(SearchResult { end: search_range.end, ..SearchResult::default() }));
        };
        check_readable(step.key, &self.dispatcher.queues)?;
        if changes_queues {
            self.pause_bridges(&selection, now);
        }
        let Self { dispatcher, operate, bridges, unpack, .. } = self;
        if matches!(action, SearchAction::Move(_)) && !dispatcher.view().disk.may_move() {
            return Ok(None);
        }
        let purged = if action == SearchAction::Purge { step.purge_whole(dispatcher) } else { None };
        let found = match purged {
            Some(found) => Ok(found),
            None => match step.read(dispatcher, &mut operate.reader, now) {
                None => return Ok(None),
                Some(part) if part.is_unavailable && changes_queues => Err(OperateError::Unavailable),
                Some(part) => step.act(dispatcher, action, part, MoveContext { name, bridges, unpack }, now),
            },
        };
        let goes_on = found.as_ref().is_ok_and(|found| found.next.is_some());
        if changes_queues && !goes_on {
            operate.end_job(dispatcher, &selection, now);
        }
        found.map(Some)
    }

    /// The number of unsettled messages in the queues that `name` selects.
    ///
    /// # Errors
    /// There is no such queue.
    pub fn messages_in(&self, name: &str) -> Result<u64, OperateError> {
        Ok(ResolvedQueues::of(name, self.dispatcher.session_queues())?.messages(&self.dispatcher.queues))
    }

    /// Where each of the queues that `name` selects ends now, for [`SearchCondition::ends`].
    ///
    /// # Errors
    /// There is no such queue.
    pub fn queue_ends(&self, name: &str) -> Result<Vec<QueueEnd>, OperateError> {
        let selection = ResolvedQueues::of(name, self.dispatcher.session_queues())?;
        Ok(selection.keys().map(|key| QueueEnd::of(key, &self.dispatcher.queues)).collect())
    }

    /// A number that changes with each reload and each step of the clock, for [`SearchCondition::epoch`].
    pub fn epoch(&self) -> u64 {
        self.operate.epoch
    }

    /// Ends a queue that nobody uses, with everything in it; returns how many messages that were.
    ///
    /// # Errors
    /// [`OperateError`] says why it stays.
    pub fn delete_queue(&mut self, name: &str) -> Result<u64, OperateError> {
        reject_subscriber_queue(name)?;
        let key = named_queue(name, &self.dispatcher.groups).ok_or(OperateError::NoSuchQueue)?;
        let queue = self.dispatcher.groups[key].queue();
        let label = QueueKind::Named.label(self.dispatcher.groups[key].name());
        if self.dispatcher.limits.queue_defs.iter().any(|def| &*def.name == label) {
            return Err(OperateError::Defined);
        }
        if !self.dispatcher.groups[key].members().is_empty()
            || self.dispatcher.view().in_flight_from(queue) > 0
        {
            return Err(OperateError::InUse);
        }
        let messages = self.dispatcher.queues[queue].messages();
        self.dispatcher.delete_group(key);
        Ok(messages)
    }

    /// Ends the sessions of a bridge that is not configured any more, with everything in their queues;
    /// returns how many messages that were. `None`: the name stands for no queue of a bridge.
    ///
    /// # Errors
    /// The bridge is configured.
    pub fn delete_bridge_queue(&mut self, name: &str, now: Now) -> Option<Result<u64, OperateError>> {
        let tables = self.dispatcher.session_queues();
        let selection =
            ResolvedQueues::of(name, tables).ok().filter(|selection| !selection.sessions.is_empty())?;
        if selection.only_unmatched || selection.is_configured_bridge(tables) {
            return Some(Err(OperateError::OfBridge));
        }
        let messages = selection.messages(tables.queues);
        for key in selection.sessions {
            self.end_session(key, now);
        }
        Some(Ok(messages))
    }

    /// Consumers of a named queue, subscriptions included; `None`: there is no such queue.
    pub fn consumers_of(&self, topic: &str) -> Option<usize> {
        let key = *self.dispatcher.groups.by_name().get(topic)?;
        Some(self.dispatcher.groups[key].members().len())
    }

    /// Pauses the bridges of `selection` and closes their connections, so that their deliveries return to the
    /// queues.
    fn pause_bridges(&mut self, selection: &ResolvedQueues, now: Now) {
        for key in &selection.sessions {
            if self.dispatcher.session_queues().has_backlog(*key)
                && self.operate.pauses.pause(&mut self.dispatcher.sessions[*key], *key, now)
            {
                self.close(*key, CloseReason::Administrative, now);
            }
        }
    }
}
