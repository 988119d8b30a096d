//! Accounting for memory that clients can make the broker keep.
//!
//! A [`Pool`] is one part of the worst-case sum. Whatever grows at a client's request holds a [`Charge`] on a
//! pool, and asks the pool before it grows. A charge is released when it is dropped, so no path can forget
//! it. What recovery finds is charged without asking: a pool may start above its limit, and then grants
//! nothing.
//!
//! `tests/memory` compares these estimates with the allocator's counts.

use std::cell::Cell;
use std::rc::Rc;

use crate::message::DeliveryOptions;

/// What is reserved for each message of a page beside its stored size, in bytes: reference counts, fields and
/// its entry.
pub const PAGE_ENTRY_BYTES: usize = 256;

/// What a user property takes beside its stored size, in bytes: a place in the list, and two allocations.
pub const USER_PROPERTY_BYTES: usize = 96;

/// One client's table may use the free bytes of its pool divided by this number.
const FAIR_SHARE_DIVISOR: usize = 16;

/// A limit in bytes, and what is charged against it. Clones are the same pool.
#[derive(Clone, Debug)]
pub struct Pool(Rc<Account>);

#[derive(Debug)]
struct Account {
    used: Cell<usize>,
    max: usize,
}

/// Bytes that count against a pool until this is dropped. The default belongs to a pool without a limit.
#[derive(Debug)]
pub struct Charge {
    pool: Pool,
    bytes: usize,
}

/// What an allocation of `bytes` takes from the system: allocators round up and keep a header.
#[inline]
pub fn heap_bytes(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { (bytes + 8).next_multiple_of(16).max(32) }
}

/// Memory of the subscription identifiers of a queued message, in bytes, as if no other shared the list.
#[inline]
pub fn ids_bytes(options: &DeliveryOptions) -> usize {
    options.subscription_ids.as_deref().map_or(0, |ids| heap_bytes(size_of_val(ids) + 16))
}

/// Bytes of all identifiers but the first, for counts whose fixed size has room for one.
#[inline]
pub fn further_ids_bytes(ids: &[u32]) -> usize {
    size_of_val(ids).saturating_sub(size_of::<u32>())
}

impl Pool {
    /// An empty pool.
    pub fn new(bytes_max: u64) -> Self {
        let max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        Self(Rc::new(Account { used: Cell::new(0), max }))
    }

    /// A new charge of zero bytes on this pool.
    pub fn charge(&self) -> Charge {
        Charge { pool: self.clone(), bytes: 0 }
    }

    /// The sum of all charges.
    #[inline]
    pub fn used(&self) -> usize {
        self.0.used.get()
    }

    #[inline]
    fn free(&self) -> usize {
        self.0.max.saturating_sub(self.used())
    }

    /// Whether `bytes` more fit into the pool.
    #[inline]
    pub fn has_room(&self, bytes: usize) -> bool {
        bytes <= self.free()
    }

    /// Whether `bytes` more fit and leave the pool's limit divided by `divisor` free for more important uses.
    #[inline]
    pub fn has_room_above(&self, bytes: usize, divisor: usize) -> bool {
        self.has_room(bytes.saturating_add(self.0.max / divisor))
    }

    /// Whether one client's table may grow to `bytes`. The fuller the pool, the smaller the tables, so a few
    /// clients cannot use all of it.
    #[inline]
    pub fn has_fair_room(&self, bytes: usize) -> bool {
        bytes <= self.free() / FAIR_SHARE_DIVISOR
    }
}

impl Charge {
    /// The pool that the charge counts against.
    #[inline]
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// The bytes that are charged.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the charge to `bytes`, whether the pool has room or not.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        self.pool.0.used.set(self.pool.used() - self.bytes + bytes);
        self.bytes = bytes;
    }

    /// Raises the charge by `bytes`, whether the pool has room or not.
    pub fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    /// Lowers the charge by `bytes`.
    pub fn release(&mut self, bytes: usize) {
        self.set(self.bytes - bytes);
    }
}

impl Default for Charge {
    fn default() -> Self {
        Pool::new(u64::MAX).charge()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_counts_until_it_is_dropped_and_may_exceed_the_limit() {
        let pool = Pool::new(1600);
        assert!(pool.has_fair_room(100) && !pool.has_fair_room(101));
        assert!(pool.has_room_above(800, 2) && !pool.has_room_above(801, 2));
        let mut one = pool.charge();
        let mut other = pool.charge();
        one.set(1000);
        other.add(700);
        assert_eq!((pool.used(), pool.has_room(1)), (1700, false));
        drop(one);
        other.release(100);
        assert!(pool.has_room(1000) && !pool.has_room(1001));
    }
}
