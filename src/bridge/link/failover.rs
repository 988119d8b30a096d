//! From one address to another: to a standby while home is down, and back. [`Home`](crate::targets::Home)
//! decides.

use tidegate_model::time::Now;

use super::backoff::Ended;
use super::{Link, Notice};
use crate::config::LinkConfig;
use crate::config::kind::Kind;
use crate::orders::{Cause, Order, Terms};
use crate::status::LinkState;
use crate::targets::{AddressMap, End, Parting, ProbeDepth};

/// The address that has taken the last login is in the list no more.
const GONE: usize = usize::MAX;

impl Link {
    /// The link goes on as `new`, which it [can become](LinkConfig::can_become). Returns where its addresses
    /// are now.
    pub fn relist(&mut self, new: &LinkConfig, now: Now) -> AddressMap {
        let places = AddressMap::new(&self.config, new);
        self.config = self.config.with_part_of(new);
        self.subscribers.keep_only(&self.config.broker_ids());
        self.errors = places.moved(std::mem::take(&mut self.errors));
        self.met = places.now(self.met).unwrap_or(GONE);
        self.rate_probe.rate_limit().change(new.rate_max, new.bytes_per_second_max);
        self.inbound.change(new.inbound_window);
        let is_listed = self.home.relist(new, &places);
        let is_tried =
            matches!(self.state, LinkState::Resolving | LinkState::Connecting | LinkState::Handshake);
        let is_open = matches!(self.state, LinkState::Subscribing | LinkState::Up);
        let is_moved = self.address != self.home.address();
        if (is_tried && is_moved) || (is_open && !is_listed) {
            self.close_connection(now);
            self.start_attempt(now);
        }
        self.address = self.home.address();
        places
    }

    /// The upstream has taken the login. `false`: the link goes on to another address.
    pub(super) fn arrive(&mut self, terms: &Terms, now: Now) -> bool {
        let stays = self.home.arrived(terms.memory, now.mono);
        if !stays {
            self.close_connection(now);
            self.start_attempt(now);
        }
        stays
    }

    /// Messages flow.
    pub(super) fn note_address(&mut self, now: Now) {
        if !self.home.begin_use(now.mono) {
            return;
        }
        let why = self.errors.get(&0).cloned().filter(|_| self.address != 0);
        match self.address {
            0 => self.counters.returns += 1,
            _ => self.counters.fail_overs += 1,
        }
        self.notice(Notice::Moved { why });
    }

    /// What the end of an attempt or of a connection says about the address.
    pub(super) fn worth(&self, cause: Cause, ended: Ended) -> End {
        let is_used = self.state == LinkState::Up;
        match (cause, ended) {
            (_, Ended::Refused) => End::Unreached,
            (Cause::TakenOver, _) => End::TakenOver,
            (Cause::Unrelated, _) if is_used => End::Worked,
            (_, Ended::Busy(_)) if !self.rejections.accepts_nothing() => End::Worked,
            (_, Ended::Busy(_)) if self.connection.answered == 0 => End::Useless,
            (_, Ended::Idle(millis) | Ended::Busy(millis) | Ended::Broken(millis))
                if millis >= self.backoff.stable_millis() || self.connection.answered > 0 =>
            {
                End::Worked
            }
            _ => End::Useless,
        }
    }

    /// Home is to be probed now, beside the connection in use. [`handle_probe`](Self::handle_probe) wants
    /// the answer.
    pub fn poll_probe(&mut self, now: Now) -> Option<ProbeDepth> {
        if self.state == LinkState::Up { self.home.poll_probe(now.mono) } else { None }
    }

    /// What a probe of home has shown: an error says why it is no use yet.
    pub fn handle_probe(&mut self, error: Option<String>, now: Now) {
        self.home.probed(error.is_none(), now.mono);
        if let Some(why) = error {
            self.errors.insert(0, why);
        }
    }

    /// Home is back. Nothing new is sent here, and the link leaves once everything is answered.
    pub(super) fn next_on_the_way_back(&mut self, now: Now) -> Option<Order> {
        // Nothing answers for messages of QoS 0, so they need not wait.
        if let Some(message) = self.next_qos0(now) {
            return Some(Order::Send(message));
        }
        if self.window.in_flight() > 0 {
            return None;
        }
        match self.home.part(self.is_idle(), now.mono) {
            Parting::Wait => None,
            Parting::Ask if self.config.kind != Kind::Mqtt => {
                // Nothing comes from such an upstream, so that there is nothing to wait for.
                self.home.is_alive(true);
                self.next_on_the_way_back(now)
            }
            Parting::Ask => Some(Order::Probe),
            Parting::Go { forget } => {
                self.close_connection(now);
                self.start_attempt(now);
                self.is_leaving = true;
                Some(Order::Leave { forget })
            }
        }
    }

    /// Everything that came is safe here, and the upstream knows.
    pub(super) fn is_idle(&self) -> bool {
        self.inbound.is_idle() && self.receipts.is_empty()
    }
}
