//! Who makes a request, as the log of changes names them.
//!
//! On the TCP address that is the user who has logged in. On the Unix socket it is the peer's system user and
//! process ID, which the kernel reports.

use std::convert::Infallible;
use std::path::Path;

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::serve::IncomingStream;
use tidegate_files::accounts;
use tokio::net::UnixListener;
use tokio::net::unix::UCred;

use super::guard::CappedListener;

/// The `tracing` target of each line that says who has changed what. Users know it as `tidegate::audit`.
pub const AUDIT: &str = "tidegate_audit";

/// The name of whoever makes a request.
#[derive(Clone, Debug)]
pub(crate) struct Actor(pub String);

/// The process at the other end of the Unix socket. `None`: the kernel does not say.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketPeer(Option<UCred>);

impl Connected<IncomingStream<'_, CappedListener<UnixListener>>> for SocketPeer {
    fn connect_info(stream: IncomingStream<'_, CappedListener<UnixListener>>) -> Self {
        Self(stream.io().io.peer_cred().ok())
    }
}

impl<S: Sync> FromRequestParts<S> for Actor {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let Some(ConnectInfo(SocketPeer(Some(peer)))) = parts.extensions.get() else {
            return Ok(parts.extensions.get().cloned().unwrap_or_else(|| Self("an unknown user".to_owned())));
        };
        let user = accounts::users(Path::new("/")).into_iter().find(|user| user.uid == peer.uid());
        let user = user.map_or_else(|| peer.uid().to_string(), |user| user.name);
        // Leave out the process ID 0, which stands for a process outside of this container.
        let process = peer.pid().filter(|pid| *pid > 0).map(|pid| format!(" (process {pid})"));
        Ok(Self(format!("the system user {user}{}", process.unwrap_or_default())))
    }
}
