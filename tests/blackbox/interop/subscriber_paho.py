"""Prints the payloads of a topic, and leaves reconnecting to paho-mqtt. Arguments: port, MQTT level (3 to 5), topic."""

import sys

import paho.mqtt.client as mqtt


def main(port: int, level: int, topic: str) -> None:
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id=f"paho-{level}", protocol=level)
    client.on_connect = lambda *_: client.subscribe(topic, 1)
    client.on_message = lambda _client, _data, message: print(message.payload.decode(), flush=True)
    client.connect("127.0.0.1", port)
    client.loop_forever()


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
