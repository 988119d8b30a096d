//! The topics on which the central brokers of one bridge may differ from this broker.
//!
//! Invariant: the rows of the store follow the gaps of stored topics.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::Bound;
use std::sync::Arc;

use tidegate_model::storage::RowSpace;
use tidegate_model::{Message, QueueId};

use super::rows;
use crate::state::journal::Journal;

/// Memory for tracking one topic that may differ at a central broker, without the topic's text: its entries
/// in the map and in the resend schedule.
const GAP_BYTES: usize = 144;

/// Identifies a central broker: the hash of its URL.
pub(super) type CentralId = u64;

/// A change of a retained value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RetainedChange {
    pub(super) is_deletion: bool,
    /// Whether the topic's retained value survives a restart, so that the record of this change must be
    /// stored too.
    pub(super) is_stored: bool,
    /// The bridge's queue that the message has joined, if any.
    pub(super) queue: Option<QueueId>,
}

/// One topic whose retained value at one central broker may differ from the value here.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    /// The last change of the topic's retained value. Its queue is `None` unless all unconfirmed changes have
    /// joined the same queue.
    change: RetainedChange,
    /// The serial number of the last message sent on the topic, if it has the current retained value and
    /// awaits confirmation.
    pub(super) in_flight: Option<u64>,
    /// How often the topic's current retained value was queued again on this connection.
    pub(super) resends: u8,
    /// The [ID digest](id_digest) of the message that was last queued with the topic's current retained
    /// value. `None` if it has no ID, or another value was sent after it.
    last_queued: Option<NonZeroU64>,
    /// Whether the topic's current retained value has been sent since it was last queued.
    was_sent: bool,
}

impl Gap {
    fn new(change: RetainedChange) -> Self {
        Self { change, in_flight: None, resends: 0, last_queued: None, was_sent: false }
    }

    /// Records that `message`, which has the topic's current retained value, is queued and has not been sent
    /// yet.
    pub(super) fn record_queued(&mut self, message: &Message) {
        self.last_queued = id_digest(message);
        self.was_sent = false;
    }

    /// Records that the topic's current retained value was sent under the number `serial`, and awaits
    /// confirmation.
    pub(super) fn record_sent(&mut self, serial: u64) {
        self.in_flight = Some(serial);
        self.was_sent = true;
    }

    /// Records that an outdated retained value was sent, so that confirming an earlier message no longer
    /// proves that the central broker has the current one.
    pub(super) fn record_replaced(&mut self) {
        self.in_flight = None;
        if self.was_sent {
            self.last_queued = None;
        }
    }

    /// Whether an unpacker's receipt for `message`, which has the current retained value, proves that the
    /// unpacker now retains that value. It does not for a duplicate, which the unpacker drops although
    /// another value may have followed the original.
    pub(super) fn is_closed_by_unpacking(&self, message: &Message) -> bool {
        match self.last_queued {
            Some(last) => id_digest(message) == Some(last),
            // Without a digest, accept the receipt if all changes joined one queue, but not for a deletion: all
            // look alike.
            None => self.queue().is_some() && !self.is_deletion(),
        }
    }

    pub(super) fn is_deletion(&self) -> bool {
        self.change.is_deletion
    }

    /// The queue that all unconfirmed changes of the topic's retained value have joined, if that is one and
    /// the same.
    pub(super) fn queue(&self) -> Option<QueueId> {
        self.change.queue
    }
}

/// A digest of the message's ID: half its size, and enough to tell the messages of one topic apart.
fn id_digest(message: &Message) -> Option<NonZeroU64> {
    message.id().and_then(|id| NonZeroU64::new(id.run.rotate_left(32) ^ id.number))
}

#[derive(Debug, Default)]
struct Central {
    gaps: BTreeMap<Arc<str>, Gap>,
    /// Set if the central broker may retain values of topics that go elsewhere now. It needs their deletions
    /// when the topics come back.
    has_strays: bool,
}

/// For each central broker of one bridge, the topics whose retained value there may differ from the value
/// here. Each such topic is a *gap*.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    bridge: Box<str>,
    centrals: BTreeMap<CentralId, Central>,
    bytes: usize,
}

