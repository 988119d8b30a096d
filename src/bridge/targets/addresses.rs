//! Another list of addresses for a link that goes on: home is the same, and the standbys have other places in
//! it.

use std::collections::BTreeMap;

use crate::config::LinkConfig;

/// Where the addresses of the list before are in the new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressMap(Vec<Option<usize>>);

impl AddressMap {
    /// From one list to the other.
    #[must_use]
    pub fn new(old: &LinkConfig, new: &LinkConfig) -> Self {
        let place = |index| (0..new.addresses.len()).find(|at| new.place(*at) == old.place(index));
        Self((0..old.addresses.len()).map(place).collect())
    }

    /// The place of an address now. `None`: it is gone.
    #[must_use]
    pub fn now(&self, before: usize) -> Option<usize> {
        self.0.get(before).copied().flatten()
    }

    /// What is known of each address, at its place now.
    #[must_use]
    pub fn moved<T>(&self, known: BTreeMap<usize, T>) -> BTreeMap<usize, T> {
        known.into_iter().filter_map(|(before, what)| Some((self.now(before)?, what))).collect()
    }
}
