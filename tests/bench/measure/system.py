"""Commands, processes and waits. Whatever fails raises `NotMeasured`."""

import contextlib
import ctypes
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[3]
# A private tmpfs. The path is short, because those of Unix sockets must be.
SCRATCH = Path("/run")
CLONE_NEWNET = 0x40000000
# Seconds for anything that is awaited. It covers a bridge's longest backoff on a busy machine.
WAIT_MAX = 180


class NotMeasured(Exception):
    """There is no figure, and the text says why."""


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a command to its end, and returns its output."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=WAIT_MAX, check=False)
    if done.returncode != 0:
        raise NotMeasured(f"`{' '.join(map(str, command))}` failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_for(what: str, is_there: Callable[[], object]) -> None:
    end = time.monotonic() + WAIT_MAX
    while not is_there():
        if time.monotonic() > end:
            raise NotMeasured(f"waited {WAIT_MAX} s for {what}")
        time.sleep(0.2)


def sleep_until(moment: float) -> None:
    time.sleep(max(0.0, moment - time.monotonic()))


def enter_new_network() -> None:
    """Moves this thread, and all that it starts from now on, to a network with a loopback device alone."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise NotMeasured(f"no network namespace: {os.strerror(ctypes.get_errno())}")
    run("ip", "link", "set", "lo", "up")


class Usage(NamedTuple):
    """Of all threads of a process."""

    nanoseconds: int
    # How often a thread went to sleep of its own accord.
    wake_ups: int


class Process:
    """A program in the background. Its output is appended to a file."""

    def __init__(self, output: Path, *command: str | Path) -> None:
        self.name = output.stem
        self._wake_ups: dict[str, int] = {}
        with output.open("ab") as file:
            self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def wait_for_port(self, port: int) -> None:
        def listens() -> bool:
            if self.child.poll() is not None:
                raise NotMeasured(f"the {self.name} ended with {self.child.returncode}")
            return bool(run("ss", "--no-header", "--listening", "--tcp", "--numeric", f"sport = :{port}"))

        wait_for(f"the {self.name} to listen", listens)

    def usage(self) -> Usage:
        """The time is that of the process's CPU clock, as clock_getcpuclockid(3) gives it."""
        clock = ctypes.c_int()
        if ctypes.CDLL(None).clock_getcpuclockid(self.child.pid, ctypes.byref(clock)) != 0:
            raise NotMeasured(f"the {self.name} has ended")
        for thread in Path(f"/proc/{self.child.pid}/task").iterdir():
            # A thread that has ended keeps its last count.
            with contextlib.suppress(OSError):
                count = (thread / "status").read_text().partition("\nvoluntary_ctxt_switches:")[2]
                self._wake_ups[thread.name] = int(count.split()[0])
        return Usage(time.clock_gettime_ns(clock.value), sum(self._wake_ups.values()))

    def anonymous_memory_bytes(self) -> int:
        """Without the pages of files, which the kernel can drop and read again."""
        return self._status_bytes("RssAnon")

    def rss_bytes(self) -> int:
        return self._status_bytes("VmRSS")

    def _status_bytes(self, field: str) -> int:
        status = Path(f"/proc/{self.child.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) * 1024

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()
