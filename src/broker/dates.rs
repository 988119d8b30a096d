//! Keeps the [`Calendar`] in the store, and deadlines in step with it.

use std::sync::Arc;

use tidegate_model::api::SessionExpiry;
use tidegate_model::api::table::SessionKey;
use tidegate_model::storage::{Op, Recovered, Space};
use tidegate_model::time::{Calendar, Now, Start, Timeline, Wall};

use crate::Broker;
use crate::dispatch::Timer;
use crate::dispatch::expiry::RETRY_MILLIS;

impl Broker {
    /// Resumes the timeline and the calendar of the store. Call it before [`restore`](Self::restore), so that
    /// the row of this boot is durable before any of its times.
    pub fn resume_time(&mut self, recovered: &Recovered, start: Start) -> Timeline {
        let rows = recovered.rows.iter().filter(|(space, ..)| *space == Space::Broker);
        self.dispatcher.calendar =
            Arc::new(Calendar::from_rows(rows.map(|(_, key, value)| (&**key, &**value))));
        let (timeline, calendar) = self.dispatcher.calendar.resume(recovered.newest_wall, start);
        if recovered.newest_wall > Wall(0) {
            self.store_calendar(Arc::new(calendar));
        } else {
            // A store without any time needs no row yet.
            let op = |(key, value)| match value {
                Some(value) => Op::Put { space: Space::Broker, key, value },
                None => Op::Delete { space: Space::Broker, key },
            };
            self.dispatcher
                .journal
                .set_preamble(calendar.rows_since(&self.dispatcher.calendar).into_iter().map(op).collect());
            self.dispatcher.calendar = Arc::new(calendar);
        }
        timeline
    }

    /// Dates and ages of instants on the timeline.
    #[must_use]
    #[inline]
    pub fn calendar(&self) -> &Arc<Calendar> {
        &self.dispatcher.calendar
    }

    /// The date has jumped, or has been set.
    pub fn set_calendar(&mut self, calendar: Arc<Calendar>, now: Now) {
        let has_downtime_changed =
            calendar.missed_since(Wall(0)) != self.dispatcher.calendar.missed_since(Wall(0));
        if self.store_calendar(calendar) {
            // After a power cut the old date would look like downtime.
            self.dispatcher.journal.make_urgent();
        }
        if has_downtime_changed {
            self.replan_deadlines(now);
        }
    }

    /// Sets the timer of an offline session, from its expiry interval and the end of its connection.
    pub(crate) fn plan_session_end(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.dispatcher.sessions[key];
        let seconds = match session.expiry {
            SessionExpiry::WithConnection => 0,
            SessionExpiry::After(seconds) => seconds.into(),
            SessionExpiry::Never => return,
        };
        let due = self.dispatcher.calendar.due(session.disconnected, session.disconnected.plus_secs(seconds));
        let at = now.mono.plus_millis(due.millis_since(now.wall));
        if let Some(before) = session.end_at.replace(at) {
            self.dispatcher.timers.cancel(before, Timer::SessionEnd(key));
        }
        self.dispatcher.timers.set(at, Timer::SessionEnd(key));
    }

    /// `false`: no row has changed.
    fn store_calendar(&mut self, calendar: Arc<Calendar>) -> bool {
        let rows = calendar.rows_since(&self.dispatcher.calendar);
        let has_changed = !rows.is_empty();
        for (key, value) in rows {
            match value {
                Some(value) => self.dispatcher.journal.put(Space::Broker, key, value),
                None => self.dispatcher.journal.delete(Space::Broker, key),
            }
        }
        self.dispatcher.calendar = calendar;
        has_changed
    }

    fn replan_deadlines(&mut self, now: Now) {
        let offline = self.dispatcher.sessions.iter().filter(|(_, session)| session.end_at.is_some());
        for key in offline.map(|(key, _)| key).collect::<Vec<_>>() {
            self.plan_session_end(key, now);
        }
        // What waits may have expired sooner than was known.
        self.dispatcher.timers.move_passes(&mut self.dispatcher.queues, now.mono.plus_millis(RETRY_MILLIS));
        self.transactions.replan_time_outs(&mut self.dispatcher, now);
    }
}
