"""Makes what qemu boots from unpacked Debian packages: kernel, initial file system and disk."""

import os
import re
import shutil
import subprocess
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

DISK_SIZE = "2G"
DRIVERS = ("crc32c_generic", "ext4", "virtio_mmio", "virtio_blk")
MOSQUITTO_ID = 200
# Slow under emulation, and of no use to the test.
MASKED_UNITS = (
    "getty.target",
    "ldconfig.service",
    "modprobe@.service",
    "systemd-journal-catalog-update.service",
    "systemd-udev-trigger.service",
    "systemd-udevd-control.socket",
    "systemd-udevd-kernel.socket",
    "systemd-udevd.service",
)
# What the root shell on the serial console prints when it has started.
SHELL_READY = "SHELL-READY"

INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t devtmpfs none /dev
for driver in /drivers/*; do insmod $driver; done
mount -t ext4 /dev/vda /root && exec switch_root /root /lib/systemd/systemd
"""
SHELL_UNIT = f"""[Service]
ExecStart=/bin/sh -c 'stty -echo; echo {SHELL_READY}; exec sh +i'
Environment=PS1= PS2= TERM=dumb SYSTEMD_PAGER= SYSTEMD_COLORS=0 NO_COLOR=1
StandardInput=tty
TTYPath=/dev/ttyAMA0
"""


@dataclass(frozen=True)
class Image:
    kernel: Path
    initrd: Path
    disk: Path


def make_image(debian: Path, files: Mapping[str, bytes], folder: Path) -> Image:
    """Writes into `folder`. The disk also gets `files`, by their absolute paths in the guest."""
    image = Image(max(debian.glob("boot/vmlinuz-*")), folder / "initrd", folder / "disk")
    make_initrd(debian, folder / "initrd.d", image.initrd)
    root = folder / "root"
    shutil.copytree(debian, root, symlinks=True, ignore=shutil.ignore_patterns("boot", "modules", "dev"))
    configure(root)
    for name, content in files.items():
        (root / name.lstrip("/")).write_bytes(content)
    subprocess.run(["mkfs.ext4", "-q", "-d", root, image.disk, DISK_SIZE], check=True, capture_output=True)
    shutil.rmtree(root)
    return image


def make_initrd(debian: Path, tree: Path, initrd: Path) -> None:
    for name in ("bin", "dev", "drivers", "root"):
        (tree / name).mkdir(parents=True)
    for number, driver in enumerate(drivers_in_load_order(debian)):
        shutil.copy(driver, tree / f"drivers/{number:02}-{driver.name}")
    shutil.copy(debian / "bin/busybox", tree / "bin")
    (tree / "init").write_text(INIT)
    (tree / "init").chmod(0o755)
    names = "\n".join(str(path.relative_to(tree)) for path in sorted(tree.rglob("*")))
    archive = subprocess.run(
        ["cpio", "--create", "--format=newc"], cwd=tree, input=names.encode(), check=True, capture_output=True
    )
    initrd.write_bytes(archive.stdout)


def drivers_in_load_order(debian: Path) -> list[Path]:
    """Each of `DRIVERS` behind the modules that it depends on. One without a file is built in."""
    modules = {path.stem.replace("-", "_"): path for path in (debian / "lib/modules").rglob("*.ko")}

    def with_dependencies(name: str) -> list[Path]:
        path = modules.get(name.replace("-", "_"))
        if path is None:
            return []
        names = b",".join(re.findall(rb"\0depends=([^\0]*)", path.read_bytes())).decode().split(",")
        return [*(module for needed in names for module in with_dependencies(needed)), path]

    return list(dict.fromkeys(module for name in DRIVERS for module in with_dependencies(name)))


def configure(root: Path) -> None:
    """Does the work of Debian's installer and of the packages' scripts, and adds the shell."""
    accounts = root / "usr/share/base-passwd"
    mosquitto = f"mosquitto:*:{MOSQUITTO_ID}:"
    texts = {
        "passwd": (accounts / "passwd.master").read_text() + f"{mosquitto}{MOSQUITTO_ID}::/:/bin/false\n",
        "group": (accounts / "group.master").read_text() + f"{mosquitto}\n",
        "fstab": "/dev/vda / ext4 defaults,noatime 0 0\n",
        "hostname": "gateway\n",
        "resolv.conf": "",
        "machine-id": f"{uuid.uuid4().hex}\n",
        "systemd/system/shell.service": SHELL_UNIT,
    }
    for name, text in texts.items():
        (root / "etc" / name).write_text(text)
    units = root / "etc/systemd/system"
    wanted = units / "multi-user.target.wants"
    for name in ("dev", "opt", "var/log/journal", "var/lib/mosquitto"):
        (root / name).mkdir(exist_ok=True)
    wanted.mkdir(exist_ok=True)
    (wanted / "shell.service").symlink_to("../shell.service")
    for name in MASKED_UNITS:
        (units / name).symlink_to("/dev/null")
    os.chown(root / "var/lib/mosquitto", MOSQUITTO_ID, MOSQUITTO_ID)
    # With this file, `systemctl enable` needs the SysV tools.
    (root / "etc/init.d/mosquitto").unlink()
