//! What other threads see of a link.

use tidegate_model::time::Now;

use super::packing::Packer;
use super::{Connection, Link};
use crate::progress::Refusal;
use crate::status::{LinkSnapshot, LinkState, wall_at};

impl Link {
    /// Renews what other threads see.
    pub fn report(&self, snapshot: &mut LinkSnapshot, now: Now) {
        self.report_place(snapshot, now);
        snapshot.unsettled = self.window.unsettled() as u64;
        snapshot.in_flight = self.window.in_flight() as u64;
        if let Some(packer) = &self.packer {
            self.report_packs(packer, snapshot);
        }
        snapshot.alarm = self.backoff.alarm();
        snapshot.is_taking_in = !self.inbound.is_idle();
        snapshot.progress.transmitted_at = self.connection.transmitted_at;
        snapshot.progress.receive_maximum = self.window.limiting_receive_maximum();
        snapshot.progress.subscriber_wait_until = self.subscribers.holds_until();
        snapshot.progress.no_subscribers = self.subscribers.no_subscribers();
        snapshot.progress.note_first(self.window.first_sent());
        if std::mem::replace(&mut snapshot.progress.refusals_noted, self.refusals_noted)
            != self.refusals_noted
        {
            snapshot.progress.refusal =
                self.last_refusal.clone().map(|last| Refusal { at: now.mono, ..last });
        }
        snapshot.counters = self.counters;
        let said = self.said();
        if !said.refused_filters.keys().eq(&snapshot.refused_filters) {
            snapshot.refused_filters = said.refused_filters.keys().cloned().collect();
        }
        if said.remarks != snapshot.remarks {
            snapshot.remarks.clone_from(&said.remarks);
        }
        snapshot.progress.throttled_per_min =
            self.rate_probe.limit().map(|rate| (rate * 60.0).round() as u64);
    }

    /// The window counts a pack as one message.
    #[inline(never)]
    fn report_packs(&self, packer: &Packer, snapshot: &mut LinkSnapshot) {
        let ((held, sent), (packs, placeholders)) =
            (packer.messages(), (self.window.packs_in_flight(), packer.placeholders()));
        snapshot.unsettled = (self.window.unsettled() + held).saturating_sub(packs + placeholders) as u64;
        snapshot.in_flight = (self.window.in_flight() + sent - packs) as u64;
        if snapshot.pack.is_none() {
            snapshot.pack.clone_from(&self.config.pack);
        }
    }

    fn report_place(&self, snapshot: &mut LinkSnapshot, now: Now) {
        let address = self.config.url(self.address);
        let is_new = snapshot.address_index != Some(self.address);
        if let Some(address) = address.filter(|_| is_new) {
            snapshot.address = address;
            snapshot.address_index = Some(self.address);
        }
        let since = self.address_since;
        if is_new || since.is_some() != snapshot.address_since_millis.is_some() {
            snapshot.address_since_millis = since.map(|at| wall_at(now, at).0);
        }
        if snapshot.last_error != self.last_error {
            snapshot.last_error.clone_from(&self.last_error);
        }
        snapshot.is_at_home = self.home.in_use() == 0;
        let away = self.home.away_since().filter(|_| !snapshot.is_at_home);
        if away.is_some() != snapshot.home_away_since_millis.is_some() {
            snapshot.home_away_since_millis = away.map(|at| wall_at(now, at).0);
        }
        if snapshot.home_error.as_ref() != self.errors.get(&0) {
            snapshot.home_error = self.errors.get(&0).cloned();
        }
        let up = self.connection.accepted_at.filter(|_| self.state == LinkState::Up);
        snapshot.state = self.state;
        snapshot.stage = self.stage;
        if up.is_some() != snapshot.connected_since_millis.is_some() {
            snapshot.progress.note_connection(up.is_some(), now.mono);
            snapshot.connected_since_millis = up.map(|at| wall_at(now, at).0);
        }
        let pause = self.phase_deadline.filter(|_| self.state == LinkState::Backoff);
        snapshot.backoff_until_millis = pause.map(|at| wall_at(now, at).0);
    }

    /// What the upstream has said about itself, on this connection or on the one before.
    fn said(&self) -> &Connection {
        if self.connection.accepted_at.is_some() { &self.connection } else { &self.before }
    }
}
