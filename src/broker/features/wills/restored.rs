//! Recognizes a device that is back from a restart of the gateway under a new client ID, by its will.
//!
//! paho-python and Zigbee2MQTT come back like that by default. Their restored wills would call them offline
//! after they have said that they are online.
//!
//! A will's topic usually belongs to one device, and its payload may change, as with a timestamp. But where
//! the start has restored different payloads, devices share the topic, and the payload tells them apart. So
//! only devices that share both are mistaken for each other, and a dead one among them goes unreported.
//!
//! Bound: one entry for each restored will. All are freed when the last of these wills has ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_model::api::Will;
use tidegate_model::bridge::placement::fnv;

type ClientIds = SmallVec<[Arc<str>; 1]>;

/// The hashes of a will's texts, which spare the index a copy of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fingerprint {
    topic: u64,
    payload: u64,
}

/// An index of the wills that the start has restored.
#[derive(Debug, Default)]
pub(super) struct RestoredWills {
    /// An entry stays when its wills end, since it still shows that devices share its topic.
    clients: BTreeMap<Fingerprint, ClientIds>,
    /// The number of restored wills that have not ended.
    pending: usize,
}

impl RestoredWills {
    pub(super) fn add(&mut self, client_id: Arc<str>, will: &Will) {
        self.clients.entry(Fingerprint::of(will)).or_default().push(client_id);
        self.pending += 1;
    }

    /// Records that a restored will was published or discarded.
    pub(super) fn record_end(&mut self) {
        self.pending -= 1;
        if self.pending == 0 {
            self.clients.clear();
        }
    }

    /// Takes the IDs that a device with this will may have had before the restart. Their restored wills may
    /// have ended since.
    pub(super) fn take_former_ids(&mut self, will: &Will) -> Option<ClientIds> {
        if self.clients.is_empty() {
            return None;
        }
        let own = Fingerprint::of(will);
        let any_payload = Fingerprint { payload: 0, ..own }..=Fingerprint { payload: u64::MAX, ..own };
        let mut of_topic = self.clients.range(any_payload).map(|(fingerprint, _)| *fingerprint);
        let first = of_topic.next()?;
        let is_shared = of_topic.next().is_some();
        let former = if is_shared { own } else { first };
        self.clients.get_mut(&former).map(std::mem::take)
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn pending(&self) -> usize {
        self.pending
    }
}

impl Fingerprint {
    fn of(will: &Will) -> Self {
        Self { topic: fnv(will.topic.as_bytes()), payload: fnv(&will.payload) }
    }
}
