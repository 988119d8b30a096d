//! Taking memory back from the caches of queues.

use std::collections::BTreeSet;

use tidegate_model::QueueKey;

use crate::state::queue::cache::MemoryBudget;
use crate::state::queue::group::table::Groups;
use crate::state::queue::table::Queues;
use crate::state::queue::{Queue, QueueRef};
use crate::state::session::table::Sessions;

/// Shortens the caches of stored queues, the largest first, until `memory`
/// bytes more fit and a quarter of the budget is free, so that this is rarely needed. Returns the number of
/// cuts.
pub(super) fn trim_caches(
    memory: usize,
    queues: &mut Queues,
    groups: &mut Groups,
    sessions: &Sessions,
    budget: &mut MemoryBudget,
) -> u64 {
    let spare = budget.bytes_max() / 4;
    let mut trimmed = 0;
    if budget.reclaimable() <= spare && !budget.is_overdrawn() {
        return 0;
    }
    let stored = queues.iter().filter(|(_, queue)| !queue.is_volatile() && queue.cache_len() > 0);
    let mut caches: Vec<_> = stored.map(|(key, queue)| (queue.cache_memory(), key)).collect();
    caches.sort_unstable_by(|a, b| b.cmp(a));
    // Trim in two rounds: the first halves each cache, and the second empties it.
    for divisor in [2, usize::MAX] {
        for &(cache_bytes, key) in &caches {
            if budget.has_room(memory + spare) {
                return trimmed;
            }
            trim(&mut queues[key], groups, |queue| queue.trim(cache_bytes / divisor, budget));
            trimmed += 1;
        }
    }
    // Find the groups that still have a cache: it has messages that members returned while others are in flight.
    let has_returned =
        |key: &QueueKey| queues[*key].cache_len() > 0 && queues[*key].owner().group().is_some();
    let keys = caches.into_iter().map(|(_, key)| key).filter(has_returned);
    let returned: BTreeSet<QueueRef> = keys.map(|key| queues.reference(key)).collect();
    if !budget.has_room(memory) && !returned.is_empty() {
        // Collect the deliveries of all sessions: one that has left its group may still have some in flight.
        let slots = sessions.iter().flat_map(|(_, session)| session.in_flight().iter());
        for slot in slots.filter(|slot| returned.contains(&slot.queue)) {
            queues[slot.queue.key].keep_out_of_turn(slot.seq);
        }
        for of in &returned {
            trim(&mut queues[of.key], groups, |queue| queue.trim_returned(budget));
        }
        trimmed += returned.len() as u64;
    }
    if budget.is_overdrawn() && budget.has_stored_caches() {
        // Charge the remaining messages as volatile: volatile queues share them, so they cannot be evicted.
        for (_, queue) in queues.iter() {
            queue.count_as_volatile(budget);
        }
    }
    trimmed
}

/// Lets `cut` evict messages of the queue from memory, and tells its browsers and consumers with a selector
/// which ones are now only on disk.
fn trim(queue: &mut Queue, groups: &mut Groups, cut: impl FnOnce(&mut Queue)) {
    let Some(last) = queue.last_in_cache() else { return };
    cut(queue);
    if let Some(group) = queue.owner().group() {
        groups[group].rescan_trimmed(queue.spilled_from()..=last);
    }
}
