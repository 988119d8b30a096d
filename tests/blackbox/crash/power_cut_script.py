"""Plays the user of config/examples/power-cut-test.py, at a gateway with the files of `init` on an emulated card.

    power_cut_script.py PROGRAM FOLDER PAHO SCENE

PAHO is 1 or 2. Needs root, and network, mount and PID namespaces of its own, whose end removes all that it starts.
TIDEGATE_PLUG_PULLS is the number of power cuts that a sound card has to survive; the default is 2.
"""

import base64
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tests/bench"))

from measure.card import Card
from measure.system import Process, run, wait_for

SCRIPT = ROOT / "config/examples/power-cut-test.py"
LAPTOP = "10.77.0.1"
GATEWAY = "10.77.0.2"
USER = "tester"
PASSWORD = "sécret with blanks"
QUEUE = "power-cut-test"
RIGHTS = [f"allow all $queue/{QUEUE} user {USER}", f"allow read $SYS/broker/uptime user {USER}"]
PASSED, LOST, CANNOT_RUN, NOT_RETURNED = range(4)
SCENE_SECONDS_MAX = 600
STALL_SECONDS = 6
PAGE_BYTES = 4096


class CachingCard:
    """A card with a write cache, which a power cut empties. So even a write with O_DIRECT needs its sync.

    Its image is a file on a second card, whose page cache is that write cache.
    """

    def __init__(self, folder):
        self.flash = Card(folder, lazytime=False)
        self.card = Card(folder / "card", lazytime=False)
        self.folder = self.card.folder

    def ignore_syncs(self):
        run("mount", "-o", "remount,nobarrier", self.folder)

    def cut_power(self):
        self.card.cut_power()
        self.flash.cut_power()

    def restore_power(self):
        self.card.unmount()
        self.flash.restore_power()
        run("mount", "-o", "loop,noatime", self.folder.with_suffix(".img"), self.folder)


class Site:
    """The gateway has a network namespace, which a power cut takes with it. Its central broker is on the laptop."""

    def __init__(self, program, folder, paho):
        self.program = program
        self.folder = folder
        self.paho = paho
        run("mount", "-t", "tmpfs", "none", "/run")
        run("ip", "link", "set", "lo", "up")
        # The switch keeps the laptop's address while the gateway is off.
        run("ip", "link", "add", "switch", "up", "type", "bridge")
        run("ip", "link", "add", "spare", "up", "master", "switch", "type", "veth", "peer", "name", "spare-end")
        run("ip", "link", "set", "spare-end", "up")
        run("ip", "address", "add", f"{LAPTOP}/24", "dev", "switch")

        (folder / "central.conf").write_text(f"listener 1883 {LAPTOP}\nallow_anonymous true\n")
        Process(folder / "central.log", "mosquitto", "-c", folder / "central.conf").wait_for_port(1883)

        self.card = CachingCard(folder / "flash")
        # The path of a Unix socket has to be short.
        Path("/run/data").symlink_to(self.card.folder)
        self.etc = folder / "etc"
        answers = ["--name", "site", "--listen", "mqtts://0.0.0.0:8883", "--tls-names", GATEWAY, "--devices", USER]
        bridge = ["--upstream", f"mqtt://{LAPTOP}", "--upstream-user", "none", "--no-test"]
        run(program, "init", "--output", self.etc, *answers, *bridge, "--yes")
        run(program, "passwd", self.etc / "passwords", USER, stdin=f"{PASSWORD}\n")
        self.generated_acl = (self.etc / "acl").read_text()
        self.places = ["--config", self.etc / "tidegate.toml", "--data-dir", "/run/data"]

        self.boot()
        self.set_link("up")

    def tidegate(self, *arguments):
        return run(self.program, *arguments, *self.places)

    def allow(self, lines):
        (self.etc / "acl").write_text("".join(f"{line}\n" for line in lines) + self.generated_acl)
        self.tidegate("reload")

    def queued(self):
        return self.tidegate("queue", "export", QUEUE).splitlines()

    def follow(self, advice):
        """Runs the commands of the text, and returns the result of each."""
        commands = re.findall(r"^ +sudo tidegate (.*)", advice, re.MULTILINE)
        results = []
        for command in commands:
            # As the package's unit does, after the gateway has met damage.
            if self.gateway.child.poll() is not None:
                self.start()
            words = [self.program, *shlex.split(command), *self.places]
            results.append(subprocess.run(words, capture_output=True, text=True, check=False))
        return results

    def client(self, program, *arguments, stdin=""):
        login = ["--cafile", self.etc / "devices-ca.pem", "-u", USER, "-P", PASSWORD]
        return run(program, "-h", GATEWAY, "-p", "8883", *login, "-q", "1", *arguments, stdin=stdin)

    def set_link(self, state):
        run("ip", "link", "set", "cable", state)

    def boot(self):
        """The link stays down."""
        run("ip", "netns", "add", "gateway")
        card = ["name", "eth0", "address", "02:00:00:00:00:02", "netns", "gateway"]
        run("ip", "link", "add", "cable", "master", "switch", "type", "veth", "peer", *card)
        run("ip", "-n", "gateway", "-batch", "-", stdin=f"link set lo up\nlink set eth0 up\naddress add {GATEWAY}/24 dev eth0\n")
        self.start()

    def start(self):
        inside = ["nsenter", "--net=/run/netns/gateway"]
        self.gateway = Process(self.folder / "gateway.log", *inside, self.program, "run", *self.places)
        ask = [self.program, "queue", "list", *self.places]
        wait_for("the gateway", lambda: subprocess.run(ask, capture_output=True, check=False).returncode == 0)

    def stop(self):
        self.gateway.child.terminate()
        assert self.gateway.child.wait() == 0

    def pull_plug(self):
        """The link goes first, so that no FIN, RST or PUBACK leaves the dying machine."""
        run("ip", "link", "delete", "cable")
        self.card.cut_power()
        self.gateway.kill()
        run("ip", "netns", "delete", "gateway")
        self.card.restore_power()


