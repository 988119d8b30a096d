//! Keeps the cursor of a purge or a move for a caller that only repeats its request, such as the web UI.
//!
//! Without it, each request would read the messages that cannot move again, and might never get past them.
//! Bounds: [`CURSORS_MAX`], [`KEPT_MILLIS`]. Without its cursor, a search begins at the front.

use tidegate_model::{Mono, Now, Seq};

use super::names::Selection;
use super::{Condition, OperateError, SearchAction, SearchRange};
use crate::Broker;

/// The most cursors that are kept.
const CURSORS_MAX: usize = 16;
/// How long a cursor is kept after its last step, in milliseconds.
const KEPT_MILLIS: u64 = 10_000;

/// How far a purge or a move has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Messages that this step has moved or removed.
    pub done: u64,
    /// Messages that still wait, without those in flight; 0: the job is finished.
    pub left: u64,
}

/// The cursors of unfinished searches, the least recently used first.
pub(super) type Cursors = Vec<Cursor>;

/// One search from the front of a queue to its end.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    queue: String,
    /// The target of a move, as in [`SearchAction::Move`]. `None` for a purge.
    target: Option<Option<String>>,
    used: Mono,
    from: Seq,
    has_done_some: bool,
    /// The number of messages that had to stay, and the reason for the first.
    stay: Option<(u64, OperateError)>,
}

impl Broker {
    /// One step of a [`search`](Self::search) that purges or moves up to `count` messages of any kind.
    ///
    /// # Errors
    /// Those of a search. A move also fails, with the first reason, once it has found that no message can move.
    pub fn resume_search(
        &mut self,
        name: &str,
        action: SearchAction<'_>,
        count: usize,
        now: Now,
    ) -> Result<Progress, OperateError> {
        let mut cursor = take_cursor(&mut self.operate.cursors, name, action, now.mono);
        let range = SearchRange { from: cursor.from, end: 0, count };
        let (done, next) = match self.search(name, &Condition::default(), action, range, now)? {
            Some(found) => {
                if let Some((count, why)) = found.stay {
                    cursor.stay.get_or_insert((0, why)).0 += count;
                }
                (found.done, found.next)
            }
            None => (0, Some(cursor.from)),
        };
        cursor.has_done_some |= done > 0;

        let selection = Selection::of(name, self.dispatcher.session_queues())?;
        let mut left = selection.waiting(&self.dispatcher);
        let is_move = cursor.target.is_some();
        match (next, &cursor.stay) {
            (None, Some((_, why))) if is_move && !cursor.has_done_some => return Err(why.clone()),
            // What a subscriber may have is never purged, so its caller must not wait for that.
            (None, Some(_)) if !is_move => left = 0,
            (Some(_), Some((spared, _))) if !is_move => {
                left = left.min(selection.messages(&self.dispatcher.queues).saturating_sub(*spared));
            }
            // Unmatched messages that are not counted yet may follow.
            (Some(_), _) if selection.only_unmatched => left = left.max(1),
            _ => {}
        }

        // Where nothing is in the way, the next request begins at the front: a consumer may return a message.
        let is_cursor_needed = count > 0 && (done == 0 || (is_move && cursor.stay.is_some()));
        match next {
            Some(_) if left == 0 => self.operate.end_job(&mut self.dispatcher, &selection, now),
            Some(from) if is_cursor_needed => {
                self.operate.cursors.push(Cursor { from, used: now.mono, ..cursor })
            }
            _ => {}
        }
        Ok(Progress { done, left })
    }
}

/// Removes and returns the cursor of this job, or a new one. Leaves room for it among `cursors`.
fn take_cursor(cursors: &mut Cursors, queue: &str, action: SearchAction<'_>, now: Mono) -> Cursor {
    let target = if let SearchAction::Move(to) = action { Some(to.map(str::to_owned)) } else { None };
    cursors.retain(|cursor| now.millis_since(cursor.used) < KEPT_MILLIS);
    if let Some(at) = cursors.iter().position(|cursor| cursor.queue == queue && cursor.target == target) {
        return cursors.remove(at);
    }
    if cursors.len() == CURSORS_MAX {
        cursors.remove(0);
    }
    Cursor { queue: queue.to_owned(), target, ..Cursor::default() }
}
