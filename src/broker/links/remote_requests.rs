//! What the central broker asks this gateway through a bridge, and the answers.
//!
//! A question comes in as a message to [`ASK`], which no client can send and no client gets. A driver takes
//! it with
//! [`Broker::take_asks`] and answers with [`Broker::answer_ask`]: the answer goes to the bridge that brought the question and to nobody else.
//! Neither is ever stored. Bounds: `ASKS_MAX` questions of `ASK_BYTES_MAX`.

use std::sync::Arc;

use heapless::Deque;
use tidegate_model::api::table::SessionKey;
use tidegate_model::link::ASK;
use tidegate_model::message::{DeliveryOptions, Message};

use crate::Broker;
use crate::dispatch::Dispatcher;

/// Questions that wait for the driver. More are forgotten: whoever asks gets no answer and asks again.
const ASKS_MAX: usize = 8;
/// Longest question.
const ASK_BYTES_MAX: usize = 4096;

/// A question.
#[derive(Clone, Debug)]
pub struct RemoteRequest {
    /// The session of the bridge that brought it.
    pub link: Arc<str>,
    /// As it came.
    pub message: Message,
}

/// Questions that wait.
#[derive(Debug, Default)]
pub(crate) struct RemoteRequests(Deque<RemoteRequest, ASKS_MAX>);

impl Broker {
    /// A question waits.
    #[must_use]
    #[inline]
    pub fn is_asked(&self) -> bool {
        !self.links.requests.0.is_empty()
    }

    /// Questions since the last call.
    pub fn take_asks(&mut self) -> impl Iterator<Item = RemoteRequest> + '_ {
        std::iter::from_fn(|| self.links.requests.0.pop_front())
    }

    /// Gives an answer to a bridge, which loses it if its central broker is offline. Its topic begins with
    /// `ANSWERS`.
    pub fn answer_ask(&mut self, link: &str, answer: &Message) {
        if let Some(&key) = self
            .dispatcher
            .sessions
            .by_client()
            .get(link)
            .filter(|key| self.dispatcher.sessions[**key].kind.is_bridge())
        {
            self.dispatcher.deliver_unqueued(key, answer, DeliveryOptions::default());
        }
    }
}

impl RemoteRequests {
    /// The message is a question for the gateway itself. `false`: it goes its way.
    #[inline]
    pub(super) fn take_request(
        &mut self,
        dispatcher: &Dispatcher,
        key: SessionKey,
        message: &Message,
    ) -> bool {
        let session = &dispatcher.sessions[key];
        if message.topic_bytes() != ASK.as_bytes() {
            return false;
        }
        if message.payload().len() <= ASK_BYTES_MAX {
            let _dropped_if_full = self
                .0
                .push_back(RemoteRequest { link: Arc::clone(&session.client_id), message: message.clone() });
        }
        true
    }
}
