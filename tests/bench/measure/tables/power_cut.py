"""Acknowledged readings that never arrive, after power cuts during an outage."""

import random
import time
from functools import partial
from typing import NamedTuple

from .. import readings
from ..devices import Devices, Publishing
from ..gateways import Gateway, Mosquitto
from ..jobs import Job
from ..site import open_site
from ..system import NotMeasured
from ..table import Bench, Table, markdown
from ..uplink import LAN

SECONDS_BEFORE_A_CUT = (3.0, 7.0)


class Loss(NamedTuple):
    lost: int
    acknowledged: int

    def __str__(self) -> str:
        return f"{self.lost:,} of {self.acknowledged:,}"


def measure(bench: Bench) -> Table:
    cuts = bench.size(10, quick=2)
    gateways: dict[str, Gateway] = {
        "tidegate": bench.plain,
        "Mosquitto, which saves every 30 minutes by default": Mosquitto(),
        "Mosquitto with `autosave_interval 1`": Mosquitto("autosave_interval 1"),
    }
    jobs = [Job(partial(_loss, gateway, cuts)) for gateway in gateways.values()]
    losses = [str(job.result()) for job in jobs]
    return Table(
        markdown(["gateway", f"acknowledged readings lost in {cuts} cuts"], list(zip(gateways, losses))),
        [f"Acknowledged readings lost in {cuts} power cuts during an outage", *losses[:2]],
    )


def _loss(gateway: Gateway, cuts: int) -> Loss:
    sensors = [readings.of_sensor(number) for number in range(readings.SENSORS)]
    # The same moments for each gateway.
    chance = random.Random(cuts)
    acknowledged: set[readings.Reading] = set()
    with open_site(gateway, LAN) as site:
        for _ in range(cuts):
            devices = Devices(sensors, Publishing(per_second=4))
            time.sleep(chance.uniform(*SECONDS_BEFORE_A_CUT))
            if devices.errors or not devices.acknowledged:
                raise NotMeasured(f"the devices were not publishing at the cut: {devices.errors}")
            site.cut_power()
            devices.stop()
            acknowledged.update(each.reading for each in devices.acknowledged)
            site.restore_power()
        site.connect()
        site.flush()
        return Loss(len(acknowledged - site.central.arrivals().keys()), len(acknowledged))
