//! The TLS sessions that a listener remembers, so that a device which wakes needs no full handshake.
//!
//! rustls's own cache is bounded by a count. But a session holds its client's certificates, which can take up
//! to 64 KiB, so this one is bounded by bytes. The oldest session is forgotten first.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::server::StoresServerSessions;

/// The memory of a session beside its own bytes: its key, and its places in two tables that may be half empty.
const ENTRY_BYTES: usize = 288;

/// The sessions of one listener.
pub(super) struct SessionCache {
    bytes_max: usize,
    sessions: Mutex<Sessions>,
}

#[derive(Default)]
struct Sessions {
    by_key: HashMap<Arc<[u8]>, Stored>,
    /// The keys by the serial numbers of their sessions, so the oldest is first.
    by_age: BTreeMap<u64, Arc<[u8]>>,
    last_serial: u64,
    bytes: usize,
}

struct Stored {
    serial: u64,
    session: Box<[u8]>,
}

impl SessionCache {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX), sessions: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoresServerSessions for SessionCache {
    fn put(&self, key: Vec<u8>, session: Vec<u8>) -> bool {
        let mut sessions = self.lock();
        sessions.insert(key.into(), session.into());
        while sessions.bytes > self.bytes_max
            && let Some((_, oldest)) = sessions.by_age.pop_first()
        {
            sessions.remove(&oldest);
        }
        debug_assert!(sessions.by_age.len() == sessions.by_key.len(), "each TLS session is in both tables");
        true
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.lock().by_key.get(key).map(|stored| stored.session.to_vec())
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.lock().remove(key).map(Vec::from)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

/// Leaves out the sessions, which are secrets.
impl fmt::Debug for SessionCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionCache").field("bytes_max", &self.bytes_max).finish_non_exhaustive()
    }
}

impl Sessions {
    fn insert(&mut self, key: Arc<[u8]>, session: Box<[u8]>) {
        self.remove(&key);
        self.last_serial += 1;
        self.bytes += ENTRY_BYTES + session.len();
        self.by_age.insert(self.last_serial, Arc::clone(&key));
        self.by_key.insert(key, Stored { serial: self.last_serial, session });
    }

    fn remove(&mut self, key: &[u8]) -> Option<Box<[u8]>> {
        let Stored { serial, session } = self.by_key.remove(key)?;
        self.by_age.remove(&serial);
        self.bytes -= ENTRY_BYTES + session.len();
        Some(session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION_BYTES: usize = 100;

    /// A cache that is full with the sessions 0 to 9.
    fn full() -> SessionCache {
        let cache = SessionCache::new(10 * (ENTRY_BYTES + SESSION_BYTES) as u64);
        for key in 0..10 {
            cache.put(vec![key], vec![key; SESSION_BYTES]);
        }
        cache
    }

    fn kept(cache: &SessionCache) -> Vec<u8> {
        (0..20).filter(|key| cache.get(&[*key]).is_some()).collect()
    }

    #[test]
    fn a_large_session_displaces_as_many_of_the_oldest_as_it_needs() {
        let cache = full();
        cache.put(vec![10], vec![0; 2 * ENTRY_BYTES + 3 * SESSION_BYTES]);
        assert_eq!(kept(&cache), [3, 4, 5, 6, 7, 8, 9, 10]);
    }

    #[test]
    fn a_ticket_that_is_used_makes_room_for_its_successor() {
        let cache = full();
        assert_eq!(cache.take(&[5]), Some(vec![5; SESSION_BYTES]));
        cache.put(vec![10], vec![0; SESSION_BYTES]);
        assert_eq!(kept(&cache), [0, 1, 2, 3, 4, 6, 7, 8, 9, 10]);
    }
}
