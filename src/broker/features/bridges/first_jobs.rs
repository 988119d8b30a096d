//! Responds to a bridge's `Sync` behind the first jobs of a connection, even if they are only on disk.
//!
//! After a login, a bridge sends `TakeJobs` and `Sync`, and sends no queued message until the response. So those
//! of a lower priority do not overtake the jobs.
//!
//! Bound: one wait for each session of a bridge, of at most [`READ_MILLIS_MAX`].

use tidegate_model::api::ReplyTag;
use tidegate_model::{ClientEvent, ConnId, Mono, SessionKey};

use crate::core::{CoreView, Dispatcher};

/// How long a bridge waits for the read. A disk that hangs must not hold up the messages of other disks.
const READ_MILLIS_MAX: u64 = 1_000;

/// The sessions of bridges whose first jobs are being read, the earliest first.
#[derive(Debug, Default)]
pub(crate) struct FirstJobWaits(Vec<Wait>);

#[derive(Debug)]
struct Wait {
    conn: ConnId,
    until: Mono,
    /// The `Sync` commands that came meanwhile.
    syncs: Vec<ReplyTag>,
}

impl FirstJobWaits {
    /// Begins a wait if the session, which has just asked for jobs, lacks some that are on disk.
    pub(crate) fn begin(&mut self, view: CoreView<'_>, key: SessionKey, now: Mono) {
        if let Some(conn) = view.sessions[key].conn()
            && view.is_reading_first_jobs(key)
            && self.0.iter().all(|wait| wait.conn != conn)
        {
            self.0.push(Wait { conn, until: now.plus_millis(READ_MILLIS_MAX), syncs: Vec::new() });
        }
    }

    /// Responds to the `Sync` of any session, or keeps it until that session's wait ends.
    pub(crate) fn sync(&mut self, dispatcher: &mut Dispatcher, key: SessionKey, tag: ReplyTag) {
        match self.0.iter_mut().find(|wait| Some(wait.conn) == dispatcher.view().sessions[key].conn()) {
            Some(wait) => wait.syncs.push(tag),
            None => send_synced(dispatcher, key, tag),
        }
    }

    #[inline]
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.0.first().map(|wait| wait.until)
    }

    /// Ends the waits whose reads have ended or are overdue. Call it after each page, and at the deadline.
    pub(crate) fn poll(&mut self, dispatcher: &mut Dispatcher, now: Mono) {
        self.0.retain(|wait| {
            let Some(key) = dispatcher.view().sessions.of_conn(wait.conn) else { return false };
            let goes_on = now < wait.until && dispatcher.view().is_reading_first_jobs(key);
            if !goes_on {
                for &tag in &wait.syncs {
                    send_synced(dispatcher, key, tag);
                }
            }
            goes_on
        });
    }
}

fn send_synced(dispatcher: &mut Dispatcher, key: SessionKey, tag: ReplyTag) {
    dispatcher.send_ack(key, dispatcher.journal.all(), ClientEvent::Synced { tag });
}
