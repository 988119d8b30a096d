//! Subscribing and unsubscribing.

use smallvec::SmallVec;
use tidegate_model::api::{RetainHandling, SubscribeFilter, SubscribeOutcome};
use tidegate_model::storage::RowSpace;
use tidegate_model::topic::{self, Filter};
use tidegate_model::{ClientEvent, GroupKey, Now, ReplyTag, SessionKey, SubscribeOptions};

use crate::Broker;
use crate::core::observe::verbose;
use crate::core::publish::backpressure::CommandOutcome;
use crate::state::journal::CommitPoint;
use crate::state::session::rows::{encode_subscription, numbered_key};

impl Broker {
    pub(crate) fn subscribe(
        &mut self,
        key: SessionKey,
        tag: ReplyTag,
        subscription_id: Option<u32>,
        filters: &[SubscribeFilter],
        now: Now,
    ) -> CommandOutcome {
        let mut stored = false;
        let mut is_rejected = false;
        let mut joined: SmallVec<[GroupKey; 1]> = SmallVec::new();
        let outcomes = filters
            .iter()
            .map(|asked| match self.subscribe_one(key, subscription_id, asked) {
                Ok(done) => {
                    stored |= done.stored;
                    joined.extend(done.group);
                    let granted = SubscribeOutcome::Granted(asked.options.qos);
                    verbose::subscribed(&self.view().sessions[key], &asked.filter, granted);
                    granted
                }
                Err(rejected) => {
                    is_rejected = true;
                    verbose::subscribed(&self.view().sessions[key], &asked.filter, rejected);
                    self.dispatcher.record_rejected_subscribe(key, &asked.filter, rejected);
                    rejected
                }
            })
            .collect();
        let after = if stored {
            self.dispatcher.journal.commit_point()
        } else {
            self.view().sessions[key].selected_at()
        };
        let event = ClientEvent::Subscribed { tag, outcomes };
        let handled = CommandOutcome::acknowledged(&event, is_rejected);
        self.dispatcher.send_ack(key, after, event);
        for group in joined {
            self.dispatcher.pump_group(group, now);
        }
        for (conn, event) in self.bridges.demand.announce(self.dispatcher.view().sessions, now.wall) {
            self.dispatcher.send_now(conn, event);
        }
        self.bridges.report_demand(&mut self.dispatcher, after);
        self.dispatcher.wake_retained(key);
        self.dispatcher.run_retained(now);
        handled
    }

    pub(crate) fn subscribe_one(
        &mut self,
        key: SessionKey,
        id: Option<u32>,
        asked: &SubscribeFilter,
    ) -> Result<GrantedSubscription, SubscribeOutcome> {
        let filter = self.dispatcher.check_subscription(key, asked)?;
        let to_queue = topic::is_queue(&filter.filter);
        let old = self.view().sessions[key].subscriptions().get(&*asked.filter).copied();
        if to_queue {
            self.dispatcher.named_queue(&filter.filter)?;
        }
        let group = self.add_subscription(key, &asked.filter, &filter, asked.options, id);
        let wants_retained = match asked.options.retain_handling {
            RetainHandling::Send => true,
            RetainHandling::SendIfNew => old.is_none(),
            RetainHandling::Skip => false,
        };
        if group.is_none() && wants_retained {
            let ids = id.map(|id| [id].into());
            self.operate.sys.request_values(&self.dispatcher, key, &filter.filter, ids.clone());
            if !self.view().retained.is_empty() {
                self.dispatcher.plan_retained(key, &filter.filter, asked.options.qos, ids);
            }
        }
        let new = self.view().sessions[key].subscriptions().get(&*asked.filter).copied();
        let mut stored = to_queue && !self.dispatcher.journal.is_durable(self.view().groups.named_at());
        if let Some(number) = self.view().sessions[key].number()
            && old != new
        {
            let row = encode_subscription(&asked.options, id);
            let row_key = numbered_key(number, asked.filter.as_bytes());
            self.dispatcher.journal.put(RowSpace::Subscription, row_key, row);
            stored = true;
        }
        Ok(GrantedSubscription { stored, group })
    }

    /// Enters a granted or restored subscription, and tells the parts that count subscriptions.
    pub(crate) fn add_subscription(
        &mut self,
        key: SessionKey,
        text: &str,
        filter: &Filter,
        options: SubscribeOptions,
        id: Option<u32>,
    ) -> Option<GroupKey> {
        let is_new = !self.view().sessions[key].subscriptions().contains_key(text);
        let group = self.dispatcher.add_subscription(key, text, filter, options, id);
        if is_new {
            self.operate.sys.add_subscription(text);
            self.bridges.demand.add_subscription(&self.dispatcher.view().sessions[key], text);
        }
        group
    }

    /// Removes one subscription. Returns whether it existed.
    pub(crate) fn unsubscribe_one(&mut self, key: SessionKey, text: &str, now: Now) -> bool {
        let existed = self.dispatcher.remove_subscription(key, text, now);
        if existed {
            verbose::unsubscribed(&self.view().sessions[key], text);
            self.bridges.demand.remove_subscription(&self.dispatcher.view().sessions[key], text);
            self.operate.sys.remove_subscription(text);
        }
        existed
    }

    pub(crate) fn unsubscribe(&mut self, key: SessionKey, tag: ReplyTag, filters: &[Box<str>], now: Now) {
        let mut stored = false;
        let existed = filters
            .iter()
            .map(|text| {
                self.dispatcher.parse_filter(key, text)?;
                let existed = self.unsubscribe_one(key, text, now);
                stored |= existed && self.view().sessions[key].is_durable();
                Some(existed)
            })
            .collect();
        self.bridges.report_demand(&mut self.dispatcher, CommitPoint::PAST);
        let after = if stored { self.dispatcher.journal.commit_point() } else { CommitPoint::PAST };
        self.dispatcher.send_ack(key, after, ClientEvent::Unsubscribed { tag, existed });
    }
}

/// What a granted subscription did.
#[derive(Debug)]
pub(crate) struct GrantedSubscription {
    stored: bool,
    group: Option<GroupKey>,
}
