//! Reads the messages of a queue a part at a time, without removing them.

use std::time::Duration;
use tidegate_model::status::QueueName;

use super::queues::call;
use crate::request::conditions::MessageFilter;
use crate::request::queues::{QueueAction, QueueRequest, QueueResponse, QueueSearch, SearchStepResult};
use crate::request::{NoReply, RequestError, Requester};

/// Retries, and the pause between them, while a part is read from the disk.
const TRIES_MAX: u32 = 100;
const TRY_EVERY: Duration = Duration::from_millis(100);

/// A position in a queue. Messages that arrive after the first part are not read.
pub(super) struct QueueCursor {
    search: QueueSearch,
    /// The warning about messages that could not be read.
    pub missing: Option<String>,
}

impl QueueCursor {
    /// Starts at the position `from`; 0 is the head. With `whole` the messages come with their payloads.
    pub(crate) fn new(queue: QueueName, filter: MessageFilter, whole: bool, from: u64) -> Self {
        let action = QueueAction::Show { whole };
        Self { search: QueueSearch { from, ..QueueSearch::new(queue, filter, action) }, missing: None }
    }

    /// The next part, with at most `count` messages. The last part has no `next`.
    pub(crate) async fn read(
        &mut self,
        broker: &Requester,
        count: usize,
    ) -> Result<SearchStepResult, RequestError> {
        debug_assert!(count > 0, "a part has room for at least one message");
        for _ in 0..TRIES_MAX {
            let search = Box::new(QueueSearch { count, ..self.search.clone() });
            let QueueResponse::Found(part) = call(broker, QueueRequest::Search(search), "").await? else {
                break;
            };
            // Return the part only if the position has advanced: it stays while the broker waits for the disk.
            if part.next.is_none_or(|next| next > self.search.from) {
                self.missing = self.missing.take().or_else(|| part.missing.clone());
                self.search.from = part.next.unwrap_or(0);
                if part.end > 0 {
                    self.search.end = part.end;
                }
                return Ok(part);
            }
            tokio::time::sleep(TRY_EVERY).await;
        }
        Err(NoReply::OutcomeUnknown.into())
    }
}
