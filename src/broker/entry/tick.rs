//! The broker's next deadline, and the work that is done when it is due.

use tidegate_model::{CloseReason, Mono, Now};

use crate::core::observe::verbose;
use crate::core::{Timer, reports};
use crate::features::ack_watch::AckLimit;
use crate::{Broker, Phase};

/// The most timers that one turn serves. The rest wait for the next turn.
const TIMERS_PER_TURN_MAX: usize = 256;

impl Broker {
    /// When [`tick`](Self::tick) must be called next. A time in the past means that work is left over.
    pub fn next_deadline(&self) -> Option<Mono> {
        // Report no deadline unless running: no timed work is done then, so it would stay due and keep the driver
        // busy.
        if self.phase != Phase::Running {
            return None;
        }
        let reports_at = self.view().reports.deadline();
        let mut next_timer =
            Mono::earliest([self.dispatcher.timers.deadline(), self.wills.deadline(), reports_at]);
        // Ignore the timers while the broker is saturated. They are due again after a submission or a commit.
        if next_timer.is_some() && self.dispatcher.is_saturated() {
            next_timer = None;
        }
        Mono::earliest([
            next_timer,
            self.operate.deadline(),
            self.view().retained.deadline(&self.dispatcher.journal, || !self.is_saturated()),
            self.dispatcher.journal.deadline(),
            self.transactions.next_page_is_due(&self.dispatcher),
            self.dispatcher.view().disk.next_review(),
            self.bridges.deadline(),
            self.ack_watch.deadline(),
        ])
    }

    /// Serves what is due: sessions and wills whose time has come, expired retained messages, retained
    /// messages still to be sent.
    pub fn tick(&mut self, now: Now) {
        if self.phase != Phase::Running {
            return;
        }
        self.wills.store_due(&mut self.dispatcher.journal, now.mono);
        for _ in 0..TIMERS_PER_TURN_MAX {
            let is_due = self.dispatcher.timers.deadline().is_some_and(|at| at <= now.mono);
            if !is_due || self.dispatcher.must_defer() {
                break;
            }
            match self.dispatcher.timers.pop() {
                Some(Timer::SessionEnd(key)) => {
                    self.dispatcher.sessions[key].reschedule_end(None);
                    self.dispatcher.stats.sessions_expired += 1;
                    verbose::session_expired(&self.dispatcher.sessions[key]);
                    self.dispatcher.record_session_end(key);
                    self.end_session(key, now);
                }
                Some(Timer::Will(client_id)) => {
                    self.wills.timer_expired(&mut self.dispatcher, &client_id, now)
                }
                Some(Timer::Prepared(xid)) => {
                    self.transactions.prepared_timed_out(&mut self.dispatcher, &xid, now)
                }
                Some(Timer::Expiry(queue)) => self.dispatcher.begin_pass(queue.key, now),
                Some(Timer::DelayEnd(queue, seq)) => self.dispatcher.end_delay(queue, seq, now),
                Some(Timer::PauseEnd(queue)) => self.dispatcher.end_delays_in_place(queue, now),
                Some(Timer::Resume(queue)) => self.dispatcher.resume_queue(queue, now),
                Some(Timer::Window(key)) => self.dispatcher.check_window(key, now),
                Some(Timer::CountUnmatched(queue)) => {
                    self.bridges.count_unmatched(&mut self.dispatcher, &mut self.operate.reader, queue, now)
                }
                Some(Timer::Pieces) => self.unpack.timer_expired(&mut self.dispatcher, now.mono),
                Some(Timer::LastPacks) => self.unpack.send_last_receipts(&mut self.dispatcher, now),
                Some(Timer::Device(id)) => self.expected.timer_expired(&mut self.dispatcher, id, now),
                Some(Timer::UsedTimes) => self.expected.used_times_due(&mut self.dispatcher, now.mono),
                Some(Timer::Presence(topic)) => self.presence.review(&mut self.dispatcher, &topic, now),
                None => break,
            }
            self.dispatcher.journal.split_point();
        }
        self.operate.tick(&mut self.dispatcher, now);
        let tables = self.dispatcher.session_queues();
        for (key, limit) in self.ack_watch.take_stalled(tables, self.dispatcher.view().delays, now.mono) {
            match limit {
                AckLimit::Prefetch(_) => self.end_prefetch(key, now),
                AckLimit::Window => self.warn_of_missing_acks(key),
            }
        }
        for key in self.bridges.check_postponed(&mut self.dispatcher, now) {
            self.close(key, CloseReason::Administrative, now);
        }
        self.tick_disks(now);
        self.bridges.sharding.tick(&mut self.dispatcher, now);
        self.bridges.first_jobs.poll(&mut self.dispatcher, now.mono);
        self.dispatcher.tick_retained(now);
        if self.view().reports.deadline().is_some_and(|at| at <= now.mono) {
            reports::tick(&mut self.dispatcher, now);
        }
        self.transactions.continue_applying(&mut self.dispatcher);
    }
}
