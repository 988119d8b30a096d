"""What a table is measured with, and what comes of it."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from .gateways import Tidegate

ROOT = Path(__file__).resolve().parents[3]


class Bench(NamedTuple):
    program: Path
    load_generator: Path
    # On a real disk.
    folder: Path
    quick: bool

    @property
    def plain(self) -> Tidegate:
        return Tidegate(self.program)

    @property
    def metered(self) -> Tidegate:
        return Tidegate(self.program, metered=True)

    def size(self, whole: int, quick: int) -> int:
        return quick if self.quick else whole


class Table(NamedTuple):
    markdown: str
    # Its row in README: what is compared, tidegate, Mosquitto.
    headline: Sequence[str] = ()


def markdown(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = ["| " + " | ".join(cells) + " |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|" + "---|" * len(head), *lines[1:]])


def figure(value: float) -> str:
    """Three digits at most, and two below 100: single runs are not more exact."""
    rounded = float(f"{value:.3g}" if value >= 100 else f"{value:.2g}")
    return f"{rounded:,.0f}" if rounded >= 10 else f"{rounded:g}"
