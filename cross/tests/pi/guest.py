"""Runs the emulated machine, and talks to the root shell on its serial console."""

import contextlib
import os
import select
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from image import SHELL_READY, Image

# For one step, such as a boot. An idle host needs a small part of it.
STEP_SECONDS_MAX = 1800
EXIT_CODE = "EXIT-CODE"
KERNEL_OPTIONS = (
    "console=ttyAMA0",
    "loglevel=1",  # A message of the kernel would split a line that the test reads.
    "panic=1",
    "cryptomgr.notests",
    "initcall_blacklist=pl031_driver_init",  # The real-time clock.
    "systemd.unit=multi-user.target",
    "systemd.show_status=no",
)


class GuestFailed(Exception):
    """A command has failed, or the guest has ended or hangs."""


class Guest:
    def __init__(self, qemu: subprocess.Popen[bytes], log: IO[bytes]) -> None:
        assert qemu.stdin and qemu.stdout
        self._qemu, self._input, self._output, self._log = qemu, qemu.stdin, qemu.stdout, log
        self._unread = b""

    def run(self, command: str) -> list[str]:
        """The output of a command, which must succeed."""
        self.start(f"{{ {command}; }} </dev/null; echo {EXIT_CODE} $?")
        *output, last = self.read_until(EXIT_CODE, f"the end of `{command}`")
        if not last.endswith(f"{EXIT_CODE} 0"):
            raise GuestFailed("\n".join([f"`{command}` failed in the guest:", *output, last]))
        return output

    def start(self, command: str) -> None:
        self._log.write(f"$ {command}\n".encode())
        self._input.write(f"{command}\n".encode())

    def cut_power(self) -> None:
        """`lines` still yields what the guest has printed before."""
        self._qemu.kill()

    def read_until(self, mark: str, awaited: str) -> list[str]:
        """The lines up to and including the first that contains `mark`."""
        lines = []
        for line in self.lines(awaited):
            lines.append(line)
            if mark in line:
                return lines
        raise GuestFailed(f"qemu ended before {awaited}")

    def lines(self, awaited: str) -> Iterator[str]:
        """Whole lines, until qemu ends. `awaited` names the step in an error."""
        deadline = time.monotonic() + STEP_SECONDS_MAX
        while True:
            while b"\n" in self._unread:
                line, self._unread = self._unread.split(b"\n", 1)
                yield line.decode(errors="replace").rstrip()
            seconds = deadline - time.monotonic()
            if seconds <= 0 or not select.select([self._output], [], [], seconds)[0]:
                raise GuestFailed(f"waited {STEP_SECONDS_MAX} s for {awaited}")
            data = os.read(self._output.fileno(), 65536)
            if not data:
                return
            self._log.write(data)
            self._unread += data


@contextlib.contextmanager
def boot(image: Image, log: Path) -> Iterator[Guest]:
    """A guest whose shell is ready. Its power is cut at the end of the block."""
    command: list[str | Path] = [
        *("setpriv", "--pdeathsig", "KILL"),  # qemu ends even if this process is killed.
        *("qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a53", "-m", "512"),
        # An instruction takes 2 ns of the guest's time, so a busy host causes no timeouts there.
        *("-icount", "shift=1"),
        *("-nodefaults", "-no-reboot", "-nic", "none", "-display", "none", "-serial", "stdio"),
        *("-kernel", image.kernel, "-initrd", image.initrd, "-append", " ".join(KERNEL_OPTIONS)),
        *("-drive", f"file={str(image.disk).replace(',', ',,')},format=raw,if=none,id=disk"),
        *("-device", "virtio-blk-device,drive=disk"),
    ]
    with (
        log.open("ab", buffering=0) as file,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as qemu,
    ):
        guest = Guest(qemu, file)
        try:
            guest.read_until(SHELL_READY, "the end of the boot")
            yield guest
        finally:
            guest.cut_power()
