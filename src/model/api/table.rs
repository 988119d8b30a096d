//! Slab tables with typed keys.

use std::marker::PhantomData;
use std::ops::{Index, IndexMut};

use slab::Slab;

/// A key of a [`Table`].
pub trait Key: Copy {
    /// The key with this index.
    fn at(index: usize) -> Self;
    /// The key's index in the slab.
    fn index(self) -> usize;
}

macro_rules! key {
    ($(#[$about:meta])* $name:ident) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(u32);

        impl Key for $name {
            fn at(index: usize) -> Self {
                Self(u32::try_from(index).expect("limits.rs bounds what is in a table"))
            }

            fn index(self) -> usize {
                self.0 as usize
            }
        }
    };
}

key! {
    /// The key of a session in the broker.
    SessionKey
}
key! {
    /// The key of a queue in the broker.
    QueueKey
}
key! {
    /// The key of a shared subscription in the broker.
    GroupKey
}

/// A slab; keys are reused after a removal.
#[derive(Clone, Debug)]
pub struct Table<K, V> {
    slots: Slab<V>,
    key: PhantomData<K>,
}

impl<K: Key, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { slots: Slab::new(), key: PhantomData }
    }
}

impl<K: Key, V> Table<K, V> {
    /// The key that the next value gets.
    pub fn next_key(&self) -> K {
        K::at(self.slots.vacant_key())
    }

    /// Inserts a value under the [next key](Self::next_key).
    pub fn insert(&mut self, value: V) -> K {
        // Grow by an eighth, where a slab would double: the entries are large, and there may be many.
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(self.slots.len() / 8 + 4);
        }
        K::at(self.slots.insert(value))
    }

    /// Removes a value.
    ///
    /// # Panics
    /// If the key is vacant.
    pub fn remove(&mut self, key: K) -> V {
        self.slots.remove(key.index())
    }

    /// The value of a key.
    #[inline]
    pub fn get(&self, key: K) -> Option<&V> {
        self.slots.get(key.index())
    }

    /// The value of a key, to change it.
    #[inline]
    pub fn get_mut(&mut self, key: K) -> Option<&mut V> {
        self.slots.get_mut(key.index())
    }

    /// The number of values.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether there is no value.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// All values with their keys.
    pub fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        self.slots.iter().map(|(index, value)| (K::at(index), value))
    }

    /// All values with their keys, to change them.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (K, &mut V)> {
        self.slots.iter_mut().map(|(index, value)| (K::at(index), value))
    }
}

impl<K: Key, V> Index<K> for Table<K, V> {
    type Output = V;

    fn index(&self, key: K) -> &V {
        &self.slots[key.index()]
    }
}

impl<K: Key, V> IndexMut<K> for Table<K, V> {
    fn index_mut(&mut self, key: K) -> &mut V {
        &mut self.slots[key.index()]
    }
}
