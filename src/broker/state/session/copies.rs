//! `mqtt.copy_per_subscription_id`: a message that matches several subscriptions of a client is sent once for
//! each subscription identifier (MQTT 5.0, 3.3.4).
//!
//! The message is in the session's queue once. Its delivery goes last and settles it. The further copies go
//! in front of it, so they have arrived when it is acknowledged, and they are sent again whenever it is.
//! Nothing of them is stored; therefore they have QoS 1 at most.
//!
//! Bound: [`COPIES_MAX`].

use smallvec::SmallVec;
use tidegate_model::{Delivery, DeliveryId, DeliveryOptions, Qos, Wall};

use super::Session;
use super::in_flight::{AwaitedAck, DeliverySlot};
use crate::state::journal::CommitPoint;
use crate::state::queue::QueueRef;

/// The most copies of one message for one client. The last copy carries all remaining identifiers.
const COPIES_MAX: usize = 16;

/// What the subscriptions with one identifier ask for.
struct CopyOptions {
    id: u32,
    qos: Qos,
    retain_as_published: bool,
}

impl Session {
    /// Whether the window has room for all copies of a message, or is empty.
    #[inline]
    pub(crate) fn takes_copies(&self, options: &DeliveryOptions) -> bool {
        let Some(ids) = &options.subscription_ids else { return true };
        if !self.gets_copies {
            return true;
        }
        let copies = ids.len().min(COPIES_MAX);
        let in_flight = usize::from(self.in_flight.count());
        in_flight == 0 || in_flight + copies <= usize::from(self.window.size())
    }

    /// Leaves `last` the identifier with the highest QoS, and returns the copies that go in front of it.
    /// `last` is in flight already, unless it has QoS 0.
    #[inline(never)]
    pub(crate) fn further_copies(&mut self, last: &mut Delivery) -> Vec<Delivery> {
        let Some(ids) = last.subscription_ids.as_deref().filter(|ids| ids.len() > 1) else {
            return Vec::new();
        };
        let mut further = self.copy_options_of(ids, last);
        let rest = further.drain((further.len() - 1).min(COPIES_MAX - 1)..);
        let rest: SmallVec<[CopyOptions; 1]> = rest.collect();
        let queue = last.id.and_then(|id| self.in_flight.get(id)).map(|slot| slot.queue);
        let copy = |options: CopyOptions| {
            let id = match queue {
                Some(queue) if options.qos != Qos::AtMostOnce => self.track_copy(queue),
                _ => None,
            };
            Delivery {
                id,
                qos: if id.is_some() { Qos::AtLeastOnce } else { Qos::AtMostOnce },
                retain: last.retain && options.retain_as_published,
                duplicate: last.duplicate && id.is_some(),
                subscription_ids: Some([options.id].into()),
                ..last.clone()
            }
        };
        let copies = further.into_iter().map(copy).collect();
        last.retain &= rest.iter().any(|options| options.retain_as_published);
        last.subscription_ids = Some(rest.iter().map(|options| options.id).collect());
        copies
    }

    /// The options of each of the ascending `ids` once, the highest QoS last. A subscription that has ended since
    /// the message was queued has those of the delivery.
    fn copy_options_of(&self, ids: &[u32], delivery: &Delivery) -> SmallVec<[CopyOptions; 4]> {
        let mut ids: SmallVec<[u32; 4]> = ids.into();
        ids.dedup();
        let mut found: SmallVec<[Option<(Qos, bool)>; 4]> = SmallVec::from_elem(None, ids.len());
        for subscription in self.subscriptions.values().filter(|subscription| subscription.group.is_none()) {
            if let Some(at) = subscription.id.and_then(|id| ids.binary_search(&id).ok()) {
                let (qos, retains) = found[at].get_or_insert((Qos::AtMostOnce, false));
                *qos = subscription.options.qos.max(*qos);
                *retains |= subscription.options.retain_as_published;
            }
        }
        let options = |(id, found): (u32, Option<(Qos, bool)>)| {
            let (qos, retain_as_published) = found.unwrap_or((delivery.qos, true));
            CopyOptions { id, qos, retain_as_published }
        };
        let mut all: SmallVec<[CopyOptions; 4]> = ids.into_iter().zip(found).map(options).collect();
        if let Some(highest) = (0..all.len()).max_by_key(|at| all[*at].qos) {
            all[highest..].rotate_left(1);
        }
        all
    }

    /// Puts a further copy in flight. `None`: the window is too small for it, and it goes with QoS 0.
    fn track_copy(&mut self, queue: QueueRef) -> Option<DeliveryId> {
        if self.in_flight.count() >= self.window.size() || !self.in_flight.has_slot() {
            return None;
        }
        let id = self.in_flight.next_id()?;
        self.in_flight.insert(DeliverySlot {
            id,
            stage: AwaitedAck::AckOfCopy,
            has_row: false,
            size: 0,
            published: Wall(0),
            seq: 0,
            queue,
            stored_at: CommitPoint::PAST,
            redelivery_copy: None,
        });
        Some(id)
    }

    /// Stops sending further copies on this connection, and forgets those in flight.
    pub(crate) fn forget_copies(&mut self) {
        if std::mem::take(&mut self.gets_copies) {
            let copies = self.in_flight.iter().filter(|slot| slot.stage == AwaitedAck::AckOfCopy);
            for id in copies.map(|slot| slot.id).collect::<Vec<_>>() {
                self.in_flight.remove(id);
            }
        }
    }
}
