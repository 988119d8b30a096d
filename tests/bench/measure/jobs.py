"""A measurement in a process of its own, so that it has its own networks and shares no interpreter lock."""

import multiprocessing
import time
import traceback
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Generic, TypeVar, cast

from .system import NotMeasured

Result = TypeVar("Result")
# The long outage takes about 16 minutes.
SECONDS_MAX = 1_800
# Jobs that start in the same moment would log in, and later probe, in step.
SECONDS_BETWEEN_STARTS = 0.2


class Job(Generic[Result]):
    """Starts at once. `result` waits for the end."""

    def __init__(self, work: Callable[[], Result]) -> None:
        context = multiprocessing.get_context("fork")
        self._answers, sender = context.Pipe(duplex=False)
        self._process = context.Process(target=_answer, args=(work, sender), daemon=True)
        self._process.start()
        sender.close()
        time.sleep(SECONDS_BETWEEN_STARTS)

    def result(self) -> Result:
        if not self._answers.poll(SECONDS_MAX):
            raise NotMeasured(f"a measurement took more than {SECONDS_MAX} s")
        try:
            answer = self._answers.recv()
        except EOFError:
            raise NotMeasured("the process of a measurement was killed") from None
        self._process.join()
        if isinstance(answer, NotMeasured):
            raise answer
        return cast(Result, answer)


def _answer(work: Callable[[], object], sender: Connection) -> None:
    try:
        sender.send(work())
    except Exception:  # noqa: BLE001 - the parent reports it
        sender.send(NotMeasured(traceback.format_exc()))
