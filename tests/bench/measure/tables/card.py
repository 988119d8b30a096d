"""What reaches the card in a day, and how long a device waits for its acknowledgement."""

import statistics
import time
from functools import partial
from typing import NamedTuple

from .. import readings
from ..devices import Devices, Publishing
from ..gateways import Gateway, Tidegate
from ..jobs import Job
from ..site import open_site
from ..system import NotMeasured
from ..table import Bench, Table, figure, markdown
from ..uplink import LTE, SATELLITE, Link

DAY_SECONDS = 86_400


class Case(NamedTuple):
    title: str
    how: Publishing
    # None in an outage.
    link: Link | None
    metered: bool = False
    devices: int = readings.SENSORS


class Wear(NamedTuple):
    bytes_per_reading: float
    bytes_per_day: float
    median_wait_seconds: float


# The case in which the peers are measured too.
OUTAGE = Case("QoS 1", Publishing(), None)
CASES = [
    Case("QoS 1", Publishing(), LTE),
    Case("QoS 1", Publishing(), SATELLITE),
    OUTAGE,
    Case("QoS 1", Publishing(), LTE, metered=True),
    Case("QoS 1, retained", Publishing(retain=True), LTE),
    Case("QoS 0", Publishing(qos=0), LTE),
    Case("QoS 0", Publishing(qos=0), None),
    Case("QoS 2, persistent sessions", Publishing(qos=2, persistent=True), LTE),
    Case("QoS 1, bursts of 5", Publishing(streams=True, values=5), LTE),
    Case("QoS 1, bursts of 5", Publishing(streams=True, values=5), None),
    # The worst size: such a device cannot be told from one whose window is full.
    Case("QoS 1, bursts of 4", Publishing(streams=True, values=4), LTE),
    Case("QoS 1, one stream of 50 a second", Publishing(streams=True, per_second=50), LTE, devices=1),
    Case("QoS 1, one stream of 50 a second", Publishing(streams=True, per_second=50), None, devices=1),
    Case("QoS 1, one publisher of 40 a second that waits", Publishing(per_second=40), LTE, devices=1),
    Case("STOMP with receipts", Publishing(stomp=True), LTE),
]


def measure(bench: Bench) -> Table:
    # The hold has settled once the trials after the first minute are over.
    warm_up = bench.size(75, quick=1)
    # Longer than the two minutes after which NATS syncs by default.
    seconds = bench.size(130, quick=4)
    runs: list[tuple[Gateway, Case]] = [
        (Tidegate(bench.program, metered=case.metered, stomp=case.how.stomp), case) for case in CASES
    ]
    runs += [(peer, OUTAGE) for peer in bench.peers()]
    jobs = [Job(partial(_wear, gateway, case, warm_up, seconds)) for gateway, case in runs]
    wears = [job.result() for job in jobs]
    head = ["gateway", "readings", "uplink", "bytes per reading", "GB per day", "acknowledged after (median)"]
    rows = [_row(gateway, case, wear) for (gateway, case), wear in zip(runs, wears)]
    in_outage = [wear for (_, case), wear in zip(runs, wears) if case is OUTAGE]
    headlines = [
        ["written to the card for each reading", *(_kilobytes(wear) for wear in in_outage)],
        ["acknowledged after", *(_wait(wear) for wear in in_outage)],
    ]
    return Table(markdown(head, rows), headlines)


def _row(gateway: Gateway, case: Case, wear: Wear) -> list[str]:
    return [
        gateway.title(),
        case.title,
        case.link.name if case.link else "down",
        figure(round(wear.bytes_per_reading)),
        figure(round(wear.bytes_per_day / 1e9, 2)),
        _wait(wear) if case.how.qos else "",
    ]


def _kilobytes(wear: Wear) -> str:
    return f"{figure(round(wear.bytes_per_reading / 1000, 2))} kB"


def _wait(wear: Wear) -> str:
    return f"{figure(wear.median_wait_seconds * 1000)} ms"


def _wear(gateway: Gateway, case: Case, warm_up: int, seconds: int) -> Wear:
    with open_site(gateway, case.link or LTE) as site:
        if case.link:
            site.connect()
            site.flush()
        sensors = [readings.of_sensor(number) for number in range(case.devices)]
        devices = Devices(sensors, case.how, site.client)
        time.sleep(warm_up)
        begin, before = time.monotonic(), site.card.bytes_written()
        time.sleep(seconds)
        end, written = time.monotonic(), site.card.bytes_written() - before
        devices.stop()
        if devices.errors:
            raise NotMeasured(f"a device failed: {devices.errors[0]}")
        if case.link:
            site.await_arrival(each.reading for each in devices.acknowledged)
    waits = [each.seconds for each in devices.acknowledged if begin <= each.sent_at < end]
    return Wear(written / len(waits), written / (end - begin) * DAY_SECONDS, statistics.median(waits))
