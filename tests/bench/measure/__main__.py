"""Measures the tables one after the other, and writes the pages once it has them all."""

import argparse
import resource
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from . import page
from .central import make_certificates
from .gateways import Mosquitto, NatsLeaf
from .record import Record
from .system import SCRATCH, NotMeasured, run
from .table import Bench, Table
from .tables import (
    awake,
    card,
    drain,
    home,
    long_outage,
    memory,
    power_cut,
    site,
    speed,
    traffic,
)

# In the order of measuring. The site needs an idle machine. Then those that count come before those that take times.
TABLES: dict[str, Callable[[Bench], Table]] = {
    "site": site.measure,
    "card": card.measure,
    "power-cut": power_cut.measure,
    "home": home.measure,
    long_outage.NAME: long_outage.measure,
    "memory": memory.measure,
    "awake": awake.measure,
    "drain": drain.measure,
    "speed": speed.measure,
    "traffic": traffic.measure,
}
# The tables of `--bytes-only`. Their figures do not depend on how fast the program is.
BYTES = ["card", "home", long_outage.NAME, "traffic"]


def existing(text: str) -> Path:
    path = Path(text).resolve()
    if not path.exists():
        raise argparse.ArgumentTypeError(f"{path} does not exist")
    return path


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/bench/report")
    for option in ("--program", "--folder", "--mosquitto"):
        parser.add_argument(option, type=existing, required=True, help=argparse.SUPPRESS)
    for option in ("--sqlite-plugin", "--debian-mosquitto", "--nats"):
        parser.add_argument(option, type=existing, help=argparse.SUPPRESS)
    # `--bytes-only` needs no load generator, so the file may be missing.
    parser.add_argument("--load", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--bytes-only", action="store_true")
    parser.add_argument("tables", nargs="*", metavar="TABLE")
    options = parser.parse_args()
    if unknown := set(options.tables) - set(TABLES):
        parser.error(f"there is no table {', '.join(sorted(unknown))}; there are {', '.join(TABLES)}")
    if options.bytes_only and options.tables:
        parser.error(f"--bytes-only measures {', '.join(BYTES)}, so name no table")
    return options


def measure(bench: Bench, names: list[str], record: Record, saved: Path) -> None:
    """A table that fails does not stop the others."""
    begun = time.monotonic()
    steps: dict[str, Callable[[], Table]] = {
        name: partial(TABLES[name], bench) for name in TABLES if name in names
    }
    if "traffic" in steps:
        # It runs beside the others. Only its idle gateways are left when times are taken.
        steps["traffic"] = traffic.start(bench)
    if "home" in steps:
        # It takes long, but hardly any processor time.
        steps["home"] = home.start(bench)
    if long_outage.NAME in steps:
        steps[long_outage.NAME] = long_outage.start(bench)
    for name, step in steps.items():
        try:
            record.tables[name] = step()
        except NotMeasured as error:
            print(f"\n== {name} FAILED\n{error}", file=sys.stderr, flush=True)
            continue
        record.save(saved)
        print(
            f"\n== {name}, after {time.monotonic() - begun:.0f} s\n{record.tables[name].markdown}", flush=True
        )


def prepare_sites() -> None:
    descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    run("mount", "-t", "tmpfs", "tmpfs", SCRATCH)
    run("ip", "link", "set", "lo", "up")
    make_certificates()


def report(bench: Bench, again: list[str], bytes_only: bool) -> None:
    """With `bytes_only`, all other figures stay as the pages have them."""
    page.check_markers(list(TABLES))
    saved = bench.folder / ("bytes.json" if bytes_only else "report.json")
    gateways = list(dict.fromkeys(gateway.title() for gateway in [*bench.gateways(), *bench.mosquittos()]))
    print(f"measuring {'; '.join(gateways)}", flush=True)
    record = Record.begin(bench.program, gateways)
    if again:
        record = record.resume(saved, again)
    bench.folder.mkdir(parents=True, exist_ok=True)
    record.save(saved)
    prepare_sites()
    needed = BYTES if bytes_only else list(TABLES)
    names = again or needed
    measure(bench, [name for name in names if name == "site"], record, saved)
    measure(bench, [name for name in names if name != "site"], record, saved)
    if missing := [name for name in needed if name not in record.tables]:
        arguments = ["--bytes-only"] if bytes_only else missing
        command = " ".join(["tests/bench/report", *["--quick"] * bench.quick, *arguments])
        raise NotMeasured(f"no page is written, because tables are missing. To measure them again: {command}")
    if bytes_only:
        page.write_bytes(record.tables, bench)
    else:
        page.write(record.tables, bench, record.conditions(bench.program))


def main() -> None:
    options = parse()
    folder = options.folder / "quick" if options.quick else options.folder
    bench = Bench(
        program=options.program,
        load_generator=options.load.resolve(),
        folder=folder,
        quick=options.quick,
        mosquitto=Mosquitto(options.mosquitto),
        sqlite_plugin=options.sqlite_plugin,
        debian_mosquitto=Mosquitto(options.debian_mosquitto, of_debian=True) if options.debian_mosquitto else None,
        nats=NatsLeaf(options.nats) if options.nats else None,
    )
    try:
        report(bench, options.tables, options.bytes_only)
    except NotMeasured as error:
        sys.exit(f"tests/bench/report: {error}")


if __name__ == "__main__":
    main()
