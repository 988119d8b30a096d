//! The order in which logins are checked.
//!
//! Logins are *equal* if they have the same address, user and password. They are often runs of one script,
//! which publishes before its CONNACK. Equal logins are decided in the order of their arrival. Otherwise an
//! earlier run would take the session from a later one, and replace its retained message.
//!
//! Bounds: the [`LoginGate`](super::LoginGate) checks [`len`](LoginQueue::len) and [`bytes`](LoginQueue::bytes) before it
//! adds a login, and limits the jobs.

use std::collections::VecDeque;

use super::CacheKey;
use crate::{AddressKey, Login};

/// What equal logins have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoginKey {
    pub(super) address: AddressKey,
    pub(super) cache_key: CacheKey,
}

/// A login that waits for its turn.
#[derive(Debug)]
pub(super) struct WaitingLogin {
    pub(super) id: u64,
    pub(super) login: Login,
    pub(super) cache_key: CacheKey,
    /// Its memory, with what its connection keeps for it.
    pub(super) bytes: usize,
}

impl WaitingLogin {
    pub(super) fn source(&self) -> LoginKey {
        LoginKey { address: self.login.address, cache_key: self.cache_key }
    }
}

/// The logins that wait, and the sources of those that a job is checking.
#[derive(Debug, Default)]
pub(super) struct LoginQueue {
    waiting: VecDeque<WaitingLogin>,
    bytes: usize,
    running: Vec<LoginKey>,
}

impl LoginQueue {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn jobs_running(&self) -> usize {
        self.running.len()
    }

    /// Whether a login of `source` is undecided.
    pub(super) fn contains(&self, source: LoginKey) -> bool {
        self.running.contains(&source) || self.waiting.iter().any(|waiting| waiting.source() == source)
    }

    pub(super) fn push_back(&mut self, waiting: WaitingLogin) {
        self.bytes += waiting.bytes;
        self.waiting.push_back(waiting);
    }

    pub(super) fn push_front(&mut self, waiting: WaitingLogin) {
        self.bytes += waiting.bytes;
        self.waiting.push_front(waiting);
    }

    pub(super) fn has_next(&self) -> bool {
        self.next_index().is_some()
    }

    /// Takes the first login that need not wait for the job of an equal one.
    pub(super) fn take_next(&mut self) -> Option<WaitingLogin> {
        self.take_at(self.next_index()?)
    }

    pub(super) fn remove(&mut self, id: u64) {
        if let Some(index) = self.waiting.iter().position(|waiting| waiting.id == id) {
            self.take_at(index);
        }
    }

    pub(super) fn start_job(&mut self, source: LoginKey) {
        self.running.push(source);
    }

    pub(super) fn end_job(&mut self, source: LoginKey) {
        self.running.retain(|running| *running != source);
    }

    /// Moves the next login of `source` to the front, after an equal one was accepted. It needs no hash, so
    /// it delays nobody.
    pub(super) fn promote(&mut self, source: LoginKey) {
        if let Some(index) = self.waiting.iter().position(|waiting| waiting.source() == source)
            && let Some(waiting) = self.take_at(index)
        {
            self.push_front(waiting);
        }
    }

    fn next_index(&self) -> Option<usize> {
        self.waiting.iter().position(|waiting| !self.running.contains(&waiting.source()))
    }

    fn take_at(&mut self, index: usize) -> Option<WaitingLogin> {
        let waiting = self.waiting.remove(index)?;
        self.bytes -= waiting.bytes;
        debug_assert!(!self.waiting.is_empty() || self.bytes == 0, "an empty queue counts no bytes");
        Some(waiting)
    }
}
