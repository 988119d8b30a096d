#!/usr/bin/env python3
"""Tests whether a gateway keeps its acknowledged messages when you pull its plug.

Run this on a laptop, against a spare gateway: a power cut can damage any file on the SD card.
Set that gateway up with `tidegate init` alone: a queue limit fails a sound card, and a fixed
acknowledgement delay hides a bad one. So does a slow network. Connect the two by cable,
through a switch, so that the laptop's link stays up.
It needs Python 3.9 and paho-mqtt 1.6, or newer ones.

Each round publishes numbered messages into the queue power-cut-test until you pull the plug,
waits for the gateway, and compares what the queue has kept with what was acknowledged.
A round publishes at most 100 MB.

The test sees only its own messages, but a power cut can also damage older data. So afterwards,
run `tidegate store verify` and `tidegate status` on the gateway. Any damage fails the card.

exit codes:
  0  no acknowledged message of the test was lost
  1  an acknowledged message was lost, or a message came back changed
  2  the test could not run, or did not see enough power cuts
  3  the gateway did not return
"""

from __future__ import annotations

import argparse
import contextlib
import enum
import getpass
import hashlib
import os
import socket
import ssl
import statistics
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

PASSED, LOST, CANNOT_RUN, NOT_RETURNED = range(4)

try:
    import paho.mqtt.client as mqtt
except ImportError:
    print("This needs paho-mqtt: python3 -m pip install paho-mqtt, or sudo apt install python3-paho-mqtt")
    sys.exit(CANNOT_RUN)

# Of the queue, and the client ID. So each connection ends the one before, and no consumer stays behind.
NAME = "power-cut-test"
QUEUE = f"$queue/{NAME}"
UPTIME = "$SYS/broker/uptime"
PORTS = {"mqtt": 1883, "mqtts": 8883}

# A message has the random tag of its series, its number, and a filler that follows from those two.
TAG_BYTES = 16
HEAD_BYTES = TAG_BYTES + 4
MESSAGE_BYTES = 500
# Of one round.
MESSAGES_MAX = 200_000
# Enough to keep the disk busy while a PUBACK is on its way.
IN_FLIGHT_MAX = 8
# Rounds without a power cut, after which the test gives up.
MISSES_MAX = 3
# The chance that a cut shows the fault which a pass gives as its example: every tenth cut.
FAULT_CHANCE = 0.1

# How long a round publishes before it asks for the power cut.
LEAD_SECONDS = 2
# Without a packet for this long, the gateway is asked for a sign of life.
PING_SECONDS = 1
# Without a packet for this long, the gateway is taken to be off.
SILENCE_SECONDS = 5
# Without a message for this long, the queue is probably empty.
QUIET_SECONDS = 1
# For an answer of a running gateway.
ANSWER_SECONDS = 10
KEEP_ALIVE_SECONDS = 30

# The CONNACK codes for a wrong login. paho-mqtt 2 translates them to those of MQTT 5.0.
WRONG_LOGIN = (4, 5, 0x86, 0x87)
SUBACK_FAILURE = 0x80
PINGREQ = b"\xc0\x00"

# On Windows, time.monotonic can be too coarse for the time of a PUBACK.
now = time.perf_counter


class Verdict(Exception):
    """Ends the test without a pass."""

    def __init__(self, exit_code: int, text: str) -> None:
        super().__init__(text)
        self.exit_code = exit_code


class Ending(enum.Enum):
    """How the PUBACKs of a round ended."""

    SILENCE = enum.auto()
    CLOSED = enum.auto()
    LIMIT = enum.auto()


