"""What a site costs whose devices each send one reading a second: processor time, wake-ups and uplink bytes."""

import itertools
import random
import statistics
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple, TypeVar

from .. import readings
from ..central import Settings
from ..devices import PASSWORD, Client, Publishing
from ..gateways import (
    RECIPE_IN_FLIGHT,
    Gateway,
    NatsLeaf,
    Passwords,
    generate_password,
    numbered_user,
)
from ..jobs import Job
from ..site import Site, open_site
from ..system import sleep_until
from ..table import Bench, Table, figure, markdown
from ..uplink import LTE, Link

Result = TypeVar("Result")
# The first commits after a start are made without any acknowledgement delay, and TCP's window grows meanwhile.
WARM_UP_SECONDS = 3
HEADLINE_DEVICES = 200
# One such round trip is shorter than the acknowledgement delay, and two are longer.
FAR_MILLIS = 140


class Cost(NamedTuple):
    microseconds: float
    wake_ups: float
    uplink_bytes: float
    written_bytes: float

    def cell(self) -> str:
        cell = f"{figure(self.microseconds)} µs; {self.wake_ups:.2f} wake-ups"
        return f"{cell}; {figure(self.uplink_bytes)} B" if self.uplink_bytes else cell

    def times(self, other: "Cost") -> float:
        """The ratio of CPU time."""
        return self.microseconds / other.microseconds


class Scene(NamedTuple):
    devices: int
    is_online: bool
    seconds: int
    link: Link = LTE
    central: Settings = Settings.RECIPE


def measure(bench: Bench) -> Table:
    runs = bench.size(3, quick=1)
    costs = _costs(bench, runs)
    return costs._replace(markdown="\n\n".join([costs.markdown, _logins(bench, runs), _far_central_broker(bench)]))


def _costs(bench: Bench, runs: int) -> Table:
    seconds = bench.size(5, quick=1)
    backlog = bench.size(20_000, quick=1_000)
    crowds = (50, HEADLINE_DEVICES, bench.size(2_000, quick=300))
    peers = [peer._replace(passwords=Passwords(), in_flight_max=RECIPE_IN_FLIGHT) for peer in bench.mosquittos()]
    gateways: list[Gateway] = [bench.plain, *peers]
    scenes: dict[str, Callable[[Gateway], Cost]] = {
        f"{devices:,} devices, {state}": partial(_steady, scene=Scene(devices, is_online, seconds))
        for state, is_online in (("online", True), ("in an outage", False))
        for devices in crowds
    }
    scenes[f"draining {backlog:,} readings"] = partial(_drain, backlog=backlog)
    costs = {title: list(map(_median, _in_turns(scene, gateways, runs))) for title, scene in scenes.items()}

    titles = [gateway.title() for gateway in gateways]
    rows = [
        [title, own.cell(), *(peer.cell() for peer in others), *(_ratio(own.times(peer)) for peer in others)]
        for title, (own, *others) in costs.items()
    ]
    head = ["for each reading", *titles, *(f"ratio of CPU time to {peer.version()}" for peer in peers)]

    cells = [f"{figure(cost.microseconds)} µs" for cost in costs[f"{HEADLINE_DEVICES} devices, online"]]
    headline = (f"CPU time for each reading, {HEADLINE_DEVICES} devices", dict(zip(titles, cells)))
    return Table(markdown(head, rows), [headline])


def _ratio(value: float) -> str:
    return f"{value:.2f}"


def _logins(bench: Bench, runs: int) -> str:
    users = bench.size(500, quick=20)
    generated = generate_password(bench.plain.program)
    gateways: dict[str, Gateway] = {
        "tidegate, with generated passwords": bench.plain._replace(passwords=Passwords(users, generated=generated)),
        "tidegate, with typed passwords": bench.plain._replace(passwords=Passwords(users)),
        "tidegate, after `passwd --scram`": bench.plain._replace(passwords=Passwords(users, scram=True)),
        "tidegate, with Mosquitto's hash": bench.plain._replace(passwords=Passwords(users, of_mosquitto=True)),
        bench.mosquitto.title(): bench.mosquitto._replace(passwords=Passwords(users)),
    }
    times = _in_turns(partial(_login_seconds, users=users), list(gateways.values()), runs)
    rows = [[title, f"{figure(statistics.median(of_one))} s"] for title, of_one in zip(gateways, times)]
    return markdown(["after a start", f"until {users} devices have logged in"], rows)


