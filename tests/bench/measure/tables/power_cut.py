"""Acknowledged readings that never arrive, after power cuts during an outage."""

import random
import time
from functools import partial
from typing import NamedTuple

from .. import readings
from ..devices import Devices, Publishing
from ..gateways import Gateway
from ..jobs import Job
from ..site import open_site
from ..system import NotMeasured
from ..table import Bench, Table, figure, markdown
from ..uplink import LAN

# The longest pause before a cut, as a multiple of the shortest.
PAUSE_SPREAD = 1.5
PER_SECOND = 4
NEARLY_ALL = 0.99


class Loss(NamedTuple):
    lost: int
    acknowledged: int
    cuts: int
    # A cut took as much as the shortest pause holds, so longer pauses could have lost more.
    is_capped: bool

    def at_each_cut(self) -> str:
        """The mean."""
        if self.lost == 0:
            return "none"
        # The mean would only be the time between two cuts.
        if self.lost >= NEARLY_ALL * self.acknowledged:
            return "everything" if self.lost == self.acknowledged else "nearly everything"
        seconds = self.lost / self.cuts / (PER_SECOND * readings.SENSORS)
        span = f"{figure(seconds)} s" if seconds >= 1 else f"{figure(seconds * 1000)} ms"
        return f"{span}, capped by the time between cuts" if self.is_capped else f"the last {span}"


def measure(bench: Bench) -> Table:
    cuts = bench.size(5, quick=2)
    # Brokers that sync on a timer, and the kernel's own writeback, get their chance between two cuts.
    pause_seconds = bench.size(60, quick=3)
    gateways = bench.gateways()
    jobs = [Job(partial(_loss, gateway, cuts, pause_seconds)) for gateway in gateways]
    losses = [job.result() for job in jobs]
    rows = [
        [gateway.title(), f"{loss.lost:,} of {loss.acknowledged:,}", loss.at_each_cut()]
        for gateway, loss in zip(gateways, losses)
    ]
    return Table(
        markdown(["gateway", f"acknowledged readings lost in {cuts} cuts", "mean loss at a cut"], rows),
        [("mean loss at a power cut", {title: mean for title, _, mean in rows})],
    )


def _loss(gateway: Gateway, cuts: int, pause_seconds: int) -> Loss:
    sensors = [readings.of_sensor(number) for number in range(readings.SENSORS)]
    # The same moments for each gateway.
    chance = random.Random(cuts)
    before_cuts: list[set[readings.Reading]] = []
    with open_site(gateway, LAN) as site:
        for _ in range(cuts):
            devices = Devices(sensors, Publishing(per_second=PER_SECOND), site.client)
            time.sleep(pause_seconds * chance.uniform(1, PAUSE_SPREAD))
            if devices.errors or not devices.acknowledged:
                raise NotMeasured(f"the devices were not publishing at the cut: {devices.errors}")
            site.cut_power()
            devices.stop()
            before_cuts.append({each.reading for each in devices.acknowledged})
            site.restore_power()
        site.connect()
        site.flush()
        arrived = site.central.arrivals().keys()

    acknowledged = set().union(*before_cuts)
    in_shortest_pause = pause_seconds * PER_SECOND * readings.SENSORS
    is_capped = any(len(part - arrived) >= NEARLY_ALL * in_shortest_pause for part in before_cuts)
    return Loss(len(acknowledged - arrived), len(acknowledged), cuts, is_capped)