@dataclass(frozen=True)
class Gateway:
    host: str
    port: int
    tls: ssl.SSLContext | None
    user: str | None
    password: str | None = field(repr=False)

    def lacks(self, right: str) -> Verdict:
        """Shows the lines for all rights of the test, so that one change of the ACL is enough."""
        user = self.user or ""
        escaped = user.replace("\\", "\\\\").replace('"', '\\"')
        word = user if user.replace("-", "").isalnum() else f'"{escaped}"'
        who = f"user {word}" if user else "anonymous"
        mosquitto_user = f"    user {user}\n" if user else ""
        return Verdict(
            CANNOT_RUN,
            f"This login may not {right}.\n"
            "Add these lines at the top of the gateway's ACL, usually /etc/tidegate/acl, and run `sudo tidegate reload`:\n"
            f"    allow all {QUEUE} {who}\n"
            f"    allow read {UPTIME} {who}\n"
            f"An ACL in Mosquitto's format needs these instead, at its {'end' if user else 'top'}:\n"
            f"{mosquitto_user}"
            f"    topic readwrite {QUEUE}\n"
            f"    topic read {UPTIME}",
        )


def message(head: bytes) -> bytes:
    """The whole message for a tag and a number. The filler cannot be compressed, so all of it reaches the disk."""
    return head + hashlib.shake_128(head).digest(MESSAGE_BYTES - HEAD_BYTES)


@dataclass
class Series:
    """Numbered messages with one tag: what was acknowledged, and what came back."""

    tag: bytes = field(default_factory=lambda: os.urandom(TAG_BYTES))
    published: int = 0
    # For each acknowledged number, the seconds that its PUBACK took.
    acknowledged: dict[int, float] = field(default_factory=dict)
    last_puback_at: float = field(default_factory=now)
    returned: Counter[int] = field(default_factory=Counter)
    changed: int = 0
    # Intact messages of an earlier round or run. A power cut may bring back what was already consumed.
    others: int = 0

    def receive(self, payload: bytes) -> None:
        head = payload[:HEAD_BYTES]
        if payload != message(head):
            self.changed += 1
        elif head.startswith(self.tag):
            self.returned[int.from_bytes(head[TAG_BYTES:], "big")] += 1
        else:
            self.others += 1

    def lost(self) -> int:
        """Acknowledged messages that did not come back intact."""
        return len(self.acknowledged.keys() - self.returned.keys())

    def summary(self) -> str:
        duplicated = sum(self.returned.values()) - len(self.returned)
        counts = f"{len(self.acknowledged)} acknowledged, {self.lost()} lost, {self.changed} changed, {duplicated} duplicated."
        if not self.acknowledged:
            return counts

        millis = [seconds * 1000 for seconds in self.acknowledged.values()]
        return f"{counts} A PUBACK took {statistics.median(millis):.1f} ms (median), and at most {max(millis):.1f} ms."


