//! Presence: the gateway's online state and health report, published as retained messages beside the queue.
//! Sans-IO.
//!
//! Only the newest report is kept, in memory. After an outage it is sent before the backlog.
//!
//! On a new connection both are acknowledged before any other message is sent. So a central broker that
//! disconnects at these topics does so with no message in flight, and no message is taken for the cause.
//!
//! Bounds: one report of [`REPORT_BYTES_MAX`], [`ANSWER_MILLIS_MAX`] of waiting at each connection.

use std::time::Duration;

use bytes::Bytes;
use tidegate_model::topic::{TopicError, check_name, matches};
use tidegate_model::{Limits, Mono};

/// Longest report, in bytes. Nobody makes a longer one.
pub const REPORT_BYTES_MAX: usize = 4096;
/// The central broker may take so long to answer before messages flow all the same, in milliseconds.
pub const ANSWER_MILLIS_MAX: u64 = 5_000;
/// The payload of the `online` topic while the bridge is up.
const ONLINE: &[u8] = b"1";
/// Its payload after the will, or after a shutdown.
pub(crate) const OFFLINE: &[u8] = b"0";

/// The topics at the central broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// Holds `1` while the bridge is up. The bridge's will, or its end, makes it `0`.
    pub online: String,
    /// Holds the newest report. `None`: there are no reports.
    pub health: Option<String>,
    /// Longest time between two reports.
    pub every: Duration,
}

impl Presence {
    /// Every link of the bridge has the same topics, each at its own central broker.
    pub fn is_shared(&self) -> bool {
        self.health.is_some()
    }
}

/// Where Mosquitto has links write their state, at both ends. Nothing else below `$` is for links.
const STATE_TOPICS: &str = "$SYS/broker/connection/+/state";

/// Why a topic cannot hold the state of a bridge.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateTopicError {
    /// It is no valid topic name.
    #[error("\"{0}\" cannot be a topic: {1}")]
    Invalid(String, TopicError),
    /// It begins with `$`.
    #[error(
        "\"{0}\" is reserved: use a topic that does not begin with $, or {STATE_TOPICS} with a name for +"
    )]
    Reserved(String),
}

/// Checks that a bridge may publish its state to this topic.
///
/// # Errors
/// It may not.
pub fn check_state_topic(topic: &str) -> Result<(), StateTopicError> {
    check_name(topic, &Limits::default()).map_err(|error| StateTopicError::Invalid(topic.into(), error))?;
    if topic.starts_with('$') && !matches(STATE_TOPICS, topic) {
        return Err(StateTopicError::Reserved(topic.into()));
    }
    Ok(())
}

/// Which presence topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum About {
    /// The online state.
    Online,
    /// The health report.
    Health,
}

/// A retained message to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PresenceUpdate {
    /// Which presence topic it is for.
    pub about: About,
    /// The topic at the central broker.
    pub topic: String,
    /// What it holds now.
    pub payload: Bytes,
}

/// Knows what the central broker was told, over all connections of a bridge.
#[derive(Clone, Debug, Default)]
pub(crate) struct PresenceReporter {
    topics: Option<Presence>,
    report: Option<Bytes>,
    /// The central broker does not have the newest report.
    is_pending: bool,
    /// Refused on this connection.
    refused: Vec<About>,
    awaited: Vec<About>,
    answer_by: Option<Mono>,
    /// The central broker has not answered in time. It is not waited for any more.
    is_unresponsive: bool,
}

impl PresenceReporter {
    /// Nothing was told yet. `None`: nothing ever is.
    pub(crate) fn new(topics: Option<Presence>) -> Self {
        Self { topics, ..Self::default() }
    }

    /// There is a newer report. It replaces the one before.
    pub(crate) fn report(&mut self, report: Bytes) {
        if report.len() <= REPORT_BYTES_MAX {
            self.report = Some(report);
            self.is_pending = true;
        }
    }

    /// A connection is ready: what to tell first. With `wants_answers` the central broker has to answer for
    /// each.
    pub(crate) fn begin(&mut self, wants_answers: bool, now: Mono) -> Vec<PresenceUpdate> {
        self.refused.clear();
        self.is_pending = true;
        let updates = self.updates();
        self.awaited = updates.iter().map(|update| update.about).filter(|_| wants_answers).collect();
        let waits = !self.awaited.is_empty() && !self.is_unresponsive;
        self.answer_by = waits.then(|| now.plus_millis(ANSWER_MILLIS_MAX));
        updates
    }

    /// What the central broker should be told now, if there is something new. That the gateway is there is
    /// repeated: the central broker may have found the connection before this one dead only now.
    pub(crate) fn updates(&mut self) -> Vec<PresenceUpdate> {
        if !std::mem::take(&mut self.is_pending) {
            return Vec::new();
        }
        let Some(topics) = &self.topics else { return Vec::new() };
        let online = Some((About::Online, &topics.online, Bytes::from_static(ONLINE)));
        let health = topics.health.as_ref().zip(self.report.clone());
        let health = health.map(|(topic, report)| (About::Health, topic, report));
        let is_allowed = |(about, ..): &(About, &String, Bytes)| !self.refused.contains(about);
        let all = online.into_iter().chain(health).filter(is_allowed);
        all.map(|(about, topic, payload)| PresenceUpdate { about, topic: topic.clone(), payload }).collect()
    }

