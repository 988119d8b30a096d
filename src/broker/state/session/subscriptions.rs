//! The sources of a session's messages: subscriptions, groups and retained values.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use smallvec::SmallVec;
use tidegate_model::api::RetainHandling;
use tidegate_model::selector::Selector;
use tidegate_model::{GroupKey, Qos, SubscribeOptions, topic};

use super::Session;
use crate::state::journal::CommitPoint;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The options that the broker has granted.
    pub options: SubscribeOptions,
    /// MQTT 5's Subscription Identifier.
    pub id: Option<u32>,
    /// The group of a shared subscription or a named queue.
    pub group: Option<GroupKey>,
}

/// The retained messages that a new subscription has yet to get. They are sent in slices.
#[derive(Clone, Debug)]
pub struct RetainedJob {
    pub filter: Box<str>,
    /// The topic at which the last slice ended.
    pub after: Option<Box<str>>,
    /// The subscription's granted QoS.
    pub qos: Qos,
    /// The subscription's identifier, in the form that a delivery carries.
    pub ids: Option<Arc<[u32]>>,
}

impl Session {
    /// The subscriptions, by the filter as the client wrote it.
    pub(crate) fn subscriptions(&self) -> &BTreeMap<Box<str>, Subscription> {
        &self.subscriptions
    }

    /// Whether a subscription that is not shared matches `topic`, and has not declined retained messages.
    pub(crate) fn asks_for_retained(&self, topic: &str) -> bool {
        self.subscriptions.iter().any(|(filter, subscription)| {
            subscription.options.retain_handling != RetainHandling::Skip && topic::matches(filter, topic)
        })
    }

    /// Whether a subscription that is not shared matches `topic`.
    pub(crate) fn subscribes_to(&self, topic: &str) -> bool {
        self.subscriptions.keys().any(|filter| topic::matches(filter, topic))
    }

    /// Adds or replaces the subscription to `filter`. Returns whether it is new.
    pub(crate) fn subscribe(&mut self, filter: &str, subscription: Subscription) -> bool {
        self.subscriptions.insert(filter.into(), subscription).is_none()
    }

    /// Removes the subscription to `filter`, and cancels the retained messages that it has yet to get.
    pub(crate) fn unsubscribe(&mut self, filter: &str) -> Option<Subscription> {
        let subscription = self.subscriptions.remove(filter)?;
        if let Some(jobs) = &mut self.retained_jobs {
            jobs.retain(|job| &*job.filter != filter);
            jobs.shrink_to(2 * self.subscriptions.len());
        }
        if self.subscriptions.is_empty() {
            // Clear the empty map to free its root node, which removals leave allocated.
            self.subscriptions.clear();
        }
        Some(subscription)
    }

    /// Removes and returns all subscriptions of a session that ends.
    pub(crate) fn end_subscriptions(&mut self) -> BTreeMap<Box<str>, Subscription> {
        std::mem::take(&mut self.subscriptions)
    }

    /// The selector that a message must match to be queued.
    #[inline]
    pub(crate) fn selector(&self) -> Option<&Arc<Selector>> {
        self.selector.as_ref()
    }

    /// The memory of the selector, in bytes.
    pub(crate) fn selector_memory(&self) -> usize {
        self.selector.as_ref().map_or(0, |selector| selector.memory())
    }

    /// Applies `selector` to new messages, and returns the previous one.
    pub(crate) fn select(&mut self, selector: Option<Arc<Selector>>) -> Option<Arc<Selector>> {
        std::mem::replace(&mut self.selector, selector)
    }

    /// Makes the ack of a SUBSCRIBE wait for the row of its selector or owner, which is durable at
    /// `stored_at`.
    pub(crate) fn delay_subscribe_ack(&mut self, stored_at: CommitPoint) {
        self.selected_at = stored_at;
    }

    /// When the rows of a durable STOMP subscription's selector and owner are durable.
    pub(crate) fn selected_at(&self) -> CommitPoint {
        self.selected_at
    }

    /// The groups that the session is a member of: shared subscriptions, named queues and its memory group.
    #[inline]
    pub(crate) fn groups(&self) -> &SmallVec<[GroupKey; 1]> {
        &self.groups
    }

    pub(crate) fn join_group(&mut self, group: GroupKey) {
        if !self.groups.contains(&group) {
            self.groups.push(group);
        }
    }

    pub(crate) fn leave_group(&mut self, group: GroupKey) {
        self.groups.retain(|own| *own != group);
    }

    /// Puts a group that has delivered behind the session's other groups.
    pub(crate) fn end_turn(&mut self, group: GroupKey) {
        if let Some(at) = self.groups.iter().position(|own| *own == group) {
            self.groups[at..].rotate_left(1);
        }
    }

    /// Alternates between the groups and the session's own queue.
    pub(crate) fn alternate_sources(&mut self) {
        self.groups_first = !self.groups_first;
    }

    /// Whether the groups fill the window first, which they never do while deliveries wait to be resent.
    #[inline]
    pub(crate) fn has_groups_first(&self) -> bool {
        self.groups_first && self.resend.is_empty()
    }

    /// The group that queues the session's messages on `memory` topics.
    #[inline]
    pub(crate) fn memory_group(&self) -> Option<GroupKey> {
        self.memory_group
    }

    pub(crate) fn attach_memory_group(&mut self, group: GroupKey) {
        self.memory_group = Some(group);
    }

    pub(crate) fn detach_memory_group(&mut self) -> Option<GroupKey> {
        self.memory_group.take()
    }

    /// The subscriptions that still wait for retained messages, in the order in which they are served.
    #[inline]
    pub(crate) fn retained_jobs(&self) -> &VecDeque<RetainedJob> {
        static NONE: VecDeque<RetainedJob> = VecDeque::new();
        self.retained_jobs.as_deref().unwrap_or(&NONE)
    }

    /// Adds a job. A repeated subscription starts over: two jobs for one filter would send everything twice.
    pub(crate) fn plan_retained(&mut self, job: RetainedJob) {
        let jobs = self.retained_jobs.get_or_insert_default();
        jobs.retain(|other| other.filter != job.filter);
        jobs.push_back(job);
    }

    /// Whether the session waits for its turn to get a slice of retained messages.
    pub(crate) fn awaits_retained_turn(&self) -> bool {
        self.retained_queued
    }

    /// Records that the dispatcher has queued the session for a slice of retained messages.
    pub(crate) fn await_retained_turn(&mut self) {
        self.retained_queued = true;
    }

    /// Ends the wait for a slice of retained messages. Returns whether the session was waiting.
    pub(crate) fn take_retained_turn(&mut self) -> bool {
        std::mem::take(&mut self.retained_queued)
    }

    /// Removes the first job, so that the caller can send a slice of it.
    pub(crate) fn take_retained_job(&mut self) -> Option<RetainedJob> {
        self.retained_jobs.as_mut()?.pop_front()
    }

    /// Puts an unfinished job back in front of the others.
    pub(crate) fn suspend_retained_job(&mut self, job: RetainedJob) {
        self.retained_jobs.get_or_insert_default().push_front(job);
    }

    /// Frees the list of jobs if the finished one was the last.
    pub(crate) fn finish_retained_job(&mut self) {
        if self.retained_jobs().is_empty() {
            self.retained_jobs = None;
        }
    }
}
