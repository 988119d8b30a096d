"""How long a battery device is awake: from its TCP connect to the PUBACK of its last reading."""

import itertools
import statistics
import time
from functools import partial
from typing import NamedTuple

from .. import readings
from ..devices import Client, Publishing
from ..gateways import Gateway
from ..jobs import Job
from ..readings import Reading
from ..site import open_site
from ..table import Bench, Table, figure, markdown
from ..uplink import LTE

SYNC_MILLIS = 10
UPLINK = LTE._replace(name="LTE with 100 ms", round_trip_seconds=0.1)
# More wakings than the gateway has commits without a delay after its start.
FIRST_ROUNDS = 6
# Longer than the round trip and the longest acknowledgement delay, so that each device has the gateway alone.
PAUSE_SECONDS = 0.4


class Waking(NamedTuple):
    readings: int
    persistent: bool
    will: bool = False

    def cells(self) -> list[str]:
        session = "persistent" if self.persistent else "clean"
        return [str(self.readings), f"{session}, with a will" if self.will else session]


WAKINGS = [Waking(1, False), Waking(3, False), Waking(1, True), Waking(3, True), Waking(1, True, will=True)]
IN_README = Waking(1, True)


def measure(bench: Bench) -> Table:
    gateways: list[Gateway] = [bench.plain, bench.relaxed, bench.mosquitto]
    rounds = bench.size(15, quick=1)
    columns = {gateway.title(): Job(partial(_millis, gateway, rounds)).result() for gateway in gateways}

    rows = [[*waking.cells(), *(figure(column[waking]) for column in columns.values())] for waking in WAKINGS]
    table = markdown(["readings", "session", *columns], rows)
    headline = {title: f"{figure(column[IN_README])} ms" for title, column in columns.items()}
    return Table(table, [("a battery device is awake for", headline)])


def _millis(gateway: Gateway, rounds: int) -> dict[Waking, float]:
    """The median of each kind of waking."""
    times: dict[Waking, list[float]] = {waking: [] for waking in WAKINGS}
    sensor = readings.of_sensor(0)
    sent: list[Reading] = []
    with open_site(gateway, UPLINK, sync_millis=SYNC_MILLIS) as site:
        site.connect()
        site.flush()
        for _ in range(FIRST_ROUNDS + rounds):
            for number, waking in enumerate(WAKINGS):
                values = list(itertools.islice(sensor, waking.readings))
                times[waking].append(_wake(f"sleeper-{number}", waking, values))
                sent += values
                time.sleep(PAUSE_SECONDS)
        site.await_arrival(sent)
    return {waking: 1000 * statistics.median(seconds[FIRST_ROUNDS:]) for waking, seconds in times.items()}


def _wake(client_id: str, waking: Waking, values: list[Reading]) -> float:
    """Returns the seconds awake. The device awaits each PUBACK."""
    begun = time.monotonic()
    client = Client(client_id, Publishing(persistent=waking.persistent, will=waking.will))
    for value in values:
        client.publish(value)
    seconds = time.monotonic() - begun
    client.disconnect()
    return seconds
