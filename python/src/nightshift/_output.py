"""Shows what calls print, and their progress."""

import codecs
import contextlib
import sys
import threading
import time
from collections.abc import Callable

TERMINAL_INTERVAL_S = 0.2
LOG_INTERVAL_S = 10


def _write(stream: str, text: str) -> None:
    # A closed pipe or an unusual encoding must not cost results.
    with contextlib.suppress(OSError, ValueError, AttributeError):
        file = getattr(sys, stream)
        encoding = getattr(file, "encoding", None) or "utf-8"
        file.write(text.encode(encoding, "backslashreplace").decode(encoding))
        file.flush()


class BatchOutput:
    """Prints each byte once, although the result repeats the live output."""

    def __init__(self) -> None:
        self._streams: dict[tuple[int, str], tuple[int, codecs.IncrementalDecoder]] = {}

    def show(self, attempt: int, stream: str, offset: int, data: bytes) -> None:
        shown, decoder = self._streams.get((attempt, stream)) or (0, codecs.getincrementaldecoder("utf-8")("replace"))
        if offset <= shown < offset + len(data):
            self._streams[attempt, stream] = offset + len(data), decoder
            _write(stream, decoder.decode(data[shown - offset :]))


class Progress:
    """Reports finished and submitted calls to a callback, or else on standard error."""

    def __init__(self, callback: Callable[[int, int], object] | None) -> None:
        self._callback = callback
        self._lock = threading.RLock()
        self._finished = self._submitted = 0
        self._is_terminal = sys.stderr.isatty() or "ipykernel" in sys.modules
        self._next_report = 0.0

    def on_submit(self) -> None:
        with self._lock:
            self._submitted += 1

    def on_done(self, _future: object) -> None:
        with self._lock:
            self._finished += 1
            is_last = self._finished == self._submitted
            if self._callback is not None:
                self._callback(self._finished, self._submitted)
            elif is_last or time.monotonic() >= self._next_report:
                self._next_report = time.monotonic() + (TERMINAL_INTERVAL_S if self._is_terminal else LOG_INTERVAL_S)
                end = "\r" if self._is_terminal and not is_last else "\n"
                _write("stderr", f"{self._finished}/{self._submitted} calls{end}")
