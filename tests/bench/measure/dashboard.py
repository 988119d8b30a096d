"""A subscriber at the gateway that reads everything."""

from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

from .devices import PASSWORD, PORT, USER
from .readings import BRANCH, Reading
from .system import Process, run, wait_for


class Dashboard:
    """Runs in the network of the calling thread, until `cleanup` ends."""

    def __init__(self, folder: Path, cleanup: ExitStack, qos: int, persistent: bool) -> None:
        self._output = folder / "dashboard"
        client = ["-h", "127.0.0.1", "-p", str(PORT), "-u", USER, "-P", PASSWORD, "-q", str(qos)]
        session = ["-i", "dashboard", "-t", f"{BRANCH}/#"]
        if persistent:
            session.append("-c")
        subscriber = Process(self._output, "mosquitto_sub", *client, *session, "-v")
        cleanup.callback(subscriber.kill)
        probe = Reading(f"{BRANCH}/dashboard", "subscribed")
        run("mosquitto_pub", *client, "--retain", "-t", probe.topic, "-m", probe.payload)
        self.await_arrival([probe])

    def await_arrival(self, readings: Iterable[Reading]) -> None:
        wanted = {f"{reading.topic} {reading.payload}" for reading in readings}
        wait_for("readings at the dashboard", lambda: wanted.issubset(self._output.read_text().splitlines()))
