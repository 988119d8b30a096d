//! What a link tells its upstream about this gateway, beside the queue: that it is there, and how it is.
//! Pure.
//!
//! Both are last values of their topics. Of a report only the newest is kept, in memory: after an outage it
//! leaves before the backlog.
//!
//! At the start of a connection the upstream has to answer for both before anything else is sent. An upstream
//! that ends the connection at such topics does so while no message is in flight, and no message is blamed
//! for it.
//!
//! Bounds: one report of [`REPORT_BYTES_MAX`], [`ANSWER_MILLIS_MAX`] of waiting at each connection.

use std::time::Duration;

use bytes::Bytes;
use tidegate_model::limits::Limits;
use tidegate_model::time::Mono;
use tidegate_model::topic::{check_name, matches};

/// Longest report, in bytes. Nobody makes a longer one.
pub const REPORT_BYTES_MAX: usize = 4096;
/// The upstream may take so long to answer before messages flow all the same, in milliseconds.
pub const ANSWER_MILLIS_MAX: u64 = 5_000;
/// What the first topic says while the link is up.
const HERE: &[u8] = b"1";
/// What the will, or the end, makes of it.
pub const GONE: &[u8] = b"0";

/// The topics at the upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// Holds `1` while the link is up. The link's will, or its end, makes it `0`.
    pub online: String,
    /// Holds the newest report. `None`: there are no reports.
    pub health: Option<String>,
    /// Longest time between two reports.
    pub every: Duration,
}

impl Presence {
    /// Every link of the bridge has the same topics, each at its own central broker.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.health.is_some()
    }
}

/// Where Mosquitto has links write their state, at both ends. Nothing else below `$` is for links.
const STATE_TOPICS: &str = "$SYS/broker/connection/+/state";

/// Whether a link may write its state to this topic.
///
/// # Errors
/// Says what is wrong with it.
pub fn check_state_topic(topic: &str) -> Result<(), String> {
    check_name(topic, &Limits::default())
        .map_err(|error| format!("\"{topic}\" cannot be a topic: {error}"))?;
    if topic.starts_with('$') && !matches(STATE_TOPICS, topic) {
        return Err(format!(
            "\"{topic}\" is the broker's own: take a topic that does not begin with $, or {STATE_TOPICS} with a name for +"
        ));
    }
    Ok(())
}

/// One of the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum About {
    /// Whether the gateway is there.
    Online,
    /// How it is.
    Health,
}

/// Something to be told: a last value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresenceUpdate {
    /// Which.
    pub about: About,
    /// The topic at the upstream.
    pub topic: String,
    /// What it holds now.
    pub payload: Bytes,
}

/// Knows what the upstream was told, over all connections of a link.
#[derive(Clone, Debug, Default)]
pub struct PresenceReporter {
    topics: Option<Presence>,
    report: Option<Bytes>,
    /// The upstream does not have the newest report.
    is_late: bool,
    /// Refused on this connection.
    refused: Vec<About>,
    awaited: Vec<About>,
    answer_by: Option<Mono>,
    /// The upstream has not answered in time. It is not waited for any more.
    is_mute: bool,
}

impl PresenceReporter {
    /// Nothing was told yet. `None`: nothing ever is.
    #[must_use]
    pub fn new(topics: Option<Presence>) -> Self {
        Self { topics, ..Self::default() }
    }

    /// There is a newer report. It replaces the one before.
    pub fn report(&mut self, report: Bytes) {
        if report.len() <= REPORT_BYTES_MAX {
            self.report = Some(report);
            self.is_late = true;
        }
    }

    /// A connection is ready: what to tell first. With `wants_answers` the upstream has to answer for each.
    pub fn begin(&mut self, wants_answers: bool, now: Mono) -> Vec<PresenceUpdate> {
        self.refused.clear();
        self.is_late = true;
        let news = self.news();
        self.awaited = news.iter().map(|news| news.about).filter(|_| wants_answers).collect();
        let waits = !self.awaited.is_empty() && !self.is_mute;
        self.answer_by = waits.then(|| now.plus_millis(ANSWER_MILLIS_MAX));
        news
    }

    /// What the upstream should be told now, if there is something new. That the gateway is there is
    /// repeated: the upstream may have found the connection before this one dead only now.
    pub fn news(&mut self) -> Vec<PresenceUpdate> {
        if !std::mem::take(&mut self.is_late) {
            return Vec::new();
        }
        let Some(topics) = &self.topics else { return Vec::new() };
        let online = Some((About::Online, &topics.online, Bytes::from_static(HERE)));
        let health = topics.health.as_ref().zip(self.report.clone());
        let health = health.map(|(topic, report)| (About::Health, topic, report));
        let taken = |(about, ..): &(About, &String, Bytes)| !self.refused.contains(about);
        let all = online.into_iter().chain(health).filter(taken);
        all.map(|(about, topic, payload)| PresenceUpdate { about, topic: topic.clone(), payload }).collect()
    }

    /// Nothing else is to be sent before the upstream has answered, or before then.
    #[must_use]
    pub fn waits_until(&self) -> Option<Mono> {
        self.answer_by
    }

    /// The upstream has answered. `Some`: it refuses this topic.
    pub fn answered(&mut self, about: About, is_taken: bool) -> Option<&str> {
        self.awaited.retain(|awaited| *awaited != about);
        self.is_mute = false;
        if self.awaited.is_empty() {
            self.answer_by = None;
        }
        if is_taken {
            return None;
        }
        self.refused.push(about);
        let topics = self.topics.as_ref()?;
        match about {
            About::Online => Some(&topics.online),
            About::Health => topics.health.as_deref(),
        }
    }

    /// The upstream was waited for long enough.
    pub fn give_up(&mut self) {
        self.is_mute = true;
        self.answer_by = None;
    }

    /// The connection is gone.
    pub fn closed(&mut self) {
        self.awaited.clear();
        self.answer_by = None;
    }

    /// The topic that says whether the gateway is there, if the upstream takes it.
    #[must_use]
    pub fn online(&self) -> Option<&str> {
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

    fn told(news: &[PresenceUpdate]) -> Vec<(&str, &[u8])> {
        news.iter().map(|news| (news.topic.as_str(), &news.payload[..])).collect()
    }

    #[test]
    fn only_the_newest_report_is_told_and_only_once() {
        let mut presence_reporter = presence_reporter();
        for report in ["old", "older", "new"] {
            presence_reporter.report(report.into());
        }
        let all: [(&str, &[u8]); 2] = [("t/g/online", b"1"), ("t/g/health", b"new")];
        assert_eq!(told(&presence_reporter.begin(true, Mono(0))), all);
        assert_eq!(presence_reporter.news(), []);
        presence_reporter.report("newer".into());
        assert_eq!(told(&presence_reporter.news())[1], ("t/g/health", &b"newer"[..]));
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
        presence_reporter.give_up();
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
        assert_eq!(told(&presence_reporter.news()), [("t/g/online", &b"1"[..])]);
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
