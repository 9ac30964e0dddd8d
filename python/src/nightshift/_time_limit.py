"""Ends an interpreter whose call takes too long. A thread could not, while the call holds the GIL."""

import contextlib
import faulthandler
import os
import select
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

TIMEOUT_SIGNAL = signal.SIGVTALRM
"""Programs leave it alone, and it ends a process without a core dump."""
TICK_S = 0.05
MAX_TICK_S = 1
"""A longer gap means that the worker was paused or the machine asleep, which does not count."""
KILL_DELAY_S = 5
STARTED, ENDED = b"1", b"0"
"""Messages to the watcher. Any other is the path of a temporary file. Each ends with a null byte."""


class TimeLimit:
    def __init__(self, seconds: float) -> None:
        faulthandler.register(TIMEOUT_SIGNAL, chain=True)  # It prints where the call was.
        interpreter = os.getpid()
        self._is_running = False
        reader, self._writer = os.pipe()
        if child := os.fork():
            os.close(reader)
            os.waitpid(child, 0)
            sys.addaudithook(self._note_temporary)
            return
        try:
            # As a grandchild, the watcher is not among the processes that a call may wait for.
            if os.fork() == 0:
                os.closerange(0, reader)
                os.close(self._writer)
                _watch(reader, interpreter, seconds)
        finally:
            os._exit(0)

    def _note_temporary(self, event: str, args: tuple[Any, ...]) -> None:
        if event in ("tempfile.mkdtemp", "tempfile.mkstemp") and self._is_running:
            path = os.path.abspath(os.fsdecode(args[0]))
            # One in a directory that the call has chosen may be meant to last.
            if os.path.dirname(path) == tempfile.gettempdir():
                os.write(self._writer, os.fsencode(path) + b"\0")

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        os.write(self._writer, STARTED + b"\0")
        self._is_running = True
        try:
            yield
        finally:
            self._is_running = False
            os.write(self._writer, ENDED + b"\0")


def _watch(reader: int, interpreter: int, limit: float) -> None:
    is_running, elapsed, unread = False, 0.0, b""
    temporary: list[bytes] = []
    while True:
        before = time.monotonic()
        if select.select([reader], [], [], TICK_S if is_running else None)[0]:
            if not (news := os.read(reader, 4096)):
                return
            *messages, unread = (unread + news).split(b"\0")
            for message in messages:
                if message in (STARTED, ENDED):
                    is_running, elapsed, temporary = message == STARTED, 0.0, []
                    before = time.monotonic()
                else:
                    temporary.append(message)
            if not is_running:
                continue
        elapsed += min(time.monotonic() - before, MAX_TICK_S)
        if elapsed > limit:
            # The watcher is killed with the interpreter, so it cleans up first. The call must not see that.
            os.kill(interpreter, signal.SIGSTOP)
            while temporary:
                _remove(temporary.pop())
            os.kill(interpreter, TIMEOUT_SIGNAL if elapsed < limit + KILL_DELAY_S else signal.SIGKILL)
            os.kill(interpreter, signal.SIGCONT)


def _remove(path: bytes) -> None:
    shutil.rmtree(os.fsdecode(path), ignore_errors=True)
    with contextlib.suppress(OSError):
        os.unlink(path)
