//! An operator's view of the retained messages.

use tidegate_model::Now;

use crate::Broker;
use crate::dispatch::observe::tap::{WatchError, message_filter};
use crate::router::RetainedSlice;

impl Broker {
    /// Some of the retained messages that `filter` matches, behind the topic `after`. There may be more even
    /// if it is none: see [`Retained::matching_after`](crate::router::Retained::matching_after).
    ///
    /// # Errors
    /// When it is no filter of messages.
    pub fn peek_retained(
        &self,
        filter: &str,
        after: Option<&str>,
        messages_max: usize,
        now: Now,
    ) -> Result<RetainedSlice, WatchError> {
        let filter = message_filter(filter, &self.dispatcher.limits)?;
        let mut slice = self.dispatcher.retained_values().matching_after(&filter, after, messages_max.max(1));
        slice.messages.retain(|message| !message.is_expired(&self.dispatcher.calendar, now.wall));
        Ok(slice)
    }
}
