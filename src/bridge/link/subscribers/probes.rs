//! Which messages one connection sends as *probes*, while the bridge waits for a subscriber.
//!
//! Until the first 0x10, messages go in their order, one at a time. From then on they go in *rounds*: the
//! next message in order, and then those of a few other topics, in rotation. An alarm needs no round, and
//! neither does a resent retained value, which would otherwise hide the readings behind it.
//!
//! A probe is always the oldest message of its topic and priority, so a subscriber that appears at any moment
//! gets each topic in order. One that appears between two rounds gets everything in order. The exception:
//! if the first message of a connection gets no ack for [`ACK_MILLIS_MAX`], it may never get one,
//! and those behind it follow as usual.
//!
//! While the link [hides its filters](super::hiding), a message can be too large for a probe, and its topic is then
//! passed over. If that is the next message in order, the rounds begin without a 0x10.

use std::collections::{BTreeMap, VecDeque};

use tidegate_model::{Mono, Priority};

use crate::link::send_permission::SendPermission;
use crate::link::window::{Entry, Window};
use crate::requests::MessageTag;

/// The most messages sent in one round of testing whether the central broker has a subscriber again.
pub(super) const ROUND_MESSAGES_MAX: usize = 5;
/// The shortest pause between two rounds of testing whether the central broker has a subscriber again.
const PAUSE_MILLIS_MIN: u64 = 5_000;
/// The pause between two rounds of testing for a subscriber is the time waited so far divided by this.
const PAUSE_DIVISOR: u64 = 12;
const PAUSE_MILLIS_MAX: u64 = 30_000;
/// How long an unacknowledged message that tests for a subscriber delays the next one. Its PUBACK may never come.
const ACK_MILLIS_MAX: u64 = 10_000;
/// The most topics that are queued to be tried at once. Further ones wait for a round.
const IMMEDIATE_MAX: usize = 256;

/// The messages of one priority on one topic.
type PriorityTopic = (Priority, Box<str>);

/// Chooses the few queued messages that are sent, in periodic rounds, to test whether the central broker has
/// a subscriber again.
#[derive(Debug)]
pub(super) struct ProbeSchedule {
    until: Mono,
    wait_millis: u64,
    /// When the next round of messages is sent to test for a subscriber. `None`: messages still go in
    /// their order.
    round_at: Option<Mono>,
    /// Whether the next round of testing for a subscriber omits the oldest message, which has just found
    /// none, or is too large.
    is_head_probed: bool,
    /// The priorities and topics that the current round has yet to test for a subscriber.
    round: VecDeque<PriorityTopic>,
    /// The priorities and topics of new alarms and resent values.
    immediate: VecDeque<PriorityTopic>,
    /// Whether a message on the topic of a narrow filter has got 0x00.
    is_narrow_topic_routed: bool,
}

impl ProbeSchedule {
    /// The schedule of tests for a wait for a subscriber that lasts `wait_millis` in all, and ends at
    /// `until`.
    pub(super) fn new(until: Mono, wait_millis: u64) -> Self {
        Self {
            until,
            wait_millis,
            round_at: None,
            is_head_probed: true,
            round: VecDeque::new(),
            immediate: VecDeque::new(),
            is_narrow_topic_routed: false,
        }
    }

    pub(super) fn until(&self) -> Mono {
        self.until
    }

    /// Starts the rounds, unless they have begun.
    pub(super) fn begin(&mut self, now: Mono) {
        self.round_at.get_or_insert(now);
    }

    pub(super) fn has_begun(&self) -> bool {
        self.round_at.is_some()
    }

    /// Lets messages on the topics of narrow filters leave at full speed until the first 0x10. They cannot
    /// end the wait, so they would otherwise go one at a time for all of it.
    pub(super) fn pass_narrow_topics(&mut self) {
        self.is_narrow_topic_routed = true;
    }

    pub(super) fn passes_narrow_topics(&self) -> bool {
        self.is_narrow_topic_routed && !self.has_begun()
    }

    pub(super) fn hurry(&mut self, now: Mono) {
        self.round_at = self.round_at.map(|_| now);
    }

    pub(super) fn probe_at_once(&mut self, stream: PriorityTopic) {
        if self.immediate.len() < IMMEDIATE_MAX && !self.immediate.contains(&stream) {
            self.immediate.push_back(stream);
        }
    }

