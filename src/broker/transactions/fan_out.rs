//! What the subscribers of a transaction's messages add to its record.
//!
//! A record names each queue that a message joins, so it grows with messages times subscribers, and one that
//! the ring cannot take stops the store. So the subscribers count towards the memory of an open transaction,
//! and a move takes only as many messages at a time as fit.

use tidegate_model::api::PublishOutcome;
use tidegate_model::message::Message;
use tidegate_model::storage::Page;

use crate::dispatch::Dispatcher;

/// A message's place in one queue takes at most this in a record, without subscription identifiers.
const TARGET_BYTES: u64 = 16;
/// The places of one commit, or of one step of a move, may take this part of the ring.
const RING_PART: u64 = 4;

/// The most that the places of a message take in a record.
pub(super) fn bytes(dispatcher: &mut Dispatcher, message: &Message) -> u64 {
    let (routes, _) = dispatcher.router.route_and_rule(message.topic());
    let ids = routes.iter().filter_map(|route| route.grant.subscription_ids.as_deref());
    routes.len() as u64 * TARGET_BYTES + ids.map(|ids| size_of_val(ids) as u64).sum::<u64>()
}

/// Refuses messages in memory that have got too many subscribers since they joined their transaction.
pub(super) fn check<'a>(
    dispatcher: &mut Dispatcher,
    messages: impl Iterator<Item = &'a Message>,
) -> Result<(), PublishOutcome> {
    let sum: u64 = messages.map(|message| bytes(dispatcher, message)).sum();
    if sum > dispatcher.limits.ring_bytes / RING_PART {
        return Err(PublishOutcome::QuotaExceeded);
    }
    Ok(())
}

/// How many entries of a page fit into one record. The first one always does.
pub(super) fn entries_that_fit(dispatcher: &mut Dispatcher, page: &Page) -> usize {
    let mut sum = 0;
    let beyond = page.entries.iter().position(|entry| {
        sum += bytes(dispatcher, &entry.message);
        sum > dispatcher.limits.ring_bytes / RING_PART
    });
    beyond.map_or(page.entries.len(), |count| count.max(1))
}
