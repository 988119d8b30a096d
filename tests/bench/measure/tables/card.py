"""What reaches the card in a day, and how long a device waits for its acknowledgement."""

import itertools
import statistics
import time
from functools import partial
from typing import NamedTuple

from .. import readings
from ..devices import Devices, Publishing
from ..gateways import Gateway, Mosquitto, Tidegate
from ..jobs import Job
from ..loads import MIXED, Load, alike
from ..site import Site, open_site
from ..system import NotMeasured
from ..table import Bench, Table, figure, markdown
from ..uplink import LTE, SATELLITE, Link

DAY_SECONDS = 86_400
# The columns of this table, and the row of README, in which `long_outage` replaces some cells.
PER_READING = "bytes per reading"
PER_DAY = "GB per day"
HEADLINE = "written to disk in a day"
# The uplink of the rows with those cells.
LONG_OUTAGE = "[long outage](#a-long-outage)"


class Case(NamedTuple):
    load: Load
    # None in an outage.
    link: Link | None
    metered: bool = False


class Wear(NamedTuple):
    bytes_per_reading: float
    bytes_per_day: float
    # None with QoS 0, which has no acknowledgement.
    median_wait_seconds: float | None


SENSORS = alike("QoS 1", Publishing())
QOS_0 = alike("QoS 0", Publishing(qos=0))
BURSTS = alike("QoS 1, bursts of 5", Publishing(streams=True, values=5))
# A steady stream stays within this window, because its holds end at the third message. Without it, one stall
# of this script would put five in flight, and the gateway would hold eight for the rest of the connection.
STEADY = Publishing(streams=True, per_second=50, window=4)
STREAM = alike("QoS 1, one stream of 50 a second", STEADY, devices=1)
QOS_2 = Publishing(qos=2, persistent=True)
# Anonymous, because so many password checks would take processor time from the other cases.
SLEEPING = Publishing(will=True, sleeps=True, anonymous=True)
# The cases in which the peers are measured too.
OUTAGE = Case(SENSORS, None)
MIXED_OUTAGE = Case(MIXED, None)
# The case in which `relaxed` is also measured with a healthy uplink.
MIXED_HEALTHY = Case(MIXED, LTE)
CASES = [
    Case(SENSORS, LTE),
    Case(SENSORS, SATELLITE),
    OUTAGE,
    Case(SENSORS, LTE, metered=True),
    Case(alike("QoS 1, retained", Publishing(retain=True)), LTE),
    Case(QOS_0, LTE),
    Case(QOS_0, None),
    Case(alike("QoS 2, persistent sessions", QOS_2), LTE),
    Case(alike("QoS 2 to a persistent subscriber", QOS_2, dashboard_qos=2), LTE),
    Case(alike("QoS 1, sleepers with a will", SLEEPING), LTE),
    Case(BURSTS, LTE),
    Case(BURSTS, None),
    # Such a device cannot be told from one whose window is full.
    Case(alike("QoS 1, bursts of 4", Publishing(streams=True, values=4)), LTE),
    Case(STREAM, LTE),
    Case(STREAM, None),
    Case(alike("QoS 1, one publisher of 40 a second that waits", Publishing(per_second=40), devices=1), LTE),
    Case(alike("STOMP with receipts", Publishing(stomp=True)), LTE),
    MIXED_HEALTHY,
    MIXED_OUTAGE,
]


def measure(bench: Bench) -> Table:
    warm_up, seconds = warm_up_and_window(bench)
    runs: list[tuple[Gateway, Case]] = [(_tidegate(bench, case), case) for case in CASES]
    runs += [(bench.relaxed, case) for case in (OUTAGE, MIXED_HEALTHY, MIXED_OUTAGE)]
    # The devices of a NATS leaf speak NATS, which has no wills, retained messages or QoS 2.
    runs += [(peer, MIXED_OUTAGE) for peer in bench.peers() if isinstance(peer, Mosquitto)]
    runs += [(peer, OUTAGE) for peer in bench.peers()]
    jobs = [Job(partial(_wear, gateway, case, warm_up, seconds)) for gateway, case in runs]
    wears = [job.result() for job in jobs]

    head = ["gateway", "readings", "uplink", PER_READING, PER_DAY, "acknowledged after (median)"]
    rows = [_row(bench, gateway, case, wear) for (gateway, case), wear in zip(runs, wears)]

    outage = {gateway.title(): wear for (gateway, case), wear in zip(runs, wears) if case is OUTAGE}
    headlines = [
        # Leave this row for the long outage to fill: this count ends before a checkpoint, and before Mosquitto saves.
        (HEADLINE, dict.fromkeys(outage, "")),
        ("a connected device gets its PUBACK after", {title: _wait(wear) for title, wear in outage.items()}),
    ]
    return Table(markdown(head, rows), headlines)


def warm_up_and_window(bench: Bench) -> tuple[int, int]:
    """The seconds before the count, and those of the count."""
    # The hold has settled once the trials after the first minute are over.
    warm_up = bench.size(75, quick=1)
    # Longer than the two minutes after which NATS syncs by default.
    return warm_up, bench.size(130, quick=4)


def gigabytes(count: float) -> str:
    return figure(round(count / 1e9, 2))


def _tidegate(bench: Bench, case: Case) -> Tidegate:
    return Tidegate(
        bench.program,
        metered=case.metered,
        anonymous=any(group.how.anonymous for group in case.load.groups),
        stomp=any(group.how.stomp for group in case.load.groups),
    )


def _row(bench: Bench, gateway: Gateway, case: Case, wear: Wear) -> list[str]:
    is_long = case is OUTAGE and gateway in bench.in_long_outage()
    outage = LONG_OUTAGE if is_long else "down"
    return [
        gateway.title(),
        case.load.title,
        case.link.name if case.link else outage,
        figure(round(wear.bytes_per_reading)),
        gigabytes(wear.bytes_per_day),
        _wait(wear),
    ]


def _wait(wear: Wear) -> str:
    if wear.median_wait_seconds is None:
        return ""
    return f"{figure(wear.median_wait_seconds * 1000)} ms"


def _wear(gateway: Gateway, case: Case, warm_up: int, seconds: int) -> Wear:
    with open_site(gateway, case.link or LTE) as site:
        if case.link:
            site.connect()
            site.flush()
        qos = case.load.dashboard_qos
        dashboard = None if qos is None else site.dashboard(qos)
        groups = _start_devices(site, case.load)
        time.sleep(warm_up)
        begin, before = time.monotonic(), site.card.bytes_written()
        time.sleep(seconds)
        end, written = time.monotonic(), site.card.bytes_written() - before
        for group in groups:
            group.stop()
            if group.errors:
                raise NotMeasured(f"a device failed: {group.errors[0]}")
        published = [each.reading for group in groups for each in group.acknowledged]
        if case.link:
            site.await_arrival(published)
        if dashboard:
            dashboard.await_arrival(published)
    measured = [(group, each) for group in groups for each in group.acknowledged if begin <= each.sent_at < end]
    waits = [each.seconds for group, each in measured if group.how.qos]
    median_wait = statistics.median(waits) if waits else None
    return Wear(written / len(measured), written / (end - begin) * DAY_SECONDS, median_wait)


def _start_devices(site: Site, load: Load) -> list[Devices]:
    sensors = map(readings.of_sensor, itertools.count())
    return [
        Devices(list(itertools.islice(sensors, group.devices)), group.how, site.client, f"device-{number}")
        for number, group in enumerate(load.groups)
    ]
