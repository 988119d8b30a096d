//! `GET /api/v1/live`: the overview as server-sent events, computed once for all viewers every
//! [`REFRESH_INTERVAL`].
//!
//! Events are `overview` (without the history), `sample` (with it, once a minute) and `problem` (when the
//! problems have changed). Bounds: [`VIEWERS_MAX`] viewers, each for [`STREAM_TIME_MAX`]; then it must
//! reconnect and is authorized again.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use tidegate_access::roles::Role;
use tokio::sync::{Semaphore, broadcast, mpsc};
use tokio::time::Instant;

use crate::Overview;
use crate::http::authorize::reject;
use crate::http::chunks;
use crate::request::Requester;

/// The most live views that are open at a time.
pub(crate) const VIEWERS_MAX: usize = 8;
/// The number of live views that are reserved for operators.
const OPERATOR_PERMITS: usize = 2;
/// Longest stream. Browsers reconnect by themselves.
const STREAM_TIME_MAX: Duration = Duration::from_secs(600);
/// Time between two events.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// One in this many events includes the history.
const HISTORY_EVERY: u32 = 30;
/// Events that a viewer may be behind.
const BEHIND_MAX: usize = 4;

#[derive(Clone)]
struct Live {
    broker: Requester,
    permits: Arc<Semaphore>,
    events: broadcast::Sender<Bytes>,
    is_running: Arc<AtomicBool>,
}

pub(crate) fn router(broker: Requester) -> Router {
    let (events, _) = broadcast::channel(BEHIND_MAX);
    let live =
        Live { broker, permits: Arc::new(Semaphore::new(VIEWERS_MAX)), events, is_running: Arc::default() };
    Router::new().route("/api/v1/live", get(watch)).with_state(live)
}

async fn watch(State(live): State<Live>, role: Option<Extension<Role>>) -> Response {
    let free = live.permits.available_permits();
    let is_reserved = free <= OPERATOR_PERMITS && matches!(role, Some(Extension(Role::Viewer)));
    let permit = if is_reserved { None } else { Arc::clone(&live.permits).try_acquire_owned().ok() };
    let Some(permit) = permit else {
        let others = VIEWERS_MAX - free;
        let error = format!("{others} live views are open already: close one");
        return reject(StatusCode::TOO_MANY_REQUESTS, "full", error);
    };
    let (sender, chunks) = mpsc::channel(1);
    let events = live.events.subscribe();
    tokio::spawn(async move {
        forward_events(events, sender, STREAM_TIME_MAX).await;
        drop(permit);
    });
    if !live.is_running.swap(true, Ordering::AcqRel) {
        tokio::spawn(broadcast_overview(live));
    }
    chunks::event_stream(chunks)
}

/// Forwards events to one viewer for up to `time_max`. A slow viewer skips events, since each overview is
/// complete in itself.
async fn forward_events(
    mut events: broadcast::Receiver<Bytes>,
    chunks: mpsc::Sender<Bytes>,
    time_max: Duration,
) {
    let end = Instant::now() + time_max;
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            () = tokio::time::sleep_until(end) => return,
            () = chunks.closed() => return,
        };
        match event {
            Ok(event) => {
                if chunks.send(event).await.is_err() {
                    return;
                }
            }
            Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

/// Broadcasts the overview while there are viewers.
async fn broadcast_overview(live: Live) {
    debug_assert!(live.is_running.load(Ordering::Acquire), "the caller has marked the broadcast as running");
    let mut known = Vec::new();
    let mut ticks = 0u32;
    while live.events.receiver_count() > 0 {
        if let Ok(overview) = live.broker.overview().await {
            let problems: Vec<String> =
                overview.health.problems.iter().map(crate::report::overview::Problem::short).collect();
            let have_problems_changed = problems != known;
            known = problems;
            if have_problems_changed && ticks > 0 {
                send(&live, "problem", &overview.health);
            }
            match ticks % HISTORY_EVERY {
                0 => send(&live, "sample", &*overview),
                _ => send(&live, "overview", &Overview { history: None, ..Arc::unwrap_or_clone(overview) }),
            }
            ticks = ticks.wrapping_add(1);
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
    live.is_running.store(false, Ordering::Release);
    // Restart the broadcast if a viewer has subscribed since the loop ended.
    if live.events.receiver_count() > 0 && !live.is_running.swap(true, Ordering::AcqRel) {
        tokio::spawn(boxed_broadcast(live));
    }
}

/// Boxes [`broadcast_overview`], because an async function cannot spawn itself.
fn boxed_broadcast(live: Live) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(broadcast_overview(live))
}

fn send(live: &Live, name: &str, value: &impl serde::Serialize) {
    if let Ok(json) = serde_json::to_string(value) {
        // Ignore a send error: it only means that there is no viewer.
        let _ = live.events.send(format!("event: {name}\ndata: {json}\n\n").into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn whoever_looks_for_long_has_to_ask_again() {
        let (events, seen) = broadcast::channel(BEHIND_MAX);
        let (sender, mut chunks) = mpsc::channel(1);
        tokio::spawn(forward_events(seen, sender, Duration::from_millis(50)));
        events.send(Bytes::from_static(b"overview")).unwrap();
        assert_eq!(chunks.recv().await.as_deref(), Some(&b"overview"[..]));
        assert_eq!(chunks.recv().await, None, "it has ended though there may be more to see");
        drop(events);
    }
}
