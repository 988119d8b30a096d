//! What the dispatcher records for operators: counters, watched messages, the topics of each client, and
//! rejections. No decision depends on any of it.

pub(crate) mod blockages;

pub(crate) mod notices;
pub(crate) mod queues;
pub(crate) mod reasons;
mod rejections;
pub(crate) mod stats;
pub mod tap;
mod topics;
pub(crate) mod undelivered;
pub(crate) mod verbose;

use tidegate_model::{Message, Now};

use crate::state::session::Session;
use notices::RejectionNotice;
use tap::TrafficTap;
use topics::RecentTopics;
use undelivered::UndeliveredCounts;

/// Records live traffic, the topics of clients and rejections for operators. The driver reads them through
/// [`Broker::observer`](crate::Broker::observer).
#[derive(Debug, Default)]
pub struct TrafficObserver {
    tap: TrafficTap,
    topics: RecentTopics,
    /// The rejected requests that the event loop has not yet collected for operators.
    notices: Vec<RejectionNotice>,
    undelivered: UndeliveredCounts,
}

impl TrafficObserver {
    /// The acknowledged messages that have ended undelivered.
    pub fn undelivered(&self) -> &UndeliveredCounts {
        &self.undelivered
    }

    /// Records an accepted message on `topic`. A will has no `publisher`.
    #[inline(always)]
    pub(crate) fn published(
        &mut self,
        message: &Message,
        topic: &str,
        mut publisher: Option<&mut Session>,
        now: Now,
    ) {
        if let Some(session) = &mut publisher
            && topics::is_counted(session.topic_sample_mut(), now)
        {
            self.topics.count(session, topic, message.qos(), now.wall);
        }
        if self.tap.is_open {
            self.tap.see(message, publisher.as_deref(), now);
        }
    }
}
