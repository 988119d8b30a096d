//! When a durable subscription with a `redelivery_delay` gets its postponed messages again.
//!
//! A rejected message is postponed if memory was too short to keep it. Only the store has it then, and its
//! failures are not counted. So the delay doubles for the subscription as a whole, with each *reread* that soon
//! brings new postponed messages. A program that rejects all that it does not care for is thus slowed down to one
//! reread a minute.
//!
//! Bound: one entry and one timer for each connected durable subscription.

use std::collections::BTreeMap;
use std::time::Duration;

use tidegate_model::{Mono, QueueDef, QueueKey};

use super::delays::delay_after;
use crate::core::timers::{Timer, Timers};

/// Further rejections put a reread off by at most this time, or a steady trickle of them would prevent it.
const PUT_OFF_MAX: Duration = Duration::from_secs(60);
/// The delay begins anew if no message was postponed for this long after a reread.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);
/// A due reread checks this often whether messages are still in flight, so that an ACK costs nothing here.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The queues that have had postponed messages on their subscription's present connection.
#[derive(Debug, Default)]
pub(crate) struct RereadSchedule {
    by_queue: BTreeMap<QueueKey, History>,
}

#[derive(Debug, Default)]
struct History {
    /// The number of rereads in a row, and the time of the last.
    count: u32,
    last: Mono,
    plan: Option<Plan>,
}

#[derive(Clone, Copy, Debug)]
struct Plan {
    due: Mono,
    /// The limit for `due`.
    latest: Mono,
    /// When [`Timer::Resume`] comes.
    check_at: Mono,
}

impl RereadSchedule {
    /// Plans a reread for a message that was just postponed, if `def` has a delay.
    pub(super) fn on_postponed(&mut self, key: QueueKey, def: &QueueDef, now: Mono, timers: &mut Timers) {
        if def.redelivery_delay_millis == 0 {
            return;
        }
        let history = self.by_queue.entry(key).or_default();
        if history.plan.is_none() && now.since(history.last) >= RECOVERED_AFTER {
            history.count = 0;
        }

        let due = now + delay_after(history.count.saturating_add(1), def).unwrap_or_default();
        match &mut history.plan {
            Some(plan) => plan.due = due.min(plan.latest),
            None => {
                history.plan = Some(Plan { due, latest: due + PUT_OFF_MAX, check_at: due });
                timers.set(due, Timer::Resume(key));
            }
        }
    }

    pub(crate) fn is_planned(&self, key: QueueKey) -> bool {
        self.by_queue.get(&key).is_some_and(|history| history.plan.is_some())
    }

    /// Whether the queue is to be reread now. If that has to wait, the timer is set again.
    pub(super) fn take_due(
        &mut self,
        key: QueueKey,
        has_in_flight: bool,
        now: Mono,
        timers: &mut Timers,
    ) -> bool {
        let Some(history) = self.by_queue.get_mut(&key) else { return false };
        let Some(plan) = history.plan.as_mut().filter(|plan| plan.check_at <= now) else { return false };
        timers.cancel(plan.check_at, Timer::Resume(key));

        if plan.due > now || has_in_flight {
            plan.check_at = if plan.due > now { plan.due } else { now + RECHECK_INTERVAL };
            timers.set(plan.check_at, Timer::Resume(key));
            return false;
        }
        *history = History { count: history.count.saturating_add(1), last: now, plan: None };
        true
    }

    /// Forgets a queue whose subscription has lost its connection.
    pub(crate) fn forget(&mut self, key: QueueKey, timers: &mut Timers) {
        if let Some(plan) = self.by_queue.remove(&key).and_then(|history| history.plan) {
            timers.cancel(plan.check_at, Timer::Resume(key));
        }
    }
}
