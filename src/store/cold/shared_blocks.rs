//! Shared blocks: a checkpoint stores a message once, however many queues want it.
//!
//! A shared block holds messages that the same set of queues wants, so it is removed when the slowest of them is
//! done. Segments refer to locations in shared blocks, and a shared block counts these segments. The count
//! changes in the transaction that writes or removes the segment.
//!
//! Bound: the plan lives for one checkpoint and covers at most the WAL's content.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use smallvec::SmallVec;
use tidegate_model::Message;

use super::segment::{INLINE_BYTES_MAX, fill_target};
use crate::hot::QueuePlan;

/// A shared block must save at least this many bytes.
const SAVED_BYTES_MIN: u64 = 4096;

/// Where a shared message lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedBlockLocation {
    pub shared_block: u64,
    /// Offset in the shared block.
    pub at: u32,
    pub len: u32,
}

/// Messages that are stored together, once.
#[derive(Debug)]
pub(crate) struct SharedBlock {
    /// The shared block's number, which is never reused.
    pub id: u64,
    /// The messages in their stored order. A large message has a shared block of its own.
    pub messages: Vec<Message>,
}

impl SharedBlock {
    /// The shared block's stored size.
    pub(crate) fn bytes(&self) -> u64 {
        self.messages.iter().map(|message| u64::from(message.size())).sum()
    }
}

/// The shared blocks that one checkpoint writes, and the location of each shared message in them.
#[derive(Debug, Default)]
pub(crate) struct SharedBlockPlan {
    places: HashMap<usize, SharedBlockLocation>,
    shared_blocks: Vec<SharedBlock>,
}

/// Indexes of queues in the snapshot, ascending.
type QueueSet = SmallVec<[u32; 8]>;

impl SharedBlockPlan {
    /// Finds the messages that several of the queues want. Shared blocks are numbered from `next` on.
    pub(crate) fn plan(queues: &[QueuePlan], next: u64) -> Self {
        let mut shares = Self::default();
        if queues.iter().filter(|plan| !plan.entries.is_empty()).nth(1).is_none() {
            return shares;
        }
        let mut next = next;
        for (wanting, messages) in groups(queues) {
            let bytes: u64 = messages.iter().map(|message| u64::from(message.size())).sum();
            if (wanting.len() as u64 - 1) * bytes >= SAVED_BYTES_MIN {
                shares.add(&messages, &mut next);
            }
        }
        shares
    }

    /// The message's location in a shared block; `None` if it is not shared.
    pub(crate) fn place(&self, message: &Message) -> Option<SharedBlockLocation> {
        if self.places.is_empty() { None } else { self.places.get(&message.address()).copied() }
    }

    pub(crate) fn shared_blocks(&self) -> &[SharedBlock] {
        &self.shared_blocks
    }

    fn add(&mut self, messages: &[&Message], next: &mut u64) {
        let (large, small): (Vec<&Message>, Vec<&Message>) =
            messages.iter().partition(|message| message.size() as usize > INLINE_BYTES_MAX);
        for message in large {
            self.close(&[message], next);
        }
        let mut rest = small.as_slice();
        while !rest.is_empty() {
            let target = fill_target(rest.iter().map(|message| message.size() as usize));
            let mut bytes = 0;
            let fits = |message: &&&Message| {
                bytes += message.size() as usize;
                bytes <= target
            };
            let count = rest.iter().take_while(fits).count().max(1);
            let (now, after) = rest.split_at(count);
            self.close(now, next);
            rest = after;
        }
    }

    fn close(&mut self, messages: &[&Message], next: &mut u64) {
        let mut at = 0;
        for message in messages {
            let len = message.size();
            self.places.insert(message.address(), SharedBlockLocation { shared_block: *next, at, len });
            at += len;
        }
        self.shared_blocks
            .push(SharedBlock { id: *next, messages: messages.iter().map(|&m| m.clone()).collect() });
        *next += 1;
    }
}

/// Messages by the set of queues that want them, for sets of at least two, in a fixed order.
fn groups(queues: &[QueuePlan]) -> BTreeMap<QueueSet, Vec<&Message>> {
    let mut wanted: HashMap<usize, QueueSet> = HashMap::new();
    for (number, plan) in (0u32..).zip(queues) {
        for entry in &plan.entries {
            let wanting = wanted.entry(entry.message.address()).or_default();
            if wanting.last() != Some(&number) {
                wanting.push(number);
            }
        }
    }
    let mut groups: BTreeMap<QueueSet, Vec<&Message>> = BTreeMap::new();
    for plan in queues {
        for entry in &plan.entries {
            // Remove the message from the map at its first queue, so that it is listed only once.
            if let Some(wanting) = wanted.remove(&entry.message.address())
                && wanting.len() > 1
            {
                match groups.get_mut(&wanting) {
                    Some(list) => list.push(&entry.message),
                    None => drop(groups.insert(wanting, vec![&entry.message])),
                }
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use tidegate_model::{DeliveryOptions, QueueId};

    use super::*;
    use crate::hot::CheckpointEntry;
    use crate::tests::support::numbered;

    fn queue_plan(queue: u32, messages: &[&Message]) -> QueuePlan {
        let entries = (1..).zip(messages).map(|(seq, message)| CheckpointEntry {
            seq,
            options: DeliveryOptions::default(),
            message: (*message).clone(),
        });
        QueuePlan {
            queue: QueueId(queue),
            entries: entries.collect(),
            place: None,
            parts: vec![],
            is_unswept: false,
            repacked: vec![],
            is_scattered: false,
            indexed: None,
            row: None,
            segments: 0,
            sweeps: vec![],
            floor: 1,
        }
    }

    #[test]
    fn messages_share_a_block_only_with_messages_of_the_same_queues() {
        let all: Vec<Message> = (0..40).map(|n| numbered(n, 1000)).collect();
        let pick = |one_in: usize| all.iter().step_by(one_in).collect::<Vec<_>>();
        let queues = [queue_plan(1, &pick(1)), queue_plan(2, &pick(2)), queue_plan(3, &pick(4))];
        let shares = SharedBlockPlan::plan(&queues, 7);
        let shared_blocks: Vec<_> = shares
            .shared_blocks()
            .iter()
            .map(|shared_block| (shared_block.id, shared_block.messages.len()))
            .collect();
        assert_eq!(shared_blocks.iter().map(|(_, n)| n).sum::<usize>(), 20);
        assert_eq!(
            shared_blocks.iter().map(|(id, _)| *id).collect::<Vec<_>>(),
            (7..7 + shared_blocks.len() as u64).collect::<Vec<_>>()
        );
        for (n, message) in all.iter().enumerate() {
            assert_eq!(shares.place(message).is_some(), n % 2 == 0, "{n}");
        }
        let place = |n: usize| shares.place(&all[n]).unwrap().shared_block;
        assert!(place(0) != place(2) && place(2) == place(6) && place(0) == place(4));
    }

    #[test]
    fn what_saves_little_is_copied_and_what_is_large_lies_alone() {
        let small = numbered(1, 100);
        let large = numbered(2, 100_000);
        let queues = [queue_plan(1, &[&small, &large]), queue_plan(2, &[&large]), queue_plan(3, &[&small])];
        let shares = SharedBlockPlan::plan(&queues, 1);
        assert_eq!(shares.place(&small), None);
        assert_eq!(
            shares.place(&large),
            Some(SharedBlockLocation { shared_block: 1, at: 0, len: large.size() })
        );
        assert!(SharedBlockPlan::plan(&queues[..1], 1).shared_blocks().is_empty());
    }
}
