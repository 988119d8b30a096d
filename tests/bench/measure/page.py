"""Writes tables and figures between the markers of a page: `<!-- measured: NAME -->` and `<!-- end -->`."""

import re
from pathlib import Path

from .system import ROOT, NotMeasured
from .table import Bench, Table, markdown

MEASUREMENTS = "docs/measurements.md"
README = "README.md"
# The markers of README: its two tables, and the figures in its sentences.
HEADLINES = ("outage", "beside-mosquitto")
QUOTES = ("mixed-site", "mixed-site-relaxed", "waiting-for-disk", "nats-memory", "flashmq-peak")
# Mosquitto's default. The figures of a run that ends before its first save would only show the length of that run.
MOSQUITTO_BY_DEFAULT = ["all since its last save, up to 30 minutes", "its whole queue, every 30 minutes"]


def write(tables: dict[str, Table], bench: Bench, conditions: str, folder: Path) -> None:
    """Writes both pages below `folder`, which may be the repository."""
    parts = {"conditions": conditions} | {name: table.markdown for name, table in tables.items()}
    headlines = dict(zip(HEADLINES, [_outage(tables, bench), _beside_mosquitto(tables, bench)]))
    quotes = dict(quote for table in tables.values() for quote in table.quotes)
    # NATS and FlashMQ are measured only if their programs are given.
    readme = headlines | {name: quotes.get(name, "not measured") for name in QUOTES}
    texts = {MEASUREMENTS: _filled(MEASUREMENTS, parts), README: _filled(README, readme)}
    for page, text in texts.items():
        (folder / page).parent.mkdir(parents=True, exist_ok=True)
        (folder / page).write_text(text, encoding="utf-8")
        print(f"wrote {folder / page}")


def check_markers(tables: list[str]) -> None:
    _filled(MEASUREMENTS, dict.fromkeys(["conditions", *tables], ""))
    _filled(README, dict.fromkeys([*HEADLINES, *QUOTES], ""))


def _outage(tables: dict[str, Table], bench: Bench) -> str:
    """A row for each gateway."""
    columns = [*tables["power-cut"].headlines, *tables["card"].headlines]
    rows = []
    for gateway in bench.gateways():
        title = gateway.title()
        row = [cells[title] for _, cells in columns]
        if gateway == bench.mosquitto:
            row[: len(MOSQUITTO_BY_DEFAULT)] = MOSQUITTO_BY_DEFAULT
        rows.append([title, *row])
    return markdown(["gateway", *(heading for heading, _ in columns)], rows)


def _beside_mosquitto(tables: dict[str, Table], bench: Bench) -> str:
    """A row for each figure."""
    titles = [bench.plain.title(), bench.mosquitto.title()]
    figures = [headline for name in ("memory", "site", "speed") for headline in tables[name].headlines]
    return markdown(["", *titles], [[heading, *(cells[title] for title in titles)] for heading, cells in figures])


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
