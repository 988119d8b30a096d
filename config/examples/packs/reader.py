"""Reads tidegate's packs without an unpacker. docs/reference/pack-format.md defines the format.

Call `take` for each pack, or `receipt` if the gateway asks for receipts. Nothing here checks limits or topics.
"""

import base64
import gzip
import json
import zlib
from collections.abc import Callable, Iterator
from typing import Any

Message = dict[str, Any]
# Gets whole messages. It must commit before it returns, and skip the IDs that it already has.
Store = Callable[[list[Message]], None]
# The topic of a gateway's packs, and the name of one of its queues.
Queue = tuple[str, str]

# The message that is arriving in pieces: its ID, size and checksum, and its payload so far.
begun: dict[Queue, tuple[tuple[str, int, int], bytearray]] = {}
# The stream and the number of the last pack that was taken. This need not survive a restart.
taken: dict[Queue, tuple[int, int]] = {}


def first_line(pack: bytes) -> dict[str, Any]:
    head: dict[str, Any] = json.loads(gzip.decompress(pack).splitlines()[0])
    return head


def messages(pack: bytes) -> Iterator[Message]:
    """The messages and pieces of a pack, each with its full ID and time."""
    head, *lines = map(json.loads, gzip.decompress(pack).splitlines())
    assert head["pack"] == 1

    run, number, time = "", 0, 0
    for message in lines:
        if "id" in message:
            run, number = message["id"][:13], int(message["id"][14:] or 0)
        else:
            number += 1 + message.get("skip", 0)
        message["id"] = f"{run}-{number}" if run else None

        has_time = "time" in message or "dt" in message
        time = message.get("time", time + message.get("dt", 0))
        message["time"] = time if has_time else None

        if "text" in message:
            message["payload"] = message.pop("text").encode()
        else:
            message["payload"] = base64.b64decode(message.pop("base64"))
        yield message


def take(topic: str, pack: bytes, store: Store) -> str:
    """Joins pieces, and stores whole messages. Returns the result for a receipt."""
    lines = list(messages(pack))
    if lines and "piece" in lines[0]:
        queue = (topic, first_line(pack)["queue"])
        message = lines[0]
        piece = message.pop("piece")
        name = (message["id"], piece["size"], piece["crc32"])
        if queue not in begun or begun[queue][0] != name:
            begun[queue] = name, bytearray()

        whole = begun[queue][1]
        offset = piece["offset"]
        if offset > len(whole):
            return "restart"
        end = offset + len(message["payload"])
        whole[offset:end] = message["payload"]
        if end < piece["size"]:
            return "taken"

        if zlib.crc32(whole) != piece["crc32"]:
            return "restart"
        message["payload"] = bytes(whole)

    store(lines)
    return "taken"


def receipt(topic: str, pack: bytes, store: Store) -> str:
    """Takes a pack if it is the next of its stream. Publish the result on `<topic>/receipt`."""
    head = first_line(pack)
    queue = (topic, head["queue"])
    stream, number = head["stream"], head["number"]

    is_next = head.get("first") or taken.get(queue) == (stream, number - 1)
    result = take(topic, pack, store) if is_next else "gap"
    if result == "taken":
        taken[queue] = (stream, number)
    return json.dumps({"stream": stream, "number": number, "result": result})
