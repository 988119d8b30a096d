"""The devices of a made-up home. "A home" in docs/measurements.md describes them."""

import itertools
import random
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from .devices import Client, Publishing, will_topic
from .readings import BRANCH, Reading
from .system import sleep_until

# The period of each habit divides this, so all rounds have the same messages.
ROUND_SECONDS = 300
JSON_BYTES = 250
STATE_BYTES = 5
TELEMETRY = Publishing(qos=0, will=True)
STATES = TELEMETRY._replace(retain=True)


class Habit(NamedTuple):
    """Something that a device does again and again."""

    period_seconds: int
    action: Callable[[], None]


class Home:
    """Connects its devices, and publishes a first value on each topic."""

    def __init__(self) -> None:
        self.published: list[Reading] = []
        habits = [*self._zigbee2mqtt(), *self._tasmota(), *self._esphome(), *self._sleepers()]
        for habit in habits:
            habit.action()
        self._seconds = itertools.cycle(_timetable(habits))

    def live(self, seconds: int) -> None:
        """Goes on where the last call has ended."""
        begin = time.monotonic()
        for second, actions in enumerate(itertools.islice(self._seconds, seconds)):
            for fraction in sorted(actions):
                sleep_until(begin + second + fraction)
                actions[fraction]()
        sleep_until(begin + seconds)

    def _zigbee2mqtt(self) -> Iterator[Habit]:
        client = Client("zigbee2mqtt", TELEMETRY)
        for number in range(60):
            yield Habit(30, partial(self._publish, client, JSON_BYTES, f"zigbee2mqtt/device-{number}"))

    def _tasmota(self) -> Iterator[Habit]:
        for number in range(10):
            name = f"plug-{number}"
            topics = [f"tele/{name}/STATE", f"tele/{name}/SENSOR"]
            yield Habit(300, partial(self._publish, Client(name, TELEMETRY), JSON_BYTES, *topics))

    def _esphome(self) -> Iterator[Habit]:
        for number in range(12):
            name = f"esphome-{number}"
            client = Client(name, STATES._replace(persistent=True))
            for topic in _state_topics(name, 6):
                yield Habit(60, partial(self._publish, client, STATE_BYTES, topic))

    def _sleepers(self) -> Iterator[Habit]:
        for number in range(6):
            yield Habit(300, partial(self._wake, f"sleeper-{number}"))

    def _wake(self, name: str) -> None:
        client = Client(name, STATES)
        self._send(client, Reading(will_topic(name), "online"))
        self._publish(client, STATE_BYTES, *_state_topics(name, 3))
        client.disconnect()

    def _publish(self, client: Client, payload_bytes: int, *topics: str) -> None:
        for topic in topics:
            digits = random.choices("0123456789", k=payload_bytes)
            self._send(client, Reading(f"{BRANCH}/{topic}", "".join(digits)))

    def _send(self, client: Client, reading: Reading) -> None:
        client.publish(reading)
        self.published.append(reading)


def _state_topics(device: str, count: int) -> list[str]:
    return [f"{device}/sensor/value-{number}/state" for number in range(count)]


def _timetable(habits: list[Habit]) -> list[dict[float, Callable[[], None]]]:
    """For each second of a round, what happens at which fraction of it. The same in each run."""
    chance = random.Random(0)
    seconds: list[dict[float, Callable[[], None]]] = [{} for _ in range(ROUND_SECONDS)]
    for period, action in habits:
        fraction = chance.random()
        for second in range(chance.randrange(period), ROUND_SECONDS, period):
            seconds[second][fraction] = action
    return seconds
