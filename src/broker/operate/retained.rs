//! An operator's view of the retained messages.

use tidegate_model::Now;

use crate::Broker;
use crate::dispatch::observe::tap::{WatchError, message_filter};
use crate::retained::RetainedSlice;

impl Broker {
    /// A slice of the retained messages that `filter` matches, after the topic `after`. More may follow even
    /// if the slice is empty.
    ///
    /// # Errors
    /// If `filter` is not a valid topic filter.
    pub fn peek_retained(
        &self,
        filter: &str,
        after: Option<&str>,
        messages_max: usize,
        now: Now,
    ) -> Result<RetainedSlice, WatchError> {
        let filter = message_filter(filter, self.view().limits)?;
        let mut slice = self.view().retained.matching_after(&filter, after, messages_max.max(1));
        slice.messages.retain(|message| !message.is_expired(self.view().calendar, now.wall));
        Ok(slice)
    }
}
