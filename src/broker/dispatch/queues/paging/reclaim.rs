//! Taking memory back from the windows of queues.

use std::collections::BTreeSet;

use tidegate_model::QueueKey;

use crate::Stats;
use crate::queue::group::table::Groups;
use crate::queue::table::Queues;
use crate::queue::window::MemoryBudget;
use crate::queue::{Queue, QueueRef};
use crate::session::table::Sessions;

/// Shortens the windows (the messages cached in memory) of stored queues, the largest first, until `memory`
/// bytes more fit and a quarter of the budget is free, so that this is rarely needed. Returns the number of
/// cuts.
pub(super) fn trim_windows(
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
    let stored = queues.iter().filter(|(_, queue)| !queue.is_volatile() && queue.window_len() > 0);
    let mut windows: Vec<_> = stored.map(|(key, queue)| (queue.window_memory(), key)).collect();
    windows.sort_unstable_by(|a, b| b.cmp(a));
    // The first round halves each window, and the second one empties it.
    for part in [2, usize::MAX] {
        for &(window_bytes, key) in &windows {
            if budget.has_room(memory + spare) {
                return trimmed;
            }
            trim(&mut queues[key], groups, |queue| queue.trim(window_bytes / part, budget));
            trimmed += 1;
        }
    }
    // What is still in the window of a group was returned by a member while other messages are in flight.
    let has_returned =
        |key: &QueueKey| queues[*key].window_len() > 0 && queues[*key].owner().group().is_some();
    let keys = windows.into_iter().map(|(_, key)| key).filter(has_returned);
    let returned: BTreeSet<QueueRef> = keys.map(|key| queues.reference(key)).collect();
    if !budget.has_room(memory) && !returned.is_empty() {
        // A session that has left its group may still hold messages of it.
        let slots = sessions.iter().flat_map(|(_, session)| session.inflight().iter());
        for slot in slots.filter(|slot| returned.contains(&slot.queue)) {
            queues[slot.queue.key].keep_out_of_turn(slot.seq);
        }
        for of in &returned {
            trim(&mut queues[of.key], groups, |queue| queue.trim_returned(budget));
        }
        trimmed += returned.len() as u64;
    }
    if budget.is_overdrawn() && budget.has_stored_windows() {
        // What is left is shared with volatile queues.
        for (_, queue) in queues.iter() {
            queue.count_as_volatile(budget);
        }
    }
    trimmed
}

/// Lets `cut` evict messages of the queue from memory, and tells its browsers and consumers with a selector
/// which ones are now only on disk.
fn trim(queue: &mut Queue, groups: &mut Groups, cut: impl FnOnce(&mut Queue)) {
    let Some(last) = queue.last_in_window() else { return };
    cut(queue);
    if let Some(group) = queue.owner().group() {
        groups[group].rescan_trimmed(queue.spilled_from()..=last);
    }
}

/// Drops the newest quarter of the largest memory-only queue, to make room for the queue `needy`. Returns
/// `false`, and drops nothing, if `needy` is itself large or the largest.
pub(crate) fn drop_from_largest(
    queues: &mut Queues,
    needy: QueueKey,
    budget: &mut MemoryBudget,
    stats: &mut Stats,
) -> bool {
    // A client that is slow itself must not cost another one its messages.
    if queues[needy].window_memory() >= budget.bytes_max() / 16 {
        return false;
    }
    let volatile = queues.iter().filter(|(_, queue)| queue.is_volatile());
    let largest = volatile.map(|(key, queue)| (queue.window_memory(), key)).max();
    let Some((window_bytes, key)) = largest.filter(|(_, key)| *key != needy) else { return false };
    while queues[key].window_memory() > window_bytes / 4 * 3 && queues[key].discard_newest(budget) {
        stats.dropped_oldest += 1;
    }
    true
}
