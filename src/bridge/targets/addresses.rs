//! A running link gets a new list of addresses: home is the same, and the standbys have other indexes.

use std::collections::BTreeMap;

use crate::config::LinkConfig;

/// Where the addresses of the list before are in the new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressMap(Vec<Option<usize>>);

impl AddressMap {
    /// From one list to the other.
    pub fn new(old: &LinkConfig, new: &LinkConfig) -> Self {
        let place = |index| (0..new.addresses.len()).find(|at| new.place(*at) == old.place(index));
        Self((0..old.addresses.len()).map(place).collect())
    }

    /// The new index of an address. `None`: it was removed.
    pub fn now(&self, before: usize) -> Option<usize> {
        self.0.get(before).copied().flatten()
    }

    /// What is known of each address, at its place now.
    pub fn moved<T>(&self, known: BTreeMap<usize, T>) -> BTreeMap<usize, T> {
        known.into_iter().filter_map(|(before, what)| Some((self.now(before)?, what))).collect()
    }
}
