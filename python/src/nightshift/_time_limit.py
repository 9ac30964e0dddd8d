"""Ends an interpreter whose call takes too long. A thread could not, while the call holds the GIL."""

import contextlib
import faulthandler
import os
import select
import signal
import time
from collections.abc import Iterator

TIMEOUT_SIGNAL = signal.SIGVTALRM
"""Programs leave it alone, and it ends a process without a core dump."""
TICK_S = 0.05
MAX_TICK_S = 1
"""A longer gap means that the worker was paused or the machine asleep, which does not count."""
KILL_DELAY_S = 5


class TimeLimit:
    def __init__(self, seconds: float) -> None:
        faulthandler.register(TIMEOUT_SIGNAL, chain=True)  # It prints where the call was.
        interpreter = os.getpid()
        reader, self._writer = os.pipe()
        if child := os.fork():
            os.close(reader)
            os.waitpid(child, 0)
            return
        try:
            # As a grandchild, the watcher is not among the processes that a call may wait for.
            if os.fork() == 0:
                os.closerange(0, reader)
                os.close(self._writer)
                _watch(reader, interpreter, seconds)
        finally:
            os._exit(0)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        os.write(self._writer, b"1")
        try:
            yield
        finally:
            os.write(self._writer, b"0")


def _watch(reader: int, interpreter: int, limit: float) -> None:
    is_running, elapsed = False, 0.0
    while True:
        before = time.monotonic()
        if select.select([reader], [], [], TICK_S if is_running else None)[0]:
            if not (news := os.read(reader, 4096)):
                return
            is_running, elapsed = news.endswith(b"1"), 0.0
            continue
        elapsed += min(time.monotonic() - before, MAX_TICK_S)
        if elapsed > limit:
            os.kill(interpreter, TIMEOUT_SIGNAL if elapsed < limit + KILL_DELAY_S else signal.SIGKILL)
