//! One expected device: its timer, its state topic and its [rows].

use std::time::Duration;

use tidegate_model::expected::{ExpectedDevice, NameKind, device_label};
use tidegate_model::status::OverdueDevice;
use tidegate_model::{Calendar, Message, Mono, Now, Wall, topic};

use super::DeviceId;
use super::rows::{self, EncodedRows, StoredDevice};
use super::succession::FormerDeviceKey;
use crate::core::ports::Port;
use crate::core::publish::states::{MissedQueue, StatePort, state_message};
use crate::core::{Timer, Timers};
use crate::state::journal::Journal;
use crate::state::queue::table::Queues;

/// How often a state is offered again to the queues that had no room for it, in milliseconds.
const RETRY_MILLIS: u64 = 5_000;
/// How often a state that was not retained looks for room.
const RETAIN_PAUSE: Duration = Duration::from_secs(60);
/// The timer for the deletion of a state topic. It precedes all others, since the topic may be another
/// device's now.
const AT_ONCE: Mono = Mono(0);

const ALIVE: &[u8] = b"1";
const OVERDUE: &[u8] = b"0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The device has not published since it is expected in this run, and its time is not over.
    Awaited,
    Alive,
    /// Since this instant.
    Overdue(Wall),
}

/// What survives a restart. Each change of it is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Record {
    overdue_since: Option<Wall>,
    /// The topic on which a state has been published with RETAIN.
    topic: Option<Box<str>>,
    /// The [uptime](super::used_time) at which the device's silence began.
    silent_since_millis: Option<u64>,
    /// The queues that had no room for the latest state. They are stored only with a `topic`: without one, the next
    /// start publishes the state again.
    missed: Box<[MissedQueue]>,
}

#[derive(Debug)]
pub(super) struct Device {
    id: DeviceId,
    /// `None`: the device is no longer expected, or has only been restored so far.
    rule: Option<ExpectedDevice>,
    /// Whether other rules have the same name.
    shares_name: bool,
    state: State,
    /// When the device has last published, or has become expected.
    silent_since: Mono,
    /// For how long the device had been silent before `silent_since`, in earlier runs.
    used_before: Duration,
    record: Record,
    /// The state that was delivered, but found no room among the retained messages or on the disk. Without
    /// this, each message of the device would publish it again.
    unretained: Option<&'static [u8]>,
    timer: Option<Mono>,
}

impl Device {
    pub(super) fn new(id: DeviceId) -> Self {
        Self {
            id,
            rule: None,
            shares_name: false,
            state: State::Awaited,
            silent_since: Mono(0),
            used_before: Duration::ZERO,
            record: Record::default(),
            unretained: None,
            timer: None,
        }
    }

    /// The device as the store has it, at a start with the uptime `uptime_millis`.
    pub(super) fn restored(id: DeviceId, stored: StoredDevice, uptime_millis: u64, queues: &Queues) -> Self {
        let StoredDevice { overdue_since, topic, silent_since_millis, missed, .. } = stored;
        let silent_since_millis = silent_since_millis.map(|since| since.min(uptime_millis));
        // Ignore the missed queues if there is no state topic: an earlier release may have left them behind.
        let missed = if topic.is_some() { missed } else { Vec::new() };
        let missed = missed.iter().filter_map(|id| queues.by_id().get(id));
        let missed = missed.map(|key| MissedQueue::of(*key, queues)).collect();
        Self {
            state: overdue_since.map_or(State::Awaited, State::Overdue),
            used_before: Duration::from_millis(silent_since_millis.map_or(0, |since| uptime_millis - since)),
            record: Record { overdue_since, topic, silent_since_millis, missed },
            ..Self::new(id)
        }
    }

    pub(super) fn id(&self) -> &DeviceId {
        &self.id
    }

    pub(super) fn rule(&self) -> Option<&ExpectedDevice> {
        self.rule.as_ref()
    }

    pub(super) fn within(&self) -> Option<Duration> {
        Some(self.rule.as_ref()?.within)
    }

