"""Rates and CPU time on loopback, from rows of `tests/bench/run`."""

import json
import shutil
import statistics
import subprocess
import sys
from typing import Any

from ..system import ROOT, NotMeasured, run
from ..table import Bench, Table, figure, markdown

# By their names in `tests/bench/run`.
ROWS = {
    "a": "QoS 0, 4 publishers",
    "b": "QoS 1, 4 publishers with 50 in flight each",
    "bp": "the same to a persistent session",
    "dp": "QoS 2 to a persistent session, 20 in flight",
    "m4kw100": "QoS 1, 4 KiB, 8 publishers with 100 in flight each",
    "m16k": "QoS 1, 16 KiB, 2 publishers with 20 in flight each",
    "wp1": "1 publisher that waits for each PUBACK, to a persistent session",
    "e1": "the same while that session is offline",
    "e1r": "the same, and tidegate with `relaxed`",
}
HEADLINE_ROW = "bp"
HEADLINE = "QoS 1 from 4 publishers with 50 in flight each"


def measure(bench: Bench) -> Table:
    output = bench.folder / "speed.json"
    size = ["--quick", "--runs", "1"] if bench.quick else ["--runs", "3"]
    command = [sys.executable, str(ROOT / "tests/bench/run"), *size, "--rows", ",".join(ROWS)]
    command += [f"--bin={bench.program}", f"--load={bench.load_generator}"]
    command += [f"--mosquitto={bench.mosquitto.program}"]
    command += [f"--dir={bench.folder / 'data'}", f"--json={output}"]
    brokers = {"tidegate": "tidegate", "mosquitto": bench.mosquitto.title()}
    if flashmq := shutil.which("flashmq"):
        # It prints "FlashMQ Version N", and then its licence.
        brokers["flashmq"] = f"FlashMQ {run(flashmq, '--version').split()[2]}"
    command.append(f"--flashmq={flashmq}" if flashmq else "--no-flashmq")
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise NotMeasured(f"tests/bench/run failed:\n{done.stderr}")
    results = json.loads(output.read_text())["results"]
    rows = [
        [title, *(_cell(f"{name}, {title}", [steps[0] for steps in results[row][name]]) for name in brokers)]
        for row, title in ROWS.items()
    ]
    peaks = {
        title: _with_unit(_rate([steps[0] for steps in results[HEADLINE_ROW][name]])) for name, title in brokers.items()
    }
    return Table(markdown(["load", *brokers.values()], rows), [(HEADLINE, peaks)])


def _with_unit(rate: float) -> str:
    return f"{figure(rate)} messages/s"


def _cell(what: str, runs: list[dict[str, Any]]) -> str:
    if wrong := [fault for one in runs for fault in one["wrong"]]:
        raise NotMeasured(f"{what}: {'; '.join(wrong)}")
    cpu = statistics.median(one["cpu_us_per_message"] for one in runs)
    return f"{figure(_rate(runs))}; {figure(cpu)} µs"


def _rate(runs: list[dict[str, Any]]) -> float:
    """Messages that are delivered in a second, or acknowledged if the subscriber is offline."""
    return statistics.median(float(one.get("deliveries_per_s", one["messages_per_s"])) for one in runs)
