//! Batches that no record of the ring takes as a whole.
//!
//! A queue that was in memory alone comes to the store with all that it holds, and many may come in one
//! batch: their consumers have lost the network together. What joins a queue that the same batch creates may
//! be durable before the rest. Until something refers to the queue, recovery throws it away. So it goes
//! first, in batches of its own, and the rest is still there whole or not at all.
//!
//! Other batches are large because one event touches many clients or rows: a start, a stop, wills that are
//! due together. They are parted at their split points.

use hashbrown::HashSet;
use tidegate_model::storage::{Batch, BatchId, Op, QueueId};

/// What a message takes in a record beside its own bytes, about.
const HEAD_BYTES: u64 = 16;

/// Takes out of `batch` what may be durable before it, in batches of about `bytes_max`, in order. Their
/// receipts say nothing of `batch`.
#[must_use]
pub fn take_ahead(batch: &mut Batch, bytes_max: u64) -> Vec<Batch> {
    let (mut parts, mut bytes, mut new) = (vec![Vec::new()], 0, HashSet::new());
    for op in std::mem::take(&mut batch.ops) {
        if matches!(op, Op::SplitPoint) {
            parts.extend([std::mem::take(&mut batch.ops), Vec::new()]);
            // Something may refer to these queues by now.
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
    let (id, wall) = (BatchId(batch.id.0.saturating_sub(1)), batch.wall);
    parts.retain(|ops| !ops.is_empty());
    parts.into_iter().map(|ops| Batch { id, ops, urgent: false, wall, memory: 0 }).collect()
}

/// The operation concerns only queues that are `new`, and of which everything before it goes ahead too.
fn goes_ahead(op: &Op, new: &mut HashSet<QueueId>) -> bool {
    match op {
        Op::CreateQueue { queue } => new.insert(*queue),
        Op::Enqueue { targets, .. } => {
            let are_new = targets.iter().all(|target| new.contains(&target.queue));
            if !are_new {
                // A queue's numbers rise: what comes after this message stays behind it.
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
