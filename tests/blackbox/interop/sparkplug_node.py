"""A Sparkplug B edge node of the library pysparkplug, and a reader of its payloads.

    sparkplug_node.py node PORT COUNT   connects, publishes COUNT values, prints "done", and runs until its input ends or it is killed
    sparkplug_node.py read              prints "TYPE SEQ" for each line "TYPE HEX" of its input

pysparkplug needs paho-mqtt 1.x, so it is installed in a folder of its own, `sparkplug` in the virtual environment.
"""

import os
import sys
import threading
import time

sys.path.insert(0, os.path.join(sys.prefix, "sparkplug"))
import pysparkplug as psp


def level(value):
    return psp.Metric(timestamp=psp.get_current_timestamp(), name="level", datatype=psp.DataType.INT32, value=value)


def node(port, count):
    born = threading.Event()

    class Client(psp.Client):
        def publish(self, message, **options):
            super().publish(message, **options)
            born.set()

    edge = psp.EdgeNode("plant", "press", [level(0)], Client(client_id="press"))
    edge.connect("127.0.0.1", port=port)
    assert born.wait(30), "no NBIRTH"
    for value in range(count):
        edge.update([level(value)])
        time.sleep(0.001)
    print("done", flush=True)
    sys.stdin.read()


def read():
    for line in sys.stdin:
        kind, payload = line.split()
        decoded = {"NBIRTH": psp.NBirth, "NDATA": psp.NData, "NDEATH": psp.NDeath}[kind].decode(bytes.fromhex(payload))
        print(kind, getattr(decoded, "seq", "-"))


if sys.argv[1] == "node":
    node(int(sys.argv[2]), int(sys.argv[3]))
else:
    read()
