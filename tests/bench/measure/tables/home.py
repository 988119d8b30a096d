"""What reaches the card of a home in a day."""

import time
from collections.abc import Callable
from functools import partial

from ..gateways import Tidegate
from ..home import ROUND_SECONDS, Home
from ..jobs import Job
from ..site import open_site
from ..table import Bench, Table, markdown
from ..uplink import LTE, Link
from .card import DAY_SECONDS, gigabytes


def measure(bench: Bench) -> Table:
    return start(bench)()


def start(bench: Bench) -> Callable[[], Table]:
    """Returns the function that waits for the table."""
    on_mosquitto_conf = bench.plain._replace(mosquitto_conf=True)
    healthy = Job(partial(_bytes_per_day, bench, on_mosquitto_conf, LTE))
    # Only the bridge of `init` queues QoS 0, so only there does an outage cost writes.
    outage = Job(partial(_bytes_per_day, bench, bench.plain, None))

    def finish() -> Table:
        rows = [
            [on_mosquitto_conf.title(), LTE.name, gigabytes(healthy.result())],
            [bench.plain.title(), "down", gigabytes(outage.result())],
        ]
        return Table(markdown(["gateway", "uplink", "GB per day"], rows))

    return finish


def _bytes_per_day(bench: Bench, gateway: Tidegate, link: Link | None) -> float:
    """`link` is None in an outage."""
    with open_site(gateway, link or LTE) as site:
        if link:
            site.connect()
            site.flush()
        home_assistant = site.dashboard(qos=0, persistent=False)
        home = Home()
        # The first value of each topic is written at once, which says nothing about a day.
        home.live(bench.size(60, quick=1))
        begin = time.monotonic()
        before = site.card.bytes_written()
        home.live(bench.size(ROUND_SECONDS, quick=4))
        per_second = (site.card.bytes_written() - before) / (time.monotonic() - begin)
        home_assistant.await_arrival(home.published)
        if link:
            site.await_arrival(home.published)
    return per_second * DAY_SECONDS
