//! *Jobs*, the messages of named queues, that a bridge cannot forward.
//!
//! Such a job becomes a dead letter of its queue. If it is one already, or there is no room, it returns to
//! its place. A bridge would get it again at once, so the queue is then *paused* for all bridges. Its local
//! consumers go on.
//!
//! Bound: one entry for each named queue.

use std::time::Duration;

use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{BrokerConfig, Message, Mono, Now, Outflow, SessionKey};

use crate::dispatch::Dispatcher;
use crate::dispatch::named::dead_letters::{DeadLetter, Reason};
use crate::queue::QueueRef;
use crate::session::inflight::Slot;

/// The longest time for which a queue is paused.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The paused queues, which all resume at the same time.
#[derive(Debug, Default)]
pub(crate) struct PausedQueues {
    queues: Vec<QueueRef>,
    resume_at: Option<Mono>,
}

impl PausedQueues {
    /// Handles a job that the bridge of the session `key` cannot forward. `explained` is its message with the
    /// reason in its properties.
    pub(super) fn reject_job(
        &mut self,
        dispatcher: &mut Dispatcher,
        key: SessionKey,
        job: Slot,
        explained: &Message,
        now: Now,
    ) {
        let Some(mut held) = job.held else { return };
        let Some(group) = dispatcher.queues.group_of(job.queue) else { return };
        held.message = explained.clone();
        let letter = match holds_dead_letters(dispatcher.groups[group].name(), &dispatcher.limits) {
            true => None,
            false => Some(dispatcher.enqueue_dead(job.queue, &held, Reason::Poison, now)),
        };
        let outflow = match letter {
            Some(DeadLetter::Enqueued) => Outflow::DeadLetter,
            Some(DeadLetter::NotWanted) => Outflow::settled(false),
            Some(DeadLetter::NoRoom) | None => {
                dispatcher.groups[group].set_bridges_paused(true);
                self.add(job.queue, now.mono);
                return dispatcher.requeue_unsent(key, job.id, now);
            }
        };
        dispatcher.queues[dispatcher.sessions[key].queue()].note_topic(outflow, explained);
        dispatcher.settle(key, job.id, outflow, now);
    }

    /// When [`resume_due`](Self::resume_due) has something to do.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.resume_at
    }

    /// Resumes the queues once their pause is over.
    pub(crate) fn resume_due(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        if self.resume_at.take_if(|at| *at <= now.mono).is_none() {
            return;
        }
        for queue in std::mem::take(&mut self.queues) {
            if let Some(group) = dispatcher.queues.group_of(queue) {
                dispatcher.groups[group].set_bridges_paused(false);
                dispatcher.pump_group(group, now);
            }
        }
    }

    fn add(&mut self, queue: QueueRef, now: Mono) {
        if !self.queues.contains(&queue) {
            self.queues.push(queue);
        }
        self.resume_at.get_or_insert(now + PAUSE_MAX);
    }
}

/// Whether the named queue with this `topic` gets the dead letters of any other.
fn holds_dead_letters(topic: &str, config: &BrokerConfig) -> bool {
    let name = topic.strip_prefix(QUEUE_PREFIX).unwrap_or(topic);
    name == DEAD_LETTERS || config.queue_defs.iter().any(|def| def.dead_letter.as_deref() == Some(name))
}
