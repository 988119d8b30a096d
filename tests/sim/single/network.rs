//! The connections between the clients and the gateway, and one round of the gateway's driver.

use tidegate_model::{ConnId, Protocol};
use tidegate_net::hub::ReadOutcome;

use super::action::Pace;
use super::packets;
use super::roles::{BRIDGE, CLIENTS};
use super::wire::Wire;
use super::worker::WORKERS;
use super::world::World;
use crate::kit::{CheckResult, hub};

/// Bytes that a socket holds.
const SOCKET_BYTES: usize = 1 << 10;
/// Bytes of one read.
const READ_BYTES_MAX: u64 = 2 << 10;
/// Clients first, then workers.
const PEERS: usize = CLIENTS + WORKERS;

impl World {
    fn wire(&mut self, peer: usize) -> Option<&mut Wire> {
        if peer < CLIENTS {
            return self.clients[peer].conn.as_mut().map(|conn| &mut conn.wire);
        }
        self.workers[peer - CLIENTS].wire.as_mut()
    }

    pub(super) fn connect(&mut self, client: usize, clean: bool) {
        let now = self.gateway().now();
        if let Some(old) = &self.clients[client].conn {
            self.orphans.push(old.wire.id);
        }
        let hub = &mut self.gateway().hub;
        let id = if client == BRIDGE { Some(hub.open_port()) } else { hub::open(hub, Protocol::Mqtt, now) };
        let Some(id) = id else { return };
        self.clients[client].connect(id, clean, &mut self.random, &mut self.model);
        self.clients[client].holding = client == BRIDGE && self.black_hole;
    }

    pub(super) fn drop_connection(&mut self, client: usize) {
        let now = self.gateway().now();
        let Some(id) = self.clients[client].conn.as_ref().map(|conn| conn.wire.id) else { return };
        self.clients[client].lose(&mut self.model);
        self.gateway().hub.lost(id, now);
        self.orphans.push(id);
    }

    /// One round: reads the sockets, submits the batch, writes the sockets, and lets the store work. `true`:
    /// the process has ended, and another one has started.
    pub(super) fn round(&mut self, pace: Pace) -> Result<bool, String> {
        self.pass(1);
        let first = self.random.below(PEERS as u64) as usize;
        for peer in (0..PEERS).map(|n| (first + n) % PEERS) {
            self.read_from(peer);
        }
        self.gateway().tick();
        self.count_refusals();
        self.gateway().submit();
        self.write_all()?;
        self.gateway().work(pace);
        self.count_unlogged();
        self.watch_card();
        self.gateway().handle_store_events();
        if let Some(ended) = self.check_failure()? {
            return Ok(ended);
        }
        // Half of the time, the answers to a commit leave in the same round.
        if self.random.one_in(2) {
            self.gateway().submit();
            self.write_all()?;
        }
        Ok(false)
    }

    /// Restarts the gateway if the power or the store has failed.
    fn check_failure(&mut self) -> Result<Option<bool>, String> {
        let failure = self.gateway().failure.clone();
        if !self.disks.own.is_off() && failure.is_none() {
            return Ok(None);
        }
        let error = self.gateway.as_ref().and_then(|gateway| gateway.store.failure());
        let is_disk_sound = !self.disks.own.is_off() && !self.disks.own.has_failed_once();
        if is_disk_sound && error.is_some_and(|error| self.excuses_stop(error)) {
            self.write_all()?;
            self.end_process()?;
            self.start_after_stop()?;
            return Ok(Some(true));
        }

        let in_checkpoint = self.gateway().store.is_mid_checkpoint();
        if self.disks.own.is_off() {
            self.tally.count("power cuts", 1);
            self.tally.count("power cuts during a checkpoint", u64::from(in_checkpoint));
        } else {
            self.tally.count("disk failures", 1);
            if !self.disks.own.has_failed_once() {
                return Err(format!("the store failed on a good disk: {}", failure.unwrap_or_default()));
            }
            // The driver may still write once before it stops.
            self.write_all()?;
        }
        let again = if self.disks.own.is_off() { self.cut.again } else { 0 };
        self.end_process()?;
        // After a failed sync the page cache may hold what the disk does not. That is lost as in a power cut.
        self.lose_power();
        self.start(again)?;
        Ok(Some(true))
    }

