"""The emulated uplink: two network namespaces whose IP packets pass through this process.

TCP is the kernel's own, so headers, acknowledgements and retransmissions are real. `tc netem` could delay the
packets too, but many kernels of virtual machines lack it.
"""

import fcntl
import os
import select
import struct
import threading
import time
from collections import deque
from typing import NamedTuple

from .system import enter_new_network, run

GATEWAY_ADDRESS = "192.0.2.1"
CENTRAL_ADDRESS = "192.0.2.2"
DEVICE = "uplink"
MTU = 1500
# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


class Link(NamedTuple):
    """The same in both directions. Packets that find the modem's buffer full are dropped."""

    name: str
    round_trip_seconds: float
    bytes_per_second: int
    buffer_bytes: int


LAN = Link("LAN", 0.001, 12_500_000, 250_000)
LTE = Link("LTE", 0.06, 625_000, 250_000)
SATELLITE = Link("satellite", 0.6, 125_000, 125_000)
NARROWBAND = Link("narrowband", 1.5, 2_500, 64_000)


class Packet(NamedTuple):
    sent_at: float
    size: int


def new_host(address: str) -> int:
    """Enters a new network with one end of the uplink, and returns that end's TUN device."""
    enter_new_network()
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    run("ip", "address", "add", f"{address}/32", "dev", DEVICE)
    run("ip", "link", "set", DEVICE, "mtu", str(MTU), "txqueuelen", "10000", "up")
    return tun


def add_route(peer: str) -> None:
    """Until then the peer is unreachable. CUBIC is the congestion control of Debian and Raspberry Pi OS."""
    run("ip", "route", "add", peer, "dev", DEVICE, "congctl", "cubic")


class Uplink:
    """Carries packets between two TUN devices until the process ends, and records them all."""

    def __init__(self, link: Link, gateway_tun: int, central_tun: int) -> None:
        self._link = link
        self._packets: list[Packet] = []
        for ends in ((gateway_tun, central_tun), (central_tun, gateway_tun)):
            threading.Thread(target=self._carry, args=ends, daemon=True).start()

    def packets_since(self, moment: float) -> list[Packet]:
        return sorted(packet for packet in self._packets if packet.sent_at >= moment)

    def bytes_since(self, moment: float) -> int:
        return sum(packet.size for packet in self.packets_since(moment))

    def _carry(self, source: int, target: int) -> None:
        link = self._link
        in_flight: deque[tuple[float, bytes]] = deque()
        busy_until = 0.0
        while True:
            while in_flight and in_flight[0][0] <= time.monotonic():
                os.write(target, in_flight.popleft()[1])
            timeout = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
            if not select.select([source], [], [], timeout)[0]:
                continue
            packet, now = os.read(source, MTU), time.monotonic()
            # The kernel's IPv6 router solicitations are not the broker's traffic.
            if packet[0] >> 4 != 4:
                continue
            self._packets.append(Packet(now, len(packet)))
            sent_at = max(busy_until, now) + len(packet) / link.bytes_per_second
            if (sent_at - now) * link.bytes_per_second <= link.buffer_bytes:
                busy_until = sent_at
                in_flight.append((sent_at + link.round_trip_seconds / 2, packet))
