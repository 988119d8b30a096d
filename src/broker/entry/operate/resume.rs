//! Keeps the cursor of a purge or a move for a caller that only repeats its request, such as the web UI.
//!
//! Without it, each request would read again what earlier ones have passed, and might never get further. A move
//! also keeps its end, or it would meet the dead letters that it has moved back and that were rejected again.
//! Bounds: [`CURSORS_MAX`], [`KEPT_MILLIS`]. Without its cursor, a search begins at the front.

use tidegate_model::{Mono, Now, Seq};

use super::names::ResolvedQueues;
use super::{OperateError, SearchAction, SearchCondition, SearchRange};
use crate::Broker;

/// The most cursors that are kept.
const CURSORS_MAX: usize = 16;
/// How long a cursor is kept after its last step, in milliseconds.
const KEPT_MILLIS: u64 = 10_000;
/// The position from which a search finds nothing.
const BEHIND_ALL: Seq = Seq::MAX;

/// How far a purge or a move has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobProgress {
    /// Messages that this step has moved or removed.
    pub done: u64,
    /// Messages that still wait, without those in flight; 0: the job is finished.
    pub left: u64,
}

/// The cursors of unfinished searches, the least recently used first.
pub(super) type SearchCursors = Vec<SearchCursor>;

/// One search from the front of a queue to its end.
#[derive(Debug, Default)]
pub(super) struct SearchCursor {
    queue: String,
    /// The target of a move, as in [`SearchAction::Move`]. `None` for a purge.
    target: Option<Option<String>>,
    used: Mono,
    from: Seq,
    /// Where the queue ended at the first step of a move. 0 until then, and for a purge.
    end: Seq,
    /// The number of messages that had to stay, and the reason for the first.
    stay: Option<(u64, OperateError)>,
}

impl Broker {
    /// One step of a [`search`](Self::search) that purges or moves up to `count` messages that meet `condition`.
    ///
    /// # Errors
    /// Those of a search. A move also fails, with the first reason, once it has passed its end and some
    /// messages had to stay.
    pub fn resume_search(
        &mut self,
        name: &str,
        condition: &SearchCondition,
        action: SearchAction<'_>,
        count: usize,
        now: Now,
    ) -> Result<JobProgress, OperateError> {
        let mut cursor = take_cursor(&mut self.operate.cursors, name, action, now.mono);
        let is_move = cursor.target.is_some();
        let range = SearchRange { from: cursor.from, end: cursor.end, count };
        let searched = self.search(name, condition, action, range, now);
        let (done, next) = match searched {
            Ok(Some(found)) => {
                if let Some((count, why)) = found.stay {
                    cursor.stay.get_or_insert((0, why)).0 += count;
                }
                if is_move {
                    cursor.end = found.end;
                }
                (found.done, found.next)
            }
            Ok(None) => (0, Some(cursor.from)),
            // Restart a renumbered search at the front, since the caller keeps no position of its own.
            Err(OperateError::Renumbered) if condition.ends.is_none() => {
                return self.resume_search(name, condition, action, count, now);
            }
            Err(error) => return Err(error),
        };

        let selection = ResolvedQueues::of(name, self.dispatcher.session_queues())?;
        let mut left = selection.waiting(self.dispatcher.view());
        match (next, &cursor.stay) {
            (None, Some((_, why))) if is_move && done == 0 => return Err(why.clone()),
            // Report a finished purge as complete: the messages that stay were sent to a subscriber, and are
            // never purged.
            (None, Some(_)) if !is_move => left = 0,
            // Messages that have arrived since a count are no part of the job.
            (None, None) if condition.ends.is_some() => left = 0,
            (Some(_), Some((spared, _))) if !is_move => {
                left = left.min(selection.messages(&self.dispatcher.queues).saturating_sub(*spared));
            }
            // Report at least one message as left, since unmatched ones that are not counted yet may follow.
            (Some(_), _) if selection.only_unmatched => left = left.max(1),
            _ => {}
        }

        if left > 0 && count > 0 {
            let has_got_count = done >= count as u64;
            self.operate.cursors.extend(cursor.advance(next, has_got_count, now.mono));
        } else if left == 0 && next.is_some() {
            self.operate.end_job(&mut self.dispatcher, &selection, now);
        }
        Ok(JobProgress { done, left })
    }
}

impl SearchCursor {
    /// The cursor for the next request, after a step that would go on at `next`. `None`: the search has ended.
    fn advance(mut self, next: Option<Seq>, has_got_count: bool, now: Mono) -> Option<Self> {
        self.used = now;
        if self.target.is_some() && self.stay.is_some() {
            // Keep the cursor even at the end, so that the next request can report why some messages had to stay.
            self.from = next.unwrap_or(BEHIND_ALL);
            return Some(self);
        }

        self.from = next?;
        if has_got_count {
            // Restart at the front: the caller wants the oldest messages, and a consumer may return one meanwhile.
            self.from = 0;
            self.stay = None;
        }
        Some(self)
    }
}

/// Removes and returns the cursor of this job, or a new one. Leaves room for it among `cursors`.
fn take_cursor(
    cursors: &mut SearchCursors,
    queue: &str,
    action: SearchAction<'_>,
    now: Mono,
) -> SearchCursor {
    let target = if let SearchAction::Move(to) = action { Some(to.map(str::to_owned)) } else { None };
    cursors.retain(|cursor| now.millis_since(cursor.used) < KEPT_MILLIS);
    if let Some(at) = cursors.iter().position(|cursor| cursor.queue == queue && cursor.target == target) {
        return cursors.remove(at);
    }
    if cursors.len() == CURSORS_MAX {
        cursors.remove(0);
    }
    SearchCursor { queue: queue.to_owned(), target, ..SearchCursor::default() }
}