    /// The device's name for the log.
    pub(super) fn label(&self) -> String {
        device_label(&self.id.name, self.filter().filter(|_| self.shares_name))
    }

    /// When the device became overdue; `None` if it is not, or is not expected.
    pub(super) fn overdue_since(&self) -> Option<Wall> {
        match self.state {
            State::Overdue(since) if self.rule.is_some() => Some(since),
            State::Overdue(_) | State::Awaited | State::Alive => None,
        }
    }

    /// Whether the device is expected, has not published in this run, and is not overdue yet.
    pub(super) fn is_unheard(&self) -> bool {
        self.state == State::Awaited && self.rule.is_some()
    }

    pub(super) fn silent_since(&self) -> Mono {
        self.silent_since
    }

    /// For how long the device has been silent while the gateway ran.
    pub(super) fn silence(&self, now: Mono) -> Duration {
        self.used_before + now.since(self.silent_since)
    }

    pub(super) fn has_stored_silence(&self) -> bool {
        self.record.silent_since_millis.is_some()
    }

    /// `None` unless the device is overdue.
    pub(super) fn status(&self, calendar: &Calendar, now: Now) -> Option<OverdueDevice> {
        let rule = self.rule.as_ref()?;
        Some(OverdueDevice {
            overdue_ms: calendar.age_millis(self.overdue_since()?, now.wall),
            name: self.id.name.to_string(),
            kind: rule.kind,
            within_ms: millis(rule.within),
            filter: self.filter().map(str::to_owned),
            shares_name: self.shares_name,
        })
    }

    /// Whether the device is no longer expected, and has left nothing behind.
    pub(super) fn is_finished(&self) -> bool {
        self.rule.is_none() && self.record == Record::default()
    }

    /// Whether a message on `topic` counts, if its publisher has the device's name as this `kind`.
    pub(super) fn awaits(&self, kind: NameKind, topic: &str) -> bool {
        let Some(rule) = &self.rule else { return false };
        rule.kind == kind && rule.filter.as_deref().is_none_or(|filter| topic::matches(filter, topic))
    }

    pub(super) fn as_predecessor(&self) -> FormerDeviceKey {
        FormerDeviceKey {
            filter: self.rule.as_ref().map(|rule| rule.filter.clone().unwrap_or_default()),
            state_topic: self.state_topic().or(self.record.topic.as_deref()).map(Box::from),
        }
    }

    /// The rows that the store has of the device.
    pub(super) fn rows(&self) -> EncodedRows {
        let Record { overdue_since, topic, silent_since_millis, missed } = self.record.clone();
        let stored_missed = if topic.is_some() { &*missed } else { &[] };
        let missed: Vec<_> = stored_missed.iter().filter_map(MissedQueue::persistent_id).collect();

        // Leave the filter out where it would need a row of its own, and the name already identifies the device.
        let needs_filter = self.shares_name || silent_since_millis.is_some() || !missed.is_empty();
        let filter = needs_filter.then(|| self.filter().unwrap_or_default().into());
        StoredDevice { overdue_since, topic, filter, silent_since_millis, missed }.into_rows(&self.id)
    }

    /// Changes the rule and the position. The caller writes the [rows](Self::rows). What follows for the state
    /// topic is left to the timer, because a reload can change thousands.
    pub(super) fn set_rule(&mut self, timers: &mut Timers, assignment: RuleAssignment, now: Mono) {
        if let Some(at) = self.timer.take() {
            timers.cancel(at, Timer::Device(self.id.clone()));
        }
        if self.rule.is_none() {
            self.silent_since = now;
        }
        let state_topic = assignment.rule.as_ref().and_then(|rule| rule.state_topic.as_deref());
        if self.record.topic.is_none() && state_topic != self.state_topic() {
            // Forget a state that was only delivered, since the new topic has not had it.
            self.unretained = None;
            self.record.missed = Box::default();
        }
        self.id.position = assignment.position;
        self.rule = assignment.rule;
        self.shares_name = assignment.shares_name;

        if self.rule.is_none() {
            self.state = State::Awaited;
            self.used_before = Duration::ZERO;
            self.record = Record { topic: self.record.topic.take(), ..Record::default() };
        } else if self.state != State::Awaited {
            self.record.silent_since_millis = None;
        }
        if !self.is_finished() {
            self.set_timer(timers, if self.has_former_topic() { AT_ONCE } else { now });
        }
    }