class Connection:
    """One connection with a clean session, which never reconnects or resends. Raises OSError when it ends.

    It speaks MQTT 3.1.1, where a full queue or disk closes the connection. MQTT 5.0 would reject the message with a
    code in its PUBACK, which paho-mqtt 1.6 hides, so the message would seem acknowledged and then lost.
    """

    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        self.heard_at = now()
        # By packet identifier: the series, the number and the time of publication.
        self.in_flight: dict[int, tuple[Series, int, float]] = {}
        self._connack: int | None = None
        self._suback: int | None = None
        self._unsubscribing = False
        self._pinged_at = 0.0

        if hasattr(mqtt, "CallbackAPIVersion"):
            self._client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, NAME)
        else:
            self._client = mqtt.Client(client_id=NAME)
        self._client.on_connect = self._on_connack
        self._client.on_log = self._on_log
        self._client.on_publish = self._on_puback
        self._client.on_subscribe = self._on_suback
        self._client.on_unsubscribe = self._on_unsuback
        if gateway.user:
            self._client.username_pw_set(gateway.user, gateway.password)
        if gateway.tls:
            self._client.tls_set_context(gateway.tls)

    def log_in(self) -> None:
        self._client.connect(self.gateway.host, self.gateway.port, KEEP_ALIVE_SECONDS)
        stream = self._client.socket()
        if isinstance(stream, socket.socket):
            # Nagle's algorithm would add to the time of a PUBACK.
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        try:
            self.expect("CONNACK", lambda: self._connack is not None)
        except ConnectionError:
            if self._connack is None:
                raise
        if self._connack in WRONG_LOGIN:
            raise Verdict(
                CANNOT_RUN,
                "The gateway rejected the login. Check --user and the password; `sudo tidegate why` on the gateway has the reason.",
            )
        if self._connack != 0:
            raise ConnectionError(f"the login was rejected with the code {self._connack}")

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._client.disconnect()
        if stream := self._client.socket():
            stream.close()

    def poll(self) -> None:
        """Handles the packets that have arrived, or waits briefly for one."""
        if self._client.loop(0.1) != mqtt.MQTT_ERR_SUCCESS:
            raise ConnectionError("the connection was closed")

    def wait(self, is_done: Callable[[], object]) -> bool:
        """Polls until `is_done`. False: the gateway has sent nothing for ANSWER_SECONDS."""
        begun = now()
        while not is_done():
            if now() - max(begun, self.heard_at) > ANSWER_SECONDS:
                return False
            self.poll()
        return True

    def expect(self, what: str, is_done: Callable[[], object]) -> None:
        if not self.wait(is_done):
            raise TimeoutError(f"no {what} within {ANSWER_SECONDS} s")

    def publish(self, series: Series) -> bytes:
        """Publishes the next message of the series, and returns it."""
        number = series.published
        series.published += 1
        payload = message(series.tag + number.to_bytes(HEAD_BYTES - TAG_BYTES, "big"))

        begun = now()
        self.in_flight[self._client.publish(QUEUE, payload, qos=1).mid] = (series, number, begun)
        return payload

    def ping_if_quiet(self) -> None:
        """Keeps a stalled disk, and a shutdown that waits for it, from looking like a power cut.

        Only a PINGRESP passes the PUBACKs that wait for the disk. paho-mqtt has no call for a PINGREQ, and with a
        short keep alive it would close the connection at a power cut. So the packet goes straight to the socket,
        between two of paho's own.
        """
        stream = self._client.socket()
        is_quiet = now() - max(self.heard_at, self._pinged_at) > PING_SECONDS
        if is_quiet and stream and not self._client.want_write():
            self._pinged_at = now()
            stream.send(PINGREQ)

    def subscribe(self, topic: str, receive: Callable[[bytes], None]) -> None:
        def on_message(_client: object, _data: object, received: mqtt.MQTTMessage) -> None:
            self.heard_at = now()
            receive(bytes(received.payload))

        self._suback = None
        self._client.message_callback_add(topic, on_message)
        self._client.subscribe(topic, qos=1)
        self.expect("SUBACK", lambda: self._suback is not None)
        if self._suback == SUBACK_FAILURE:
            raise self.gateway.lacks(f"read {topic}")

    def unsubscribe(self, topic: str) -> None:
        """Afterwards the gateway has handled all that was sent before."""
        self._unsubscribing = True
        self._client.unsubscribe(topic)
        self.expect("UNSUBACK", lambda: not self._unsubscribing)

    # The later arguments of the callbacks differ between paho-mqtt 1 and 2, and so does the type of a code.

    def _on_connack(self, _client: object, _data: object, _flags: object, code: Any, *_: object) -> None:
        self._connack = getattr(code, "value", code)

    def _on_log(self, _client: object, _data: object, _level: int, text: str) -> None:
        """paho-mqtt has no other callback for a PINGRESP."""
        if "PINGRESP" in text:
            self.heard_at = now()

    def _on_suback(self, _client: object, _data: object, _mid: int, codes: Any, *_: object) -> None:
        self.heard_at = now()
        self._suback = getattr(codes[0], "value", codes[0])

    def _on_unsuback(self, *_: object) -> None:
        self.heard_at = now()
        self._unsubscribing = False

    def _on_puback(self, _client: object, _data: object, mid: int, *_: object) -> None:
        self.heard_at = now()
        series, number, begun = self.in_flight.pop(mid)
        series.acknowledged[number] = self.heard_at - begun
        series.last_puback_at = self.heard_at


