//! Tells the [observer](super) that a client's request was rejected, with its [reason](super::reasons). Nothing here
//! runs for what is accepted.

use tidegate_access::Identity;
use tidegate_model::api::{LoginRejection, SubscribeOutcome, TransactOutcome};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::status::QueueKind;
use tidegate_model::{ConnId, ConnectRequest, GroupKey, Message, QueueKey, SessionKey};

use super::notices::RejectionReason;
use super::reasons::{OWNER_BYTES_MAX, shortened};
use crate::core::publish::rejection::PublishRejection;
use crate::core::{CoreView, Dispatcher};
use crate::state::origin::MessageOrigin;

impl Dispatcher {
    /// Records for operators that a request of the session's client was rejected. `subject` is what it concerned.
    /// `why` is not called for a repetition.
    #[cold]
    pub(crate) fn record_rejection<W: Into<RejectionReason>>(
        &mut self,
        key: SessionKey,
        subject: &str,
        why: impl FnOnce(CoreView<'_>) -> W,
    ) {
        if self.sessions[key].kind().is_client() {
            self.record_any_rejection(key, subject, why);
        }
    }

    /// Records for operators that a request of a client or a bridge was rejected. `subject` is what it concerned,
    /// such as a topic. For a bridge, use it only for rejections that the bridge cannot resolve by itself.
    pub(crate) fn record_any_rejection<W: Into<RejectionReason>>(
        &mut self,
        key: SessionKey,
        subject: &str,
        why: impl FnOnce(CoreView<'_>) -> W,
    ) {
        let session = &self.sessions[key];
        if let Some(conn) = session.conn()
            && self.observer.is_new_rejection(conn, subject)
        {
            let client = session.client_id().clone();
            let user = session.user().cloned();
            let why = why(self.view()).into();
            self.observer.record_rejection(conn, client, user, subject, why);
        }
    }

    /// Records for operators why a client's message was rejected.
    #[cold]
    pub(crate) fn record_rejected_publish(
        &mut self,
        key: SessionKey,
        message: &Message,
        rejection: &PublishRejection,
    ) {
        let topic = message.topic();
        let (_, rule_index) = self.router.route_and_rule(topic);
        self.record_rejection(key, topic, |view| view.why_not_published(key, message, rejection, rule_index));
    }

    /// Records for operators that the queue has dropped a bridge's message, if that message exceeds the queue's
    /// `bytes_max` by itself.
    #[cold]
    pub(crate) fn record_if_oversize(&mut self, key: QueueKey, message: &Message, origin: MessageOrigin<'_>) {
        if let MessageOrigin::Bridge(bridge) = origin
            && self.queues[key].is_too_small_for(message.size())
        {
            self.record_any_rejection(bridge, message.topic(), |view| {
                let why = view.why_oversize(key, message);
                (RejectionCause::QueueFull, format!("{why}, so only other recipients get it"))
            });
        }
    }

    /// Explains to operators which full queue, disk or limit has caused a message to be rejected.
    #[cold]
    pub(crate) fn explain_no_room(
        &mut self,
        message: &Message,
        rejection: &PublishRejection,
    ) -> RejectionReason {
        let (_, rule_index) = self.router.route_and_rule(message.topic());
        self.view().why_no_room(message, rejection, rule_index)
    }

    /// Records that a transaction of the session exceeds the configuration key `limit`, and returns the
    /// outcome for its client.
    #[cold]
    pub(crate) fn reject_transaction(&mut self, key: SessionKey, limit: &str) -> TransactOutcome {
        self.record_rejection(key, limit, |_| {
            (RejectionCause::TooLarge, format!("more in transactions than {limit} allows"))
        });
        TransactOutcome::LimitExceeded
    }

    /// Records for operators why a client's subscription to `filter` was rejected.
    #[cold]
    pub(crate) fn record_rejected_subscribe(
        &mut self,
        key: SessionKey,
        filter: &str,
        rejection: SubscribeOutcome,
    ) {
        self.record_rejection(key, filter, |view| view.why_not_subscribed(key, filter, rejection));
    }

    /// Records for operators that a named queue has stopped, if none of its consumers may read its first message.
    #[cold]
    pub(in crate::core) fn record_denied_front(&mut self, key: GroupKey) {
        let group = &self.groups[key];
        let Some(front) = self.queues[group.queue()].front() else { return };
        let Some(session) = group.stopped_by_acl(front, &self.sessions) else { return };
        let queue = QueueKind::Named.owner(group.name(), OWNER_BYTES_MAX);
        let detail = format!("{}, which stops {queue}", shortened(front.message.topic()));
        let topic = Some(front.message.topic().into());
        self.record_rejection(session, &detail, |_| RejectionReason {
            cause: RejectionCause::ReadDenied,
            detail: detail.clone(),
            lack: None,
            topic,
        });
    }

    /// Records for operators why a connection request was rejected.
    #[cold]
    pub(crate) fn record_rejected_connect(
        &mut self,
        conn: ConnId,
        request: &ConnectRequest,
        identity: &Identity,
        rejection: LoginRejection,
    ) {
        if !request.kind.is_client() {
            return;
        }
        let why = self.view().why_not_connected(request, identity, rejection);
        self.observer.record_rejection(conn, (*request.client_id).into(), identity.user.clone(), "", why);
    }
}
