"""An MQTT worker that exits at a failure, since it has no NACK: worker_paho.py PORT.

stomp_workers.rs explains the lines of its input and output.
"""

import os
import sys

import paho.mqtt.client as mqtt


def work(_client: mqtt.Client, _data: None, job: mqtt.MQTTMessage) -> None:
    """The library sends the PUBACK when this returns."""
    print("got", job.payload.decode(), flush=True)
    if input() == "fail":
        print("fails", job.payload.decode(), flush=True)
        os._exit(1)
    print("finishes", job.payload.decode(), flush=True)


client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
client.on_connect = lambda *_: client.subscribe("$queue/jobs", 1)
client.on_message = work
client.connect("127.0.0.1", int(sys.argv[1]))
client.loop_forever()
