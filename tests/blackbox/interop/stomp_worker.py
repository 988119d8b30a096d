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
held: queue.Queue[tuple[str, Callable[[bool], object]]] = queue.Queue()


class JobFailedError(Exception):
    """The test has made a job fail."""


def say(line: str) -> None:
    """One write, so that the lines of two threads do not mix."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def hold(body: str, answer: Callable[[bool], object]) -> None:
    """`answer` is told whether the job has succeeded."""
    held.put((body, answer))
    say(f"got {body}")


def obey(set_password: Callable[[str], None]) -> None:
    for line in sys.stdin:
        if line.strip() in ("finish", "fail"):
            succeeds = line.strip() == "finish"
            body, answer = held.get()
            say(f"finishes {body}" if succeeds else f"fails {body}")
            answer(succeeds)
        else:
            set_password(line.split()[1])
            say(line.strip())


def run_stomp_py() -> None:
    import stomp

    connections: list[stomp.Connection12] = []
    offline = (stomp.exception.ConnectFailedException, stomp.exception.NotConnectedException, OSError)

    def answer(frame: stomp.utils.Frame, succeeds: bool) -> None:
        send = connections[-1].ack if succeeds else connections[-1].nack
        with contextlib.suppress(*offline):
            send(frame.headers["ack"])

    class Listener(stomp.ConnectionListener):
        def __init__(self) -> None:
            self.disconnected = threading.Event()

        def on_message(self, frame: stomp.utils.Frame) -> None:
            hold(frame.body, lambda succeeds: answer(frame, succeeds))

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
        """The library sends the ACK when this returns, and a NACK when it raises."""
        outcome: asyncio.Future[bool] = loop.create_future()
        hold(frame.body.decode(), lambda succeeds: loop.call_soon_threadsafe(outcome.set_result, succeeds))
        if not await outcome:
            raise JobFailedError

    def report(error: Exception, _: stompman.MessageFrame) -> None:
        if not isinstance(error, JobFailedError):
            say(f"error {error}")

    client = stompman.Client(
        servers=servers,
        keep_alive_on_connection_failure=True,
        # With the default of one second, a busy test machine would end further connections.
        heartbeat=stompman.Heartbeat(60_000, 60_000),
        on_error_frame=lambda frame: say(f"error {frame.headers['message']}"),
    )
    async with client:
        headers = {"prefetch-count": "1"}
        await client.subscribe(QUEUE, handle, headers=headers, on_suppressed_exception=report)
        await asyncio.to_thread(obey, set_password)


if LIBRARY == "stompman":
    asyncio.run(run_stompman())
else:
    run_stomp_py()