    /// Selects in `window` the next message to send as a test for a subscriber, and returns when it may
    /// leave. Alarms and resent values go first, and then the topics of the periodic round. `progress_at` is
    /// when the messages in flight last made progress.
    pub(super) fn select(
        &mut self,
        window: &mut Window,
        is_too_large: &impl Fn(&Entry) -> bool,
        rotation: &mut usize,
        progress_at: Mono,
        now: Mono,
    ) -> SendPermission {
        let Some(next) = window.peek() else { return SendPermission::OnEvent };
        let is_pack = next.is_pack();
        if is_too_large(next) {
            self.begin(now);
        }

        while self.has_begun()
            && let Some((priority, topic)) = self.immediate.front()
        {
            if let Some(tag) = probe_on(window, *priority, topic, is_too_large) {
                return SendPermission::now_if(window.peek_at(tag).is_some());
            }
            self.immediate.pop_front();
        }
        // Keep only one probe in flight at a time, unless its PUBACK is overdue.
        let overdue_at = progress_at.plus_millis(ACK_MILLIS_MAX);
        if window.in_flight() > 0 && now < overdue_at {
            return SendPermission::At(overdue_at.min(self.until));
        }
        // Send messages in their usual order until a PUBACK reports that nobody subscribes.
        let Some(round_at) = self.round_at else {
            // Send no second pack while one is in flight, since it must not arrive without its predecessor.
            if is_pack && window.packs_in_flight() > 0 {
                return SendPermission::At(self.until);
            }
            return SendPermission::Now;
        };
        if self.round.is_empty() && round_at <= now {
            self.plan_round(window, is_too_large, rotation, now);
            return self.select(window, is_too_large, rotation, progress_at, now);
        }
        while let Some((priority, topic)) = self.round.front() {
            if let Some(tag) = probe_on(window, *priority, topic, is_too_large) {
                return SendPermission::now_if(window.peek_at(tag).is_some());
            }
            self.round.pop_front();
        }
        SendPermission::At(self.round_at.map_or(self.until, |at| at.min(self.until)))
    }

    /// Chooses the topics that this round tests for a subscriber, and schedules the next round. They are that
    /// of the next message, and a few others in turn from the index `rotation`.
    fn plan_round(
        &mut self,
        window: &mut Window,
        is_too_large: &impl Fn(&Entry) -> bool,
        rotation: &mut usize,
        now: Mono,
    ) {
        let waited = self.wait_millis.saturating_sub(self.until.millis_since(now));
        self.round_at =
            Some(now.plus_millis((waited / PAUSE_DIVISOR).clamp(PAUSE_MILLIS_MIN, PAUSE_MILLIS_MAX)));
        let Some(head) = window.peek().map(stream_of) else { return };
        for entry in entries(window).filter(|entry| entry.needs_no_subscriber()) {
            self.probe_at_once(stream_of(entry));
        }

        // Test other topics too, since a consumer may not subscribe to the oldest message's topic.
        let mut others = possible_probes(window);
        others.remove(&(head.0, &*head.1));
        others.retain(|_, entry| !is_too_large(entry));

        let count = others.len().min(ROUND_MESSAGES_MAX - 1);
        let start = rotation.checked_rem(others.len()).unwrap_or(0);
        *rotation = start + count;
        let chosen = others.values().cycle().skip(start).take(count);
        self.round.extend(chosen.map(|entry| stream_of(entry)));
        if !std::mem::take(&mut self.is_head_probed) {
            self.round.push_front(head);
        }
    }

    /// Moves on to the next topic to test for a subscriber, after the selected message was sent or skipped.
    pub(super) fn advance(&mut self) {
        if self.has_begun() && self.immediate.pop_front().is_none() {
            self.round.pop_front();
        }
    }
}

/// The oldest message of this priority and topic, if it may be sent as a probe now.
fn probe_on(
    window: &mut Window,
    priority: Priority,
    topic: &str,
    is_too_large: &impl Fn(&Entry) -> bool,
) -> Option<MessageTag> {
    window.oldest_on(priority, topic).filter(|tag| !window.get(*tag).is_some_and(is_too_large))
}

/// The oldest message of each priority and topic, without resent values and presence states, which show nothing.
pub(super) fn possible_probes(window: &Window) -> BTreeMap<(Priority, &str), &Entry> {
    let mut oldest = BTreeMap::new();
    for entry in entries(window).filter(|entry| !entry.needs_no_subscriber()) {
        oldest.entry((entry.priority(), entry.message().topic())).or_insert(entry);
    }
    oldest
}

pub(super) fn entries(window: &Window) -> impl Iterator<Item = &Entry> {
    Priority::ALL.into_iter().flat_map(|priority| window.of_priority(priority))
}

fn stream_of(entry: &Entry) -> PriorityTopic {
    (entry.priority(), entry.message().topic().into())
}
