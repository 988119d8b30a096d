//! Follows a running link's addresses through a reload: the primary stays, and standbys may change their
//! index.

use std::collections::BTreeMap;

use crate::config::LinkConfig;

/// Maps the index of an address before a reload to its index afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressMap(Vec<Option<usize>>);

impl AddressMap {
    /// Looks up each address of `old` in `new`.
    pub fn new(old: &LinkConfig, new: &LinkConfig) -> Self {
        let place = |index| (0..new.addresses.len()).find(|at| new.place(*at) == old.place(index));
        Self((0..old.addresses.len()).map(place).collect())
    }

    /// The new index of an address. `None`: it was removed.
    pub fn new_index(&self, before: usize) -> Option<usize> {
        self.0.get(before).copied().flatten()
    }

    /// Re-keys `known` from old to new indexes, and drops the entries of removed addresses.
    pub fn moved<T>(&self, known: BTreeMap<usize, T>) -> BTreeMap<usize, T> {
        known.into_iter().filter_map(|(before, what)| Some((self.new_index(before)?, what))).collect()
    }
}
