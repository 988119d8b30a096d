//! Tables whose keys cannot be mixed up: each has a type of key of its own.

use std::marker::PhantomData;
use std::ops::{Index, IndexMut};

use slab::Slab;

/// A place in a [`Table`].
pub trait Key: Copy {
    /// The place with this number.
    fn at(index: usize) -> Self;
    /// Its number.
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
    /// Place of a session in the broker's table.
    SessionKey
}
key! {
    /// Place of a queue in the broker's table.
    QueueKey
}
key! {
    /// Place of a group in the broker's table.
    GroupKey
}

/// Values at places that are used again after a value has left.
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
    /// The place that the next value gets.
    #[must_use]
    pub fn next_key(&self) -> K {
        K::at(self.slots.vacant_key())
    }

    /// Puts a value into the [next place](Self::next_key).
    pub fn insert(&mut self, value: V) -> K {
        // By an eighth, where a slab would double: the entries are large, and there may be many.
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(self.slots.len() / 8 + 4);
        }
        K::at(self.slots.insert(value))
    }

    /// Takes a value out.
    ///
    /// # Panics
    /// When the place is empty: a bug of the caller.
    pub fn remove(&mut self, key: K) -> V {
        self.slots.remove(key.index())
    }

    /// The value at a place.
    #[must_use]
    pub fn get(&self, key: K) -> Option<&V> {
        self.slots.get(key.index())
    }

    /// The value at a place.
    pub fn get_mut(&mut self, key: K) -> Option<&mut V> {
        self.slots.get_mut(key.index())
    }

    /// Something is at the place.
    #[must_use]
    pub fn contains(&self, key: K) -> bool {
        self.slots.contains(key.index())
    }

    /// Values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Nothing is there.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// All values with their places.
    pub fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        self.slots.iter().map(|(index, value)| (K::at(index), value))
    }

    /// All values with their places.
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