class Script:
    """One run of the script."""

    def __init__(self, site, *options, password=PASSWORD):
        # The environment of the tests has paho-mqtt 2, and 1.6 in the folder of the Sparkplug node.
        environment = {**os.environ, "PYTHONPATH": f"{sys.prefix}/sparkplug" if site.paho == "1" else ""}
        version = [sys.executable, "-c", "import paho.mqtt; print(paho.mqtt.__version__)"]
        assert subprocess.check_output(version, env=environment, text=True).startswith(f"{site.paho}.")

        login = [f"mqtts://{GATEWAY}", "--user", USER, "--ca", site.etc / "devices-ca.pem"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self.child = subprocess.Popen([sys.executable, SCRIPT, *login, *options], env=environment, encoding="utf-8", **pipes)
        # As a file of Windows has it.
        self.child.stdin.write(f"\ufeff{password}\r\n")
        self.child.stdin.close()
        self.output = ""

    def lines(self):
        for line in self.child.stdout:
            print(line, end="", flush=True)
            self.output += line
            yield line

    def expect(self, text):
        assert any(text in line for line in self.lines()), f"the script has ended without saying: {text}"

    def ends(self, exit_code, text):
        self.expect(text)
        list(self.lines())
        assert self.child.wait() == exit_code
        assert ("PASSED" in self.output) == (exit_code == PASSED)


def cut_power(site, script):
    """Until the gateway runs again, still without its link."""
    script.expect("PULL THE PLUG")
    site.pull_plug()
    script.expect("is silent")
    site.boot()


def sound_card(site):
    site.allow([*RIGHTS, f"allow read # user {USER}"])
    central = ["-h", LAPTOP, "-q", "1", "-t", "#", "-t", "$queue/#", "-c", "-i", "central"]
    local = ["-t", "#", "-c", "-i", "local"]
    run("mosquitto_sub", *central, "-E")
    site.client("mosquitto_sub", *local, "-E")

    broken_off = Script(site)
    broken_off.expect("PULL THE PLUG")
    broken_off.child.kill()
    broken_off.child.wait()
    site.client("mosquitto_pub", "-t", f"$queue/{QUEUE}", "-m", "not from the script")

    cuts = int(os.environ.get("TIDEGATE_PLUG_PULLS", "2"))
    script = Script(site, "--rounds", str(cuts))
    script.expect("that an earlier run has left")
    for _ in range(cuts):
        cut_power(site, script)
        site.set_link("up")
    script.ends(PASSED, f"Power cuts: {cuts}.")
    assert len(re.findall(r" [1-9]\d* acknowledged, 0 lost, 0 changed, 0 duplicated", script.output)) == cuts

    # Both subscribers would get any message of the test before this one.
    site.client("mosquitto_pub", "-t", f"{USER}/last", "-m", "last")
    first = ["-C", "1", "-F", "%t"]
    assert site.client("mosquitto_sub", *local, *first) == f"{USER}/last\n"
    assert run("mosquitto_sub", *central, *first) == f"site/{USER}/last\n"

    assert site.queued() == []
    verify, status, delete = site.follow(script.output)
    assert (verify.returncode, delete.returncode) == (0, 0)
    assert status.stdout and "damaged" not in verify.stdout + status.stdout
    assert QUEUE not in site.tidegate("queue", "list")


def lying_card(site):
    site.allow(RIGHTS)
    site.card.ignore_syncs()

    script = Script(site, "--rounds", "1")
    cut_power(site, script)
    site.set_link("up")
    script.ends(LOST, "FAILED")
    assert re.search(r"acknowledged, [1-9]\d* lost", script.output)


def damaged_older_data(site):
    site.allow([*RIGHTS, f"allow all $queue/older user {USER}"])
    older = [os.urandom(500).hex() for _ in range(1000)]
    site.client("mosquitto_pub", "-t", "$queue/older", "-l", stdin="\n".join(older) + "\n")
    # A stop moves them out of the write-ahead log.
    site.stop()
    site.start()

    script = Script(site, "--rounds", "1")
    script.expect("PULL THE PLUG")
    site.pull_plug()
    with (site.card.folder / "tidegate.db").open("r+b") as store:
        place = store.read().rindex(older[500][:32].encode())
        store.seek(place - place % PAGE_BYTES)
        store.write(os.urandom(PAGE_BYTES))
    script.expect("is silent")
    site.boot()
    site.set_link("up")
    script.ends(PASSED, "Any damage that one of them reports fails the card.")
    assert "in 90 of 100 runs" in script.output

    verify, status, _delete = site.follow(script.output)
    assert "damaged" in verify.stdout + status.stdout, (verify, status)


def pull_plug_after_the_round(site, script):
    """While the script reads the messages back. The slow link keeps most of them on the card until then."""
    run("tc", "-n", "gateway", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", "400kbit", "burst", "4k", "limit", "1m")
    script.expect("has reached its limit")
    script.expect("The gateway answers")
    site.pull_plug()
    site.boot()
    site.set_link("up")


def late_plug_of_lying_card(site):
    site.allow(RIGHTS)
    site.card.ignore_syncs()

    script = Script(site, "--rounds", "1", "--wait", "12")
    pull_plug_after_the_round(site, script)
    script.ends(LOST, "FAILED")


def late_plug_of_sound_card(site):
    site.allow(RIGHTS)
    script = Script(site, "--rounds", "1", "--wait", "12")
    pull_plug_after_the_round(site, script)
    script.expect("does not count: the gateway went down only after the publishing had ended")

    cut_power(site, script)
    site.set_link("up")
    script.ends(PASSED, "Power cuts: 1.")


def changed_message(site):
    site.allow(RIGHTS)
    script = Script(site, "--rounds", "1")
    cut_power(site, script)

    first, second, *others = site.queued()
    changed = json.loads(first)
    payload = bytearray(base64.b64decode(changed["payload_base64"]))
    payload[-1] ^= 1
    changed["payload_base64"] = base64.b64encode(payload).decode()
    (site.folder / "messages").write_text("\n".join([json.dumps(changed), second, second, *others]))
    site.tidegate("queue", "purge", QUEUE, "--json")
    site.tidegate("queue", "import", QUEUE, site.folder / "messages")

    site.set_link("up")
    script.ends(LOST, "1 lost, 1 changed, 1 duplicated")


def no_power_cut(site):
    site.allow(RIGHTS)
    script = Script(site, "--rounds", "1")

    script.expect("PULL THE PLUG")
    site.set_link("down")
    script.expect("is silent")
    site.set_link("up")
    script.expect("does not count: the gateway kept running, so the network was cut")

    script.expect("PULL THE PLUG")
    site.stop()
    site.start()
    script.expect("does not count: the gateway was shut down")

    script.expect("PULL THE PLUG")
    site.gateway.kill()
    site.start()
    script.expect("does not count: the gateway was shut down or its process ended")
    script.ends(CANNOT_RUN, "3 rounds had no power cut")


def slow_stop(site):
    site.allow(RIGHTS)
    script = Script(site, "--rounds", "1")

    # The stall alone outlasts the silence that the script takes for a power cut, and so does the stop that waits for the disk.
    script.expect("PULL THE PLUG")
    run("fsfreeze", "--freeze", site.card.folder)
    try:
        time.sleep(STALL_SECONDS)
        site.gateway.child.terminate()
        assert "The connection was closed" in next(script.lines())
    finally:
        run("fsfreeze", "--unfreeze", site.card.folder)
    site.gateway.child.wait()
    site.start()
    script.expect("does not count: the gateway was shut down")

    cut_power(site, script)
    site.set_link("up")
    script.ends(PASSED, "Power cuts: 1.")


def no_return(site):
    site.allow(RIGHTS)
    script = Script(site, "--wait", "10")
    script.expect("PULL THE PLUG")
    site.pull_plug()
    script.ends(NOT_RETURNED, "did not return")


def wrong_login(site):
    Script(site, password="wrong").ends(CANNOT_RUN, "rejected the login")

    queue, uptime = RIGHTS
    for lines, lacking in [
        ([queue], "read $SYS/broker/uptime"),
        ([uptime, queue.replace("all ", "write ")], f"read $queue/{QUEUE}"),
        ([uptime, queue.replace("all ", "read ")], f"publish to $queue/{QUEUE}"),
    ]:
        site.allow(lines)
        script = Script(site)
        script.ends(CANNOT_RUN, f"may not {lacking}")
        assert "PULL" not in script.output

    # The printed lines are enough. Then nobody pulls the plug.
    site.allow(re.findall(r"^ +(allow .*)", script.output, re.MULTILINE))
    Script(site, "--wait", "1").ends(CANNOT_RUN, "Nobody pulled the plug")
    assert site.queued() == []


def main():
    program, folder, paho, scene = sys.argv[1:]
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"the scene took over {SCENE_SECONDS_MAX} s"))
    signal.alarm(SCENE_SECONDS_MAX)
    try:
        globals()[scene](Site(program, Path(folder), paho))
    except BaseException:
        for log in Path(folder).glob("*.log"):
            print(f"--- {log.name}", *log.read_text().splitlines()[-30:], sep="\n")
        raise


if __name__ == "__main__":
    main()
