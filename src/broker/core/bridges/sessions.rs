//! The steps that make the session of a bridge follow its configuration: its rules, exclusions and shards.

use std::sync::Arc;

use tidegate_model::api::{RetainHandling, SubscribeFilter};
use tidegate_model::bridge::priority::PriorityFilter;
use tidegate_model::bridge::topic_flag::TopicFlagRules;
use tidegate_model::{Now, Priority, QueueKey, Seq, SessionExpiry, SessionKey, topic};

use crate::core::{Dispatcher, Timer};
use crate::state::placement::Placement;
use crate::state::queue::cache::QueueEntry;
use crate::state::queue::unmatched::OutFilters;
use crate::state::session::share::BridgeShare;

/// The configuration of one session of a bridge. In a list, the session with the bridge's own name comes
/// first.
#[derive(Clone, Debug)]
pub struct LinkSessionConfig {
    /// The session's client ID.
    pub client_id: Arc<str>,
    /// The session's subscriptions, each filter once.
    pub filters: Vec<SubscribeFilter>,
    /// Messages that match these filters do not join the session's queue.
    pub exclusions: Vec<String>,
    /// Set if the bridge's rules have other priorities than the session's.
    pub priority: Option<PriorityFilter>,
    /// If set, the session gets new messages only while the bridge's last
    /// [`Lead`](tidegate_model::LinkCommand::Lead) has this value.
    pub live: Option<bool>,
    /// The topics on which QoS 0 messages are queued, if any.
    pub keep_qos0: Option<TopicFlagRules>,
    /// The topics on which a retained message that the bridge misses is no loss.
    pub last_value_only: Option<TopicFlagRules>,
    /// The topics whose messages are queued without a promise, if any.
    pub best_effort: Option<TopicFlagRules>,
    /// Whether the session's messages get a message ID.
    pub sends_ids: bool,
    /// Whether the session's messages leave only over an unmetered link.
    pub needs_unmetered: bool,
}

impl Dispatcher {
    /// Finds or creates the session of `link`, and says which messages it queues.
    pub(crate) fn prepare_bridge_session(&mut self, link: &LinkSessionConfig) -> SessionKey {
        let known = self.sessions.of_client(&link.client_id);
        let key = known.unwrap_or_else(|| self.create_session(&link.client_id, SessionExpiry::Never));
        let session = &mut self.sessions[key];
        session.assign_to_bridge(link.keep_qos0.clone());
        session.needs_unmetered = link.needs_unmetered;
        session.best_effort = link.best_effort.clone().map(Box::new);
        self.never_expire(key, known.is_none());
        self.queues[self.sessions[key].queue()].set_last_value_only(link.last_value_only.clone());
        key
    }

    /// Applies the session's exclusions, before its new subscriptions. Topics that are no longer excluded are
    /// like those of a new rule: if the retained sync does not cover them, their values are forwarded once.
    pub(crate) fn replace_exclusions(
        &mut self,
        key: SessionKey,
        link: &LinkSessionConfig,
        before: Vec<String>,
    ) {
        self.router.set_exclusions(key, &link.exclusions);

        for asked in &link.filters {
            let is_new = !self.sessions[key].subscriptions().contains_key(&asked.filter);
            if is_new || asked.options.retain_handling == RetainHandling::Skip {
                continue;
            }
            let lifted = before.iter().filter(|filter| !link.exclusions.contains(filter));
            for filter in lifted.filter_map(|lifted| topic::intersection(lifted, &asked.filter)) {
                self.plan_retained(key, &filter, asked.options.qos, None);
            }
        }
    }

    /// Says which messages the session leaves to the other queues of its link.
    pub(crate) fn set_bridge_share(&mut self, key: SessionKey, link: &LinkSessionConfig) {
        let main = Priority::split(&link.client_id).and_then(|(link, _)| self.sessions.of_client(link));
        let main = main.unwrap_or(key);
        let is_shared = main != key || link.priority.is_some() || link.live.is_some();
        let share = BridgeShare { priority: link.priority.clone(), live: link.live, ..BridgeShare::of(main) };
        self.sessions[key].configure_share(is_shared.then_some(share));
    }

    /// Marks the session of a removed bridge, and returns the number of its messages. With any, it never expires.
    pub(crate) fn abandon_bridge_session(&mut self, key: SessionKey) -> u64 {
        self.sessions[key].abandon();
        let messages = self.session_queues().of(key).map(|queue| queue.messages()).sum();
        if messages > 0 {
            self.never_expire(key, false);
        }
        messages
    }

    /// Removes the expiry of a bridge's session, which a stored row may have like that of a client.
    fn never_expire(&mut self, key: SessionKey, is_new: bool) {
        let session = &mut self.sessions[key];
        let had_end = session.grant_expiry(SessionExpiry::Never);
        self.timers.set_session_end(key, session, None);
        if is_new || had_end {
            session.store(&mut self.journal);
        }
    }

    /// Makes the session's queues compare each message with `filters`, and starts to count those that none matches.
    /// `None` ends both.
    pub(crate) fn set_out_filters(&mut self, key: SessionKey, filters: Option<&OutFilters>, now: Now) {
        for queue in self.sessions[key].queues(&self.groups) {
            self.queues[queue].set_out_filters(filters.cloned());
        }

        let timer = Timer::CountUnmatched(self.queues.reference(self.sessions[key].queue()));
        self.timers.cancel_all(&timer);
        if filters.is_some() {
            self.timers.set(now.mono, timer);
        }
    }

    /// Counts the `entries` that no rule matches. They are all that the queue has not counted before `next`.
    pub(crate) fn count_unmatched(&mut self, key: QueueKey, entries: &[QueueEntry], next: Seq) {
        let queue = &mut self.queues[key];
        let messages = entries.iter().filter(|entry| queue.is_unmatched(entry)).count();
        queue.count_unmatched(messages as u64, next);
    }

    /// Makes the session share its topics with the other sessions of the sharded bridge `index`.
    pub(crate) fn join_sharded_bridge(&mut self, key: SessionKey, index: usize, main: SessionKey) {
        self.sessions[key].join_sharded_bridge(index, main);
    }

    /// Sends a bridge's new messages and its retained values to a new list of shards.
    pub(crate) fn replace_shards(&mut self, bridge: &str, index: usize, placement: Placement, now: Now) {
        self.retained.on_new_shards(bridge, now.mono);
        self.placements.replace(index, placement);
    }

    /// Holds back the session's stored messages from `stored` on, and those in memory from `memory` on.
    pub(crate) fn set_barrier(&mut self, key: SessionKey, stored: Seq, memory: Seq) {
        self.sessions[key].stop_at_barrier(stored, memory);
    }
}
