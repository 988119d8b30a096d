//! What operators do to named queues and to the queues of bridges: search, purge, move, import, delete. Those
//! of sessions and shared subscriptions are only searched and purged. Also the status of sessions, and the
//! topics below `$SYS/`.
//!
//! Every purge and move is a search. Each call deals with one page, so a queue of a million messages is moved
//! in two thousand turns, none of which blocks clients. A purge without a condition mostly needs no page.
//! Messages in flight are never touched.
//!
//! | module | job |
//! |---|---|
//! | `api` | what the driver calls: the order of the steps of each job |
//! | `session_details` | what a session takes from, and has not finished |
//! | `names` | which queues a name stands for |
//! | `search` | finds messages by conditions |
//! | `purge` | purges a whole queue without reading it |
//! | `resume` | keeps the cursor of a purge or a move for a caller that has none |
//! | `transfer` | purges, moves and imports messages |
//! | `pauses` | keeps a bridge from sending while its queue is worked on |

mod api;
mod names;
mod pauses;
mod purge;
mod resume;
mod search;
mod session_details;
pub(crate) mod status;
pub(crate) mod sys;
pub(crate) mod transfer;

use tidegate_model::{Mono, Now};

use crate::core::Dispatcher;
use crate::features::page_reader::PageReader;
use names::ResolvedQueues;
use pauses::Pauses;
use resume::SearchCursors;
use sys::SysTopics;

pub use crate::core::observe::tap;
pub use resume::JobProgress;
pub use search::{QueueEnd, SearchAction, SearchCondition, SearchRange, SearchResult};
pub use session_details::{OpenTransactionStatus, SourceQueue, SubscriptionStatus};
pub use tidegate_model::api::OperateError;

/// The most messages that one call reads and then moves or removes.
pub const OPERATE_MESSAGES_MAX: usize = 1000;

/// What the broker keeps for operators.
#[derive(Debug, Default)]
pub(crate) struct OperatorState {
    pub(crate) reader: PageReader,
    pauses: Pauses,
    cursors: SearchCursors,
    /// See [`SearchCondition::epoch`].
    epoch: u64,
    pub(crate) sys: SysTopics,
}

impl OperatorState {
    /// When the next pause of a bridge ends.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.pauses.deadline()
    }

    /// Makes all counts and cursors invalid, because a time or a queue's name may select other messages from
    /// now on, and a message that had to stay may be able to move.
    pub(crate) fn outdate_counts(&mut self) {
        self.epoch += 1;
        self.cursors.clear();
    }

    /// Resumes the bridges whose operator has not continued in time.
    pub(crate) fn tick(&mut self, dispatcher: &mut Dispatcher, now: Now) {
        self.pauses.resume_overdue(dispatcher, now);
    }

    /// Resumes deliveries to the bridges and consumers of `selection`.
    fn end_job(&mut self, dispatcher: &mut Dispatcher, selection: &ResolvedQueues, now: Now) {
        for key in &selection.sessions {
            self.pauses.resume(dispatcher, *key, now);
        }
        if !selection.sessions.is_empty() {
            return;
        }
        for key in selection.keys() {
            // End the queue's delays and its pause, since the operator may have removed the jobs that caused them.
            dispatcher.end_delays_in_place(key, now);
        }
    }
}
