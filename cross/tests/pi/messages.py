"""The devices' messages: how they are published, and the account of what became of them."""

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from brokers import PASSWORD, PORTS, USER

# The devices of each broker.
DEVICES = ("a", "b")
PUBACK = re.compile(r"Client (\w+)-(\w+) received PUBACK \(Mid: (\d+), RC:0\)")
ARRIVAL = re.compile(rf"(\w+)/{USER}/(\w+) boot (\d+) number (\d+)")


class Message(NamedTuple):
    device: str
    boot: int
    number: int


@dataclass
class Account:
    """Of one broker."""

    acknowledged: set[Message] = field(default_factory=set)
    # At the central broker, in the order of arrival.
    arrived: list[Message] = field(default_factory=list)

    def lost(self) -> list[Message]:
        return sorted(self.acknowledged.difference(self.arrived))

    def reordered(self) -> int:
        """How many messages first arrived behind a later one of their device."""
        latest: dict[str, Message] = {}
        count = 0
        for message in dict.fromkeys(self.arrived):
            latest[message.device] = max(message, latest.get(message.device, message))
            count += message < latest[message.device]
        return count

    def __str__(self) -> str:
        distinct = set(self.arrived)
        return (
            f"lost {len(self.lost()):,} of {len(self.acknowledged):,} acknowledged messages;"
            f" {self.reordered():,} out of order, {len(self.arrived) - len(distinct):,} duplicates,"
            f" {len(distinct - self.acknowledged):,} arrived without a PUBACK"
        )


def publish_command(boot: int, count: int) -> str:
    """All devices publish `count` messages with QoS 1, at the same time, each with 20 in flight.

    A message's number is also its packet identifier. The devices print each PUBACK straight to the console:
    a pipe would hold back the last ones before a cut, which are the ones at risk.
    """
    devices = (
        f"seq -f 'boot {boot} number %g' {count} | mosquitto_pub -d -l -q 1 -h 127.0.0.1 -p {port}"
        f" -i {broker}-{device} -u {USER} -P {PASSWORD} -t {USER}/{device} &"
        for broker, port in PORTS.items()
        for device in DEVICES
    )
    return f"{' '.join(devices)} wait"


def parse_puback(line: str, boot: int) -> tuple[str, Message] | None:
    """Broker and message, if the line is a device's report of a PUBACK."""
    found = PUBACK.search(line)
    return (found[1], Message(found[2], boot, int(found[3]))) if found else None


def parse_arrival(line: str) -> tuple[str, Message] | None:
    """Broker and message, if the line is one of `brokers.READER`."""
    found = ARRIVAL.fullmatch(line)
    return (found[1], Message(found[2], int(found[3]), int(found[4]))) if found else None
