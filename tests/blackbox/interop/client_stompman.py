"""A worker of stompman whose handler fails once, so that the library sends a NACK: client_stompman.py PORT."""

import asyncio
import sys

import stompman


async def work(destination: str, headers: dict[str, str]) -> None:
    counts: list[object] = []
    done = asyncio.Event()

    async def handle(frame: stompman.MessageFrame) -> None:
        counts.append(frame.headers.get("redelivery-count"))
        if len(counts) == 1:
            raise ConnectionError("the database is offline")
        done.set()

    server = stompman.ConnectionParameters("127.0.0.1", int(sys.argv[1]), "guest", "guest")
    async with stompman.Client(servers=[server]) as client:
        subscription = await client.subscribe(destination, handle, headers=headers, on_suppressed_exception=lambda *_: None)
        await client.send(b"job", destination)
        await asyncio.wait_for(done.wait(), 30)
        await subscription.unsubscribe()
    assert counts == [None, "1"], (destination, counts)


asyncio.run(work("jobs", {}))
asyncio.run(work("/topic/alarms", {"durable-subscription-name": "alarms"}))
print("done")
