//! Routes of the topics published lately.
//!
//! Two halves: what is used moves to the young half; when that is full it becomes the old half, and what had
//! been in the old half is forgotten. Each half holds at most half of either limit, so both limits hold at
//! any time. A change of a filter with wildcards makes every route stale by raising the generation; a change
//! of a filter without wildcards drops the one topic it can match. Both take constant time.
//!
//! Once a half has been full, a new topic is remembered when it comes for the second time within about as
//! many others as the cache has places: topics that never come again would only push out those that do. And
//! where hardly any look-up finds its topic, most are not tried.

use std::hash::BuildHasher;
use std::rc::Rc;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::{Route, RuleIndex, heap_bytes};

/// The number of lookups over which the hit rate is measured.
const TRIAL_LOOKUPS: u32 = 1 << 10;
/// The number of lookups that bypass the cache after a hit rate below one in eight.
const PAUSE_LOOKUPS: u32 = 7 << 10;

#[derive(Debug)]
struct Entry {
    topic: Box<str>,
    routes: Rc<[Route]>,
    generation: u64,
    /// The entry's memory, which is at most half of the cache's.
    bytes: u32,
    rule_index: RuleIndex,
}

#[derive(Debug, Default)]
struct Half {
    entries: HashTable<Entry>,
    bytes: usize,
}

/// The routes of a topic are not known.
#[derive(Clone, Copy, Debug)]
pub(super) struct CacheMiss {
    /// Whether the cache had a stale entry for the topic.
    was_cached: bool,
}

/// The cache. Both [`find`](Self::find) and [`put`](Self::put) want the topic's [`hash`](Self::hash), so that
/// a miss computes it once.
#[derive(Debug)]
pub(super) struct Cache {
    young: Half,
    old: Half,
    hasher: DefaultHashBuilder,
    generation: u64,
    half_entries_max: usize,
    half_bytes_max: usize,
    /// The number of lookups that still bypass the cache.
    pause: u32,
    /// The number of lookups in the current trial, of which `found` were hits.
    tried: u32,
    found: u32,
    /// Parts of the hashes of topics seen lately, each at the place that the rest of its hash says; empty
    /// until a half was full.
    seen: Vec<u32>,
}

impl Cache {
    pub(super) fn new(entries_max: usize, bytes_max: usize) -> Self {
        let seen_bytes = entries_max * size_of::<u32>();
        Self {
            young: Half::default(),
            old: Half::default(),
            hasher: DefaultHashBuilder::default(),
            generation: 0,
            half_entries_max: entries_max / 2,
            half_bytes_max: bytes_max.saturating_sub(seen_bytes) / 2,
            pause: 0,
            tried: 0,
            found: 0,
            seen: Vec::new(),
        }
    }

    /// Whether the next lookup should use the cache. Call it once for each lookup. A cache that has never
    /// been full is always used, since it is still warming up.
    pub(super) fn should_look_up(&mut self) -> bool {
        if self.pause > 0 {
            self.pause -= 1;
            return false;
        }
        self.tried += 1;
        if self.tried > TRIAL_LOOKUPS {
            if self.found < TRIAL_LOOKUPS / 8 && !self.seen.is_empty() {
                self.pause = PAUSE_LOOKUPS;
            }
            self.tried = 0;
            self.found = 0;
        }
        true
    }

    pub(super) fn hash(&self, topic: &str) -> u64 {
        self.hasher.hash_one(topic)
    }

    /// The routes of `topic`, if they are known and nothing has changed since.
    pub(super) fn find(&mut self, hash: u64, topic: &str) -> Result<(Rc<[Route]>, RuleIndex), CacheMiss> {
        let generation = self.generation;
        let young = self.young.entries.find(hash, |entry| *entry.topic == *topic);
        if let Some(entry) = young
            && entry.generation == generation
        {
            self.found += 1;
            return Ok((entry.routes.clone(), entry.rule_index));
        }
        let from = if young.is_some() { &mut self.young } else { &mut self.old };
        let Some(entry) = from.take(hash, topic) else { return Err(CacheMiss { was_cached: false }) };
        if entry.generation != generation {
            return Err(CacheMiss { was_cached: true });
        }
        let found = (entry.routes.clone(), entry.rule_index);
        self.found += 1;
        self.put_young(hash, entry);
        Ok(found)
    }

