//! Responds to requests that arrive from a central broker, at most two a second.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use tidegate_admin::fleet::responder;
use tidegate_broker::bridges::RemoteRequest;

use crate::reactor::Reactor;

/// The pause between two responses.
const PAUSE: Duration = Duration::from_millis(500);

/// Forwards each request to the admin interface on `socket`.
pub async fn serve(reactor: Rc<Reactor>, socket: PathBuf) {
    loop {
        reactor.remote_request.notified().await;
        let asks: Vec<RemoteRequest> =
            reactor.hub.borrow_mut().broker_mut().bridge_services_mut().take_requests();
        for ask in asks {
            let socket = socket.clone();
            let response =
                tokio::task::spawn_blocking(move || (responder::respond(&ask.message, &socket), ask.link))
                    .await;
            if let Ok((Some(response), link)) = response {
                let now = reactor.now();
                let mut hub = reactor.hub.borrow_mut();
                hub.broker_mut().respond_to_request(&link, &response);
                hub.finish_turn(now);
                drop(hub);
                reactor.flush.wake();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
