"""Stores each message of a central broker once, with its time, in SQLite. For paho-mqtt 2; see docs/complete-record.md.

A retained message that is resent in a pack has a new ID, so its time and payload identify it.
A message is acknowledged only after the database's commit.
The login is in the variables MQTT_USER and MQTT_PASSWORD, and a CA of your own in SSL_CERT_FILE.
"""

import os
import re
import sqlite3

import paho.mqtt.client as mqtt

PACKS = "[^/]+/pack(/receipt)?"  # as the unpacker's filter, +/pack
RESENT = 2**52  # only the ID of a resent retained message has a higher number

db = sqlite3.connect("messages.db", timeout=86400)  # while another program writes, the broker keeps the messages
db.execute("PRAGMA journal_mode = WAL")  # a long query blocks no commit
db.execute("CREATE TABLE IF NOT EXISTS messages (topic TEXT, id TEXT, time TEXT, payload BLOB, UNIQUE (topic, id))")
db.execute("CREATE INDEX IF NOT EXISTS by_time ON messages (topic, time)")


def is_resent(topic: str, id: str | None, time: str | None, payload: bytes) -> bool:
    number = re.search(r"-(\d{1,20})$", id or "")
    same = "SELECT 1 FROM messages WHERE topic = ? AND time IS ? AND payload = ?"
    return bool(number and int(number[1]) > RESENT and db.execute(same, (topic, time, payload)).fetchone())


def store(client: mqtt.Client, userdata: object, message: mqtt.MQTTMessage) -> None:
    user = dict(getattr(message.properties, "UserProperty", []))
    row = message.topic, user.get("id"), user.get("time"), message.payload
    if not re.fullmatch(PACKS, message.topic) and not is_resent(*row):
        with db:
            db.execute("INSERT INTO messages VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING", row)


client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "database", protocol=mqtt.MQTTv5)
options = mqtt.SubscribeOptions(qos=1, retainHandling=1)  # retained messages only for a new subscription
client.on_connect = lambda client, *_: client.subscribe("#", options=options)
client.on_message = store
client.username_pw_set(os.environ.get("MQTT_USER"), os.environ.get("MQTT_PASSWORD"))
client.tls_set()
session = mqtt.Properties(mqtt.PacketTypes.CONNECT)
session.SessionExpiryInterval = 7 * 86400
client.connect("broker.example.com", 8884, clean_start=False, properties=session)
client.loop_forever()
