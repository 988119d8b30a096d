//! The queues of one link: one for each priority that its rules use. Pure.
//!
//! `$bridge/dc` is the queue of the link `dc`, with everything of normal priority. `$bridge/dc:high` and
//! `$bridge/dc:low` are beside it where rules ask for them, and `$bridge/dc:live` where what is new is to
//! overtake what has waited. No name of a link holds a colon, so none of these names can be that of another
//! link.
//!
//! A message joins one of them, whichever rules match it: the one that leaves first.

use tidegate_model::api::table::SessionKey;
use tidegate_model::glob::pattern_matches;
use tidegate_model::limits::{Limits, QueueLimits, QueueRule};
use tidegate_model::link::priority::Priority;

use super::sharding::bridge_of;
use crate::queue::overflow::limits_for;
use crate::session::share::Share;
use crate::{Broker, SessionStatus};

/// The bounds of a client's queue. What a rule says of a bridge holds for each of its queues, unless an
/// earlier rule names one of them.
pub(crate) fn limits_of_client(limits: &Limits, name: &str) -> QueueLimits {
    let Some((link, _)) = Priority::split(name) else { return limits_for(limits, name) };
    let names = [name, link, bridge_of(link)];
    let of_one = |rule: &&QueueRule| names.iter().any(|name| pattern_matches(&rule.client_pattern, name));
    limits.queue_rules.iter().find(of_one).map_or(limits.queue, |rule| rule.limits)
}

impl Broker {
    /// All queues of the link whose own queue is called `link`.
    #[must_use]
    pub fn queues_of_link(&self, link: &str) -> Vec<SessionStatus<'_>> {
        Priority::ALL.into_iter().filter_map(|priority| self.session(&priority.queue_of(link))).collect()
    }

    /// The session `publisher` is `key`, or belongs to the same bridge.
    #[inline]
    pub(crate) fn is_same_client(&self, publisher: Option<SessionKey>, key: SessionKey) -> bool {
        let Some(publisher) = publisher else { return false };
        let share = self.sessions[key].share.as_ref();
        let is_shared =
            |share: &Share| share.speaker == publisher || self.is_of_same_bridge(publisher, share);
        publisher == key || share.is_some_and(|share| is_shared(share))
    }

    /// What the session's queue leaves to other queues of its link from now on.
    pub(crate) fn set_share(&mut self, key: SessionKey, others: &[Box<str>], live: Option<bool>) {
        let client_id = self.sessions[key].client_id.clone();
        let speaker = Priority::split(&client_id).and_then(|(link, _)| self.clients.get(link).copied());
        let speaker = speaker.unwrap_or(key);
        if speaker == key && others.is_empty() && live.is_none() {
            self.sessions[key].share = None;
            return;
        }
        // A link that goes on has said which queue gets what is new.
        let leads = self.sessions[key].share.as_ref().is_some_and(|share| share.leads);
        self.sessions[key].share =
            Some(Box::new(Share { others: others.to_vec(), live, leads, ..Share::of(speaker) }));
    }

    /// A message on this topic joins this queue of its bridge, not another one.
    #[inline(never)]
    pub(crate) fn may_join(&self, share: &Share, topic: &str) -> bool {
        let of_speaker = self.sessions.get(share.speaker).and_then(|session| session.share.as_ref());
        share.has(topic, of_speaker.is_some_and(|share| share.leads)) && self.is_owner(share, topic)
    }

    /// What is published from now on joins the queue of what is live of this link, or the link's own queue
    /// again.
    pub(crate) fn lead(&mut self, key: SessionKey, is_live: bool) {
        if let Some(share) = &mut self.sessions[key].share {
            share.leads = is_live;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_queue_tells_the_link_and_the_priority() {
        for priority in Priority::ALL {
            let name = priority.queue_of("$bridge/dc/a");
            assert_eq!(Priority::split(&name), Some(("$bridge/dc/a", priority)), "{name}");
        }
        assert_eq!(Priority::split("device:high"), None);
    }
}
