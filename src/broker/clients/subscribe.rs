//! Subscribing and unsubscribing.

use smallvec::SmallVec;
use tidegate_model::api::table::{GroupKey, SessionKey};
use tidegate_model::api::{
    ClientEvent, ReplyTag, RetainHandling, SubscribeFilter, SubscribeOptions, SubscribeOutcome,
};
use tidegate_model::memory::heap_bytes;
use tidegate_model::storage::Space;
use tidegate_model::time::Now;
use tidegate_model::topic::{self, Filter};

use crate::Broker;
use crate::dispatch::backpressure::Handled;
use crate::journal::Moment;
use crate::queue::group::Member;
use crate::queue::group::table::group_bytes;
use crate::router::Sink;
use crate::session::rows::{encode_subscription, numbered_key};
use crate::session::{RetainedJob, Subscription};

/// A subscription in its session, its filter's text apart: a place in a tree whose nodes may be half empty,
/// and a [`RetainedJob`] or a place in a group.
const SUBSCRIPTION_BYTES: usize = 224;
/// The first node of a session's tree.
pub(crate) const FIRST_SUBSCRIPTION_BYTES: usize = 512;

/// Estimated memory of a subscription in its session.
pub(crate) fn subscription_bytes(filter: &str) -> usize {
    2 * heap_bytes(filter.len()) + SUBSCRIPTION_BYTES
}

impl Broker {
    pub(crate) fn subscribe(
        &mut self,
        key: SessionKey,
        tag: ReplyTag,
        subscription_id: Option<u32>,
        filters: &[SubscribeFilter],
        now: Now,
    ) -> Handled {
        let (mut stored, mut is_refused) = (false, false);
        let mut joined: SmallVec<[GroupKey; 1]> = SmallVec::new();
        let outcomes = filters
            .iter()
            .map(|asked| match self.subscribe_one(key, subscription_id, asked) {
                Ok(done) => {
                    stored |= done.stored;
                    joined.extend(done.group);
                    SubscribeOutcome::Granted(asked.options.qos)
                }
                Err(refused) => {
                    is_refused = true;
                    self.dispatcher.notice_subscribe(key, &asked.filter, refused);
                    refused
                }
            })
            .collect();
        let after =
            if stored { self.dispatcher.journal.moment() } else { self.dispatcher.sessions[key].selected_at };
        let event = ClientEvent::Subscribed { tag, outcomes };
        let handled = Handled::answered(&event, is_refused);
        self.dispatcher.answer(key, after, event);
        for group in joined {
            self.dispatcher.pump_group(group, now);
        }
        self.links.demand.announce(&self.dispatcher.sessions, &mut self.dispatcher.effects, now.wall);
        self.links.answer_watchers(&mut self.dispatcher, after);
        self.dispatcher.wake_retained(key);
        self.dispatcher.run_retained(now);
        handled
    }

    pub(crate) fn subscribe_one(
        &mut self,
        key: SessionKey,
        id: Option<u32>,
        asked: &SubscribeFilter,
    ) -> Result<Subscribed, SubscribeOutcome> {
        let filter = Filter::parse(&asked.filter, &self.dispatcher.limits)
            .map_err(|_| SubscribeOutcome::FilterInvalid)?;
        if filter.is_shared() && asked.options.no_local {
            return Err(SubscribeOutcome::SharedNoLocal);
        }
        let to_queue = topic::is_queue(&filter.filter);
        if !self.dispatcher.may_subscribe_to(key, &filter, filter.is_shared() || to_queue) {
            return Err(SubscribeOutcome::NotAuthorized);
        }
        let session = &self.dispatcher.sessions[key];
        if !topic::may_subscribe_temp(&filter.filter, &session.client_id) {
            return Err(SubscribeOutcome::NotAuthorized);
        }
        let old = session.subscriptions.get(&*asked.filter).copied();
        // A shared subscription that becomes durable stores what waits in it.
        let full = self.dispatcher.disk().store_is_full() && filter.is_shared() && session.is_durable();
        if old.is_none() && (full || !self.may_subscribe(key, &asked.filter, &filter)) {
            return Err(SubscribeOutcome::QuotaExceeded);
        }
        if to_queue {
            self.dispatcher.named_queue(&filter.filter)?;
        }
        let group = self.add_subscription(key, &asked.filter, &filter, asked.options, id);
        if group.is_none() {
            self.plan_retained(key, &filter.filter, &asked.options, id, old.is_none());
        }
        let now = self.dispatcher.sessions[key].subscriptions.get(&*asked.filter).copied();
        let mut stored = to_queue && !self.dispatcher.journal.is_durable(self.dispatcher.groups.named_at());
        if let Some(number) = self.dispatcher.sessions[key].number
            && old != now
        {
            let row = encode_subscription(&asked.options, id);
            self.dispatcher.journal.put(
                Space::Subscription,
                numbered_key(number, asked.filter.as_bytes()),
                row,
            );
            stored = true;
        }
        Ok(Subscribed { stored, group })
    }

