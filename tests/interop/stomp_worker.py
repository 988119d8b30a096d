"""A worker that reconnects as docs/stomp.md says: stomp_worker.py PORT PASSWORD LIBRARY.

stomp_workers.rs explains the lines of its input and output.
"""

import asyncio
import contextlib
import os
import queue
import sys
import threading
import time
from collections.abc import Callable

PORT, LIBRARY = int(sys.argv[1]), sys.argv[3]
QUEUE = "/queue/jobs"
RECONNECT_SECONDS = 0.2

passwords = [sys.argv[2]]
held: queue.Queue[tuple[str, Callable[[], object]]] = queue.Queue()


def say(line: str) -> None:
    """One write, so that the lines of two threads do not mix."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def hold(body: str, acknowledge: Callable[[], object]) -> None:
    held.put((body, acknowledge))
    say(f"got {body}")


def obey(set_password: Callable[[str], None]) -> None:
    for line in sys.stdin:
        if line.strip() == "finish":
            body, acknowledge = held.get()
            say(f"finishes {body}")
            acknowledge()
        else:
            set_password(line.split()[1])
            say(line.strip())


def run_stomp_py() -> None:
    import stomp

    connections: list[stomp.Connection12] = []
    offline = (stomp.exception.ConnectFailedException, stomp.exception.NotConnectedException, OSError)

    def acknowledge(frame: stomp.utils.Frame) -> None:
        with contextlib.suppress(*offline):
            connections[-1].ack(frame.headers["ack"])

    class Listener(stomp.ConnectionListener):
        def __init__(self) -> None:
            self.disconnected = threading.Event()

        def on_message(self, frame: stomp.utils.Frame) -> None:
            hold(frame.body, lambda: acknowledge(frame))

        def on_error(self, frame: stomp.utils.Frame) -> None:
            say(f"error {frame.headers['message']}")

        def on_disconnected(self) -> None:
            self.disconnected.set()

    def consume() -> None:
        """Returns when the connection has ended."""
        listener = Listener()
        connection = stomp.Connection12([("127.0.0.1", PORT)])
        connection.set_listener("", listener)
        connection.connect("worker", passwords[-1], wait=True)
        connections.append(connection)
        connection.subscribe(QUEUE, id="1", ack="client-individual", headers={"prefetch-count": 1})
        listener.disconnected.wait()

    def keep_consuming() -> None:
        while True:
            with contextlib.suppress(*offline):
                consume()
            time.sleep(RECONNECT_SECONDS)

    threading.Thread(target=keep_consuming, daemon=True).start()
    obey(passwords.append)


async def run_stompman() -> None:
    import stompman

    loop = asyncio.get_running_loop()
    servers = [stompman.ConnectionParameters("127.0.0.1", PORT, "worker", passwords[-1])]

    def set_password(password: str) -> None:
        servers[0] = stompman.ConnectionParameters("127.0.0.1", PORT, "worker", password)

    async def handle(frame: stompman.MessageFrame) -> None:
        """The library sends the ACK when this returns."""
        finished = asyncio.Event()
        hold(frame.body.decode(), lambda: loop.call_soon_threadsafe(finished.set))
        await finished.wait()

    client = stompman.Client(
        servers=servers,
        keep_alive_on_connection_failure=True,
        # With the default of one second, a busy test machine would end further connections.
        heartbeat=stompman.Heartbeat(60_000, 60_000),
        on_error_frame=lambda frame: say(f"error {frame.headers['message']}"),
    )
    async with client:
        headers = {"prefetch-count": "1"}
        await client.subscribe(QUEUE, handle, headers=headers, on_suppressed_exception=lambda error, _: say(f"error {error}"))
        await asyncio.to_thread(obey, set_password)


if LIBRARY == "stompman":
    asyncio.run(run_stompman())
else:
    run_stomp_py()
