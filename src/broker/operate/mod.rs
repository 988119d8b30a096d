//! What operators do to named queues and to the queues of bridges: search, purge, move, import, delete. Also
//! the status of sessions, and the topics below `$SYS/`.
//!
//! Each call does a bounded part of a long job with the messages in memory, and asks for the next page. So a
//! queue of a million messages is purged in a thousand turns, none of which holds up clients. Messages in
//! flight are never touched.

mod import;
mod link_queues;
mod names;
mod parts;
mod retained;
mod search;
pub(crate) mod status;
pub(crate) mod sys;

use tidegate_model::api::CloseReason;
use tidegate_model::api::table::{GroupKey, QueueKey};
use tidegate_model::limits::QueueDef;
use tidegate_model::message::dead_letter::ORIGIN;
use tidegate_model::message::{Message, MessageHead};
use tidegate_model::time::Now;
use tidegate_model::topic::QUEUE_PREFIX;

use crate::Broker;
use crate::dispatch::named::dead_letters::is_dead_letter_property;
use crate::journal::Moment;
use crate::queue::window::Entry;
use crate::queue::{Discard, Load, Owner};
use link_queues::Pauses;
use names::Selection;
pub(crate) use parts::PageReader;
use sys::SysTopics;

pub use crate::dispatch::observe::tap;
pub use search::{Condition, Found, SearchAction, Stretch};

/// Messages that one call moves or removes.
pub const OPERATE_MESSAGES_MAX: usize = 1000;
/// Bytes of messages that one call moves.
pub const OPERATE_BYTES_MAX: u64 = 256 << 10;

/// What the broker keeps for operators.
#[derive(Debug, Default)]
pub(crate) struct Operate {
    pub(crate) reader: PageReader,
    pub(crate) pauses: Pauses,
    pub(crate) sys: SysTopics,
}

/// How far a job has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Messages that this call dealt with.
    pub done: u64,
    /// Messages that still wait; 0: the job is finished.
    pub left: u64,
}

/// Why nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperateError {
    /// No queue of that name.
    #[error("there is no queue of that name")]
    NoSuchQueue,
    /// It has consumers, or messages in flight.
    #[error("the queue has consumers or messages in flight: disconnect the consumers first")]
    InUse,
    /// It is defined.
    #[error("the queue is defined in the configuration: remove it there first")]
    Defined,
    /// A message has no origin.
    #[error("a message does not name its original queue: name a queue to move it to")]
    NoOrigin,
    /// The bridge that a message is to go to does not exist.
    #[error("there is no bridge of that name any more: name a queue to move the messages to")]
    NoSuchLink,
    /// The bridge that a message is to go to does not carry its topic.
    #[error("no `out` rule of that bridge matches the topic of a message: add one, or name another queue")]
    NotCovered,
    /// The queue belongs to a bridge that is configured.
    #[error(
        "the queue belongs to a bridge: remove the bridge from the configuration first, or purge the queue"
    )]
    OfLink,
    /// Its next messages are in a file that is unavailable.
    #[error(
        "the next messages are in a backlog file that is unavailable: tidegate status says why, and what to do"
    )]
    Unavailable,
    /// The target is the queue itself.
    #[error("a message cannot be moved to the queue that it is in")]
    SameQueue,
    /// An imported message has no topic that could be one.
    #[error("a message has an invalid topic")]
    BadTopic,
    /// The target takes nothing.
    #[error("the target queue cannot be created or is full")]
    TargetFull,
}

impl OperateError {
    /// Other messages of the same queue may be moved.
    fn is_of_one_message(self) -> bool {
        matches!(self, Self::NoOrigin | Self::NoSuchLink | Self::NotCovered | Self::SameQueue)
    }
}

impl Broker {
    /// The queue's next messages can be read.
    fn check_readable(&self, key: QueueKey) -> Result<(), OperateError> {
        let queue = &self.dispatcher.queues[key];
        let is_unavailable = queue.load() == Load::Unavailable && queue.window_len() == 0;
        if is_unavailable { Err(OperateError::Unavailable) } else { Ok(()) }
    }

    /// Begins a step of work on the first of the queues that is not empty.
    fn begin_work(&mut self, selection: &Selection, now: Now) -> Result<QueueKey, OperateError> {
        let first = selection.keys().min_by_key(|key| self.dispatcher.queues[*key].messages() == 0);
        let key = first.ok_or(OperateError::NoSuchQueue)?;
        self.check_readable(key)?;
        self.pause_all(selection, now);
        Ok(key)
    }

