"""Who publishes at a site, and who subscribes there."""

from collections.abc import Sequence
from typing import NamedTuple

from .devices import Publishing
from .readings import SENSORS


class Group(NamedTuple):
    """Devices that publish in the same way."""

    devices: int
    how: Publishing


class Load(NamedTuple):
    title: str
    groups: Sequence[Group]
    # The QoS of a local subscriber with a persistent session, if there is one.
    dashboard_qos: int | None = None

    def devices(self) -> int:
        return sum(group.devices for group in self.groups)

    def readings_per_second(self) -> float:
        return sum(devices * how.per_second * how.values for devices, how in self.groups)


def alike(title: str, how: Publishing, devices: int = SENSORS, dashboard_qos: int | None = None) -> Load:
    return Load(title, [Group(devices, how)], dashboard_qos)


# "A mixed site" in docs/measurements.md describes it. Each period divides the time that is measured.
MIXED = Load(
    "[a mixed site](#a-mixed-site)",
    [
        Group(36, Publishing(will=True, per_second=1 / 5)),
        Group(10, Publishing(qos=0, retain=True, per_second=1 / 5)),
        Group(1, Publishing(streams=True, values=10, per_second=1 / 5)),
        Group(1, Publishing(values=30, per_second=1 / 10)),
        Group(1, Publishing(qos=2, persistent=True)),
        Group(10, Publishing(will=True, sleeps=True, per_second=1 / 10)),
    ],
    dashboard_qos=1,
)
