//! Splits batches that exceed the largest WAL record.
//!
//! Queues that were only in memory reach the store with all their messages, and many can do so in one batch
//! when their consumers lose the network together. Enqueues to a queue that the same batch creates may be
//! durable first, because recovery discards a queue that no row refers to. So they go ahead in batches of
//! their own, and the rest stays atomic.
//!
//! A start, a stop, the end of a session or many wills can be large too. Such work marks split points, at
//! which a restart could begin. A transaction has none. The receipt comes after the last part.
//!
//! Splitting only saves time and wear: a checkpoint commits a part that is still too large.

use hashbrown::HashSet;
use tidegate_model::QueueId;
use tidegate_model::storage::{Batch, BatchId, Op};

/// The approximate overhead of a message in a record, for each of its queues.
const HEAD_BYTES: u64 = 16;

/// Removes from `batch` the operations that may become durable before the rest. Returns them in order, in
/// batches of about `bytes_max`, whose commits do not acknowledge `batch`.
pub(crate) fn take_ahead(batch: &mut Batch, bytes_max: u64) -> Vec<Batch> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    let mut new = HashSet::new();
    for op in std::mem::take(&mut batch.ops) {
        if matches!(op, Op::SplitPoint) {
            parts.extend([std::mem::take(&mut batch.ops), Vec::new()]);
            // Stop treating these queues as new: after a split point a row may refer to them.
            new.clear();
            bytes = 0;
            continue;
        }
        if !goes_ahead(&op, &mut new) {
            batch.ops.push(op);
            continue;
        }
        if bytes >= bytes_max {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += bytes_of(&op);
        parts.last_mut().expect("there is one from the beginning").push(op);
    }
    let id = BatchId(batch.id.0.saturating_sub(1));
    let wall = batch.wall;
    parts.retain(|ops| !ops.is_empty());
    parts.into_iter().map(|ops| Batch { id, ops, urgent: false, wall, memory: 0 }).collect()
}

/// Whether the operation concerns only `new` queues, all of whose earlier operations go ahead too.
fn goes_ahead(op: &Op, new: &mut HashSet<QueueId>) -> bool {
    match op {
        Op::CreateQueue { queue } => new.insert(*queue),
        Op::Enqueue { targets, .. } => {
            let are_new = targets.iter().all(|target| new.contains(&target.queue));
            if !are_new {
                // Keep later enqueues to these queues behind this message, so that sequence numbers rise.
                for target in targets {
                    new.remove(&target.queue);
                }
            }
            are_new
        }
        _ => false,
    }
}

fn bytes_of(op: &Op) -> u64 {
    match op {
        Op::Enqueue { message, targets } => u64::from(message.size()) + HEAD_BYTES * targets.len() as u64,
        _ => HEAD_BYTES,
    }
}