    /// A bridge gives back what it holds of these queues, and sends nothing of them while an operator works.
    fn pause_all(&mut self, selection: &Selection, now: Now) {
        for key in &selection.sessions {
            if self.dispatcher.session_queues().has_backlog(*key)
                && self.operate.pauses.pause(&mut self.dispatcher, *key, now)
            {
                self.close(*key, CloseReason::Administrative, now);
            }
        }
    }

    /// The work is done: consumers continue.
    fn end_work(&mut self, selection: &Selection, now: Now) {
        selection.sessions.iter().for_each(|key| self.operate.pauses.resume(&mut self.dispatcher, *key, now));
        for key in selection.keys().filter(|_| selection.sessions.is_empty()) {
            if let Owner::Group(group) = self.dispatcher.queues[key].owner() {
                self.dispatcher.pump_group(group, now);
                self.dispatcher.idle_group(group, now);
            }
        }
    }

    fn operated_named_queue(&self, name: &str) -> Result<(GroupKey, QueueKey), OperateError> {
        let topic = format!("{QUEUE_PREFIX}{name}");
        let key = *self.dispatcher.groups.by_name().get(&*topic).ok_or(OperateError::NoSuchQueue)?;
        Ok((key, self.dispatcher.groups[key].queue()))
    }

    /// How many messages wait. If none of them is in memory, some are on their way there.
    fn waiting_in(&mut self, key: QueueKey) -> u64 {
        let queue = &self.dispatcher.queues[key];
        let waiting = queue.messages() - u64::from(queue.unsettled());
        if waiting > 0 && queue.window_len() == 0 {
            self.dispatcher.request_load(key);
        }
        waiting
    }

    /// Ends a step of work, and the whole work if nothing waits any more.
    fn operate_progress(&mut self, selection: &Selection, done: u64, now: Now) -> Progress {
        let left = selection.keys().map(|key| self.waiting_in(key)).sum();
        if left == 0 {
            self.end_work(selection, now);
        }
        Progress { done, left }
    }

    /// Removes some of what waits in the queue.
    ///
    /// # Errors
    /// [`OperateError`] says why nothing was done.
    pub fn purge_some(&mut self, name: &str, now: Now) -> Result<Progress, OperateError> {
        let selection = self.select_queues(name)?;
        if selection.only_unmatched {
            return self.work_on_unmatched(name, SearchAction::Purge, now);
        }
        let key = self.begin_work(&selection, now)?;
        let mut done = 0;
        while done < OPERATE_MESSAGES_MAX as u64 {
            let queue = &mut self.dispatcher.queues[key];
            let Some(entry) = queue.discard(&mut self.dispatcher.budget, Discard::Purged, |_| true) else {
                break;
            };
            queue.settle_stored_in(&mut self.dispatcher.journal, entry.seq, entry.message.size());
            self.dispatcher.forget_delivery(key, entry.seq);
            self.dispatcher.stats.purged += 1;
            done += 1;
        }
        Ok(self.operate_progress(&selection, done, now))
    }

    /// Moves some of what waits to the queue `to`, or dead letters to where they come from.
    ///
    /// # Errors
    /// [`OperateError`] says why nothing, or nothing more, was done.
    pub fn move_some(&mut self, name: &str, to: Option<&str>, now: Now) -> Result<Progress, OperateError> {
        let selection = self.select_queues(name)?;
        if selection.only_unmatched {
            return self.work_on_unmatched(name, SearchAction::Move(to), now);
        }
        let key = self.begin_work(&selection, now)?;
        if !self.dispatcher.disk().may_move() {
            return Ok(self.operate_progress(&selection, 0, now));
        }
        let (mut done, mut bytes, mut next, mut stays) = (0, 0, 0, None);
        while done < OPERATE_MESSAGES_MAX as u64 && bytes < OPERATE_BYTES_MAX {
            let Some(entry) = self.dispatcher.queues[key].next_waiting(next).cloned() else { break };
            next = entry.seq + 1;
            match self.move_one(key, name, to, &entry, now) {
                Ok(()) => {}
                // Others may go all the same.
                Err(error) if error.is_of_one_message() => {
                    stays.get_or_insert(error);
                    continue;
                }
                Err(error) if done == 0 => return Err(error),
                Err(_) => break,
            }
            bytes += u64::from(entry.message.size());
            done += 1;
        }
        match stays {
            Some(error) if done == 0 => Err(error),
            _ => Ok(self.operate_progress(&selection, done, now)),
        }
    }

