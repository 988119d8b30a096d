"""Memory and disk space while readings pile up in an outage."""

import itertools
from functools import partial
from typing import NamedTuple

from .. import readings
from ..gateways import Gateway, Mosquitto
from ..jobs import Job
from ..site import open_site
from ..table import Bench, Table, figure, markdown
from ..uplink import LTE


class Use(NamedTuple):
    memory_bytes: int
    disk_bytes: int


def measure(bench: Bench) -> Table:
    most = bench.size(1_000_000, quick=20_000)
    counts = [0, most // 10, most]
    jobs = [Job(partial(_uses, gateway, counts)) for gateway in (bench.plain, Mosquitto())]
    rows = [
        [
            f"{count:,}",
            _mebibytes(ours.memory_bytes),
            _mebibytes(theirs.memory_bytes),
            _mebibytes(ours.disk_bytes),
        ]
        for count, ours, theirs in zip(counts, jobs[0].result(), jobs[1].result())
    ]
    return Table(
        markdown(["readings queued", "tidegate", "Mosquitto", "tidegate's files"], rows),
        [f"Memory with {most:,} readings queued", *rows[-1][1:3]],
    )


def _uses(gateway: Gateway, counts: list[int]) -> list[Use]:
    source, uses = readings.of_site(), []
    with open_site(gateway, LTE) as site:
        client = site.client()
        for queued, count in itertools.pairwise([0, *counts]):
            client.flood(itertools.islice(source, count - queued))
            uses.append(Use(site.broker.peak_memory_bytes(), site.card.bytes_used()))
    return uses


def _mebibytes(count: int) -> str:
    return f"{figure(count / (1 << 20))} MiB"
