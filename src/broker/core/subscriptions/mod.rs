//! Enters subscriptions into their sessions and the router, and counts them and their memory.

pub(crate) mod access;
mod rights;
mod selectors;

use std::rc::Rc;

use tidegate_model::api::{SubscribeFilter, SubscribeOutcome};
use tidegate_model::memory::heap_bytes;
use tidegate_model::storage::RowSpace;
use tidegate_model::topic::{self, Filter};
use tidegate_model::{GroupKey, Now, SessionKey, SubscribeOptions};

use super::Dispatcher;
use crate::state::queue::group::table::group_bytes;
use crate::state::queue::group::unused::QueuePins;
use crate::state::queue::group::{Group, Member};
use crate::state::router::{Route, RuleIndex, Sink};
use crate::state::session::Subscription;
use crate::state::session::rows::numbered_key;
use crate::state::topics::without_topic_limits;

/// The memory of a subscription in its session, without its filter's text: a slot in a tree whose nodes may
/// be half empty, and a job for retained messages or a place in a group.
const SUBSCRIPTION_BYTES: usize = 224;
/// The memory of the first node in a session's tree of subscriptions.
const FIRST_SUBSCRIPTION_BYTES: usize = 512;

/// Estimated memory of a subscription in its session.
fn subscription_bytes(filter: &str) -> usize {
    2 * heap_bytes(filter.len()) + SUBSCRIPTION_BYTES
}

impl Dispatcher {
    /// Parses a filter of the session. The limits on topics apply only to clients: the filters of a bridge
    /// follow from the configuration.
    pub(crate) fn parse_filter(&self, key: SessionKey, text: &str) -> Option<Filter> {
        if self.sessions[key].kind().has_client_limits() {
            Filter::parse(text, &self.limits).ok()
        } else {
            Filter::parse(text, &without_topic_limits()).ok()
        }
    }

    /// The parsed filter, if it is valid, the ACL allows it and there is room for it.
    pub(crate) fn check_subscription(
        &mut self,
        key: SessionKey,
        asked: &SubscribeFilter,
    ) -> Result<Filter, SubscribeOutcome> {
        let filter = self.parse_filter(key, &asked.filter).ok_or(SubscribeOutcome::FilterInvalid)?;
        if self.access.rejects_characters_of(&asked.filter) {
            return Err(SubscribeOutcome::FilterInvalid);
        }
        if filter.is_shared() && asked.options.no_local {
            return Err(SubscribeOutcome::SharedNoLocal);
        }
        let to_queue = topic::is_queue(&filter.filter);
        if !self.may_subscribe_to(key, &filter, filter.is_shared() || to_queue) {
            return Err(SubscribeOutcome::NotAuthorized);
        }
        let session = &self.sessions[key];
        if !topic::may_subscribe_temp(&filter.filter, session.client_id()) {
            return Err(SubscribeOutcome::NotAuthorized);
        }
        let is_new = !session.subscriptions().contains_key(&*asked.filter);
        // Reject a persistent session's shared subscription on a full store: it would store the waiting messages.
        let full = self.disk.store_is_full() && filter.is_shared() && session.is_durable();
        if is_new && (full || !self.is_within_quota(key, &asked.filter, &filter)) {
            return Err(SubscribeOutcome::QuotaExceeded);
        }
        Ok(filter)
    }

    /// Whether the limits on the number and memory of subscriptions allow the session one more. `text` is
    /// `filter` as the client sent it. Empty named queues may be deleted for it.
    fn is_within_quota(&mut self, key: SessionKey, text: &str, filter: &Filter) -> bool {
        let to_queue = topic::is_queue(&filter.filter);
        let group = if to_queue { &*filter.filter } else { text };
        let is_new_group = (to_queue || filter.is_shared()) && !self.groups.by_name().contains_key(group);
        let bytes = FIRST_SUBSCRIPTION_BYTES
            + subscription_bytes(text)
            + if is_new_group { group_bytes(group) } else { 0 };
        let session = &self.sessions[key];
        let own_max = self.limits.subscriptions_per_session_max as usize;
        if !session.kind().has_client_limits() {
            return true;
        }
        session.subscriptions().len() < own_max
            && self.subscriptions < self.limits.subscriptions_max as usize
            && self.make_room_to_subscribe(&filter.filter, bytes)
    }

    /// As [`has_room_to_subscribe`](Self::has_room_to_subscribe), after deleting empty named queues that nobody
    /// uses, as far as necessary.
    pub(super) fn make_room_to_subscribe(&mut self, filter: &str, bytes: usize) -> bool {
        if self.has_room_to_subscribe(filter, bytes) {
            return true;
        }
        let mut own_queue = QueuePins::default();
        self.groups.pin(filter, &mut own_queue);
        self.delete_empty_queues_until(|dispatcher| dispatcher.has_room_to_subscribe(filter, bytes))
    }

    /// Whether there is memory for a subscription or consumer with this filter, which needs `bytes` beside
    /// its nodes in the router.
    pub(super) fn has_room_to_subscribe(&self, filter: &str, bytes: usize) -> bool {
        // Keep a reserve of this memory for new named queues, above all the one for dead letters.
        const RESERVE_DIVISOR: usize = 16;
        self.pools.subscriptions.has_room_above(bytes + self.router.growth(filter), RESERVE_DIVISOR)
    }