def _far_central_broker(bench: Bench) -> str:
    """These only count bytes, so they run side by side."""
    scene = Scene(50, True, bench.size(30, quick=2), LTE._replace(round_trip_seconds=FAR_MILLIS / 1000))
    centrals = [Settings.RECIPE, Settings.NO_DELAY]
    jobs = [Job(partial(_steady, bench.plain, scene._replace(central=central))) for central in centrals]
    rows = [
        [central.value, f"{cost.written_bytes:.0f} B", f"{cost.uplink_bytes:.0f} B"]
        for central, cost in zip(centrals, (job.result() for job in jobs))
    ]
    head = [f"central Mosquitto at a round trip of {FAR_MILLIS} ms", "written for each reading", "on the uplink"]
    return markdown(head, rows)


def _in_turns(scene: Callable[[Gateway], Result], gateways: list[Gateway], runs: int) -> list[Sequence[Result]]:
    """The results of each gateway. One runs at a time, since a busy machine makes a broker batch its work."""
    turns = [[Job(partial(scene, gateway)).result() for gateway in gateways] for _ in range(runs)]
    return list(zip(*turns))


def _median(costs: Sequence[Cost]) -> Cost:
    return Cost(*map(statistics.median, zip(*costs)))


def _cost_of_each(site: Site, count: int, work: Callable[[], None]) -> Cost:
    begun = time.monotonic()
    written_before = site.card.bytes_written()
    before = site.broker.usage()
    work()
    after = site.broker.usage()
    return Cost(
        (after.nanoseconds - before.nanoseconds) / 1000 / count,
        (after.wake_ups - before.wake_ups) / count,
        site.uplink.bytes_since(begun) / count,
        (site.card.bytes_written() - written_before) / count,
    )


def _steady(gateway: Gateway, scene: Scene) -> Cost:
    devices, is_online, seconds, link, central = scene
    chance = random.Random(devices)
    moments = sorted(chance.random() for _ in range(devices))
    sent = list(itertools.islice(readings.of_site(), devices * (WARM_UP_SECONDS + seconds)))
    with open_site(gateway, link, central) as site:
        if is_online:
            site.connect()
            site.flush()
        clients = [Client(f"device-{number}", Publishing()) for number in range(devices)]
        begun = time.monotonic()

        def publish(laps: range) -> None:
            """One thread plays all devices. Each has its last PUBACK before it sends again."""
            for lap in laps:
                for client, moment, reading in zip(clients, moments, sent[lap * devices :]):
                    sleep_until(begun + lap + moment)
                    client.await_pubacks(min(lap, 1))
                    client.send(reading)

        publish(range(WARM_UP_SECONDS))
        measured = range(WARM_UP_SECONDS, WARM_UP_SECONDS + seconds)
        cost = _cost_of_each(site, devices * seconds, partial(publish, measured))
        if is_online:
            site.await_arrival(sent)
        return cost


def _drain(gateway: Gateway, backlog: int) -> Cost:
    sent = list(itertools.islice(readings.of_site(), backlog))
    with open_site(gateway, LTE) as site:
        site.client().flood(sent)

        def drain() -> None:
            site.connect()
            site.await_arrival(sent)

        return _cost_of_each(site, backlog, drain)


def _login_seconds(gateway: Gateway, users: int) -> float:
    passwords = None if isinstance(gateway, NatsLeaf) else gateway.passwords
    generated = passwords and passwords.generated
    password = generated.text if generated else PASSWORD

    def log_in(user: str) -> Client:
        return Client(user, Publishing(user=user, password=password))

    with open_site(gateway, LTE), ThreadPoolExecutor(users) as threads:
        begun = time.monotonic()
        list(threads.map(log_in, map(numbered_user, range(users))))
        return time.monotonic() - begun
