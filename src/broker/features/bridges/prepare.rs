//! Makes the sessions of the bridges what the configuration says.
//!
//! The driver calls [`Broker::prepare_links`] between recovery and the first listener, and at each reload.
//! The sessions get exactly the subscriptions of the `out` rules. So a bridge misses no message, neither at
//! the first start nor after a rule was added, and nothing new is kept for a removed rule.

use std::sync::Arc;

use tidegate_model::api::{RetainHandling, SavedStateKind, SubscribeFilter};
use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::bridge::retained::RetainedBridge;
use tidegate_model::bridge::sharding::ShardingConfig;
use tidegate_model::{CloseReason, Now, Priority, SessionKey, SharedSort};

use super::unmatched::{has_unmatched, out_filters};
use super::{AbandonedQueue, LinkSessionConfig};
use crate::Broker;

impl Broker {
    /// Whether the session of any link has subscriptions. That of a removed bridge has none.
    pub fn has_subscribed_link(&self) -> bool {
        let sessions = self.view().sessions;
        let mut of_links =
            sessions.by_client().iter().filter(|(client_id, _)| client_id.starts_with(BRIDGE_PREFIX));
        of_links.any(|(_, key)| !sessions[*key].subscriptions().is_empty())
    }

    /// Creates and updates the sessions of `links`. Call it after [`restore`](Self::restore), before any
    /// client is served. The session of a removed bridge gets no more messages: it ends if it is empty, and
    /// is returned otherwise.
    pub fn prepare_links(&mut self, links: &[LinkSessionConfig], now: Now) -> Vec<AbandonedQueue> {
        self.operate.outdate_counts();
        let all = self.view().sessions.by_client().iter().map(|(client_id, key)| (client_id.clone(), *key));
        let mut before: Vec<_> = all.filter(|(client_id, _)| client_id.starts_with(BRIDGE_PREFIX)).collect();
        before.shared_sort();
        for (_, key) in &before {
            self.follow_rules(*key, links, now);
        }
        let with_ids = links.iter().filter(|link| link.sends_ids);
        self.dispatcher.ids_mut().enable_for(with_ids.map(|link| link.client_id.clone()));
        let keys: Vec<SessionKey> = links.iter().map(|link| self.prepare_link(link)).collect();
        for (link, key) in links.iter().zip(keys) {
            self.unsubscribe_all_but(key, &link.filters, now);
            self.dispatcher.set_bridge_share(key, link);
        }
        before.retain(|(client_id, _)| links.iter().all(|link| link.client_id != *client_id));
        before.into_iter().filter_map(|(client_id, _)| self.abandon_link(client_id, now)).collect()
    }

    /// Says which central brokers get which topics, and which retained values they keep. A new list of
    /// central brokers may wait for older messages. To be called behind
    /// [`prepare_links`](Self::prepare_links), with links for all [`brokers_in_use`](Self::brokers_in_use).
    pub fn prepare_upstreams(
        &mut self,
        sharding: Vec<ShardingConfig>,
        retained: Vec<RetainedBridge>,
        now: Now,
    ) {
        self.bridges.sharding.configure(&mut self.dispatcher, sharding, now);
        self.dispatcher.with_retained(now, |part, cx| part.configure(retained, cx));
    }

    /// Compares the session's subscriptions with the rules of `links`, before they are replaced. If messages
    /// may wait for a removed rule, its queues compare each with the rules, and count those that none
    /// matches.
    fn follow_rules(&mut self, key: SessionKey, links: &[LinkSessionConfig], now: Now) {
        let tables = self.dispatcher.session_queues();
        let client_id = tables.session(key).client_id().clone();
        let filters = out_filters(links, &client_id);
        let removed = self.bridges.removed_filters(key, filters.as_deref().unwrap_or_default(), tables);
        let filters = if removed.is_empty() { None } else { filters };
        let has_changed = tables.own(key).out_filters() != filters.as_ref();
        let journal = &mut self.dispatcher.journal;
        self.bridges.saved_state.renew(SavedStateKind::RemovedOutFilters, &client_id, &removed, journal);
        if !has_changed {
            return;
        }
        if filters.is_some() || has_unmatched(self.dispatcher.session_queues(), key) {
            // Close the bridge's local connection, so that messages in flight or postponed meet the new rules too.
            self.close(key, CloseReason::Administrative, now);
        }
        self.dispatcher.set_out_filters(key, filters.as_ref(), now);
    }

    fn prepare_link(&mut self, link: &LinkSessionConfig) -> SessionKey {
        let saved_state = &mut self.bridges.saved_state;
        let excluded_before = saved_state.of(SavedStateKind::Exclusions, &link.client_id);
        let key = self.dispatcher.prepare_bridge_session(link);
        self.dispatcher.replace_exclusions(key, link, excluded_before);
        let journal = &mut self.dispatcher.journal;
        saved_state.renew(SavedStateKind::Exclusions, &link.client_id, &link.exclusions, journal);

        for mut asked in link.filters.iter().cloned() {
            let sessions = self.view().sessions;
            let has_it = |other: SessionKey| {
                other != key && sessions[other].subscriptions().contains_key(&asked.filter)
            };
            if let Some((link, _)) = Priority::split(&link.client_id)
                && sessions.all_of_link(link).any(has_it)
            {
                // Skip the retained values, which the link has already got through its session of another priority.
                asked.options.retain_handling = RetainHandling::Skip;
            }
            // Ignore the outcome: the bridge subscribes again when it attaches, and logs a rejection then.
            let _logged_by_the_bridge = self.subscribe_one(key, None, &asked);
        }
        key
    }

    fn abandon_link(&mut self, client_id: Arc<str>, now: Now) -> Option<AbandonedQueue> {
        let key = self.view().sessions.of_client(&client_id)?;
        self.close(key, CloseReason::Administrative, now);
        self.unsubscribe_all_but(key, &[], now);
        let messages = self.dispatcher.abandon_bridge_session(key);
        if messages == 0 {
            self.end_session(key, now);
            return None;
        }
        Some(AbandonedQueue { client_id, messages })
    }

    fn unsubscribe_all_but(&mut self, key: SessionKey, kept: &[SubscribeFilter], now: Now) {
        let filters = self.view().sessions[key].subscriptions().keys();
        let removed = filters.filter(|filter| kept.iter().all(|asked| asked.filter != **filter));
        for filter in removed.cloned().collect::<Vec<_>>() {
            self.unsubscribe_one(key, &filter, now);
        }
    }
}