    /// Remembers the routes of `topic`, which was just missed, unless they alone would fill half of the
    /// cache.
    pub(super) fn put(&mut self, hash: u64, topic: &str, miss: CacheMiss, found: &(Rc<[Route]>, RuleIndex)) {
        if !miss.was_cached && !self.is_seen(hash) {
            return;
        }
        let (routes, rule_index) = found;
        let bytes = entry_bytes(topic, routes);
        if bytes <= self.half_bytes_max
            && self.half_entries_max > 0
            && let Ok(bytes) = u32::try_from(bytes)
        {
            let routes = routes.clone();
            let generation = self.generation;
            let rule_index = *rule_index;
            self.put_young(hash, Entry { topic: topic.into(), routes, generation, bytes, rule_index });
        }
    }

    /// Records an uncached topic, and returns whether it was seen recently enough to deserve an entry.
    fn is_seen(&mut self, hash: u64) -> bool {
        if self.seen.is_empty() {
            return true;
        }
        let place = hash as usize % self.seen.len();
        let mark = (hash >> 32) as u32;
        std::mem::replace(&mut self.seen[place], mark) == mark
    }

    /// Drops one topic.
    pub(super) fn forget(&mut self, topic: &str) {
        let hash = self.hash(topic);
        self.young.take(hash, topic);
        self.old.take(hash, topic);
    }

    /// Makes everything stale.
    pub(super) fn forget_all(&mut self) {
        self.generation += 1;
    }

    /// The number of cached topics, stale ones included.
    pub(super) fn len(&self) -> usize {
        self.young.entries.len() + self.old.entries.len()
    }

    /// The cache's memory in bytes, stale entries included.
    pub(super) fn memory(&self) -> usize {
        self.young.bytes + self.old.bytes + self.seen.len() * size_of::<u32>()
    }

    /// Inserts an entry whose topic is in neither half. If the young half is full, it first replaces the old
    /// one.
    fn put_young(&mut self, hash: u64, entry: Entry) {
        let full = self.young.entries.len() >= self.half_entries_max;
        if full || self.young.bytes + entry.bytes as usize > self.half_bytes_max {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.entries.clear();
            self.young.bytes = 0;
            if self.seen.is_empty() {
                self.seen = vec![0; 2 * self.half_entries_max];
            }
        }
        debug_assert!(
            self.young.entries.len() < self.half_entries_max
                && self.young.bytes + entry.bytes as usize <= self.half_bytes_max,
            "I5: each half of the route cache stays within its limits"
        );
        self.young.bytes += entry.bytes as usize;
        let hasher = &self.hasher;
        self.young.entries.insert_unique(hash, entry, |entry| hasher.hash_one(&*entry.topic));
    }
}

impl Half {
    fn take(&mut self, hash: u64, topic: &str) -> Option<Entry> {
        let found = self.entries.find_entry(hash, |entry| *entry.topic == *topic).ok()?;
        let (entry, _) = found.remove();
        self.bytes -= entry.bytes as usize;
        Some(entry)
    }
}

/// Heap memory of one entry, estimated: a place in the table (which is at least half full where it matters),
/// the topic, and the routes with their identifiers.
fn entry_bytes(topic: &str, routes: &[Route]) -> usize {
    let place = 2 * (size_of::<Entry>() + 1);
    // Charge nothing for an empty list of routes, which all topics without subscribers share.
    let list = if routes.is_empty() { 0 } else { heap_bytes(size_of_val(routes) + 16) };
    let ids: usize = routes.iter().map(Route::ids_bytes).sum();
    place + heap_bytes(topic.len()) + list + ids
}
