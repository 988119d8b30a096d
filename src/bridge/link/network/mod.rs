//! What a change of the gateway's own network means for a link. Pure.
//!
//! A connection that has lost its address or its route is replaced at once if a new one would have a route, and is
//! kept otherwise, since TCP survives a blinking Wi-Fi. One whose packets leave by another interface is pinged, and
//! so is one whose route returns, since a modem can get its old address behind a NAT that has forgotten it. A new
//! route ends the pause between attempts, if the last one cost nothing or used another interface.
//!
//! A connection is free only if its route is unmetered, and so is the interface over which it was opened. It keeps
//! the address of that interface, so the replies still arrive there.
//!
//! After a change the connection is *suspect* until the central broker is heard. Its end then says nothing about
//! that broker, a message or the ping interval. [`RouteProbeSchedule`] decides when a working connection is left for an
//! unmetered route.
//!
//! A driver that knows no routes never calls [`update`](RouteTracker::update), and the link then knows no interface.

mod route_probe;

use std::sync::Arc;

use tidegate_model::Mono;

use crate::config::LinkConfig;
use crate::status::LinkSnapshot;
use route_probe::RouteProbeSchedule;

/// The interfaces by which the packets of a link leave, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteInterfaces {
    /// That of the open connection. `None`: it has no route, or its address is gone.
    pub current: Option<String>,
    /// That of a new connection to the same peer. `None`: there is no route.
    pub next: Option<String>,
}

/// What has happened to the open connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PathChange {
    /// Its packets leave by this interface, after another one or none, and may not arrive.
    Diverted(String),
    /// It cannot work any more over this interface, and a new connection can.
    Lost(String),
}

/// The routes of one link.
#[derive(Debug)]
pub(super) struct RouteTracker {
    config: Arc<LinkConfig>,
    routes: RouteInterfaces,
    is_open: bool,
    is_suspect: bool,
    /// Whether the open connection was opened over an unmetered interface.
    was_opened_free: bool,
    /// The interface that the latest attempt, or its connection, was last known to use.
    used: Option<String>,
    /// The metered bytes since the latest attempt began.
    used_bytes: u64,
    /// Whether a route has appeared since the latest attempt began.
    has_new_route: bool,
    route_probe: RouteProbeSchedule,
}

impl RouteTracker {
    pub(super) fn new(config: Arc<LinkConfig>) -> Self {
        Self {
            config,
            routes: RouteInterfaces::default(),
            is_open: false,
            is_suspect: false,
            was_opened_free: false,
            used: None,
            used_bytes: 0,
            has_new_route: false,
            route_probe: RouteProbeSchedule::default(),
        }
    }

    pub(super) fn on_attempt(&mut self) {
        self.used.clone_from(&self.routes.next);
        self.used_bytes = 0;
        self.has_new_route = false;
    }

    /// Sets the interface over which the connection was opened, before [`on_open`](Self::on_open).
    pub(super) fn set_interface(&mut self, interface: Option<String>) {
        self.was_opened_free = self.is_free(interface.as_deref());
        self.routes.current = interface;
    }

    pub(super) fn on_open(&mut self) {
        self.is_open = true;
        self.used.clone_from(&self.routes.current);
    }

    pub(super) fn on_closed(&mut self) {
        self.is_open = false;
        self.is_suspect = false;
    }

    /// Records that the attempt has found no route, whatever was known before.
    pub(super) fn on_no_route(&mut self) {
        self.used = None;
    }

    pub(super) fn count_bytes(&mut self, bytes: u64) {
        self.used_bytes += bytes;
    }

    /// Takes the present routes. `is_new_peer`: they are the first for this peer, so a difference is no change.
    pub(super) fn update(
        &mut self,
        routes: RouteInterfaces,
        is_new_peer: bool,
        now: Mono,
    ) -> Option<PathChange> {
        if routes.next != self.routes.next {
            self.has_new_route = routes.next.is_some() && !is_new_peer;
            let may_move = self.is_free(routes.next.as_deref()) && self.config.interface.is_none();
            self.route_probe.on_route(may_move, now);
        }
        let had_route = self.routes.current.is_some();
        self.routes = routes;
        if !self.is_open {
            if is_new_peer {
                self.used.clone_from(&self.routes.next);
            }
            return None;
        }

        // Adopt the current interface without reporting a change if the open connection had no known route so far.
        let Some(used) = &mut self.used else {
            self.used.clone_from(&self.routes.current);
            return None;
        };
        if had_route && self.routes.current.as_ref() == Some(used) {
            return None;
        }
        self.is_suspect = true;
        match &self.routes.current {
            Some(current) => {
                used.clone_from(current);
                Some(PathChange::Diverted(current.clone()))
            }
            None => self.routes.next.is_some().then(|| PathChange::Lost(used.clone())),
        }
    }

    /// Whether a route has appeared that is worth an attempt before the pause has ended. `is_rejected`: the last
    /// login was rejected, which a flapping link must not repeat even where that is free.
    pub(super) fn take_new_route(&mut self, is_rejected: bool) -> bool {
        let was_free = self.used_bytes == 0 && !is_rejected;
        std::mem::take(&mut self.has_new_route) && (was_free || self.used != self.routes.next)
    }

    /// Makes the connection suspect, and ends the pause after a failed probe, because an operator has asked.
    pub(super) fn on_retry(&mut self, now: Mono) {
        self.is_suspect = self.is_open;
        self.route_probe.end_pause(now);
    }

    #[inline]
    pub(super) fn on_heard(&mut self) {
        self.is_suspect = false;
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    /// The interface of the open connection, or else that of a new one.
    pub(super) fn interface(&self) -> Option<&str> {
        if self.is_open { self.routes.current.as_deref() } else { self.routes.next.as_deref() }
    }

    pub(super) fn is_unmetered(&self) -> bool {
        let has_free_route = self.is_free(self.interface());
        // Keep the price of a connection that has no route for a moment: nothing crosses the SIM meanwhile.
        if self.is_open {
            self.was_opened_free && (has_free_route || self.interface().is_none())
        } else {
            has_free_route
        }
    }

    fn is_free(&self, interface: Option<&str>) -> bool {
        interface.is_some_and(|interface| self.config.is_unmetered(interface))
    }

    /// When a working connection is to probe the unmetered route.
    #[inline]
    pub(super) fn probe_due(&self) -> Option<Mono> {
        let due = self.route_probe.due()?;
        (!self.is_unmetered()).then_some(due)
    }

    pub(super) fn begin_probe(&mut self) {
        self.route_probe.begin();
    }

    /// Ends the probe. Returns the interface that it has probed, unless its result is of no use any more.
    pub(super) fn end_probe(&mut self, now: Mono) -> Option<&str> {
        let is_of_use = self.route_probe.end(now) && !self.is_unmetered();
        if is_of_use { self.routes.next.as_deref() } else { None }
    }

    #[inline]
    pub(super) fn report(&self, snapshot: &mut LinkSnapshot) {
        let interface = if self.is_open { self.routes.current.as_deref() } else { None };
        if snapshot.interface.as_deref() != interface {
            snapshot.interface = interface.map(str::to_owned);
        }
        snapshot.unmetered = self.is_open && self.is_unmetered();
    }
}