    /// The sinks that want messages on `topic`, and the rule that decides about it. The router may cache both.
    pub(crate) fn route(&mut self, topic: &str) -> (Rc<[Route]>, RuleIndex) {
        self.router.route_and_rule(topic)
    }

    /// Enters a stored named queue or shared subscription into the groups and the router.
    pub(crate) fn restore_group(&mut self, group: Group) {
        self.groups.insert(group, &mut self.router);
    }

    /// Enters a subscription into the session and the router. Returns its group, if it has one.
    pub(crate) fn add_subscription(
        &mut self,
        key: SessionKey,
        text: &str,
        filter: &Filter,
        options: SubscribeOptions,
        id: Option<u32>,
    ) -> Option<GroupKey> {
        let member = Member {
            session: key,
            qos: options.qos,
            retain_as_published: options.retain_as_published,
            subscription_id: id,
            consumer: None,
        };
        let named =
            if topic::is_queue(&filter.filter) { self.named_queue(&filter.filter).ok() } else { None };
        let group = if let Some(group) = named {
            self.groups.join(group, member, &mut self.sessions);
            Some(group)
        } else if filter.is_shared() {
            Some(self.join_group(text, &filter.filter, member))
        } else {
            self.router.subscribe(&filter.filter, Sink::Session(key), options, id);
            None
        };
        let session = &mut self.sessions[key];
        let first = if session.subscriptions().is_empty() { FIRST_SUBSCRIPTION_BYTES } else { 0 };
        if session.subscribe(text, Subscription { options, id, group }) {
            self.subscriptions += 1;
            self.subscription_bytes.add(first + subscription_bytes(text));
        }
        group
    }

    /// Makes the session's next SUBACK wait until all that is written so far is durable.
    pub(crate) fn delay_subscribe_ack(&mut self, key: SessionKey) {
        self.sessions[key].delay_subscribe_ack(self.journal.commit_point());
    }

    /// Removes a subscription and its row. `false`: the session has none with this filter.
    pub(crate) fn remove_subscription(&mut self, key: SessionKey, text: &str, now: Now) -> bool {
        let session = &mut self.sessions[key];
        let Some(subscription) = session.unsubscribe(text) else { return false };
        if session.subscriptions().is_empty() {
            self.subscription_bytes.release(FIRST_SUBSCRIPTION_BYTES);
        }
        if let Some(number) = session.number() {
            self.journal.delete(RowSpace::Subscription, numbered_key(number, text.as_bytes()));
        }
        match subscription.group {
            Some(group) => {
                if self.groups[group].ends_with_next_member() {
                    self.record_queue_end(self.groups[group].queue());
                }
                // Leave a named queue only with the last subscription to it: a session may use several filters.
                let mut others = self.sessions[key].subscriptions().values();
                if !self.groups[group].is_named() || !others.any(|other| other.group == Some(group)) {
                    self.leave_group(key, group, None, now);
                }
            }
            None => {
                self.router.unsubscribe(text, Sink::Session(key));
            }
        }
        self.subscriptions -= 1;
        self.subscription_bytes.release(subscription_bytes(text));
        true
    }

    /// Removes all subscriptions of a session that ends.
    pub(crate) fn end_subscriptions(&mut self, key: SessionKey, now: Now) {
        let session = &mut self.sessions[key];
        let number = session.number();
        let subscriptions = session.end_subscriptions();
        if !subscriptions.is_empty() {
            self.subscription_bytes.release(FIRST_SUBSCRIPTION_BYTES);
        }
        for (filter, subscription) in subscriptions {
            self.subscriptions -= 1;
            self.subscription_bytes.release(subscription_bytes(&filter));
            if let Some(group) = subscription.group {
                self.leave_group(key, group, None, now);
                self.journal.split_point();
            } else {
                self.router.unsubscribe(&filter, Sink::Session(key));
            }
            if let Some(number) = number {
                self.journal.delete_leftover(RowSpace::Subscription, numbered_key(number, filter.as_bytes()));
            }
        }
    }

    /// Compares the number of subscriptions and their memory with a full scan.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn check_subscription_counts(&self) {
        let of_session = |session: &crate::state::session::Session| {
            session.subscriptions().len() + session.consumer_count()
        };
        let subscriptions: usize = self.sessions.iter().map(|(_, session)| of_session(session)).sum();
        assert_eq!(subscriptions, self.subscriptions, "I4: subscriptions");
        let filters = self.sessions.iter().flat_map(|(_, session)| session.subscriptions().keys());
        let members = self.groups.iter().flat_map(|(_, group)| group.members());
        let consumers: usize = members.filter_map(|m| m.consumer.as_ref()).map(|c| c.memory()).sum();
        let selectors: usize = self.sessions.iter().map(|(_, session)| session.selector_memory()).sum();
        let bytes = selectors + consumers + filters.map(|filter| subscription_bytes(filter)).sum::<usize>();
        let subscribers = self.sessions.iter().filter(|(_, session)| !session.subscriptions().is_empty());
        let bytes = bytes + subscribers.count() * FIRST_SUBSCRIPTION_BYTES;
        assert_eq!(bytes, self.subscription_bytes.bytes(), "I4: memory of subscriptions");
    }
}
