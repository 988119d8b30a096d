"""Writes tables and figures between the markers of a page: `<!-- measured: NAME -->` and `<!-- end -->`."""

import re
from pathlib import Path

from .system import ROOT, NotMeasured
from .table import Table, markdown

MEASUREMENTS = "docs/measurements.md"
README = "README.md"
HEADLINES = ("power-cut", "card", "memory", "site", "speed")
QUOTES = ("mixed-site", "waiting-for-disk")


def write(tables: dict[str, Table], gateways: list[str], conditions: str, folder: Path) -> None:
    """Writes both pages below `folder`, which may be the repository. `gateways` are the columns in README."""
    parts = {"conditions": conditions} | {name: table.markdown for name, table in tables.items()}
    measured = [headline for name in HEADLINES if (headline := tables[name].headline)]
    rows = [[title, *(cells.get(gateway, "not measured") for gateway in gateways)] for title, cells in measured]
    headlines = markdown(["", *gateways], rows)
    quotes = dict(quote for table in tables.values() for quote in table.quotes)
    readme = {"headlines": headlines} | {name: quotes[name] for name in QUOTES}
    texts = {MEASUREMENTS: _filled(MEASUREMENTS, parts), README: _filled(README, readme)}
    for page, text in texts.items():
        (folder / page).parent.mkdir(parents=True, exist_ok=True)
        (folder / page).write_text(text, encoding="utf-8")
        print(f"wrote {folder / page}")


def check_markers(tables: list[str]) -> None:
    _filled(MEASUREMENTS, dict.fromkeys(["conditions", *tables], ""))
    _filled(README, dict.fromkeys(["headlines", *QUOTES], ""))


def _filled(page: str, parts: dict[str, str]) -> str:
    text = (ROOT / page).read_text(encoding="utf-8")
    for name, part in parts.items():
        begin, end = f"<!-- measured: {name} -->", "<!-- end -->"
        old = re.search(f"{begin}.*?{end}", text, re.DOTALL)
        if not old:
            raise NotMeasured(f"{page} lacks the markers `{begin}` and `{end}`")
        # Markers on one line are within a sentence.
        gap = "\n\n" if "\n" in old[0] else ""
        text = text.replace(old[0], f"{begin}{gap}{part}{gap}{end}")
    return text
