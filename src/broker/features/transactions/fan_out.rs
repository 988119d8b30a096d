//! What the subscribers of a transaction's messages cost.
//!
//! A commit is one step, whose memory and whose record grow with messages times subscribers. So the
//! subscribers count towards the memory of an open transaction, and a large commit takes only as many messages at a
//! time as fit into a batch. The cost is at least [`RECORD_TIMES`] what they take in the record, so a step
//! that costs no more than the size of the write-ahead log fits into that log.

use tidegate_model::{Message, Page, PublishOutcome};

use crate::core::Dispatcher;
use crate::state::journal::{BATCH_BYTES_MAX, COPY_BYTES, PENDING_ACK_BYTES};
use crate::state::router::{Route, Sink};

/// The most bytes that a record needs to put a message into one queue, without subscription identifiers.
const TARGET_BYTES: u64 = 16;
/// The factor by which bytes of the record count towards a transaction's cost.
const RECORD_TIMES: u64 = 4;

/// The cost of a message's copies, in bytes. The memory of the first one counts as the message's own.
pub(super) fn bytes(dispatcher: &mut Dispatcher, message: &Message) -> u64 {
    let (routes, _) = dispatcher.route(message.topic());
    let ids = routes.iter().filter_map(|route| route.grant.subscription_ids.as_deref());
    let in_record = TARGET_BYTES + ids.map(|ids| size_of_val(ids) as u64).sum::<u64>();
    let further: u64 = routes.iter().skip(1).map(|route| copy_bytes(dispatcher, route)).sum();
    in_record * RECORD_TIMES + further
}

/// The memory of one more copy. A connected client costs more, since its delivery waits in memory for the
/// commit.
fn copy_bytes(dispatcher: &Dispatcher, route: &Route) -> u64 {
    let is_offline =
        matches!(route.sink, Sink::Session(key) if dispatcher.view().sessions[key].conn().is_none());
    COPY_BYTES as u64 + if is_offline { 0 } else { PENDING_ACK_BYTES.into() }
}

/// Rejects messages in memory that have got too many subscribers since they joined their transaction.
pub(super) fn check<'a>(
    dispatcher: &mut Dispatcher,
    messages: impl Iterator<Item = &'a Message>,
) -> Result<(), PublishOutcome> {
    let sum: u64 = messages.map(|message| bytes(dispatcher, message)).sum();
    if sum > dispatcher.limits.wal_bytes {
        return Err(PublishOutcome::QuotaExceeded);
    }
    Ok(())
}

/// How many entries of a page fit into one batch. The first one always does.
pub(super) fn entries_that_fit(dispatcher: &mut Dispatcher, page: &Page) -> usize {
    let mut sum = 0;
    let beyond = page.entries.iter().position(|entry| {
        sum += bytes(dispatcher, &entry.message);
        sum > dispatcher.limits.wal_bytes.min(BATCH_BYTES_MAX as u64)
    });
    beyond.map_or(page.entries.len(), |count| count.max(1))
}
