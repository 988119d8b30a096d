//! Records and logs rejected clients, with what the hub knows of them.

use tidegate_broker::Broker;
use tidegate_model::api::ConnId;
use tidegate_model::api::protocol::Protocol;
use tidegate_model::refusals::{Cause, Line, Refusals, Who};
use tidegate_model::time::Now;
use tracing::info;

use super::Hub;
use crate::detect::wrong_port;
use crate::origin::{Origin, PeerAddress};

impl Hub {
    /// The recent rejections.
    #[must_use]
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// A connection's protocol; `None` for a link or a closed connection.
    #[must_use]
    pub fn protocol(&self, id: ConnId) -> Option<Protocol> {
        self.slots[self.key(id)?].peer.protocol()
    }

    /// Records a rejection, which may have happened before the connection reached the hub.
    pub fn note_refusal(&mut self, cause: Cause, who: Who<'_>, detail: &str, now: Now) {
        self.note_refusals(cause, who, detail, 1, now);
    }

    pub(super) fn note_refusals(&mut self, cause: Cause, who: Who<'_>, detail: &str, count: u64, now: Now) {
        // An assigned client identifier differs each time.
        let who = Who { client: who.client.filter(|client| !Broker::is_assigned(client)), ..who };
        if let Some(line) = self.refusals.note(cause, who, detail, count, now) {
            log_line(&line);
        }
    }

    /// The same for a connection, whose client may have logged in.
    #[cold]
    pub(super) fn note_peer(&mut self, key: usize, cause: Cause, detail: &str, now: Now) {
        let id = self.slots[key].id;
        let (client, user) = (self.broker.client_id(id), self.broker.identity(id).user);
        let who = Who { client: client.as_deref(), user: user.as_deref(), address: self.address_of(key) };
        self.note_refusal(cause, who, detail, now);
    }

    pub(super) fn address_of(&self, key: usize) -> Option<core::net::IpAddr> {
        self.slots[key].origin.as_ref()?.peer.ip()
    }

    /// Records a connection that `connections_max` refuses.
    pub(super) fn note_connection_limit(&mut self, origin: &Origin, now: Now) {
        let max = self.limits.connections_max;
        let detail = format!("there are {max} connections, as many as limits.connections_max allows");
        let address = origin.peer.ip();
        self.note_refusal(Cause::Full, Who { address, ..Who::default() }, &detail, now);
    }

    /// Records a peer that left silently right after the TLS handshake; it has often rejected the
    /// certificate.
    pub(super) fn note_early_end(&mut self, key: usize, now: Now) {
        let slot = &self.slots[key];
        let is_tls =
            slot.origin.as_ref().is_some_and(|origin| origin.secure && origin.peer != PeerAddress::Local);
        let said_nothing =
            slot.partial.is_empty() && !slot.ending && !slot.peer.is_open() && !self.awaits_login_result(key);
        if is_tls && said_nothing {
            self.note_peer(key, Cause::TlsLeft, "right after the TLS handshake", now);
        }
    }

    /// Records the client's mistake, if the adapter has found one.
    #[inline]
    pub(super) fn note_misbehavior(&mut self, key: usize, now: Now) {
        if let Some(misbehavior) = self.slots[key].peer.take_misbehavior() {
            self.note_peer(key, misbehavior.cause, &misbehavior.detail, now);
        }
    }

    /// Records what the broker has refused in this turn.
    #[cold]
    pub(super) fn note_notices(&mut self, now: Now) {
        for notice in self.broker.observer_mut().take_notices() {
            let address = self.key(notice.conn).and_then(|key| self.address_of(key));
            let who = Who { client: Some(&notice.client), user: notice.user.as_deref(), address };
            self.note_refusals(notice.cause, who, &notice.detail, notice.count, now);
        }
    }

    /// The client was silent for too long, or did not log in.
    pub(super) fn note_silence(&mut self, key: usize, now: Now) {
        let slot = &self.slots[key];
        let wanted = slot.peer.protocol();
        let silent = match slot.peer.silence_millis_max() {
            Some(millis) => seconds(millis),
            None => "longer than its heart-beat allows".to_owned(),
        };
        if slot.peer.is_open() {
            return self.note_peer(key, Cause::Silent, &silent, now);
        }
        match wanted.and_then(|wanted| wrong_port(&slot.partial, wanted)) {
            Some((cause, detail)) => self.note_peer(key, cause, &detail, now),
            None => {
                let time = seconds(self.limits.login_millis_max);
                self.note_peer(key, Cause::NoLogin, &time, now);
            }
        }
    }

    /// Records repeated takeovers of a session, which suggest two devices with one client identifier.
    pub(super) fn note_takeover(&mut self, key: usize, client: &str, now: Now) {
        let Some(old) = self.broker.connection_of(client).and_then(|old| self.key(old)) else { return };
        if !self.refusals.note_takeover(client, now) {
            return;
        }
        let mut places = [old, key].map(|key| match self.address_of(key) {
            Some(address) => address.to_canonical().to_string(),
            None => "this machine".to_owned(),
        });
        places.sort_unstable();
        let [one, other] = places;
        let detail = if one == other {
            format!("both times from {one}")
        } else {
            format!("from {one} and from {other}")
        };
        self.note_refusal(Cause::SameClientId, Who { client: Some(client), ..Who::default() }, &detail, now);
    }
}

fn seconds(millis: u32) -> String {
    match millis % 1000 {
        0 => format!("{} s", millis / 1000),
        rest => format!("{}.{} s", millis / 1000, rest / 100),
    }
}

/// Logs one line. The fields repeat the names for programs that read the log.
fn log_line(line: &Line<'_>) {
    let entry = line.entry;
    let (client, user) = (Some(&*entry.client), Some(&*entry.user));
    let left_out = line.left_out;
    if left_out > 0 {
        info!("{left_out} more rejections were not logged: tidegate why lists them");
    }
    info!(
        cause = entry.cause.code(),
        client = client.filter(|client| !client.is_empty()),
        user = user.filter(|user| !user.is_empty()),
        address = entry.address.map(tracing::field::display),
        times = entry.count,
        "{} {}",
        entry.text(),
        entry.hint()
    );
}
