//! A change of the gateway's network, and of the price of its uplink, to each part that it concerns.

use tidegate_model::{ClientCommand, LinkCommand, Now, Priority};

use super::network::PathChange;
use super::{Link, LinkNotice, RouteInterfaces};
use crate::requests::DisconnectCause;
use crate::status::LinkState;

// Following changes of the route.
impl Link {
    /// Sets the interface over which a connection was opened, before [`handle_connected`](Self::handle_connected).
    pub fn set_interface(&mut self, interface: Option<String>) {
        self.network.set_interface(interface);
    }

    /// The interface of the open connection, or else that of a new one, if it is known.
    pub fn interface(&self) -> Option<&str> {
        self.network.interface()
    }

    /// Follows the routes, and returns whether the connection is to be pinged. `is_new_peer`: they are the first
    /// for this peer, so a difference is no change of the network.
    pub(crate) fn handle_routes(&mut self, routes: RouteInterfaces, is_new_peer: bool, now: Now) -> bool {
        let change = self.network.update(routes, is_new_peer, now.mono);
        self.apply_metering(now);
        match change {
            Some(PathChange::Diverted(interface)) if self.connector.is_up() => {
                self.outbox.notice(LinkNotice::Route(format!("the connection now leaves by {interface}")));
                return true;
            }
            Some(PathChange::Diverted(interface)) => {
                self.reconnect_after_route_change(
                    format!("the route changed to {interface} during the login"),
                    now,
                );
            }
            Some(PathChange::Lost(interface)) => {
                self.reconnect_after_route_change(
                    format!("the connection has lost its address or route on {interface}"),
                    now,
                );
            }
            None => self.follow_new_route(now),
        }
        false
    }

    /// Fails the attempt, because the gateway's own network has no route to the peer.
    pub(crate) fn handle_no_route(&mut self, why: String, now: Now) {
        self.network.on_no_route();
        self.fail(DisconnectCause::NoRoute, why, now);
    }

    /// Treats the connection as after a change of the network, which a separate router hides from the gateway.
    pub(crate) fn doubt_connection(&mut self, now: Now) {
        self.network.on_retry(now.mono);
    }

    /// Records that bytes have arrived, so the connection has survived all changes of the network so far.
    #[inline]
    pub(crate) fn handle_heard(&mut self) {
        self.network.on_heard();
    }

    /// Whether the network has changed, or an operator has doubted it, since the central broker was last heard.
    pub(crate) fn is_suspect(&self) -> bool {
        self.network.is_suspect()
    }

    /// Replaces a connection that a change of route has ended. No message and no central broker is blamed.
    pub(super) fn reconnect_after_route_change(&mut self, why: String, now: Now) {
        if !self.connector.is_active() {
            return;
        }
        self.close_connection(now);
        self.connector.on_route_change(
            &self.config,
            why,
            self.budget.reconnect_budget(),
            &mut self.outbox,
            now.mono,
        );
    }

    /// Ends the pause before the next attempt, if a new route is worth that.
    pub(super) fn follow_new_route(&mut self, now: Now) {
        if self.state() == LinkState::Backoff && self.network.take_new_route(self.connector.is_rejected()) {
            self.connector.on_new_route(now.mono);
        }
    }
}

// Following whether the uplink is metered.
impl Link {
    /// Tells the parts whether the uplink is metered. Call it whenever the link's interface may have changed.
    pub(super) fn apply_metering(&mut self, now: Now) {
        let is_unmetered = self.network.is_unmetered();
        self.budget.set_unmetered(is_unmetered, &mut self.outbox, now);
        self.connector.set_unmetered(is_unmetered);
        if !self.config.hold_low {
            return;
        }

        if is_unmetered {
            self.window.release_low();
        } else {
            self.window.hold_low();
        }
        if let Some(packer) = &mut self.packer {
            packer.set_holds_low(!is_unmetered);
        }
        self.announce_hold();
    }

    /// Tells the local broker whether low priority waits for an unmetered link. Its jobs are left to others
    /// meanwhile, and its age is not reported.
    pub(super) fn announce_hold(&mut self) {
        if self.config.hold_low && self.budget.has_session(Priority::Low) {
            let is_up = self.connector.is_up() && self.network.is_open() && !self.budget.holds_low();
            self.outbox.push(Priority::Low, ClientCommand::Link(LinkCommand::TakeJobs { is_up }));
        }
    }

    /// The priorities that do not wait for an unmetered link.
    pub(super) fn sendable_priorities(&self) -> impl Iterator<Item = Priority> + use<> {
        let holds_low = self.budget.holds_low();
        Priority::ALL.into_iter().filter(move |priority| !holds_low || *priority != Priority::Low)
    }

    /// The index of the address to which a probe connection is to be opened now over an unmetered route, if one is
    /// due. Its result goes to [`handle_route_probe`](Self::handle_route_probe).
    #[inline]
    pub fn poll_route_probe(&mut self, now: Now) -> Option<usize> {
        if self.network.probe_due()? > now.mono || !self.connector.is_up() {
            return None;
        }
        self.network.begin_probe();
        Some(self.address())
    }

    /// Moves the link to the unmetered route once nothing is in flight, unless its probe has ended with an `error`.
    pub fn handle_route_probe(&mut self, error: Option<String>, now: Now) {
        let Some(interface) = self.network.end_probe(now.mono) else { return };
        if !self.connector.is_up() {
            return;
        }
        let text = match error {
            Some(why) => {
                format!("the bridge stays on its metered link, since a test over {interface} failed: {why}")
            }
            None => {
                self.connector.begin_move(self.config.kind, now.mono);
                format!("the bridge moves to the unmetered link {interface}")
            }
        };
        self.outbox.notice(LinkNotice::Route(text));
    }
}
