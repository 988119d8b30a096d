//! Selectors of sessions: what a STOMP client does not want is not queued for it. A durable subscription is a
//! session of its own. That of a connection has a selector while all its topic subscriptions have the same.
//!
//! A selector applies until the next one, also while the client is offline. What is stored already stays, and
//! is compared with the current selector at its delivery. That of a durable subscription is a row of
//! [`RowSpace::Broker`]. Bound: selectors count as memory of subscriptions; where there is none left, everything
//! is stored.

use std::sync::Arc;

use tidegate_model::selector::Selector;
use tidegate_model::storage::RowSpace;
use tidegate_model::{QueueId, SessionKey};

use crate::core::Dispatcher;

/// The key prefix of the rows with the selectors of sessions.
const KEY: &[u8] = b"selects/";

fn key_of(session: QueueId) -> Box<[u8]> {
    [KEY, &session.0.to_be_bytes()].concat().into()
}

impl Dispatcher {
    /// Sets the session's selector, so that only matching messages are stored for it. With `None` all are.
    pub(crate) fn select(&mut self, key: SessionKey, selector: Option<&str>) {
        let selector = selector.and_then(|text| Selector::parse(text).ok()).map(Arc::new);
        let before = self.sessions[key].selector_memory();
        let pool = &self.pools.subscriptions;
        let selector = selector.filter(|selector| pool.has_room(selector.memory().saturating_sub(before)));
        let session = &mut self.sessions[key];
        if session.selector() == selector.as_ref() {
            return;
        }
        if let Some(number) = session.number() {
            match &selector {
                Some(selector) => {
                    self.journal.put(RowSpace::Broker, key_of(number), selector.text().as_bytes().into());
                }
                None => self.journal.delete(RowSpace::Broker, key_of(number)),
            }
            session.delay_subscribe_ack(self.journal.commit_point());
        }
        self.subscription_bytes.add(selector.as_ref().map_or(0, |selector| selector.memory()));
        self.subscription_bytes.release(before);
        session.select(selector);
    }

    /// Restores a session's selector from its row. `None`: the row is not that of a selector.
    pub(in crate::core) fn restore_selector(
        &mut self,
        row: &[u8],
        text: &[u8],
        find: impl FnOnce(QueueId) -> Option<SessionKey>,
    ) -> Option<()> {
        let number = QueueId(u32::from_be_bytes(row.strip_prefix(KEY)?.try_into().ok()?));
        let selector = std::str::from_utf8(text).ok().and_then(|text| Selector::parse(text).ok());
        match find(number) {
            Some(key) => {
                // Leave the selector unset if this release cannot parse it, so that everything is selected.
                let selector = selector.map(Arc::new);
                self.subscription_bytes.add(selector.as_ref().map_or(0, |selector| selector.memory()));
                self.sessions[key].select(selector);
            }
            // Delete the row, which has outlived its session.
            None => self.journal.delete(RowSpace::Broker, row.into()),
        }
        Some(())
    }

    /// Removes the selector of a session that ends.
    pub(in crate::core) fn forget_selector(&mut self, key: SessionKey) {
        let session = &mut self.sessions[key];
        self.subscription_bytes.release(session.selector_memory());
        if session.select(None).is_some()
            && let Some(number) = session.number()
        {
            self.journal.delete(RowSpace::Broker, key_of(number));
        }
    }
}
