"""Writes tables and figures between the markers of a page: `<!-- measured: NAME -->` and `<!-- end -->`."""

import re
from collections.abc import Sequence

from .system import ROOT, NotMeasured
from .table import Bench, Headline, Table, markdown
from .tables import card, long_outage

MEASUREMENTS = "docs/measurements.md"
README = "README.md"
GATEWAY = "docs/gateway.md"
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
    measurements.fill({"conditions": conditions} | {name: table.markdown for name, table in tables.items()})

    readme = Page(README)
    readme.fill({HEADLINES: _headlines(tables, bench)})

    _save_with_long_outage(measurements, readme, tables[long_outage.NAME], bench)


def write_long_outage(table: Table, bench: Bench) -> None:
    """Writes only the figures of the long outage."""
    _save_with_long_outage(Page(MEASUREMENTS), Page(README), table, bench)


def check_markers(tables: list[str]) -> None:
    Page(MEASUREMENTS).fill(dict.fromkeys(["conditions", *tables], ""))
    Page(README).fill({HEADLINES: ""})
    Page(GATEWAY).fill({long_outage.LAZYTIME: ""})


def check_long_outage(bench: Bench) -> None:
    """The rows must be of the gateways that are measured, or a cell would stand for another program or run."""
    check_markers([long_outage.NAME])
    _, rows = Page(MEASUREMENTS).table("card")
    on_page = [row[0] for row in rows if card.LONG_OUTAGE in row]
    given = [gateway.title() for gateway in bench.in_long_outage()]
    if on_page != given:
        raise NotMeasured(
            f"{MEASUREMENTS} has the long outage of {'; '.join(on_page)}, and this run would measure "
            f"{'; '.join(given)}: name the page's NATS in NATS_BIN, or measure all tables"
        )


def _save_with_long_outage(measurements: Page, readme: Page, table: Table, bench: Bench) -> None:
    """The long outage has a paragraph, some cells in two tables, and a figure on a third page."""
    measurements.fill({long_outage.NAME: table.markdown})
    head, rows = measurements.table("card")
    _replace_cells(head, [row for row in rows if card.LONG_OUTAGE in row], table.headlines)
    measurements.fill({"card": markdown(head, rows)})

    # README's table has a column for each gateway, so it is turned for the change.
    head, rows = _transposed(*readme.table(HEADLINES))
    _replace_cells(head, rows, table.headlines)
    readme.fill({HEADLINES: markdown(*_transposed(head, rows))})

    gateway = Page(GATEWAY)
    gateway.fill(dict(table.quotes))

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
    rows = []
    for name in ("power-cut", "card", "memory", "site", "speed"):
        for heading, cells in tables[name].headlines:
            # Mosquitto saves every 30 minutes by default, and the count of writes ends before that.
            rows.append([heading, cells[own], "not measured" if heading == card.HEADLINE else cells[peer]])
    return markdown(["on a PC", own, peer], rows)