    fn move_one(
        &mut self,
        from: QueueKey,
        name: &str,
        to: Option<&str>,
        entry: &Entry,
        now: Now,
    ) -> Result<(), OperateError> {
        let target = match to {
            Some(to) => to,
            None => origin(&entry.message)?,
        };
        if target == name {
            return Err(OperateError::SameQueue);
        }
        let message = without_dead_letter_properties(&entry.message);
        let target = self.operate_target(target, Some(from), &message)?;
        if target == from {
            return Err(OperateError::SameQueue);
        }
        if !self.dispatcher.disk().has_room_to_move(
            from,
            target,
            &self.dispatcher.queues,
            self.dispatcher.owners(),
        ) || !self.dispatcher.makes_room_within_bounds(target, &message)
        {
            return Err(OperateError::TargetFull);
        }
        if !self.take_out(from, entry, Discard::Moved) {
            return Err(OperateError::TargetFull);
        }
        self.dispatcher.stats.moved += 1;
        self.dispatcher.note_move();
        self.dispatcher.join_from_elsewhere(target, &message, &entry.options, now);
        // It is counted once, where it was published.
        self.dispatcher.stats.enqueued -= 1;
        Ok(())
    }

    /// The queue that a message is to go to, which is made if it is a named one.
    fn operate_target(
        &mut self,
        name: &str,
        from: Option<QueueKey>,
        message: &Message,
    ) -> Result<QueueKey, OperateError> {
        if let Some(link) = self.target_link(name, from) {
            return self.link_target(&link, message);
        }
        let key = self
            .dispatcher
            .named_queue(&format!("{QUEUE_PREFIX}{name}"))
            .map_err(|_| OperateError::TargetFull)?;
        Ok(self.dispatcher.groups[key].queue())
    }

    /// Ends a queue that nobody uses, with everything in it; returns how many messages that were.
    ///
    /// # Errors
    /// [`OperateError`] says why it stays.
    pub fn delete_queue(&mut self, name: &str) -> Result<u64, OperateError> {
        let (key, queue_key) = self.operated_named_queue(name)?;
        let queue = &self.dispatcher.queues[queue_key];
        if self.dispatcher.limits.queue_defs.iter().any(|def: &QueueDef| &*def.name == name) {
            return Err(OperateError::Defined);
        }
        if !self.dispatcher.groups[key].members().is_empty() || queue.unsettled() > 0 {
            return Err(OperateError::InUse);
        }
        let messages = queue.messages();
        self.dispatcher.delete_group(key);
        Ok(messages)
    }

    /// Everything done so far is written at once; gives when that is done, for
    /// [`is_written`](Self::is_written).
    pub fn write_at_once(&mut self) -> Moment {
        self.dispatcher.journal.write_at_once()
    }

    /// What [`write_at_once`](Self::write_at_once) was asked for is durable, as far as it is to be written at
    /// all.
    pub fn is_written(&mut self, asked: Moment) -> bool {
        self.dispatcher.journal.is_written(asked)
    }

    /// Consumers of a named queue, subscriptions included; `None`: there is no such queue.
    #[must_use]
    pub fn consumers_of(&self, topic: &str) -> Option<usize> {
        let key = *self.dispatcher.groups.by_name().get(topic)?;
        Some(self.dispatcher.groups[key].members().len())
    }
}

/// The queue that a dead letter comes from.
fn origin(message: &Message) -> Result<&str, OperateError> {
    let user = message.properties().map_or(&[][..], |properties| &properties.user);
    let origin = user.iter().rev().find(|(name, _)| &**name == ORIGIN).map(|(_, value)| &**value);
    origin.ok_or(OperateError::NoOrigin)
}

/// The message without its dead-letter properties.
fn without_dead_letter_properties(message: &Message) -> Message {
    let properties = message.properties().map(|properties| {
        let mut properties = properties.clone();
        properties.user.retain(|(name, _)| !is_dead_letter_property(name));
        Box::new(properties)
    });
    message.with_head(MessageHead {
        qos: message.qos(),
        retain: false,
        published: message.published(),
        expires: message.expires(),
        properties,
    })
}
