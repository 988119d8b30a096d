"""The other end of the uplink: a Mosquitto, an unpacker beside it for packs, and a subscriber."""

from contextlib import ExitStack
from enum import Enum
from pathlib import Path

from .readings import BRANCH, NAME, Reading
from .system import ROOT, SCRATCH, Process, run, wait_for
from .uplink import CENTRAL_ADDRESS

CA = SCRATCH / "ca.pem"
CERTIFICATE = SCRATCH / "central.pem"
KEY = SCRATCH / "central.key"
BROKER_PORT = 1883
UNPACKER_PORT = 1884
UNPACKER = f"""
listener = [{{ url = "mqtt://127.0.0.1:{UNPACKER_PORT}" }}]
unpack = [{{ filter = "+/pack" }}]

[[bridge]]
name = "broker"
url = "mqtt://127.0.0.1:{BROKER_PORT}"
client_id = "unpacker"
in = [{{ filter = "+/pack" }}]
"""


class Settings(Enum):
    """How the central Mosquitto is set up. The value is its name in a table."""

    DEFAULTS = "defaults"
    RECIPE = "recipe"
    NO_DELAY = "recipe and `set_tcp_nodelay true`"

    def lines(self) -> str:
        if self is Settings.DEFAULTS:
            return ""
        page = (ROOT / "docs/central-brokers.md").read_text(encoding="utf-8")
        section = page.split("## What the central broker needs\n")[1]
        recipe = section.split("```text\n")[1].split("```")[0]
        return f"{recipe}set_tcp_nodelay true\n" if self is Settings.NO_DELAY else recipe


def make_certificates() -> None:
    """Once, for all sites."""
    request, ca_key = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes"], SCRATCH / "ca.key"
    run(*request, "-subj", "/CN=ca", "-keyout", ca_key, "-out", CA)
    request += ["-CA", str(CA), "-CAkey", str(ca_key), "-addext", "basicConstraints=CA:FALSE"]
    request += ["-addext", f"subjectAltName=IP:{CENTRAL_ADDRESS}"]
    run(*request, "-subj", "/CN=central", "-keyout", KEY, "-out", CERTIFICATE)


class Central:
    """Runs in the network of the calling thread, until `cleanup` ends."""

    def __init__(self, folder: Path, cleanup: ExitStack, settings: Settings, unpacker: Path | None) -> None:
        self._folder, self._cleanup = folder, cleanup
        self._arrivals: dict[Reading, float] = {}
        self._unfinished = ""
        self._start_broker(settings)
        if unpacker:
            self._start_unpacker(unpacker)
        self._subscribe(UNPACKER_PORT if unpacker else BROKER_PORT)

    def arrivals(self) -> dict[Reading, float]:
        """When each reading first arrived, in that order and by the wall clock."""
        *lines, self._unfinished = (self._unfinished + self._received.read()).split("\n")
        for line in lines:
            moment, topic, payload = line.split(" ")
            self._arrivals.setdefault(Reading(topic.removeprefix(f"{NAME}/"), payload), float(moment))
        return self._arrivals

    def _start(self, output: str, *command: str | Path) -> Process:
        process = Process(self._folder / output, *command)
        self._cleanup.callback(process.kill)
        return process

    def _start_broker(self, settings: Settings) -> None:
        config = self._folder / "central.conf"
        config.write_text(f"""
user root
allow_anonymous true
persistence_location {self._folder}/
{settings.lines()}
listener 8883 {CENTRAL_ADDRESS}
certfile {CERTIFICATE}
keyfile {KEY}
listener {BROKER_PORT} 127.0.0.1
""")
        self._start("central-broker.log", "mosquitto", "-c", config).wait_for_port(BROKER_PORT)

    def _start_unpacker(self, program: Path) -> None:
        config, data = self._folder / "unpacker.toml", self._folder / "unpacker"
        config.write_text(UNPACKER)
        unpacker = self._start("unpacker.log", program, "run", "--config", config, "--data-dir", data)
        unpacker.wait_for_port(UNPACKER_PORT)

    def _subscribe(self, port: int) -> None:
        client = ["-h", "127.0.0.1", "-p", str(port), "-q", "1", "--nodelay"]
        self._start("received", "mosquitto_sub", *client, "-t", f"{NAME}/{BRANCH}/#", "-F", "%U %t %p")
        self._received = self._cleanup.enter_context((self._folder / "received").open())
        run("mosquitto_pub", *client, "--retain", "-t", f"{NAME}/{BRANCH}/subscribed", "-m", "yes")
        wait_for("the central subscriber", self.arrivals)
        self._arrivals.clear()
