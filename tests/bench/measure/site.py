"""A gateway on its card, an uplink and a central broker. A process has one site: run it as a `Job`."""

import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from . import nats
from .card import Card, with_slow_syncs
from .central import CA, Central, Settings
from .dashboard import Dashboard
from .devices import PORT, Publisher, Publishing, connect
from .gateways import Gateway, NatsLeaf, Tidegate
from .readings import BRANCH, Reading
from .system import SCRATCH, NotMeasured, Process, run, wait_for
from .uplink import CENTRAL_ADDRESS, GATEWAY_ADDRESS, Link, Uplink, add_route, new_host

LOG_LINES_SHOWN = 8


class Site:
    """The calling thread ends up in the gateway's network. The uplink is down until `connect`."""

    def __init__(
        self,
        gateway: Gateway,
        link: Link,
        settings: Settings,
        folder: Path,
        cleanup: ExitStack,
        *,
        lazytime: bool,
        sync_millis: int,
    ) -> None:
        self._folder = folder
        self._cleanup = cleanup
        self._link = link
        self._speaks_nats = isinstance(gateway, NatsLeaf)
        central_tun = new_host(CENTRAL_ADDRESS)
        add_route(GATEWAY_ADDRESS)
        self.central = _start_central(gateway, settings, folder, cleanup)
        self.uplink = Uplink(link, new_host(GATEWAY_ADDRESS), central_tun)
        self.card = Card(folder / "card", lazytime)
        cleanup.callback(self.card.unmount)
        (folder / "gateway").mkdir()
        self.configured = gateway.configure(folder / "gateway", self.card.folder, CA)
        self._wrapper = with_slow_syncs(folder, sync_millis) if sync_millis else []
        self.broker = self._start_broker()
        cleanup.callback(lambda: self.broker.kill())
        self._await_broker()
        # A power cut is to take readings, and not the files that a broker has just created.
        run("sync", "--file-system", self.card.folder)

    def client(self, client_id: str = "collector", how: Publishing | None = None) -> Publisher:
        return nats.Client() if self._speaks_nats else connect(client_id, how or Publishing())

    def dashboard(self, qos: int, persistent: bool = True) -> Dashboard:
        return Dashboard(self._folder, self._cleanup, qos, persistent)

    def connect(self) -> None:
        add_route(CENTRAL_ADDRESS)

    def flush(self) -> None:
        """Sends one more message, and waits for it. All that was queued before has arrived by then."""
        last = Reading(f"{BRANCH}/last", str(time.monotonic()))
        self.client().publish(last)
        self.await_arrival([last])

    def await_arrival(self, readings: Iterable[Reading]) -> None:
        """Also waits for the acknowledgements that follow."""
        wanted = set(readings)
        wait_for(f"{len(wanted)} readings to arrive", lambda: wanted <= self.central.arrivals().keys())
        time.sleep(1 + 2 * self._link.round_trip_seconds)

    def cut_power(self) -> None:
        # The signal comes first, so that the broker acknowledges nothing after the cut.
        self.broker.child.kill()
        self.card.cut_power()
        self.broker.kill()

    def restore_power(self) -> None:
        self.card.restore_power()
        self.broker = self._start_broker()
        self._await_broker()

    def _await_broker(self) -> None:
        self.broker.wait_for_port(PORT)
        if self._speaks_nats:
            nats.create_leaf_stream()

    def _start_broker(self) -> Process:
        return Process(self._folder / "gateway.log", *self._wrapper, *self.configured.command)


def _start_central(gateway: Gateway, settings: Settings, folder: Path, cleanup: ExitStack) -> Central | nats.Hub:
    if isinstance(gateway, NatsLeaf):
        return nats.Hub(folder, cleanup, gateway.program)
    unpacker = gateway.program if isinstance(gateway, Tidegate) and gateway.metered else None
    return Central(folder, cleanup, settings, unpacker)


@contextmanager
def open_site(
    gateway: Gateway, link: Link, settings: Settings = Settings.RECIPE, *, lazytime: bool = False, sync_millis: int = 0
) -> Iterator[Site]:
    """`lazytime` is a mount option of the card, and `sync_millis` is added to each sync. A failure is reported with the end of each log."""
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=SCRATCH)))
        try:
            yield Site(gateway, link, settings, folder, cleanup, lazytime=lazytime, sync_millis=sync_millis)
        except (NotMeasured, OSError) as error:
            logs = [
                f"{log.stem}: {line}"
                for log in sorted(folder.glob("*.log"))
                for line in log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            ]
            raise NotMeasured("\n".join([f"{gateway} over {link.name}: {error}", *logs])) from error