@contextlib.contextmanager
def connect(gateway: Gateway) -> Iterator[Connection]:
    with contextlib.closing(Connection(gateway)) as connection:
        connection.log_in()
        yield connection


def read_start(connection: Connection) -> float:
    """When the gateway started, on our clock. Up to a second too late, because its uptime has whole seconds."""
    values: list[bytes] = []
    connection.subscribe(UPTIME, values.append)
    if not connection.wait(lambda: values):
        # A gateway that is merely unreachable fails here instead.
        connection.unsubscribe(UPTIME)
        raise connection.gateway.lacks(f"read {UPTIME}, or admin.sys_interval is 0")

    started_at = now() - int(values[0].split()[0])
    connection.unsubscribe(UPTIME)
    return started_at


def read_queue(connection: Connection, series: Series) -> None:
    """Empties the queue into `series`. A last message of our own marks the end, however slowly the disk is read."""
    marker = Series()

    def receive(payload: bytes) -> None:
        owner = marker if payload.startswith(marker.tag) else series
        owner.receive(payload)

    # A full queue or disk takes the marker only when there is room again.
    connection.subscribe(QUEUE, receive)
    connection.wait(lambda: now() - connection.heard_at > QUIET_SECONDS)

    connection.publish(marker)
    connection.expect("PUBACK", lambda: marker.acknowledged)
    has_returned = connection.wait(lambda: marker.returned)
    connection.unsubscribe(QUEUE)
    if not has_returned:
        # MQTT 3.1.1 acknowledges a message that the ACL denies.
        raise connection.gateway.lacks(f"publish to {QUEUE}, or not read it: a message did not come back")


def check(gateway: Gateway) -> None:
    """Tries all that a round needs, and removes what an earlier run has left."""
    leftovers = Series()
    probe = Series()
    try:
        with connect(gateway) as connection:
            read_start(connection)
            read_queue(connection, leftovers)
            connection.publish(probe)
            connection.expect("PUBACK", lambda: probe.acknowledged)
            read_queue(connection, probe)
    except ssl.SSLCertVerificationError as error:
        raise Verdict(
            CANNOT_RUN,
            f"The gateway's certificate is not accepted: {error.verify_message}\n"
            "Give --ca a copy of its /etc/tidegate/devices-ca.pem, and use a host name or address of that certificate.",
        ) from error
    except OSError as error:
        raise Verdict(
            CANNOT_RUN,
            f"No working connection to {gateway.host}, port {gateway.port}: {error}\n"
            "Check the URL, whether it needs mqtt:// or mqtts://, and `sudo tidegate status` on the gateway.",
        ) from error

    if probe.lost():
        raise Verdict(CANNOT_RUN, f"{QUEUE} keeps no messages. It has another consumer, or this broker is not tidegate.")
    if removed := leftovers.others + leftovers.changed:
        say(f"Removed {removed} messages that an earlier run has left.")
    say("The login may publish, consume, and read the uptime.")


def publish_until_cut(gateway: Gateway, series: Series, wait_seconds: int) -> Ending:
    """The queue has no consumer meanwhile, so each PUBACK says that its message is on the disk."""
    try:
        with connect(gateway) as connection:
            ask_at = now() + LEAD_SECONDS
            has_asked = False
            while now() - connection.heard_at < SILENCE_SECONDS:
                if series.published >= MESSAGES_MAX or connection.heard_at > ask_at + wait_seconds:
                    return Ending.LIMIT
                if not has_asked and series.last_puback_at > ask_at:
                    say("  PULL THE PLUG of the gateway now.")
                    has_asked = True

                while len(connection.in_flight) < IN_FLIGHT_MAX and series.published < MESSAGES_MAX:
                    connection.publish(series)
                connection.ping_if_quiet()
                connection.poll()
            return Ending.SILENCE
    except OSError:
        return Ending.CLOSED


