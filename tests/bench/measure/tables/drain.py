"""Readings per second that reach the central subscriber from a backlog."""

import bisect
import itertools
import time
from functools import partial
from typing import NamedTuple

from .. import readings
from ..central import Settings
from ..gateways import RECIPE_IN_FLIGHT, Gateway, Mosquitto
from ..jobs import Job
from ..site import open_site
from ..system import NotMeasured, wait_for
from ..table import Bench, Table, figure, markdown
from ..uplink import LTE, NARROWBAND, SATELLITE, Link

# No reading takes fewer bytes on the uplink, so a backlog that is sized by these outlasts the measurement.
PLAIN_BYTES_MIN = 120
PACKED_BYTES_MIN = 15


class Case(NamedTuple):
    gateway: Gateway
    central: Settings
    reading_bytes_min: int = PLAIN_BYTES_MIN

    def title(self) -> str:
        if isinstance(self.gateway, Mosquitto) and self.gateway.in_flight_max:
            return f"{self.gateway.title()}, `max_inflight_messages {self.gateway.in_flight_max}`"
        return self.gateway.title()


class Window(NamedTuple):
    """Seconds after the first arrival."""

    begin: int
    end: int


def measure(bench: Bench) -> Table:
    cases = [
        Case(bench.mosquitto, Settings.DEFAULTS),
        Case(bench.plain, Settings.DEFAULTS),
        Case(bench.mosquitto._replace(in_flight_max=RECIPE_IN_FLIGHT), Settings.RECIPE),
        Case(bench.plain, Settings.RECIPE),
        Case(bench.metered, Settings.RECIPE, PACKED_BYTES_MIN),
    ]
    short = Window(bench.size(2, quick=0), bench.size(7, quick=1))
    long = Window(bench.size(15, quick=1), bench.size(60, quick=4))
    # LTE can fill a core, so each of its cases runs alone. The slow links leave the machine nearly idle.
    rates = {LTE: [Job(partial(_rate, case, LTE, short)).result() for case in cases]}
    slow = {
        link: [Job(partial(_rate, case, link, long)) for case in cases] for link in (SATELLITE, NARROWBAND)
    }
    rates |= {link: [job.result() for job in jobs] for link, jobs in slow.items()}
    rows = [
        [case.title(), case.central.value, *map(figure, of_case)]
        for case, of_case in zip(cases, zip(*rates.values()))
    ]
    return Table(
        markdown(["gateway", "central Mosquitto", *(link.name for link in rates)], rows)
    )


def _rate(case: Case, link: Link, window: Window) -> float:
    seconds = window.end + 1 + 10 * link.round_trip_seconds
    backlog = int(seconds * link.bytes_per_second / case.reading_bytes_min)
    with open_site(case.gateway, link, case.central) as site:
        site.client().flood(itertools.islice(readings.of_site(), backlog))
        site.connect()
        wait_for("the first reading", site.central.arrivals)
        time.sleep(window.end)
        moments = site.central.arrivals().values()
        first = next(iter(moments))

        def has_passed_the_end() -> bool:
            arrivals = site.central.arrivals()
            last = next(reversed(arrivals.values()))
            if last < first + window.end and len(arrivals) == backlog:
                raise NotMeasured(f"a backlog of {backlog} was too small")
            return last >= first + window.end

        wait_for("the backlog to drain", has_passed_the_end)
        return _per_second([moment - first for moment in moments], window)


def _per_second(moments: list[float], window: Window) -> float:
    """Readings arrive in bursts. Both ends move on to the next arrival, so that whole bursts are counted."""
    end = bisect.bisect_left(moments, window.end)
    begin = min(bisect.bisect_left(moments, window.begin), end - 1)
    return (end - begin) / (moments[end] - moments[begin])
