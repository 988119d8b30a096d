"""The brokers under test, each configured to forward every topic to the central broker over TLS."""

import hashlib
import re
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from . import nats
from .central import CERTIFICATE, KEY
from .devices import PASSWORD, PORT, STOMP_PORT, TLS_PORT, USER
from .readings import NAME
from .system import NotMeasured, run
from .uplink import CENTRAL_ADDRESS

ALWAYS = ", syncing always"
# Mosquitto's `max_inflight_messages` in the recipe for a central broker. A bridge of Mosquitto needs it in its own file too.
RECIPE_IN_FLIGHT = 1_000
NATS_WITH_SYNC_INTERVAL = (2, 10)
# A longer `pack.within` is cut to this, and the readings come faster by the same factor.
WITHIN_SECONDS_MAX = 10
SECONDS_OF = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}
# The peers acknowledge before they write. This rule makes the same promise, with a bound.
RELAXED_RULE = '[[topic_rule]]\nfilter = "#"\ndurability = "relaxed"\nwithin = "5s"\n'
WITHIN = re.compile(r'^([^#\n]*\bwithin = ")((?:\d+(?:ms|s|m|h|d))+)"', re.MULTILINE)


class Configured(NamedTuple):
    command: list[str | Path]
    # `pack.within` as `init` wrote it.
    within_seconds: float = 0

    @property
    def speedup(self) -> float:
        return max(1, self.within_seconds / WITHIN_SECONDS_MAX)


def numbered_user(number: int) -> str:
    return f"{USER}-{number}"


class GeneratedPassword(NamedTuple):
    """A password of `passwd --generate`, and its hash."""

    text: str
    stored: str


def generate_password(tidegate: Path) -> GeneratedPassword:
    with TemporaryDirectory() as folder:
        file = Path(folder, "passwords")
        text = run(tidegate, "passwd", "--generate", file, USER).strip()
        return GeneratedPassword(text, file.read_text().strip().partition(":")[2])


class Passwords(NamedTuple):
    """A password file with `USER`, and so many numbered users. By default, all have `PASSWORD`."""

    numbered_users: int = 0
    # Even for tidegate, the system's `mosquitto_passwd` makes the hash.
    of_mosquitto: bool = False
    # tidegate makes the hash with `passwd --scram`.
    scram: bool = False
    # The password of the numbered users.
    generated: GeneratedPassword | None = None

    def write(self, file: Path, tidegate: Path | None) -> None:
        if tidegate and not self.of_mosquitto:
            run(tidegate, "passwd", *["--scram"] * self.scram, file, USER, stdin=f"{PASSWORD}\n")
        else:
            file.unlink(missing_ok=True)
            run("mosquitto_passwd", "-c", "-b", file, USER, PASSWORD)
        lines = file.read_text().splitlines()
        stored = next(line.partition(":")[2] for line in lines if line.startswith(f"{USER}:"))
        if self.generated:
            stored = self.generated.stored
        lines += [f"{numbered_user(number)}:{stored}" for number in range(self.numbered_users)]
        file.write_text("\n".join([*lines, ""]))


class Mosquitto(NamedTuple):
    """With persistence, and without the default limit of 1,000 queued messages."""

    program: Path
    # The SQLite plugin of Mosquitto 2.1. Without it, Mosquitto saves its memory every 30 minutes.
    plugin: Path | None = None
    syncs_always: bool = False
    # With these it also has an ACL, like tidegate. Without, it admits everybody.
    passwords: Passwords | None = None
    # Its default of 20 lets a bridge forward 135 readings a second over LTE.
    in_flight_max: int | None = None
    # It has a TLS listener too.
    tls: bool = False
    # The program is that of Debian's package.
    of_debian: bool = False

    def version(self) -> str:
        return run("sh", "-c", '"$0" -h | head -n1', self.program).split()[-1]

    def title(self) -> str:
        storage = " with SQLite" if self.plugin else ""
        origin = "Debian's " if self.of_debian else ""
        return f"{origin}Mosquitto {self.version()}{storage}{ALWAYS if self.syncs_always else ''}"

    def configure(self, folder: Path, data: Path, ca: Path) -> Configured:
        storage = f"plugin {self.plugin}" if self.plugin else "persistence true"
        if self.syncs_always:
            storage += "\nplugin_opt_sync extra\nplugin_opt_flush_period 0"
        window = f"max_inflight_messages {self.in_flight_max}" if self.in_flight_max else ""
        tls = f"listener {TLS_PORT} 127.0.0.1\ncertfile {CERTIFICATE}\nkeyfile {KEY}" if self.tls else ""
        access = "allow_anonymous true"
        if self.passwords:
            self.passwords.write(folder / "passwords", None)
            (folder / "acl").write_text(f"user {USER}\ntopic readwrite #\n")
            access = f"password_file {folder}/passwords\nacl_file {folder}/acl"
        config = folder / "mosquitto.conf"
        config.write_text(f"""
user root
persistence_location {data}/
max_queued_messages 0
{window}
{storage}
{tls}
listener {PORT} 127.0.0.1
{access}

connection central
address {CENTRAL_ADDRESS}:8883
remote_clientid {NAME}
bridge_cafile {ca}
restart_timeout 2
topic # out 1 "" {NAME}/
""")
        return Configured([self.program, "-c", config])


