//! `GET /api/v1/live`: the overview as server-sent events, every [`EVERY`] while somebody looks, from one
//! computation for all.
//!
//! Events are `overview` (without the history), `sample` (with it, once a minute) and `problem` (when the
//! list of problems has changed). Bounds: [`VIEWERS_MAX`], and [`LOOK_MAX`] for each: then it has to ask
//! again, and shows once more who it is.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::sync::{Semaphore, broadcast, mpsc};
use tokio::time::Instant;

use crate::Overview;
use crate::http::authorize::refuse;
use crate::http::chunks;
use crate::request::Requester;

/// Viewers at a time.
pub const VIEWERS_MAX: usize = 8;
/// How long one may look without asking again. Browsers do so by themselves.
const LOOK_MAX: Duration = Duration::from_secs(600);
/// Between two looks.
const EVERY: Duration = Duration::from_secs(2);
/// Looks after which the history comes too.
const HISTORY_EVERY: u32 = 30;
/// Events that a viewer may be behind.
const BEHIND_MAX: usize = 4;

#[derive(Clone)]
struct Live {
    broker: Requester,
    places: Arc<Semaphore>,
    events: broadcast::Sender<Bytes>,
    is_looking: Arc<AtomicBool>,
}

/// The route.
pub(crate) fn router(broker: Requester) -> Router {
    let (events, _) = broadcast::channel(BEHIND_MAX);
    let live =
        Live { broker, places: Arc::new(Semaphore::new(VIEWERS_MAX)), events, is_looking: Arc::default() };
    Router::new().route("/api/v1/live", get(watch)).with_state(live)
}

async fn watch(State(live): State<Live>) -> Response {
    let Ok(place) = Arc::clone(&live.places).try_acquire_owned() else {
        let error = format!("{VIEWERS_MAX} others look already: close a page that nobody needs");
        return refuse(StatusCode::TOO_MANY_REQUESTS, "full", &error);
    };
    let (sender, chunks) = mpsc::channel(1);
    let events = live.events.subscribe();
    tokio::spawn(async move {
        pass_on(events, sender, LOOK_MAX).await;
        drop(place);
    });
    if !live.is_looking.swap(true, Ordering::AcqRel) {
        tokio::spawn(look(live));
    }
    let about = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
    (about, chunks::body(chunks)).into_response()
}

/// A viewer that is behind misses what was meant for it: the next overview says all.
async fn pass_on(mut events: broadcast::Receiver<Bytes>, chunks: mpsc::Sender<Bytes>, look_max: Duration) {
    let end = Instant::now() + look_max;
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

/// Looks until nobody does any more.
async fn look(live: Live) {
    let mut known = Vec::new();
    let mut looks = 0u32;
    while live.events.receiver_count() > 0 {
        if let Ok(overview) = live.broker.overview().await {
            let problems: Vec<String> =
                overview.health.problems.iter().map(crate::report::overview::Problem::short).collect();
            if std::mem::replace(&mut known, problems) != known && looks > 0 {
                send(&live, "problem", &overview.health);
            }
            match looks % HISTORY_EVERY {
                0 => send(&live, "sample", &*overview),
                _ => send(&live, "overview", &Overview { history: None, ..Arc::unwrap_or_clone(overview) }),
            }
            looks = looks.wrapping_add(1);
        }
        tokio::time::sleep(EVERY).await;
    }
    live.is_looking.store(false, Ordering::Release);
    // Somebody may have come between the last look and this line.
    if live.events.receiver_count() > 0 && !live.is_looking.swap(true, Ordering::AcqRel) {
        tokio::spawn(again(live));
    }
}

/// As [`look`], which cannot name itself.
fn again(live: Live) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(look(live))
}

fn send(live: &Live, name: &str, value: &impl serde::Serialize) {
    if let Ok(json) = serde_json::to_string(value) {
        // Without a receiver nobody misses it.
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
        tokio::spawn(pass_on(seen, sender, Duration::from_millis(50)));
        events.send(Bytes::from_static(b"overview")).unwrap();
        assert_eq!(chunks.recv().await.as_deref(), Some(&b"overview"[..]));
        assert_eq!(chunks.recv().await, None, "it has ended though there may be more to see");
        drop(events);
    }
}