    pub(super) fn on_message(&mut self, core: &mut impl StatePort, now: Now) {
        self.silent_since = now.mono;
        self.used_before = Duration::ZERO;
        self.state = State::Alive;
        self.review(core, now);
        self.schedule(core.timers(), now.mono);
    }

    pub(super) fn timer_expired(&mut self, core: &mut impl StatePort, now: Now) {
        self.timer = None;
        if self.deadline().is_some_and(|deadline| deadline <= now.mono) {
            self.state = State::Overdue(now.wall);
        }
        self.review(core, now);
        self.retry_missed(core, now);
        self.schedule(core.timers(), now.mono);
    }

    /// Stores when the silence began, unless the store has that already. The uptime at `now` is `uptime_millis`.
    pub(super) fn store_silence(&mut self, journal: &mut Journal, uptime_millis: u64, now: Mono) {
        if !self.has_stored_silence() {
            let since = uptime_millis.saturating_sub(millis(self.silence(now)));
            self.change_record(journal, |record| record.silent_since_millis = Some(since));
        }
    }

    pub(super) fn clear_stored_silence(&mut self, journal: &mut Journal) {
        self.change_record(journal, |record| record.silent_since_millis = None);
    }

    /// When the device becomes overdue; `None` if it is already, or is not expected.
    fn deadline(&self) -> Option<Mono> {
        match self.state {
            State::Awaited | State::Alive => {
                Some(self.silent_since + self.within()?.saturating_sub(self.used_before))
            }
            State::Overdue(_) => None,
        }
    }

    /// Brings the rows and the state topic in line with the state.
    fn review(&mut self, core: &mut impl StatePort, now: Now) {
        let overdue_since = self.overdue_since();
        if self.record.overdue_since != overdue_since {
            self.change_record(core.journal(), |record| {
                record.overdue_since = overdue_since;
                record.silent_since_millis = None;
            });
        }

        if self.has_former_topic() {
            self.delete_former_topic(core, now);
        } else {
            self.publish_state(core, now);
        }
    }

    /// Sets the timer for the next thing that can be due.
    fn schedule(&mut self, timers: &mut Timers, now: Mono) {
        if !self.record.missed.is_empty() {
            // Round the time, so that all devices retry in one wake-up.
            let rounded = (now.as_millis() / RETRY_MILLIS + 1) * RETRY_MILLIS;
            self.set_timer(timers, Mono(0).plus_millis(rounded));
        }
        if self.unretained.is_some() {
            self.set_timer(timers, now + RETAIN_PAUSE);
        }
        if let Some(deadline) = self.deadline() {
            self.set_timer(timers, deadline);
        }
    }

    fn filter(&self) -> Option<&str> {
        self.rule.as_ref()?.filter.as_deref()
    }

    fn state_topic(&self) -> Option<&str> {
        self.rule.as_ref()?.state_topic.as_deref()
    }

    /// Whether a state has been published on a topic that is no longer the device's.
    fn has_former_topic(&self) -> bool {
        self.record.topic.as_deref().is_some_and(|topic| Some(topic) != self.state_topic())
    }

    fn delete_former_topic(&mut self, core: &mut impl StatePort, now: Now) {
        if let Some(topic) = &self.record.topic
            && (retained(core, topic).is_some() || self.unretained.is_some())
        {
            // Publish the deletion once, without a retry for full queues, which must not delay the new topic.
            core.publish_state(&state_message(topic, b"", now.wall), now);
        }
        self.unretained = None;
        self.change_record(core.journal(), |record| {
            record.topic = None;
            record.missed = Box::default();
        });

        // Publish the state on the new topic from a timer, which fires after all former topics are deleted.
        if self.state_topic().is_some() {
            self.set_timer(core.timers(), now.mono);
        }
    }

