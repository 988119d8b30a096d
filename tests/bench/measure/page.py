"""Writes tables and figures between the markers of a page: `<!-- measured: NAME -->` and `<!-- end -->`."""

import re
from collections.abc import Sequence

from .record import machine
from .system import ROOT, NotMeasured
from .table import Bench, Headline, Table, markdown
from .tables import card, long_outage

MEASUREMENTS = "docs/measurements.md"
README = "README.md"
GATEWAY = "docs/gateway.md"
# The markers of what was measured where: in the whole run, and for the tables that count bytes.
CONDITIONS = "conditions"
BYTES_CONDITIONS = "bytes-conditions"
# The marker of README's table.
HEADLINES = "headlines"
END = "<!-- end -->"


class Page:
    """The text of one of the repository's pages, changed in memory until `save`."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._text = (ROOT / name).read_text(encoding="utf-8")

    def fill(self, parts: dict[str, str]) -> None:
        """Puts each text behind the marker of its name."""
        for marker, part in parts.items():
            old = self._find(marker)
            # Markers on one line are within a sentence.
            gap = "\n\n" if "\n" in old[1] else ""
            self._text = f"{self._text[: old.start(1)]}{gap}{part}{gap}{self._text[old.end(1) :]}"

    def table(self, marker: str) -> tuple[list[str], list[list[str]]]:
        """The head and the rows of the table behind a marker."""
        lines = self._find(marker)[1].strip().splitlines()
        head, _rule, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
        return head, rows

    def save(self, bench: Bench) -> None:
        """The figures of a quick run mean nothing, so they stay out of the repository."""
        path = (bench.folder if bench.quick else ROOT) / self._name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(self._text, encoding="utf-8")
        print(f"wrote {path}")

    def _find(self, marker: str) -> re.Match[str]:
        begin = f"<!-- measured: {marker} -->"
        found = re.search(f"{begin}(.*?){END}", self._text, re.DOTALL)
        if not found:
            raise NotMeasured(f"{self._name} lacks the markers `{begin}` and `{END}`")
        return found


def write(tables: dict[str, Table], bench: Bench, conditions: str) -> None:
    """Writes every figure of the pages."""
    measurements = Page(MEASUREMENTS)
    measurements.fill({CONDITIONS: conditions})

    readme = Page(README)
    readme.fill({HEADLINES: _headlines(tables, bench)})

    _save(measurements, readme, tables, bench)


def write_bytes(tables: dict[str, Table], bench: Bench) -> None:
    """Writes only the tables that count bytes, and their figures on other pages."""
    _save(Page(MEASUREMENTS), Page(README), tables, bench)


def check_markers(tables: list[str]) -> None:
    Page(MEASUREMENTS).fill(dict.fromkeys([CONDITIONS, BYTES_CONDITIONS, *tables], ""))
    Page(README).fill({HEADLINES: ""})
    Page(GATEWAY).fill({long_outage.LAZYTIME: ""})


def _save(measurements: Page, readme: Page, tables: dict[str, Table], bench: Bench) -> None:
    """Beside its paragraph, the long outage has some cells in two tables, and a figure on a third page."""
    measurements.fill({name: table.markdown for name, table in tables.items()})
    measurements.fill({BYTES_CONDITIONS: f"{bench.plain.build()}, on {machine()}"})
    outage = tables[long_outage.NAME]
    head, rows = measurements.table("card")
    _replace_cells(head, [row for row in rows if card.LONG_OUTAGE in row], outage.headlines)
    measurements.fill({"card": markdown(head, rows)})

    # README's table has a column for each gateway, so it is turned for the change.
    head, rows = _transposed(*readme.table(HEADLINES))
    _replace_cells(head, rows, [*tables["card"].headlines, *outage.headlines])
    readme.fill({HEADLINES: markdown(*_transposed(head, rows))})

    gateway = Page(GATEWAY)
    gateway.fill(dict(outage.quotes))

    for page in (measurements, readme, gateway):
        page.save(bench)


def _replace_cells(head: list[str], rows: list[list[str]], columns: Sequence[Headline]) -> None:
    """Of `columns`, those that the table has. A row begins with the title of its gateway."""
    for heading, cells in columns:
        if heading not in head:
            continue
        at = head.index(heading)
        for row in rows:
            row[at] = cells.get(row[0], row[at])


def _transposed(head: list[str], rows: list[list[str]]) -> tuple[list[str], list[list[str]]]:
    new_head, *new_rows = (list(column) for column in zip(head, *rows))
    return new_head, new_rows


def _headlines(tables: dict[str, Table], bench: Bench) -> str:
    """A row for each figure, and a column each for tidegate and Mosquitto."""
    own, peer = bench.plain.title(), bench.mosquitto.title()
    names = ("power-cut", "card", "awake", "memory", "site", "speed")
    rows = [[heading, cells[own], cells[peer]] for name in names for heading, cells in tables[name].headlines]
    return markdown(["on a PC", own, peer], rows)