def read_back(gateway: Gateway, series: Series, wait_seconds: int) -> list[bool]:
    """Waits for the gateway and empties the queue. For each connection: has it restarted since the last PUBACK?"""
    deadline = now() + wait_seconds
    restarts: list[bool] = []
    while True:
        try:
            with connect(gateway) as connection:
                restarts.append(read_start(connection) > series.last_puback_at)
                if len(restarts) == 1:
                    say("  The gateway answers. Leave it on while the messages are read back.")
                    deadline = now() + wait_seconds
                read_queue(connection, series)
            return restarts
        except OSError as error:
            if now() > deadline:
                raise Verdict(
                    NOT_RETURNED,
                    f"The gateway did not return within {wait_seconds} s: {error}\n"
                    f"Its {len(series.acknowledged)} acknowledged messages are unchecked. If it has power and a network, "
                    "the cut may have damaged its system or its store: look at its console and at `journalctl -u tidegate`.",
                ) from error
            time.sleep(1)


def run_round(gateway: Gateway, wait_seconds: int) -> Series | None:
    """Returns the series if it has survived a power cut, and None if there was no power cut."""
    series = Series()
    ending = publish_until_cut(gateway, series, wait_seconds)
    if ending is Ending.SILENCE:
        say(f"  The gateway is silent. If you have pulled the plug, put it back. Waiting up to {wait_seconds} s.")
    elif ending is Ending.CLOSED:
        say(f"  The connection was closed, which a power cut does not do. Waiting up to {wait_seconds} s for the gateway.")
    else:
        say("  This round has reached its limit. Do not pull the plug now.")

    restarts = read_back(gateway, series, wait_seconds)
    has_restarted = any(restarts)
    say(f"  {series.summary()}")

    if series.changed or (series.lost() and has_restarted):
        raise Verdict(
            LOST,
            f"Acknowledged messages that were lost: {series.lost()}. Messages that came back changed: {series.changed}.\n"
            f"Unless a topic rule or a queue limit of yours gives up messages of {QUEUE}, this disk does not keep what it has "
            "synced, or the store is in RAM. Do not rely on it. Its other files may be damaged too.",
        )
    if series.lost():
        raise Verdict(
            CANNOT_RUN,
            "Messages are missing although the gateway kept running, which says nothing about power cuts.\n"
            f"Look for another consumer of {QUEUE}, such as a second run of this test, and for a queue limit that drops messages.",
        )
    if ending is Ending.LIMIT and not has_restarted:
        raise Verdict(CANNOT_RUN, "Nobody pulled the plug before the round reached --wait or its limit of messages.")

    if ending is Ending.LIMIT or (has_restarted and not restarts[0]):
        miss = "the gateway went down only after the publishing had ended"
    elif has_restarted and not series.acknowledged:
        miss = "the gateway went down before the first PUBACK"
    elif ending is Ending.CLOSED and has_restarted:
        miss = "the gateway was shut down or its process ended, so its disk never lost power under load"
    elif ending is Ending.CLOSED:
        miss = "the gateway kept running. Its disk or the queue may be full, or the network has reset the connection"
    elif not has_restarted:
        miss = "the gateway kept running, so the network was cut"
    else:
        return series
    say(f"  This round does not count: {miss}.")
    return None


