//! What the datacenter asks this gateway through a link, and the answers.
//!
//! A question comes in as a message to [`ASK`], which no client can send and no client gets. A driver takes
//! it with
//! [`Broker::take_asks`] and answers with [`Broker::answer_ask`]: the answer goes to the link that brought the question and to nobody else.
//! Neither is ever stored. Bounds: `ASKS_MAX` questions of `ASK_BYTES_MAX`.

use std::collections::VecDeque;
use std::sync::Arc;

use tidegate_model::api::table::SessionKey;
use tidegate_model::link::ASK;
use tidegate_model::message::{DeliveryOptions, Message};

use crate::Broker;
use crate::dispatch::Dispatcher;

/// Questions that wait for the driver. More are forgotten: whoever asks hears nothing and asks again.
const ASKS_MAX: usize = 8;
/// Longest question.
const ASK_BYTES_MAX: usize = 4096;

/// A question.
#[derive(Clone, Debug)]
pub struct RemoteRequest {
    /// The session of the link that brought it.
    pub link: Arc<str>,
    /// As it came.
    pub message: Message,
}

/// Questions that wait.
#[derive(Debug, Default)]
pub(crate) struct RemoteRequests(VecDeque<RemoteRequest>);

impl Broker {
    /// A question waits.
    #[must_use]
    #[inline]
    pub fn is_asked(&self) -> bool {
        !self.links.requests.0.is_empty()
    }

    /// Questions since the last call.
    pub fn take_asks(&mut self) -> impl Iterator<Item = RemoteRequest> + '_ {
        self.links.requests.0.drain(..)
    }

    /// Gives an answer to a link, which loses it if its upstream is away. Its topic begins with `ANSWERS`.
    pub fn answer_ask(&mut self, link: &str, answer: &Message) {
        if let Some(&key) = self
            .dispatcher
            .sessions
            .by_client()
            .get(link)
            .filter(|key| self.dispatcher.sessions[**key].internal)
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
        if self.0.len() < ASKS_MAX && message.payload().len() <= ASK_BYTES_MAX {
            self.0
                .push_back(RemoteRequest { link: Arc::clone(&session.client_id), message: message.clone() });
        }
        true
    }
}
