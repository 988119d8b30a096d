//! What the broker has rejected, with the names and reasons that only it knows. The hub adds the client's
//! address and records it.
//!
//! Bound: [`NOTICES_MAX`] in one turn of the hub. Immediate repetitions are only counted.

use std::sync::Arc;

use tidegate_model::ConnId;
use tidegate_model::rejections::{RejectionCause, RoomShortage};

use super::TrafficObserver;

/// The most rejected requests that are remembered until the event loop collects them. Further ones go
/// unreported.
const NOTICES_MAX: usize = 32;

/// The cause of a rejection, and particulars for the operator, such as the topic or the limit.
#[derive(Clone, Debug)]
pub(crate) struct RejectionReason {
    pub(crate) cause: RejectionCause,
    pub(crate) detail: String,
    pub(crate) lack: Option<RoomShortage>,
    pub(crate) topic: Option<Box<str>>,
}

impl RejectionReason {
    /// There was no room. `lack` is what to watch for more.
    pub(crate) fn no_room(cause: RejectionCause, detail: String, lack: Option<RoomShortage>) -> Self {
        Self { cause, detail, lack, topic: None }
    }

    /// The ACL has denied `topic`. `reason` follows it in the sentence.
    pub(crate) fn denied(cause: RejectionCause, topic: &str, reason: &str) -> Self {
        Self { cause, detail: format!("{topic}{reason}"), lack: None, topic: Some(topic.into()) }
    }
}

impl From<(RejectionCause, String)> for RejectionReason {
    fn from((cause, detail): (RejectionCause, String)) -> Self {
        Self { cause, detail, lack: None, topic: None }
    }
}

/// A request of a client that the broker has rejected.
#[derive(Clone, Debug)]
pub struct RejectionNotice {
    /// The connection on which the request came.
    pub conn: ConnId,
    /// The client ID of the rejected client.
    pub client: Arc<str>,
    /// The user name with which the client has logged in, if any.
    pub user: Option<Arc<str>>,
    /// Why the request was rejected.
    pub cause: RejectionCause,
    /// The particulars, such as a topic or a limit, worded to fit into the sentence of `cause`.
    pub detail: String,
    /// What had no room for the request, if that is the cause.
    pub lack: Option<RoomShortage>,
    /// The topic or filter that the ACL has denied, if that is the cause.
    pub topic: Option<Box<str>>,
    /// How many times in a row the same request was rejected.
    pub count: u64,
    /// The subject of the request, such as its topic, by which a repetition is recognized.
    subject: Box<str>,
}

impl TrafficObserver {
    /// Whether a request was rejected since the last [`take_notices`](Self::take_notices).
    #[inline]
    pub fn has_notices(&self) -> bool {
        !self.notices.is_empty()
    }

    /// Takes the rejections since the last call.
    pub fn take_notices(&mut self) -> Vec<RejectionNotice> {
        std::mem::take(&mut self.notices)
    }

    /// Whether the caller should explain a rejection and [record](Self::record_rejection) it. `false` if the list is full,
    /// or if the rejection repeats the previous one, whose count then grows.
    pub(crate) fn is_new_rejection(&mut self, conn: ConnId, subject: &str) -> bool {
        let repeated = self.notices.last_mut().filter(|last| last.conn == conn && *last.subject == *subject);
        let Some(last) = repeated else { return self.notices.len() < NOTICES_MAX };
        last.count += 1;
        false
    }

    /// Records that a request of the client on `conn` was rejected. `subject` is what it concerned, such as a topic.
    pub(crate) fn record_rejection(
        &mut self,
        conn: ConnId,
        client: Arc<str>,
        user: Option<Arc<str>>,
        subject: &str,
        why: RejectionReason,
    ) {
        let RejectionReason { cause, detail, lack, topic } = why;
        if self.notices.len() < NOTICES_MAX {
            self.notices.push(RejectionNotice {
                conn,
                client,
                user,
                cause,
                detail,
                lack,
                topic,
                count: 1,
                subject: subject.into(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(observer: &mut TrafficObserver, subject: &str) {
        if observer.is_new_rejection(ConnId(1), subject) {
            observer.record_rejection(
                ConnId(1),
                "pump".into(),
                None,
                subject,
                (RejectionCause::QueueFull, subject.to_owned()).into(),
            );
        }
    }

    #[test]
    fn repetitions_are_counted_and_the_list_is_bounded() {
        let mut observer = TrafficObserver::default();
        for subject in ["a", "a", "b", "a"] {
            refuse(&mut observer, subject);
        }
        assert_eq!(observer.take_notices().iter().map(|notice| notice.count).collect::<Vec<_>>(), [2, 1, 1]);
        assert!(!observer.has_notices());
        for number in 0..100 {
            refuse(&mut observer, &number.to_string());
        }
        assert_eq!(observer.take_notices().len(), NOTICES_MAX);
    }
}
