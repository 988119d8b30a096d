"""Sets up the brokers in the guest: tidegate and Mosquitto, each with a bridge, and the central broker."""

import re
import subprocess
import time
from pathlib import Path

from guest import Guest, GuestFailed

# The brokers under test, by the names of their units. Each bridge puts that name before the topic.
PORTS = {"tidegate": 1883, "mosquitto": 1884}
USER = "sensor"
PASSWORD = "only-for-this-test"
# There is no route to this address until `end_outage`.
CENTRAL_ADDRESS = "192.0.2.1"
CENTRAL_TLS_PORT = 8883
CENTRAL_PORT = 1885
# Prints topic and payload of all that the central broker has received.
READER = f"mosquitto_sub -h 127.0.0.1 -p {CENTRAL_PORT} -i reader -c -q 1 -v -t '+/{USER}/#'"

MOSQUITTO_CONFIG = f"""persistence true
persistence_location /var/lib/mosquitto/
max_queued_messages 0
allow_anonymous true
listener {PORTS["mosquitto"]} 127.0.0.1
connection central
address {CENTRAL_ADDRESS}:{CENTRAL_TLS_PORT}
bridge_cafile /opt/ca.pem
cleansession false
topic {USER}/# out 1 "" mosquitto/
"""
RECIPES = Path(__file__).resolve().parents[3] / "docs/central-brokers.md"
# The lines that the manual gives a central Mosquitto.
RECIPE = RECIPES.read_text(encoding="utf-8").split("## What the central broker needs\n")[1].split("```")[1]
CENTRAL_CONFIG = f"""{RECIPE.removeprefix("text")}
persistence_location /tmp/
allow_anonymous true
listener {CENTRAL_PORT} 127.0.0.1
listener {CENTRAL_TLS_PORT} 0.0.0.0
certfile /opt/central.pem
keyfile /opt/central.key
"""


def guest_files(package: Path, folder: Path) -> dict[str, bytes]:
    """What the other functions expect on the guest's disk. Makes the certificates in `folder`."""
    request = "openssl req -x509 -nodes -days 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    ca = "-subj /CN=ca -keyout ca.key -out ca.pem"
    central = (
        f"-subj /CN={CENTRAL_ADDRESS} -keyout central.key -out central.pem -CA ca.pem -CAkey ca.key"
        f" -addext subjectAltName=IP:{CENTRAL_ADDRESS} -addext basicConstraints=CA:FALSE"
    )
    for arguments in (ca, central):
        subprocess.run(f"{request} {arguments}".split(), cwd=folder, check=True, capture_output=True)
    return {
        "/opt/tidegate.deb": package.read_bytes(),
        "/opt/central.conf": CENTRAL_CONFIG.encode(),
        "/etc/mosquitto/mosquitto.conf": MOSQUITTO_CONFIG.encode(),
        **{f"/opt/{name}": (folder / name).read_bytes() for name in ("ca.pem", "central.pem", "central.key")},
    }


def install(guest: Guest, durability: str) -> None:
    """As README does. A `durability` that is not empty applies to all topics."""
    set_clock(guest)  # So every later boot begins at a date before all that is stored.
    guest.run("dpkg -i /opt/tidegate.deb")
    guest.run(
        f"echo {PASSWORD} | tidegate init --name tidegate --listen mqtt://0.0.0.0:{PORTS['tidegate']}"
        f" --user {USER} --upstream mqtts://{CENTRAL_ADDRESS}:{CENTRAL_TLS_PORT} --upstream-user none"
        " --upstream-ca /opt/ca.pem --no-test"
    )
    if durability:
        rule = f'[[topic_rule]]\\nfilter = "#"\\ndurability = "{durability}"\\n'
        guest.run(f"printf '{rule}' >/etc/tidegate/conf.d/durability.toml && tidegate check")
    guest.run("systemctl enable --now tidegate mosquitto")


def restart(guest: Guest) -> None:
    """A clean stop, at which Mosquitto saves, and a start."""
    guest.run("systemctl restart tidegate mosquitto && sync")


def await_start(guest: Guest) -> str:
    """Waits until systemd has started both brokers, tidegate at the first attempt, and describes that."""
    guest.run("systemctl is-system-running --wait; journalctl --boot --unit tidegate --output cat")
    guest.run("systemctl is-active tidegate && systemctl is-active mosquitto")
    begun, ready = "ExecMainStartTimestampMonotonic", "ActiveEnterTimestampMonotonic"
    shown = "\n".join(guest.run(f"systemctl show tidegate --property {begun},{ready},NRestarts"))
    unit = {key: int(value) for key, value in re.findall(r"(\w+)=(\d+)", shown)}
    if unit["NRestarts"]:
        raise GuestFailed(f"systemd had to restart tidegate {unit['NRestarts']} times")
    return f"ready in {(unit[ready] - unit[begun]) / 1e6:.1f} s of the guest's time"


def end_outage(guest: Guest) -> None:
    """Starts the central broker, and lets the bridges reach it once `READER` has its session."""
    set_clock(guest)  # Until now the central broker's certificate was not yet valid.
    guest.run("systemd-run --service-type notify /usr/sbin/mosquitto -c /opt/central.conf")
    guest.run(f"{READER} -E")
    guest.run(f"busybox ip address add {CENTRAL_ADDRESS}/32 dev lo")


def set_clock(guest: Guest) -> None:
    """Does what a time server would."""
    guest.run(f"date --set @{int(time.time()) + 1}")
