"""What reaches the card in a day of a long outage, with the rare work that the table of the card misses.

tidegate moves its backlog out of the write-ahead log at a checkpoint, every few minutes. So the count runs from
the end of one checkpoint to the end of a later one. A window of a fixed length would hold one checkpoint more
or less, depending on where it begins. A *round* is the time between two checkpoints.

Mosquitto writes its whole queue at each save, so its figure is that of the first day: it gets the readings of two
intervals at once, saves after each, and the growth is extrapolated.
"""

import itertools
import json
import signal
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from .. import readings
from ..devices import Devices, Publishing
from ..gateways import Gateway, Tidegate
from ..jobs import Job
from ..site import Site, open_site
from ..system import NotMeasured, run, wait_for
from ..table import Bench, Table, figure
from ..uplink import LTE
from . import card

NAME = "long-outage"
# The marker of the figure with `lazytime`, on the page that advises that mount option.
LAZYTIME = "lazytime"
ROUNDS = 3
# NATS has no checkpoints. It has one round, which holds six of its syncs.
NATS_ROUND_SECONDS = 720
# With 50 readings a second, a checkpoint comes every four minutes.
CHECKPOINT_WAIT_SECONDS_MAX = 900
POLL_SECONDS = 2
# Mosquitto's default `autosave_interval`.
AUTOSAVE_SECONDS = 1800


class Count(NamedTuple):
    """The card's counter at one moment."""

    at: float
    bytes_written: int


class Window(NamedTuple):
    seconds: float
    bytes_written: int
    readings: int

    def bytes_per_day(self) -> float:
        return self.bytes_written / self.seconds * card.DAY_SECONDS

    def bytes_per_reading(self) -> float:
        return self.bytes_written / self.readings


class Outage(NamedTuple):
    # The window of the card's table, which ends before the first checkpoint.
    early: Window
    # All rounds together, and each of them.
    steady: Window
    rounds: list[Window]


def measure(bench: Bench) -> Table:
    return start(bench)()


def start(bench: Bench) -> Callable[[], Table]:
    """Returns the function that waits for the table."""
    jobs = {gateway.title(): Job(partial(_outage, bench, gateway)) for gateway in bench.in_long_outage()}
    lazy_job = Job(partial(_outage, bench, bench.relaxed, lazytime=True))
    mosquitto_job = Job(partial(_mosquittos_first_day, bench))

    def finish() -> Table:
        outages = {title: job.result() for title, job in jobs.items()}
        lazy = lazy_job.result()
        for title, outage in [*outages.items(), (f"{bench.relaxed.title()}, with lazytime", lazy)]:
            print(f"{title}: {_each_round(outage)}", flush=True)

        steady = {title: outage.steady for title, outage in outages.items()}
        a_day = {title: card.gigabytes(window.bytes_per_day()) for title, window in steady.items()}
        a_reading = {title: figure(round(window.bytes_per_reading())) for title, window in steady.items()}
        headline = {title: f"{gigabytes} GB" for title, gigabytes in a_day.items()}
        headline[bench.mosquitto.title()] = f"{card.gigabytes(mosquitto_job.result())} GB on the first day"
        columns = [
            (card.PER_READING, a_reading),
            (card.PER_DAY, a_day),
            (card.HEADLINE, headline),
        ]
        saving = f"from {a_day[bench.relaxed.title()]} to {card.gigabytes(lazy.steady.bytes_per_day())} GB"
        return Table(_paragraph(bench, outages), columns, [(LAZYTIME, saving)])

    return finish


def _each_round(outage: Outage) -> str:
    """Shows whoever measures whether the state was steady."""
    rounds = [f"{each.bytes_per_day() / 1e9:.3f} in {each.seconds:.0f} s" for each in outage.rounds]
    return f"GB a day at first {outage.early.bytes_per_day() / 1e9:.3f}, and in the rounds {', '.join(rounds)}"


def _paragraph(bench: Bench, outages: dict[str, Outage]) -> str:
    """The length of this run, and by how much the early window falls short."""
    plain = outages[bench.plain.title()]
    relaxed = outages[bench.relaxed.title()]
    minutes = [outage.steady.seconds / 60 for outage in outages.values()]
    return (
        f"That run counted {len(plain.rounds)} checkpoints, and at least {min(minutes):.0f} minutes for each gateway. "
        f"The checkpoints added {_shortfall(plain)} to each reading, and {_shortfall(relaxed)} with `relaxed`."
    )


