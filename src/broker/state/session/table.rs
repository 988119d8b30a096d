//! All sessions, by key, by connection and by client identifier.

use std::ops::{Index, IndexMut};
use std::sync::Arc;

use hashbrown::HashMap;
use tidegate_model::api::table::Table;
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::{BrokerConfig, ConnId, ConnectRequest, Seq, SessionExpiry, SessionKey, Wall};

use super::Session;
use crate::state::queue::QueueOwner;

/// The sessions. Both indexes change with the table, and nowhere else.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    table: Table<SessionKey, Session>,
    by_conn: HashMap<ConnId, SessionKey>,
    by_client: HashMap<Arc<str>, SessionKey>,
}

impl Sessions {
    pub(crate) fn insert(&mut self, session: Session) {
        self.by_client.insert(session.client_id.clone(), self.table.next_key());
        self.table.insert(session);
    }

    pub(crate) fn remove(&mut self, key: SessionKey) -> Session {
        let session = self.table.remove(key);
        self.by_client.remove(&session.client_id);
        session
    }

    pub(crate) fn connect(
        &mut self,
        key: SessionKey,
        conn: ConnId,
        request: &ConnectRequest,
        limits: &BrokerConfig,
    ) {
        debug_assert!(!self.by_conn.contains_key(&conn), "a connection has at most one session");
        self.table[key].connect(conn, request, limits);
        self.by_conn.insert(conn, key);
    }

    /// Gives the session a connection and changes nothing else, for the tests of a single part.
    #[cfg(test)]
    pub(crate) fn connect_for_test(&mut self, key: SessionKey, conn: ConnId) {
        self.table[key].conn = Some(conn);
        self.by_conn.insert(conn, key);
    }

    pub(crate) fn disconnect(&mut self, key: SessionKey, now: Wall) {
        if let Some(conn) = self.table[key].disconnect(now) {
            self.by_conn.remove(&conn);
        }
    }

    #[inline]
    pub(crate) fn of_conn(&self, conn: ConnId) -> Option<SessionKey> {
        self.by_conn.get(&conn).copied()
    }

    pub(crate) fn of_client(&self, client_id: &str) -> Option<SessionKey> {
        self.by_client.get(client_id).copied()
    }

    /// Whether the login adds a session to the store.
    pub(crate) fn would_store_another(&self, request: &ConnectRequest) -> bool {
        let is_stored = |key| self.table[key].is_durable();
        request.expiry != SessionExpiry::WithConnection
            && !self.of_client(&request.client_id).is_some_and(is_stored)
    }

    /// Whether `limits.sessions_max` admits the login. Offline sessions count only against one that adds a
    /// stored session, or a device that leaves one behind at each connection would lock all others out.
    pub(crate) fn has_room_for(&self, request: &ConnectRequest, limits: &BrokerConfig) -> bool {
        let old = self.of_client(&request.client_id).map(|key| &self.table[key]);
        let resumes = old.is_some_and(Session::is_durable) && !request.clean_start;
        if resumes || !request.kind.has_client_limits() {
            return true;
        }
        let others = if self.would_store_another(request) {
            self.len() - usize::from(old.is_some())
        } else {
            self.by_conn.len() - usize::from(old.and_then(Session::conn).is_some())
        };
        others < limits.sessions_max as usize
    }

    /// The session of the bridge whose queue is called `name`.
    pub(crate) fn of_bridge(&self, name: &str) -> Option<SessionKey> {
        if name.starts_with(BRIDGE_PREFIX) { self.of_client(name) } else { None }
    }

    /// Whether the waiting message `seq` may be dropped. One that waits to be resent may not, since its
    /// consumer may already have it.
    pub(crate) fn may_drop(&self, owner: QueueOwner, seq: Seq) -> bool {
        !matches!(owner, QueueOwner::Session(key) if self.table[key].must_resend(seq))
    }

    #[inline]
    pub(crate) fn by_conn(&self) -> &HashMap<ConnId, SessionKey> {
        &self.by_conn
    }

    pub(crate) fn by_client(&self) -> &HashMap<Arc<str>, SessionKey> {
        &self.by_client
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (SessionKey, &mut Session)> {
        self.table.iter_mut()
    }

    /// As [`iter_mut`](Self::iter_mut), for a caller that looks up connections meanwhile.
    pub(crate) fn iter_mut_with_conns(
        &mut self,
    ) -> (impl Iterator<Item = (SessionKey, &mut Session)>, &HashMap<ConnId, SessionKey>) {
        (self.table.iter_mut(), &self.by_conn)
    }

    #[inline]
    pub(crate) fn get(&self, key: SessionKey) -> Option<&Session> {
        self.table.get(key)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: SessionKey) -> Option<&mut Session> {
        self.table.get_mut(key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (SessionKey, &Session)> {
        self.table.iter()
    }

    /// The key that the next session will get.
    pub(crate) fn next_key(&self) -> SessionKey {
        self.table.next_key()
    }
}

impl Index<SessionKey> for Sessions {
    type Output = Session;

    #[inline]
    fn index(&self, key: SessionKey) -> &Session {
        &self.table[key]
    }
}

impl IndexMut<SessionKey> for Sessions {
    #[inline]
    fn index_mut(&mut self, key: SessionKey) -> &mut Session {
        &mut self.table[key]
    }
}