class NatsLeaf(NamedTuple):
    """With a JetStream stream on the card, which the hub copies."""

    program: Path
    syncs_always: bool = False

    def version(self) -> str:
        return run(self.program, "-v").split()[-1].removeprefix("v")

    def can_sync_always(self) -> bool:
        major, minor = map(int, self.version().split(".")[:2])
        return (major, minor) >= NATS_WITH_SYNC_INTERVAL

    def title(self) -> str:
        return f"NATS {self.version()} leaf{ALWAYS if self.syncs_always else ''}"

    def configure(self, folder: Path, data: Path, ca: Path) -> Configured:
        sync = "sync_interval: always" if self.syncs_always else ""
        hub = f'url: "nats://{CENTRAL_ADDRESS}:{nats.LEAF_PORT}", tls {{ ca_file: "{ca}" }}'
        config = folder / "leaf.conf"
        config.write_text(nats.common_lines("leaf", data, sync) + f"leafnodes {{ remotes: [{{ {hub} }}] }}\n")
        return Configured([self.program, "-c", config])


class Tidegate(NamedTuple):
    """With the file that `tidegate init` writes."""

    program: Path
    metered: bool = False
    # It has `RELAXED_RULE` too.
    relaxed: bool = False
    # Its MQTT listener also accepts clients without a password.
    anonymous: bool = False
    # It has a STOMP listener too.
    stomp: bool = False
    # It has an MQTT listener with TLS too.
    tls: bool = False
    # It is started like `Mosquitto` instead, and the other options do not apply.
    mosquitto_conf: bool = False
    passwords: Passwords = Passwords()

    def is_guided(self) -> bool:
        """A guided build leaves the program's checksum beside it."""
        note = self.program.with_suffix(".guided")
        return note.exists() and hashlib.sha256(self.program.read_bytes()).hexdigest() in note.read_text()

    def build(self) -> str:
        """The version and the kind of build. Cargo names the folder of a program after its profile."""
        version = run(self.program, "--version").split()[1]
        if self.is_guided():
            return f"tidegate {version} in the [profile-guided build](../cross/README.md#guided-builds) of a release"
        return f"tidegate {version}, built with the profile `{self.program.parent.name}`"

    def title(self) -> str:
        if self.mosquitto_conf:
            return "tidegate on a `mosquitto.conf`"
        if self.relaxed:
            return "tidegate, `relaxed`"
        return "tidegate, `--metered`" if self.metered else "tidegate"

    def configure(self, folder: Path, data: Path, ca: Path) -> Configured:
        if self.mosquitto_conf:
            return Mosquitto(self.program).configure(folder, data, ca)
        packs = ["--metered"] if self.metered else []
        local = [f"--name={NAME}", f"--user={USER}", f"--listen=mqtt://127.0.0.1:{PORT}"]
        central = [f"--upstream=mqtts://{CENTRAL_ADDRESS}", f"--upstream-ca={ca}", "--no-test"]
        run(self.program, "init", "--output", folder, "--yes", *local, *central, *packs)
        self.passwords.write(folder / "passwords", self.program)
        config = folder / "tidegate.toml"
        text = config.read_text()
        if self.anonymous:
            text = text.replace("\n[[listener]]\n", "\n[[listener]]\nallow_anonymous = true\n")
        if self.stomp:
            text += f'\n[[listener]]\nurl = "stomp://127.0.0.1:{STOMP_PORT}"\n'
        if self.tls:
            text += f'\n[[listener]]\nurl = "mqtts://127.0.0.1:{TLS_PORT}"\ncert_file = "{CERTIFICATE}"\nkey_file = "{KEY}"\n'
        if self.relaxed:
            text += f"\n{RELAXED_RULE}"
        config.write_text(text)
        command: list[str | Path] = [self.program, "run", "--config", config, "--data-dir", data / "tidegate"]
        return Configured(command, _cut_within(config) if self.metered else 0)


Gateway = Mosquitto | NatsLeaf | Tidegate


def _cut_within(config: Path) -> float:
    """Returns the seconds that the file had."""
    text = config.read_text()
    found = WITHIN.search(text)
    if not found:
        raise NotMeasured(f"`init --metered` wrote no duration for `pack.within`:\n{text}")
    seconds = sum(int(count) * SECONDS_OF[unit] for count, unit in re.findall(r"(\d+)(\D+)", found[2]))
    if seconds > WITHIN_SECONDS_MAX:
        config.write_text(text.replace(found[0], f'{found[1]}{WITHIN_SECONDS_MAX}s"'))
    return seconds
