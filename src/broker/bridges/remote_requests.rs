//! Requests that a central broker sends to this gateway through a bridge.
//!
//! A request comes in as a message to [`FLEET_REQUEST_TOPIC`](tidegate_model::bridge::FLEET_REQUEST_TOPIC), which no
//! client can send and no client gets. The driver takes it and responds with
//! [`Broker::respond_to_request`](crate::Broker::respond_to_request): the response goes only to the bridge that
//! brought the request. Neither is ever stored.
//!
//! Bounds: `REQUESTS_MAX` requests of `REQUEST_BYTES_MAX`.

use std::sync::Arc;

use heapless::Deque;
use tidegate_model::Message;

/// Requests that wait for the driver. More are dropped: their senders get no response and ask again.
const REQUESTS_MAX: usize = 8;
/// Longest payload of a request.
pub(super) const REQUEST_BYTES_MAX: usize = 4096;

/// A request to the gateway itself that has arrived through a bridge.
#[derive(Clone, Debug)]
pub struct RemoteRequest {
    /// The client ID of the bridge that has received the request.
    pub link: Arc<str>,
    /// The request as it was received.
    pub message: Message,
}

/// The requests that wait, oldest first.
pub(super) type RemoteRequests = Deque<RemoteRequest, REQUESTS_MAX>;