def _shortfall(outage: Outage) -> str:
    early = outage.early.bytes_per_reading()
    more = outage.steady.bytes_per_reading() - early
    return f"{more:.0f} B ({more / early * 100:.0f} %)"


def _outage(bench: Bench, gateway: Gateway, lazytime: bool = False) -> Outage:
    sensors = [readings.of_sensor(number) for number in range(readings.SENSORS)]
    # The quick run publishes faster, so that it reaches checkpoints too.
    how = Publishing(per_second=bench.size(1, quick=20))
    with open_site(gateway, LTE, lazytime=lazytime) as site:
        devices = Devices(sensors, how, site.client)
        early = []
        for seconds in card.warm_up_and_window(bench):
            time.sleep(seconds)
            early.append(_count(site))

        if isinstance(gateway, Tidegate):
            ends = [_count_after_checkpoint(site) for _ in range(1 + bench.size(ROUNDS, quick=1))]
        else:
            ends = [_count_after_flush(site)]
            time.sleep(bench.size(NATS_ROUND_SECONDS, quick=4))
            ends.append(_count_after_flush(site))

        devices.stop()
        if devices.errors:
            raise NotMeasured(f"a device failed: {devices.errors[0]}")

    def window(begin: Count, end: Count) -> Window:
        sent = sum(begin.at <= each.sent_at < end.at for each in devices.acknowledged)
        return Window(end.at - begin.at, end.bytes_written - begin.bytes_written, sent)

    rounds = [window(begin, end) for begin, end in itertools.pairwise(ends)]
    return Outage(window(early[0], early[1]), window(ends[0], ends[-1]), rounds)


def _mosquittos_first_day(bench: Bench) -> float:
    """The bytes of all saves in the first day of an outage."""
    sensors = [readings.of_sensor(number) for number in range(readings.SENSORS)]
    each_second = itertools.chain.from_iterable(zip(*sensors))
    interval_readings = readings.SENSORS * bench.size(AUTOSAVE_SECONDS, quick=20)
    saves = []
    with open_site(bench.mosquitto, LTE) as site:
        client = site.client()
        for _ in range(2):
            client.flood(itertools.islice(each_second, interval_readings))
            saves.append(_bytes_of_save(site))

    first, second = saves
    return sum(first + (second - first) * earlier for earlier in range(card.DAY_SECONDS // AUTOSAVE_SECONDS))


def _bytes_of_save(site: Site) -> int:
    """Mosquitto saves at SIGUSR1: it writes a new file, and renames it."""
    database = site.card.folder / "mosquitto.db"
    size = database.stat().st_size if database.exists() else 0
    before = _count_after_flush(site)
    site.broker.child.send_signal(signal.SIGUSR1)
    wait_for("Mosquitto to save", lambda: database.exists() and database.stat().st_size > size)
    return _count_after_flush(site).bytes_written - before.bytes_written


def _count(site: Site) -> Count:
    return Count(time.monotonic(), site.card.bytes_written())


def _count_after_flush(site: Site) -> Count:
    """NATS leaves up to two minutes of readings in the page cache. Without the flush, a window would gain or
    lose those, depending on where it is cut."""
    run("sync", "--file-system", site.card.folder)
    return _count(site)


def _count_after_checkpoint(site: Site) -> Count:
    """Waits for the end of the next checkpoint."""
    before = _checkpoints(site)
    deadline = time.monotonic() + CHECKPOINT_WAIT_SECONDS_MAX
    while _checkpoints(site) == before:
        if time.monotonic() > deadline:
            raise NotMeasured(f"waited {CHECKPOINT_WAIT_SECONDS_MAX} s for a checkpoint")
        time.sleep(POLL_SECONDS)
    return _count(site)


def _checkpoints(site: Site) -> int:
    program, _run, *files = site.configured.command
    return int(json.loads(run(program, "status", "--json", *files))["store"]["checkpoints"])