def run_rounds(gateway: Gateway, rounds: int, wait_seconds: int) -> str:
    """Returns the text of a pass."""
    cuts = 0
    misses = 0
    acknowledged = 0
    while cuts < rounds:
        say(f"Round {cuts + 1} of {rounds}: publishing.")
        if series := run_round(gateway, wait_seconds):
            cuts += 1
            acknowledged += len(series.acknowledged)
        else:
            misses += 1
        if misses == MISSES_MAX:
            raise Verdict(CANNOT_RUN, f"{misses} rounds had no power cut, and only {cuts} of {rounds} counted.")

    missed_percent = 100 * (1 - FAULT_CHANCE) ** cuts
    return (
        f"All {acknowledged} acknowledged messages came back unchanged. Power cuts: {cuts}.\n"
        "The test has seen only its own messages, but a power cut can also damage older data. Now run on the gateway:\n"
        "    sudo tidegate store verify\n"
        "    sudo tidegate status\n"
        "Any damage that one of them reports fails the card.\n"
        "\n"
        f"A test with this number of cuts misses a fault of every tenth cut in {missed_percent:.2g} of 100 runs.\n"
        "A worn or full card, another card of the same model, or a sagging voltage can behave differently.\n"
        "The test has not checked the card's other files, and cannot tell a reset from a pulled plug."
    )


def say(text: str) -> None:
    print(text, flush=True)


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError("expected a whole number above 0")
    return int(text)


def read_password(user: str) -> str:
    if sys.stdin.isatty():
        return getpass.getpass(f"Password of {user}: ")
    say(f"Reading the password of {user} from standard input.")
    # A file or a pipe of Windows can have a BOM and CRLF.
    line = sys.stdin.buffer.readline()
    if line.startswith((b"\xff\xfe", b"\xfe\xff")):
        raise Verdict(CANNOT_RUN, "The password is in UTF-16. Save it as UTF-8.")
    return line.decode("utf-8-sig").rstrip("\r\n")


def parse_arguments() -> tuple[Gateway, argparse.Namespace]:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", metavar="URL", help="mqtt://HOST[:PORT] or mqtts://HOST[:PORT]")
    parser.add_argument("--user", help="its password is asked for, or is the first line of standard input")
    parser.add_argument("--ca", metavar="FILE", help="the CA certificate for mqtts://; default: those of the system")
    parser.add_argument("--rounds", type=positive, default=5, metavar="N", help="power cuts; default: 5")
    parser.add_argument(
        "--wait", type=positive, default=300, metavar="SECONDS", help="for a power cut, and for the return; default: 300"
    )
    options = parser.parse_args()

    try:
        url = urlsplit(options.url)
        port = url.port
    except ValueError as error:
        parser.error(f"URL: {error}")
    if url.username is not None:
        parser.error("the URL takes no login; use --user")
    if url.scheme not in PORTS or not url.hostname or port == 0 or url.path.strip("/") or url.query or url.fragment:
        parser.error("the URL must be mqtt://HOST[:PORT] or mqtts://HOST[:PORT]")

    tls = None
    if url.scheme == "mqtts":
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            if options.ca is None:
                tls.load_default_certs()
            else:
                tls.load_verify_locations(options.ca)
        except OSError as error:
            parser.error(f"--ca {options.ca} is no readable PEM certificate: {error}")
    elif options.ca is not None:
        parser.error("--ca needs an mqtts:// URL")

    password = read_password(options.user) if options.user else None
    return Gateway(url.hostname, port or PORTS[url.scheme], tls, options.user, password), options


def main() -> int:
    has_queue = False
    try:
        gateway, options = parse_arguments()
        check(gateway)
        has_queue = True
        exit_code, text = PASSED, run_rounds(gateway, options.rounds, options.wait)
    except Verdict as verdict:
        exit_code, text = verdict.exit_code, str(verdict)
    except KeyboardInterrupt:
        exit_code, text = CANNOT_RUN, "The test was interrupted. The next run removes the messages that it has left."
    except Exception:  # noqa: BLE001
        # Python's own exit code for an exception would report a loss.
        exit_code, text = CANNOT_RUN, traceback.format_exc()

    title = {PASSED: "PASSED", LOST: "FAILED"}.get(exit_code, "NO RESULT")
    say(f"\n{title}: {text}")
    if has_queue:
        say(f"\nTo delete the test's queue, run on the gateway:\n    sudo tidegate queue delete {NAME}")
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