    fn may_subscribe(&self, key: SessionKey, text: &str, filter: &Filter) -> bool {
        let to_queue = topic::is_queue(&filter.filter);
        let group = if to_queue { &*filter.filter } else { text };
        let is_new_group =
            (to_queue || filter.is_shared()) && !self.dispatcher.groups.by_name().contains_key(group);
        let bytes = FIRST_SUBSCRIPTION_BYTES
            + subscription_bytes(text)
            + if is_new_group { group_bytes(group) } else { 0 };
        let session = &self.dispatcher.sessions[key];
        let own_max = self.dispatcher.limits.subscriptions_per_session_max as usize;
        !session.kind.has_client_limits()
            || session.subscriptions.len() < own_max
                && self.dispatcher.subscriptions < self.dispatcher.limits.subscriptions_max as usize
                && self.dispatcher.has_room_to_subscribe(&filter.filter, bytes)
    }

    /// A subscription has left its session.
    pub(super) fn forget_subscription(&mut self, key: SessionKey, filter: &str) {
        self.links.demand.remove_subscription(&self.dispatcher.sessions[key], filter);
        self.dispatcher.subscriptions -= 1;
        self.dispatcher.subscription_bytes.release(subscription_bytes(filter));
        self.operate.sys.remove_subscription(filter);
    }

    /// Enters a subscription into the session and the router.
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
        let named = if topic::is_queue(&filter.filter) {
            self.dispatcher.named_queue(&filter.filter).ok()
        } else {
            None
        };
        let group = if let Some(group) = named {
            self.dispatcher.groups.join(group, member, &mut self.dispatcher.sessions);
            Some(group)
        } else if filter.is_shared() {
            Some(self.dispatcher.join_group(text, &filter.filter, member))
        } else {
            self.dispatcher.router.subscribe(&filter.filter, Sink::Session(key), options, id);
            None
        };
        let session = &mut self.dispatcher.sessions[key];
        let first = if session.subscriptions.is_empty() { FIRST_SUBSCRIPTION_BYTES } else { 0 };
        if session.subscriptions.insert(text.into(), Subscription { options, id, group }).is_none() {
            self.dispatcher.subscriptions += 1;
            self.dispatcher.subscription_bytes.add(first + subscription_bytes(text));
            self.operate.sys.add_subscription(text);
            self.links.demand.add_subscription(&self.dispatcher.sessions[key], text);
        }
        group
    }

    fn plan_retained(
        &mut self,
        key: SessionKey,
        filter: &str,
        options: &SubscribeOptions,
        id: Option<u32>,
        is_new: bool,
    ) {
        let wanted = match options.retain_handling {
            RetainHandling::Send => true,
            RetainHandling::SendIfNew => is_new,
            RetainHandling::Skip => false,
        };
        if wanted {
            self.operate.sys.request_values(&self.dispatcher, key, filter, id.map(|id| [id].into()));
        }
        if wanted && !self.dispatcher.retained_values().is_empty() {
            let jobs = &mut self.dispatcher.sessions[key].retained_jobs;
            // A repeated subscription starts over; two rounds at a time would send everything twice.
            jobs.retain(|job| &*job.filter != filter);
            jobs.push_back(RetainedJob {
                filter: filter.into(),
                after: None,
                qos: options.qos,
                ids: id.map(|id| [id].into()),
            });
        }
    }

    pub(crate) fn unsubscribe(&mut self, key: SessionKey, tag: ReplyTag, filters: &[Box<str>], now: Now) {
        let mut stored = false;
        let existed = filters
            .iter()
            .map(|text| {
                Filter::parse(text, &self.dispatcher.limits).ok()?;
                let existed = self.unsubscribe_one(key, text, now);
                stored |= existed && self.dispatcher.sessions[key].is_durable();
                Some(existed)
            })
            .collect();
        self.links.answer_watchers(&mut self.dispatcher, Moment::PAST);
        let after = if stored { self.dispatcher.journal.moment() } else { Moment::PAST };
        self.dispatcher.answer(key, after, ClientEvent::Unsubscribed { tag, existed });
    }

    pub(crate) fn unsubscribe_one(&mut self, key: SessionKey, text: &str, now: Now) -> bool {
        let session = &mut self.dispatcher.sessions[key];
        let Some(subscription) = session.subscriptions.remove(text) else { return false };
        session.retained_jobs.retain(|job| &*job.filter != text);
        session.retained_jobs.shrink_to(2 * session.subscriptions.len());
        if session.subscriptions.is_empty() {
            session.subscriptions.clear();
            self.dispatcher.subscription_bytes.release(FIRST_SUBSCRIPTION_BYTES);
        }
        if let Some(number) = session.number {
            self.dispatcher.journal.delete(Space::Subscription, numbered_key(number, text.as_bytes()));
        }
        match subscription.group {
            Some(group) => self.leave_by_filter(key, group, now),
            None => {
                self.dispatcher.router.unsubscribe(text, Sink::Session(key));
            }
        }
        self.forget_subscription(key, text);
        true
    }

    /// A subscription to a group has ended. A named queue may have several of one session, under different
    /// filters.
    fn leave_by_filter(&mut self, key: SessionKey, group: GroupKey, now: Now) {
        let mut others = self.dispatcher.sessions[key].subscriptions.values();
        let is_named = self.dispatcher.groups[group].is_named();
        if !is_named || !others.any(|other| other.group == Some(group)) {
            self.dispatcher.leave_group(key, group, None, now);
        }
    }
}

/// What a granted subscription did.
#[derive(Debug)]
pub(crate) struct Subscribed {
    stored: bool,
    group: Option<GroupKey>,
}
