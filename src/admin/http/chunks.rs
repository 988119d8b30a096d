//! The body of a streamed response.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use http_body::Frame;
use tokio::sync::mpsc;

/// How often a stream on which nothing passes checks its reader's rights.
const CHECK_EVERY: Duration = Duration::from_secs(1);

struct ChannelBody(mpsc::Receiver<Bytes>);

impl HttpBody for ChannelBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}

/// Sends what comes through the channel. The channel is closed when the reader has left.
pub(crate) fn body(chunks: mpsc::Receiver<Bytes>) -> Body {
    Body::new(ChannelBody(chunks))
}

/// Frames that have passed the check, or the error that breaks the connection off.
struct AuthorizedBody(mpsc::Receiver<Result<Frame<Bytes>, axum::Error>>);

impl HttpBody for AuthorizedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.0.poll_recv(context)
    }
}

/// Passes `body` on while `is_allowed`, which is asked before each frame. Then the connection is broken off,
/// so that a part of an export does not look like the whole.
pub(crate) fn while_allowed<F>(mut body: Body, is_allowed: impl Fn() -> F + Send + 'static) -> Body
where
    F: Future<Output = bool> + Send,
{
    let (sender, frames) = mpsc::channel(1);
    tokio::spawn(async move {
        loop {
            let next = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context));
            let frame = tokio::select! {
                frame = next => match frame {
                    Some(frame) => Some(frame),
                    None => return,
                },
                () = tokio::time::sleep(CHECK_EVERY) => None,
                () = sender.closed() => return,
            };
            if !is_allowed().await {
                let _reader_has_left = sender.send(Err(axum::Error::new("the login has expired"))).await;
                return;
            }
            if let Some(frame) = frame
                && sender.send(frame).await.is_err()
            {
                return;
            }
        }
    });
    Body::new(AuthorizedBody(frames))
}

/// A response of server-sent events from a channel. Without `x-accel-buffering`, nginx would buffer them.
pub(crate) fn event_stream(events: mpsc::Receiver<Bytes>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    (headers, body(events)).into_response()
}
