//! A central broker must not keep a change of a retained value that a crash takes from this one.
//!
//! So a message with RETAIN leaves for a bridge only when a restart would resend its topic:
//!
//! - A restart may know nothing of a topic, so its first change in a run waits for the commit. So does one
//!   after a deletion, and one that is committed at once anyway.
//! - Other changes must not cost a commit each. The first one stores a marker and waits for that, and the
//!   following ones leave at once. A start that finds the marker sends all values again. A clean stop removes
//!   it, and so do [`QUIET_MILLIS`] without such a change.
//!
//! A store that was restored or damaged lacks changes too, so its start stores the marker itself.
//!
//! Bound: [`DEFERRED_BYTES_MAX`] of QoS 0 messages that wait with such a change.

use tidegate_model::storage::RowSpace;
use tidegate_model::{Message, Mono};

use super::{RetainedSync, SyncContext, rows};
use crate::state::journal::{CommitPoint, Journal};
use crate::state::session::Session;

/// The row that makes a restart resend all retained values is removed after this long without a change that
/// was forwarded before it was on disk.
const QUIET_MILLIS: u64 = 600_000;
/// The most memory of QoS 0 messages that wait for a commit. Further ones are dropped, and counted as for a
/// congested bridge.
const DEFERRED_BYTES_MAX: usize = 1 << 20;

/// Keeps a changed retained value from leaving for a bridge until a restart would resend its topic.
#[derive(Debug, Default)]
pub(super) struct WriteAheadGate {
    /// The disk write that must be complete before a message with RETAIN may leave for a bridge.
    leaves_at: CommitPoint,
    /// When the row that makes a restart resend all retained values is to be removed. `None`: this process
    /// has no such row in the store.
    marked_until: Option<Mono>,
    /// Set if the previous process may have forwarded retained values that the store lacks, so that all
    /// values must be resent.
    pub(super) was_interrupted: bool,
    /// The bytes of the QoS 0 messages for bridges that wait for a disk write, and the write after which all
    /// of them have left.
    deferred: (usize, CommitPoint),
}

/// What becomes of a QoS 0 message that may have to wait for a commit.
#[derive(Debug)]
pub(crate) enum Qos0Deferral {
    /// The message leaves when this commit point is durable, behind the session's earlier deliveries.
    Until(CommitPoint),
    /// The QoS 0 message is dropped, because too many already wait for a disk write.
    Dropped,
}

impl RetainedSync {
    /// Has all values resent, because a restored or damaged store lacks changes that any central broker may
    /// have got. To be called when all rows are restored.
    pub(crate) fn on_lost_history(&mut self, cx: &mut SyncContext<'_>) {
        self.distrust_copies(cx);
        if self.is_unused() {
            return;
        }
        for bridge in &mut self.bridges {
            bridge.gaps.expect_strays_everywhere();
        }
        self.write_ahead.was_interrupted = true;
        cx.journal.put(RowSpace::Broker, rows::MARKER.into(), [rows::VERSION].into());
    }

    /// Removes the row that makes a restart resend all retained values. The store writes all earlier changes
    /// first, so the row is no longer needed.
    pub(crate) fn remove_marker(&mut self, cx: &mut SyncContext<'_>) {
        if self.write_ahead.marked_until.take().is_some() {
            cx.journal.delete(RowSpace::Broker, rows::MARKER.into());
        }
    }

    /// The disk write that a message with RETAIN must wait for before it leaves for the session. Only bridges
    /// wait, so that no central broker gets a value that a crash could lose here unnoticed.
    #[inline]
    pub(crate) fn leaves_at(&self, session: &Session) -> CommitPoint {
        if session.kind().is_bridge() { self.write_ahead.leaves_at } else { CommitPoint::PAST }
    }

    /// Whether a QoS 0 message for a bridge has to wait for a commit, or behind a delivery that does. `None`:
    /// it is delivered as usual.
    #[inline]
    pub(crate) fn defer(
        &mut self,
        session: &Session,
        message: &Message,
        retain: bool,
        journal: &Journal,
    ) -> Option<Qos0Deferral> {
        let waits =
            session.has_waiting_deliveries() || retain && !journal.is_durable(self.write_ahead.leaves_at);
        // Defer nothing within a transaction, whose messages wait for its commit anyway.
        if !waits || self.link_of(session).is_none() || journal.atomic_step().is_some() {
            return None;
        }
        let (bytes, until) = self.write_ahead.deferred;
        let bytes = if journal.is_durable(until) { 0 } else { bytes };
        if bytes > DEFERRED_BYTES_MAX {
            return Some(Qos0Deferral::Dropped);
        }
        self.write_ahead.deferred = (bytes + message.memory(), journal.all());
        Some(Qos0Deferral::Until(self.write_ahead.leaves_at))
    }

    /// Keeps a retained value that has just changed from leaving for a bridge until it is on disk. With
    /// `uses_marker` it waits only for the *marker*, a row that makes a restart resend all values, and that
    /// many changes share.
    pub(super) fn write_ahead(&mut self, uses_marker: bool, cx: &mut SyncContext<'_>) {
        if uses_marker {
            let until = cx.now.mono.plus_millis(QUIET_MILLIS);
            if self.write_ahead.marked_until.replace(until).is_some() {
                return;
            }
            cx.journal.put(RowSpace::Broker, rows::MARKER.into(), [rows::VERSION].into());
            self.wake_at(until);
        }
        self.write_ahead.leaves_at = cx.journal.all();
    }

    /// Removes the row that makes a restart resend all retained values, if no change has needed it for
    /// [`QUIET_MILLIS`].
    pub(super) fn expire_marker(&mut self, cx: &mut SyncContext<'_>) {
        match self.write_ahead.marked_until {
            Some(until) if until > cx.now.mono => self.wake_at(until),
            _ => self.remove_marker(cx),
        }
    }

    /// Schedules a resend of every forwarded retained value, if the previous process may have forwarded
    /// changes that the store lacks.
    pub(super) fn resend_after_crash(&mut self, cx: &mut SyncContext<'_>) {
        if !std::mem::take(&mut self.write_ahead.was_interrupted) {
            return;
        }
        for bridge in &mut self.bridges {
            // Open a gap for each topic instead of a sweep: a value that expires meanwhile needs its deletion sent.
            cx.for_each_topic(|topic, cx| {
                if let Some(owner) = bridge.owner(topic, cx) {
                    bridge.reopen_overtaken(owner, topic, cx);
                }
            });
        }
        if self.write_ahead.marked_until.is_none() {
            cx.journal.delete(RowSpace::Broker, rows::MARKER.into());
        }
    }
}
