//! The devices of each user name or client ID, and which of them a topic counts for.
//!
//! Most names have one device. A *hub* publishes for many sensors, and has a device for each filter. Its filters are
//! in a trie, so that a message costs one lookup however many they are.

use std::sync::Arc;

use hashbrown::HashMap;
use smallvec::SmallVec;
use tidegate_model::expected::NameKind;

use super::DeviceId;
use super::device::Device;
use crate::state::router::FilterSet;

/// Positions among the devices of one name.
type Positions = SmallVec<[u32; 4]>;

/// All devices, by name and position.
#[derive(Debug, Default)]
pub(super) struct DevicesByName(HashMap<Arc<str>, DevicesOfName>);

/// The devices of one name, in the order of their rules. Behind them are the former ones that have left a state.
#[derive(Debug)]
pub(super) struct DevicesOfName {
    devices: Vec<Device>,
    /// `None` if the name has only one device.
    hub: Option<Box<HubFilters>>,
}

#[derive(Debug, Default)]
struct HubFilters {
    filters: FilterSet,
    /// The device for which every topic counts.
    unfiltered: Option<u32>,
}

impl DevicesByName {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }

    /// All devices, in no particular order.
    pub(super) fn devices(&self) -> impl Iterator<Item = &Device> {
        self.0.values().flat_map(|of_name| &of_name.devices)
    }

    pub(super) fn devices_of(&self, name: &str) -> &[Device] {
        self.0.get(name).map_or(&[], |of_name| &of_name.devices)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut DevicesOfName> {
        self.0.get_mut(name)
    }

    pub(super) fn device(&self, id: &DeviceId) -> Option<&Device> {
        self.devices_of(&id.name).get(id.position as usize)
    }

    pub(super) fn device_mut(&mut self, id: &DeviceId) -> Option<&mut Device> {
        self.0.get_mut(&id.name)?.devices.get_mut(id.position as usize)
    }

    /// Adds the devices of a name, each at the position that its ID has.
    pub(super) fn insert(&mut self, name: Arc<str>, mut devices: Vec<Device>) {
        if devices.is_empty() {
            return;
        }
        devices.shrink_to_fit();
        let hub = (devices.len() > 1).then(|| Box::new(HubFilters::of(&devices)));
        self.0.insert(name, DevicesOfName { devices, hub });
    }

    pub(super) fn remove(&mut self, name: &str) -> Vec<Device> {
        self.0.remove(name).map(|of_name| of_name.devices).unwrap_or_default()
    }

    /// Forgets the name's last devices if they are finished. No other device changes its position.
    pub(super) fn forget_finished(&mut self, name: &str) {
        let Some(DevicesOfName { devices, .. }) = self.0.get_mut(name) else { return };
        while devices.last().is_some_and(Device::is_finished) {
            devices.pop();
        }
        if devices.is_empty() {
            self.0.remove(name);
        }
    }
}

impl DevicesOfName {
    /// The positions of the devices for which a message on `topic` counts, if its publisher has their name as
    /// this `kind`.
    pub(super) fn awaiting(&mut self, kind: NameKind, topic: &str) -> Positions {
        let mut positions = Positions::new();
        match &mut self.hub {
            Some(hub) => positions.extend(hub.filters.matching(topic).chain(hub.unfiltered)),
            None => positions.push(0),
        }
        positions.retain(|position| self.devices[*position as usize].awaits(kind, topic));
        positions
    }

    pub(super) fn device_mut(&mut self, position: u32) -> &mut Device {
        &mut self.devices[position as usize]
    }
}

impl HubFilters {
    fn of(devices: &[Device]) -> Self {
        let mut hub = Self::default();
        for device in devices {
            let Some(rule) = device.rule() else { continue };
            match &rule.filter {
                Some(filter) => hub.filters.insert(filter, device.id().position),
                None => hub.unfiltered = Some(device.id().position),
            }
        }
        hub
    }
}
