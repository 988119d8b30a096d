"""What a table is measured with, and what comes of it."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from .gateways import Gateway, Mosquitto, NatsLeaf, Tidegate

# A row of README's table, or a column of the card's: its heading, and a cell for the title of each gateway that was measured.
Headline = tuple[str, dict[str, str]]


class Bench(NamedTuple):
    program: Path
    load_generator: Path
    # On a real disk.
    folder: Path
    quick: bool
    # The peers that stand in for the gateway. One that is None is left out.
    mosquitto: Mosquitto
    sqlite_plugin: Path | None
    debian_mosquitto: Mosquitto | None
    nats: NatsLeaf | None

    @property
    def plain(self) -> Tidegate:
        return Tidegate(self.program)

    @property
    def metered(self) -> Tidegate:
        return Tidegate(self.program, metered=True)

    @property
    def relaxed(self) -> Tidegate:
        return Tidegate(self.program, relaxed=True)

    def gateways(self) -> list[Gateway]:
        """Those that are compared in an outage."""
        return [self.plain, self.relaxed, *self.peers()]

    def mosquittos(self) -> list[Mosquitto]:
        """The current one, and then the one that most users have."""
        return [self.mosquitto, *([self.debian_mosquitto] if self.debian_mosquitto else [])]

    def in_long_outage(self) -> list[Gateway]:
        """Those whose writes in an outage are counted in the steady state."""
        return [self.plain, self.relaxed, *([self.nats] if self.nats else [])]

    def peers(self) -> list[Gateway]:
        """Each by default and in its safest setting, as far as its program was given and has that setting."""
        peers: list[Gateway] = [self.mosquitto]
        if self.sqlite_plugin:
            with_sqlite = self.mosquitto._replace(plugin=self.sqlite_plugin)
            peers += [with_sqlite, with_sqlite._replace(syncs_always=True)]
        if self.nats:
            peers.append(self.nats)
            if self.nats.can_sync_always():
                peers.append(self.nats._replace(syncs_always=True))
        return peers

    def size(self, whole: int, quick: int) -> int:
        return quick if self.quick else whole


class Table(NamedTuple):
    markdown: str
    headlines: Sequence[Headline] = ()
    # Its figures in the sentences of other pages: the name of a marker, and the text.
    quotes: Sequence[tuple[str, str]] = ()


def markdown(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = ["| " + " | ".join(cells) + " |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|" + "---|" * len(head), *lines[1:]])


def figure(value: float) -> str:
    """Three digits at most, and two below 100: single runs are not more exact."""
    rounded = float(f"{value:.3g}" if value >= 100 else f"{value:.2g}")
    return f"{rounded:,.0f}" if rounded >= 10 else f"{rounded:g}"