    /// What a client has sent reaches the gateway, in pieces.
    fn read_from(&mut self, peer: usize) {
        let factor = u64::from(self.setup.scale.factor());
        let most = 1 + self.random.below(READ_BYTES_MAX * factor) as usize;
        let Some(gateway) = &self.gateway else { return };
        if gateway.store_queue_is_full() {
            return;
        }
        if peer == BRIDGE {
            return self.read_from_bridge();
        }
        let Some(mut wire) = self.wire(peer).filter(|wire| !wire.ended) else { return };
        if wire.blocked {
            let id = wire.id;
            if self.gateway().hub.is_blocked(id) {
                return;
            }
            let Some(again) = self.wire(peer) else { return };
            wire = again;
        }
        wire.blocked = false;
        let bytes: Vec<u8> = wire.up.drain(..most.min(wire.up.len())).collect();
        if !bytes.is_empty() {
            let id = wire.id;
            self.hand_over(peer, id, &bytes);
        }
    }

    fn hand_over(&mut self, peer: usize, id: ConnId, bytes: &[u8]) {
        let gives_up = self.random.one_in(2);
        let gateway = self.gateway();
        let now = gateway.now();
        let turn = gateway.hub.received(id, bytes, now);
        if turn == ReadOutcome::Congested && gives_up {
            gateway.hub.stop_waiting();
        }
        gateway.submit_if_large();
        if let Some(wire) = self.wire(peer) {
            wire.ended |= turn == ReadOutcome::End;
            wire.blocked = turn == ReadOutcome::Blocked;
        }
    }

    fn read_from_bridge(&mut self) {
        let Some(gateway) = &mut self.gateway else { return };
        let now = gateway.now();
        let Some(conn) = self.clients[BRIDGE].conn.as_mut().filter(|conn| !conn.wire.ended) else { return };
        while let Some(command) = conn.commands.pop_front() {
            gateway.hub.command(conn.wire.id, command, now);
            gateway.submit_if_large();
        }
        gateway.hub.finish_turn(now);
    }

    /// Writes what waits, lets clients read it, and closes what has ended.
    pub(super) fn write_all(&mut self) -> CheckResult {
        let now = self.gateway().now();
        let mut left = self.gateway().hub.dirty_len();
        while left > 0
            && let Some(id) = self.gateway().hub.next_dirty()
        {
            left -= 1;
            self.write(id)?;
        }
        self.gateway().hub.finish_turn(now);
        self.gateway().hub.take_unblocked().for_each(drop);
        let ends = self.gateway().hub.take_finished();
        for peer in 0..PEERS {
            let Some(id) = self.wire(peer).map(|wire| wire.id) else { continue };
            let stalls = match peer.checked_sub(CLIENTS) {
                None => self.clients[peer].stalled,
                Some(worker) => self.workers[worker].stalled,
            };
            if !stalls {
                self.read_at(peer)?;
                self.gateway().hub.touch(id);
            }
            if self.gateway().hub.is_finished(id) || ends.contains(&id) {
                self.read_at(peer)?;
                self.close(peer)?;
                self.gateway().hub.closed(id, now);
            }
        }
        for id in std::mem::take(&mut self.orphans) {
            self.gateway().hub.abandon(id, now);
            self.gateway().hub.closed(id, now);
        }
        self.sync_models()
    }

    /// A client reads what has arrived.
    fn read_at(&mut self, peer: usize) -> CheckResult {
        if let Some(worker) = peer.checked_sub(CLIENTS) {
            return self.read_worker(worker);
        }
        self.clients[peer].read(&mut self.model)
    }

    fn close(&mut self, peer: usize) -> CheckResult {
        if let Some(worker) = peer.checked_sub(CLIENTS) {
            return self.workers[worker].lose(&mut self.job_model, &mut self.model);
        }
        self.clients[peer].closed(&mut self.model);
        Ok(())
    }

    fn write(&mut self, id: ConnId) -> CheckResult {
        let now = self.gateway().now();
        let owner = (0..PEERS).find(|peer| self.wire(*peer).is_some_and(|wire| wire.id == id));
        let Some(peer) = owner else {
            self.gateway().hub.abandon(id, now);
            return Ok(());
        };
        if peer == BRIDGE {
            while let Some(event) = hub::next_port_event(&mut self.gateway().hub, id, now) {
                self.clients[BRIDGE].handle(packets::event(event), &mut self.model)?;
            }
            return Ok(());
        }
        let most = SOCKET_BYTES * self.setup.scale.factor() as usize;
        loop {
            let before = self.wire(peer).map_or(most, |wire| wire.down.len());
            let Some(bytes) = hub::write(&mut self.gateway().hub, id, most.saturating_sub(before), now)
            else {
                return Ok(());
            };
            if let Some(wire) = self.wire(peer) {
                wire.down.extend(&bytes);
            }
        }
    }
}
