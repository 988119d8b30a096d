"""The tables of the last run and its conditions, kept so that single tables can be measured again."""

import hashlib
import itertools
import json
import os
import statistics
from dataclasses import asdict, dataclass, field
from pathlib import Path

from . import readings
from .gateways import Mosquitto, Tidegate
from .system import NotMeasured
from .table import Table

OWN_BUILD = (
    "A release's containers, static programs and 32-bit packages are not guided, and neither is a package that you build with "
    "`cross/package`. They take more CPU time."
)


@dataclass
class Record:
    program_sha256: str
    gateways: list[str]
    machine: str
    load_average: float
    tables: dict[str, Table] = field(default_factory=dict)
    measured_again: list[str] = field(default_factory=list)

    @staticmethod
    def begin(program: Path, gateways: list[str]) -> "Record":
        return Record(hashlib.sha256(program.read_bytes()).hexdigest(), gateways, machine(), os.getloadavg()[0])

    def resume(self, path: Path, again: list[str]) -> "Record":
        """The saved record of a run like this one, without the tables `again`."""
        saved = Record(**json.loads(path.read_text())) if path.exists() else None
        if not saved or saved._subjects() != self._subjects():
            raise NotMeasured(f"{path} has no run of these programs on this machine: measure all tables first")
        saved.tables = {name: Table(*table) for name, table in saved.tables.items() if name not in again}
        saved.measured_again = sorted({*saved.measured_again, *again})
        return saved

    def _subjects(self) -> list[str]:
        return [self.program_sha256, self.machine, *self.gateways]

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1))

    def conditions(self, program: Path) -> str:
        sample = list(itertools.islice(readings.of_site(), 10_000))
        payload_bytes = statistics.mean(len(reading.payload) for reading in sample)
        topic_bytes = statistics.mean(len(reading.topic) for reading in sample)
        central = Mosquitto(Path("mosquitto")).title()
        again = (
            f", except that {', '.join(self.measured_again)} came from a later one"
            if self.measured_again
            else ""
        )
        own_build = f" {OWN_BUILD}" if Tidegate(program).is_guided() else ""
        return (
            f"{Tidegate(program).build()}, with a central {central}, on {self.machine}, in one run{again}. "
            f"The load average before it was {self.load_average:.1f}.{own_build}\n"
            f"A reading is {payload_bytes:.0f} B of made-up JSON on a topic of {topic_bytes:.0f} characters, "
            f"from one of {readings.SENSORS} sensors."
        )


def machine() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.partition(":")[2].strip() for line in lines if line.startswith(("model name", "Model"))]
    return f"{os.cpu_count()} cores ({', '.join([*models[:1], os.uname().machine])})"
