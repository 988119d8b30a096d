//! A host with two links behind its uplink: a free Wi-Fi, and a SIM whose carrier counts.

use super::{Host, NEVER, Net, Socket};

pub const WIFI: &str = "wlan0";
pub const SIM: &str = "wwan0";

/// What a new default route does to the connections over the other interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handover {
    /// Routes go by source, so they stay where they are.
    Stay,
    /// Their packets take the new route, and arrive.
    Follow,
    /// Their packets take the new route, whose carrier drops them.
    AreDropped,
    /// Their address is gone.
    LoseAddress,
}

impl Net {
    /// New connections of `host` leave by `interface` from now on.
    pub fn set_route(&mut self, host: Host, interface: &'static str, handover: Handover) {
        self.uplinks.get_mut(host).unwrap().interface = Some(interface);
        if matches!(handover, Handover::AreDropped | Handover::LoseAddress) {
            self.stall(NEVER, |one| one.uplink == Some(host) && one.interface != Some(interface));
        }
        let others = self.connections.values_mut().filter(|one| one.uplink == Some(host));
        for connection in others.filter(|one| one.interface.is_some_and(|own| own != interface)) {
            match handover {
                Handover::Stay => {}
                Handover::Follow | Handover::AreDropped => connection.interface = Some(interface),
                Handover::LoseAddress => connection.interface = None,
            }
        }
    }

    /// Sets whether the bytes on the Wi-Fi of `host` are left out of all counts.
    pub fn set_wifi_free(&mut self, host: Host, is_free: bool) {
        self.uplinks.get_mut(host).unwrap().is_wifi_free = is_free;
    }

    /// The interface of new connections. `None`: the host knows no routes.
    pub fn route_of(&self, host: Host) -> Option<&'static str> {
        self.uplinks.get(host)?.interface
    }

    /// The interface by which the packets of this connection leave.
    pub fn interface_of(&self, socket: Socket) -> Option<&'static str> {
        self.connections.get(&socket.connection)?.interface
    }

    /// The interface over which this connection was opened.
    pub fn opened_over(&self, socket: Socket) -> Option<&'static str> {
        self.connections.get(&socket.connection)?.opened_over
    }

    /// Whether the packets of this connection, or their replies, cross the SIM.
    pub fn crosses_sim(&self, socket: Socket) -> bool {
        self.interface_of(socket).is_some_and(|route| route == SIM || self.opened_over(socket) == Some(SIM))
    }

    /// The NAT in front of `host` forgets all connections, and drops their packets.
    pub fn forget_connections(&mut self, host: Host) {
        self.stall(NEVER, |one| one.uplink == Some(host));
        for connection in self.connections.values_mut().filter(|one| one.uplink == Some(host)) {
            connection.is_forgotten = true;
        }
    }
}
