"""The steps of cross/tests/pi-test, which checks the arguments: install, cut the power, drain, compare."""

import os
import random
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import brokers
from guest import Guest, GuestFailed, boot
from image import make_image
from messages import (
    DEVICES,
    Account,
    Message,
    parse_arrival,
    parse_puback,
    publish_command,
)

# The power is cut after a number of tidegate's PUBACKs between these.
PUBACKS_MIN = 100
PUBACKS_MAX = 1000
# Of each device, before a clean restart. They show that Mosquitto's persistence and bridge are set up right.
CONTROL_MESSAGES = 10
CONTROL_BOOT = 0

Accounts = dict[str, Account]


def main(place: Path, package: Path, cuts: int, seed: str, durability: str) -> None:
    work, log = place / "work", place / "console.log"
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir()
    log.write_bytes(b"")
    accounts = {broker: Account() for broker in brokers.PORTS}
    chance, begun = random.Random(seed), time.monotonic()
    try:
        image = make_image(place / "debian", brokers.guest_files(package, work), work)
        for number in range(1, cuts + 1):
            with boot(image, log) as guest:
                if number == 1:
                    brokers.install(guest, durability)
                    publish(guest, CONTROL_BOOT, CONTROL_MESSAGES, accounts)
                    brokers.restart(guest)
                start = brokers.await_start(guest)
                publish_until_cut(guest, number, chance.randint(PUBACKS_MIN, PUBACKS_MAX), accounts)
            print(f"cut {number}: {start}, {len(accounts['tidegate'].acknowledged):,} acknowledged so far")
        with boot(image, log) as guest:
            print(f"drain: {brokers.await_start(guest)}")
            drain(guest, cuts + 1, accounts)
    except GuestFailed as error:
        sys.exit(f"FAILED: {error}\nThe guest's console is in {log}")
    except subprocess.CalledProcessError as error:
        sys.exit(f"FAILED: {error.cmd[0]}: {error.stderr.decode(errors='replace')}")
    finally:
        shutil.rmtree(work)
    print(f"\n{cuts} power cuts in {(time.monotonic() - begun) / 60:.1f} minutes")
    compare(accounts)


def publish(guest: Guest, boot_number: int, count: int, accounts: Accounts) -> None:
    """Each broker must acknowledge all messages."""
    pubacks = [parse_puback(line, boot_number) for line in guest.run(publish_command(boot_number, count))]
    for broker, account in accounts.items():
        messages = {message for sender, message in filter(None, pubacks) if sender == broker}
        if len(messages) != count * len(DEVICES):
            raise GuestFailed(f"{broker} acknowledged {len(messages)} of {count * len(DEVICES)} messages")
        account.acknowledged |= messages


def publish_until_cut(guest: Guest, boot_number: int, pubacks: int, accounts: Accounts) -> None:
    """Cuts the power when tidegate has sent that many PUBACKs. Those that follow until then count too.

    Each device has that many messages, so tidegate's are still publishing. Mosquitto's may have finished.
    """
    guest.start(publish_command(boot_number, pubacks))
    for line in guest.lines(f"{pubacks} PUBACKs of tidegate"):
        if puback := parse_puback(line, boot_number):
            broker, message = puback
            accounts[broker].acknowledged.add(message)
            pubacks -= broker == "tidegate"
            if pubacks == 0:
                guest.cut_power()
    if pubacks > 0:
        raise GuestFailed("qemu ended before the cut")


def drain(guest: Guest, boot_number: int, accounts: Accounts) -> None:
    """A last message of each device marks the end of its backlog."""
    publish(guest, boot_number, 1, accounts)
    awaited = {(broker, Message(device, boot_number, 1)) for broker in accounts for device in DEVICES}
    brokers.end_outage(guest)
    guest.start(brokers.READER)
    for line in guest.lines("the last messages of both bridges"):
        if arrival := parse_arrival(line):
            broker, message = arrival
            accounts[broker].arrived.append(message)
            awaited.discard(arrival)
            if not awaited:
                return
    raise GuestFailed("qemu ended before the backlogs had drained")


def compare(accounts: Accounts) -> None:
    for broker, account in accounts.items():
        print(f"{broker}: {account}")
    if lost := accounts["tidegate"].lost():
        sys.exit(f"FAILED: tidegate lost acknowledged messages, such as {lost[0]}")
    if accounts["tidegate"].reordered():
        sys.exit("FAILED: tidegate changed the order of a device's messages")
    if any(message.boot == CONTROL_BOOT for message in accounts["mosquitto"].lost()):
        sys.exit("FAILED: Mosquitto lost messages from before a clean restart, so its figure means nothing")


if __name__ == "__main__":
    # The guest's services must be able to read the files that are written for them.
    os.umask(0o022)
    # Unwinds, so that the disk is removed.
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    main(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]), sys.argv[4], sys.argv[5])
