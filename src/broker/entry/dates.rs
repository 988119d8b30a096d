//! Keeps the [`Calendar`] in the store, and deadlines in step with it.

use std::sync::Arc;

use tidegate_model::storage::{Op, RowSpace};
use tidegate_model::time::StartupClocks;
use tidegate_model::{Calendar, Now, RecoveredState, Timeline, Wall};

use crate::Broker;
use crate::core::Dispatcher;
use crate::core::queues::expiry::RETRY_MILLIS;

impl Broker {
    /// Resumes the timeline and the calendar of the store. Call it before [`restore`](Self::restore), so that
    /// the row of this boot is durable before any of its times.
    pub fn resume_time(&mut self, recovered: &RecoveredState, start: StartupClocks) -> Timeline {
        let rows = recovered.rows.iter().filter(|(space, ..)| *space == RowSpace::Broker);
        self.dispatcher.calendar =
            Arc::new(Calendar::from_rows(rows.map(|(_, key, value)| (&**key, &**value))));
        let (timeline, calendar) = self.dispatcher.calendar.resume(recovered.newest_wall, start);
        if recovered.newest_wall > Wall(0) {
            store_calendar(&mut self.dispatcher, Arc::new(calendar));
        } else {
            // Defer the calendar's rows to the first batch: a store without any stored time needs none yet.
            let op = |(key, value)| match value {
                Some(value) => Op::Put { space: RowSpace::Broker, key, value },
                None => Op::Delete { space: RowSpace::Broker, key },
            };
            self.dispatcher
                .journal
                .set_preamble(calendar.rows_since(&self.dispatcher.calendar).into_iter().map(op).collect());
            self.dispatcher.calendar = Arc::new(calendar);
        }
        timeline
    }

    /// The calendar, which converts instants on the timeline to dates and ages.
    #[inline]
    pub fn calendar(&self) -> &Arc<Calendar> {
        &self.dispatcher.calendar
    }

    /// Replaces the calendar after the system date has jumped or has been set.
    pub fn set_calendar(&mut self, calendar: Arc<Calendar>, now: Now) {
        let has_downtime_changed = calendar.has_other_downtime(&self.dispatcher.calendar);
        self.presence.on_new_calendar(&mut self.dispatcher, &calendar, now);
        if store_calendar(&mut self.dispatcher, calendar) {
            // Commit the new calendar at once: after a power cut the old date would look like downtime.
            self.dispatcher.journal.make_urgent();
            self.operate.outdate_counts();
        }
        if has_downtime_changed {
            replan_deadlines(&mut self.dispatcher, now);
            self.transactions.replan_time_outs(&mut self.dispatcher, now);
        }
    }
}

/// Replaces the calendar and writes its changed rows. Returns whether there were any.
fn store_calendar(dispatcher: &mut Dispatcher, calendar: Arc<Calendar>) -> bool {
    let rows = calendar.rows_since(&dispatcher.calendar);
    let has_changed = !rows.is_empty();
    for (key, value) in rows {
        match value {
            Some(value) => dispatcher.journal.put(RowSpace::Broker, key, value),
            None => dispatcher.journal.delete(RowSpace::Broker, key),
        }
    }
    dispatcher.calendar = calendar;
    has_changed
}

/// Recomputes when sessions and waiting messages expire, after the known downtime has changed.
fn replan_deadlines(dispatcher: &mut Dispatcher, now: Now) {
    let offline = dispatcher.sessions.iter().filter(|(_, session)| session.end_at().is_some());
    for key in offline.map(|(key, _)| key).collect::<Vec<_>>() {
        dispatcher.plan_session_end(key, now);
    }
    dispatcher.timers.move_passes(&mut dispatcher.queues, now.mono.plus_millis(RETRY_MILLIS));
}