    fn publish_state(&mut self, core: &mut impl StatePort, now: Now) {
        let Some(topic) = self.rule.as_ref().and_then(|rule| rule.state_topic.as_deref()) else { return };
        let payload = match self.state {
            State::Awaited => return,
            State::Alive => ALIVE,
            State::Overdue(_) => OVERDUE,
        };

        let mut missed = None;
        let mut has_retain = true;
        if retained(core, topic) == Some(payload) {
            self.unretained = None;
        } else if self.unretained == Some(payload) {
            let message = state_message(topic, payload, self.record.overdue_since.unwrap_or(now.wall));
            if core.view().retained.lack_for(&message).is_some() || !core.admit_retained_state(&message) {
                return;
            }
            core.retain_state(&message, now);
            self.unretained = retained(core, topic).is_none().then_some(payload);
        } else {
            let message = state_message(topic, payload, now.wall);
            has_retain = core.admit_retained_state(&message);
            let message = if has_retain { message } else { message.without_retain() };
            missed = Some(core.publish_state(&message, now));
            self.unretained = retained(core, topic).is_none().then_some(payload);
        }

        if has_retain && self.record.topic.is_none() {
            let topic = topic.into();
            self.change_record(core.journal(), |record| record.topic = Some(topic));
        }
        if let Some(missed) = missed {
            self.set_missed(core.journal(), missed);
        }
    }

    /// Offers the latest state to the queues that had no room for it.
    fn retry_missed(&mut self, core: &mut impl StatePort, now: Now) {
        let Record { overdue_since, missed, .. } = &self.record;
        let Some(topic) = self.state_topic() else { return };
        if missed.is_empty() {
            return;
        }

        // Keep the time of the change, which a bridge may add to the message.
        let payload = if overdue_since.is_some() { OVERDUE } else { ALIVE };
        let value = core.view().retained.get(topic).filter(|value| value.payload() == payload);
        let published = value.map(Message::published).or(*overdue_since).unwrap_or(now.wall);
        let message = state_message(topic, payload, published);
        let message = if value.is_some() { message } else { message.without_retain() };

        let still_missed = core.retry_state(&message, missed, now);
        self.set_missed(core.journal(), still_missed);
    }

    fn set_missed(&mut self, journal: &mut Journal, missed: Box<[MissedQueue]>) {
        if missed != self.record.missed {
            self.change_record(journal, |record| record.missed = missed);
        }
    }

    /// Lets the timer expire at `at`, unless it does so earlier.
    fn set_timer(&mut self, timers: &mut Timers, at: Mono) {
        if self.timer.is_some_and(|earlier| earlier <= at) {
            return;
        }
        if let Some(later) = self.timer.replace(at) {
            timers.cancel(later, Timer::Device(self.id.clone()));
        }
        timers.set(at, Timer::Device(self.id.clone()));
    }

    fn change_record(&mut self, journal: &mut Journal, change: impl FnOnce(&mut Record)) {
        let before = self.rows();
        change(&mut self.record);
        rows::write_changes(journal, before, self.rows());
    }

    /// Asserts that the device's timer is set, and is not later than its deadline. Returns whether it has one.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn check_timer(&self, timers: &Timers) -> bool {
        if let Some(deadline) = self.deadline() {
            assert!(self.timer.is_some_and(|at| at <= deadline), "an expected device has a timer");
        }
        assert!(self.timer.is_some() || self.record.missed.is_empty(), "a missed state is tried again");
        if let Some(at) = self.timer {
            assert!(timers.all().contains(&(at, Timer::Device(self.id.clone()))));
        }
        self.timer.is_some()
    }
}

/// A device's place among those of its name, after the rules have changed.
pub(super) struct RuleAssignment {
    pub(super) position: u32,
    /// `None`: the device is no longer expected.
    pub(super) rule: Option<ExpectedDevice>,
    /// Whether other rules have the same name.
    pub(super) shares_name: bool,
}

/// The payload of the topic's retained message.
fn retained<'a>(core: &'a impl Port, topic: &str) -> Option<&'a [u8]> {
    core.view().retained.get(topic).map(Message::payload)
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