impl Gaps {
    pub(super) fn new(bridge: &str) -> Self {
        Self { bridge: bridge.into(), centrals: BTreeMap::new(), bytes: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The known central brokers, and whether each may hold values of topics that go elsewhere now.
    pub(super) fn centrals(&self) -> impl Iterator<Item = (CentralId, bool)> {
        self.centrals.iter().map(|(id, central)| (*id, central.has_strays))
    }

    pub(super) fn has_central(&self, id: CentralId) -> bool {
        self.centrals.contains_key(&id)
    }

    /// The topics that begin with `prefix` and whose retained value may differ at `central`.
    pub(super) fn below<'a>(&'a self, central: CentralId, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let gaps = self.centrals.get(&central).into_iter().flat_map(move |at| at.gaps.range::<str, _>(from));
        gaps.map(|(topic, _)| &**topic).take_while(move |topic| topic.starts_with(prefix))
    }

    pub(super) fn add_central(&mut self, id: CentralId, has_strays: bool) {
        self.centrals.entry(id).or_default().has_strays |= has_strays;
    }

    pub(super) fn remove_central(&mut self, id: CentralId, journal: &mut Journal) {
        self.retain(journal, |central, _, _| central != id);
        self.centrals.remove(&id);
    }

    pub(super) fn expect_strays_everywhere(&mut self) {
        for central in self.centrals.values_mut() {
            central.has_strays = true;
        }
    }

    pub(super) fn get(&self, central: CentralId, topic: &str) -> Option<&Gap> {
        self.centrals.get(&central)?.gaps.get(topic)
    }

    pub(super) fn get_mut(&mut self, central: CentralId, topic: &str) -> Option<&mut Gap> {
        self.centrals.get_mut(&central)?.gaps.get_mut(topic)
    }

    /// The topic's name as a shared string, if its retained value is recorded as possibly differing at
    /// `central`.
    pub(super) fn topic(&self, central: CentralId, topic: &str) -> Option<Arc<str>> {
        Some(self.centrals.get(&central)?.gaps.get_key_value(topic)?.0.clone())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (CentralId, &Arc<str>, &Gap)> {
        let centrals = self.centrals.iter();
        centrals.flat_map(|(id, central)| central.gaps.iter().map(|(topic, gap)| (*id, topic, gap)))
    }

    /// Records that `central` may lack a change of the topic's retained value, merged with any earlier
    /// unconfirmed change. The record is stored if the value is.
    pub(super) fn open(
        &mut self,
        central: CentralId,
        topic: &str,
        change: RetainedChange,
        journal: &mut Journal,
    ) {
        let before = self.get(central, topic).map(|gap| gap.change);
        let change = before.map_or(change, |before| RetainedChange {
            queue: if before.queue == change.queue { change.queue } else { None },
            is_stored: change.is_stored || before.is_stored,
            ..change
        });
        if change.is_stored && before != Some(change) {
            let key = rows::gap_key(&self.bridge, central, topic);
            journal.put_latest(RowSpace::Broker, key, Some(rows::encode_gap(change)));
        }
        self.insert(central, topic, change);
    }

    /// Records in memory only, not in the store, that `central` may lack a change of the topic's retained
    /// value.
    pub(super) fn insert(&mut self, central: CentralId, topic: &str, change: RetainedChange) {
        let gaps = &mut self.centrals.entry(central).or_default().gaps;
        if let Some(gap) = gaps.get_mut(topic) {
            *gap = Gap::new(change);
        } else {
            gaps.insert(topic.into(), Gap::new(change));
            self.bytes += GAP_BYTES + topic.len();
        }
    }

    /// Records that the queue's order no longer decides which value `central` retains on the topic: a change
    /// that is in no queue may have arrived there after the queued ones.
    pub(super) fn record_overtaken(&mut self, central: CentralId, topic: &str, journal: &mut Journal) {
        if let Some(change) = self.get(central, topic).map(|gap| gap.change) {
            self.open(central, topic, RetainedChange { queue: None, ..change }, journal);
        }
    }

    /// Records that the central brokers that may lack the topic's retained value now need its deletion
    /// instead.
    pub(super) fn turn_into_deletion(&mut self, topic: &str, journal: &mut Journal) {
        for (id, central) in &mut self.centrals {
            let Some(Gap { change, .. }) = central.gaps.get_mut(topic) else { continue };
            change.is_deletion = true;
            if change.is_stored {
                let key = rows::gap_key(&self.bridge, *id, topic);
                journal.put(RowSpace::Broker, key, rows::encode_gap(*change));
            }
        }
    }

    /// Forgets, in memory and in the store, that the topic's retained value may differ at `central`.
    pub(super) fn close(&mut self, central: CentralId, topic: &str, journal: &mut Journal) {
        let Some(gap) = self.centrals.get_mut(&central).and_then(|central| central.gaps.remove(topic)) else {
            return;
        };
        self.bytes -= GAP_BYTES + topic.len();
        if gap.change.is_stored {
            journal.put_latest(RowSpace::Broker, rows::gap_key(&self.bridge, central, topic), None);
        }
    }

    /// Forgets the differing topics for which `keep` returns `false`, in memory and in the store. The store
    /// may write these deletions in several parts, so the call must not be part of an atomic step.
    pub(super) fn retain(
        &mut self,
        journal: &mut Journal,
        mut keep: impl FnMut(CentralId, &str, &Gap) -> bool,
    ) {
        debug_assert!(journal.atomic_step().is_none(), "the store may split these deletions between records");
        for (id, central) in &mut self.centrals {
            central.gaps.retain(|topic, gap| {
                if keep(*id, topic, gap) {
                    return true;
                }
                self.bytes -= GAP_BYTES + topic.len();
                if gap.change.is_stored {
                    journal.delete_leftover(RowSpace::Broker, rows::gap_key(&self.bridge, *id, topic));
                }
                false
            });
        }
    }

    /// Forgets differing topics for which `may_go` returns `true`, until the rest uses at most `bytes` of
    /// memory. Returns how many were forgotten.
    pub(super) fn shed(
        &mut self,
        bytes: usize,
        journal: &mut Journal,
        may_go: impl Fn(CentralId, &str, &Gap) -> bool,
    ) -> u64 {
        let mut excess = self.bytes.saturating_sub(bytes);
        let mut dropped = 0;
        self.retain(journal, |central, topic, gap| {
            let goes = excess > 0 && may_go(central, topic, gap);
            if goes {
                excess = excess.saturating_sub(GAP_BYTES + topic.len());
                dropped += 1;
            }
            !goes
        });
        dropped
    }
}
