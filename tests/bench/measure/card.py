"""The emulated card: ext4 on a loop device. It counts what it is written, and can lose power."""

import fcntl
import os
import struct
from pathlib import Path

from .system import NotMeasured, run

SIZE = "4G"
SECTOR_BYTES = 512
# From linux/ext4.h: stop the file system at once, and write neither data nor journal.
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
SLOW_SYNCS = """
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) { usleep(MICROS); return syscall(SYS_fsync, file); }
int fdatasync(int file) { usleep(MICROS); return syscall(SYS_fdatasync, file); }
"""


def with_slow_syncs(folder: Path, millis: int) -> list[str]:
    """The start of a command whose syncs take `millis` longer. The card itself is in memory, so its syncs take no time."""
    library = folder / "slow-syncs.so"
    run("cc", "-shared", "-fPIC", f"-DMICROS={millis * 1000}", "-x", "c", "-", "-o", library, stdin=SLOW_SYNCS)
    return ["env", f"LD_PRELOAD={library}"]


class Card:
    """Mounted at `folder` until `unmount`, which also frees the loop device."""

    def __init__(self, folder: Path, lazytime: bool) -> None:
        self.folder = folder
        self._options = "loop,noatime,lazytime" if lazytime else "loop,noatime"
        self._image = folder.with_suffix(".img")
        folder.mkdir()
        # Lazy initialisation would write during the measurement.
        eager = "lazy_itable_init=0,lazy_journal_init=0"
        run("mkfs.ext4", "-q", "-b", "4096", "-N", "1024", "-E", eager, self._image, SIZE)
        self._mount()

    def bytes_written(self) -> int:
        """All that has reached the device, with the journal and the metadata of ext4."""
        device = self.folder.stat().st_dev
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        return int(counters[6]) * SECTOR_BYTES

    def bytes_used(self) -> int:
        return sum(path.stat().st_blocks for path in self.folder.rglob("*")) * SECTOR_BYTES

    def cut_power(self) -> None:
        """Nothing reaches the device from now on, so what is only in the page cache is lost."""
        (self.folder / "unsynced").write_text("a power cut loses this")
        folder = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(folder, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(folder)

    def restore_power(self) -> None:
        self.unmount()
        self._mount()
        unsynced = self.folder / "unsynced"
        if unsynced.exists() and unsynced.read_bytes().strip(b"\0"):
            raise NotMeasured("a write without a sync survived the emulated power cut")
        unsynced.unlink(missing_ok=True)

    def unmount(self) -> None:
        run("umount", self.folder)

    def _mount(self) -> None:
        run("mount", "-o", self._options, self._image, self.folder)