    /// Nothing else is to be sent before the central broker has answered, or before then.
    pub(crate) fn waits_until(&self) -> Option<Mono> {
        self.answer_by
    }

    /// The central broker has answered. `Some`: it refuses this topic.
    pub(crate) fn answered(&mut self, about: About, is_accepted: bool) -> Option<&str> {
        self.awaited.retain(|awaited| *awaited != about);
        self.is_unresponsive = false;
        if self.awaited.is_empty() {
            self.answer_by = None;
        }
        if is_accepted {
            return None;
        }
        self.refused.push(about);
        let topics = self.topics.as_ref()?;
        match about {
            About::Online => Some(&topics.online),
            About::Health => topics.health.as_deref(),
        }
    }

    /// The central broker was waited for long enough.
    pub(crate) fn abandon(&mut self) {
        self.is_unresponsive = true;
        self.answer_by = None;
    }

    /// The connection is gone.
    pub(crate) fn closed(&mut self) {
        self.awaited.clear();
        self.answer_by = None;
    }

    /// The topic that says whether the gateway is there, if the central broker takes it.
    pub(crate) fn online(&self) -> Option<&str> {
        let topics = self.topics.as_ref().filter(|_| !self.refused.contains(&About::Online));
        topics.map(|topics| topics.online.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn presence_reporter() -> PresenceReporter {
        PresenceReporter::new(Some(Presence {
            online: "t/g/online".into(),
            health: Some("t/g/health".into()),
            ..Presence::default()
        }))
    }

    fn told(updates: &[PresenceUpdate]) -> Vec<(&str, &[u8])> {
        updates.iter().map(|updates| (updates.topic.as_str(), &updates.payload[..])).collect()
    }

    #[test]
    fn only_the_newest_report_is_told_and_only_once() {
        let mut presence_reporter = presence_reporter();
        for report in ["old", "older", "new"] {
            presence_reporter.report(report.into());
        }
        let all: [(&str, &[u8]); 2] = [("t/g/online", b"1"), ("t/g/health", b"new")];
        assert_eq!(told(&presence_reporter.begin(true, Mono(0))), all);
        assert_eq!(presence_reporter.updates(), []);
        presence_reporter.report("newer".into());
        assert_eq!(told(&presence_reporter.updates())[1], ("t/g/health", &b"newer"[..]));
        assert_eq!(
            told(&presence_reporter.begin(true, Mono(0)))[1].1,
            b"newer",
            "another connection knows nothing"
        );
    }

    #[test]
    fn messages_wait_until_all_is_answered_and_an_upstream_that_is_mute_is_waited_for_once() {
        let mut presence_reporter = presence_reporter();
        presence_reporter.report("well".into());
        presence_reporter.begin(true, Mono(0));
        assert_eq!(presence_reporter.waits_until(), Some(Mono(0).plus_millis(ANSWER_MILLIS_MAX)));
        assert_eq!(presence_reporter.answered(About::Online, true), None);
        assert!(presence_reporter.waits_until().is_some());
        assert_eq!(presence_reporter.answered(About::Health, true), None);
        assert_eq!(presence_reporter.waits_until(), None);
        presence_reporter.begin(true, Mono(0));
        presence_reporter.abandon();
        presence_reporter.begin(true, Mono(0));
        assert_eq!(presence_reporter.waits_until(), None);
    }

    #[test]
    fn a_topic_that_is_refused_is_not_told_again_on_this_connection() {
        let mut presence_reporter = presence_reporter();
        presence_reporter.report("well".into());
        presence_reporter.begin(true, Mono(0));
        assert_eq!(presence_reporter.answered(About::Health, false), Some("t/g/health"));
        presence_reporter.report("ill".into());
        assert_eq!(told(&presence_reporter.updates()), [("t/g/online", &b"1"[..])]);
        assert_eq!(presence_reporter.begin(true, Mono(0)).len(), 2);
    }

    #[test]
    fn a_state_topic_is_an_ordinary_one_or_the_one_of_mosquitto() {
        for good in ["site/uplink", "$SYS/broker/connection/gw.up/state"] {
            assert_eq!(check_state_topic(good), Ok(()));
        }
        for bad in ["", "a/#", "$SYS/x", "$SYS/broker/connection/a/b/state", "$queue/x"] {
            assert!(check_state_topic(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_link_that_tells_nothing_waits_for_nothing() {
        let mut presence_reporter = PresenceReporter::new(None);
        presence_reporter.report("well".into());
        assert!(
            presence_reporter.begin(true, Mono(0)).is_empty() && presence_reporter.waits_until().is_none()
        );
        assert_eq!(presence_reporter.online(), None);
    }
}
