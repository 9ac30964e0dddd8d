"""Shows what calls print, and their progress."""

import codecs
import contextlib
import sys
import threading
import time
from collections.abc import Callable

from ._log_records import RecordReader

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

    def __init__(self, seen_warnings: set[str]) -> None:
        self._seen_warnings = seen_warnings
        self._streams: dict[tuple[int, str], _Stream] = {}

    def show(self, attempt: int, name: str, offset: int, data: bytes) -> None:
        if not data:
            return
        stream = self._streams.setdefault((attempt, name), _Stream(RecordReader(self._seen_warnings)))
        if offset <= stream.shown < offset + len(data):
            text = stream.decoder.decode(data[stream.shown - offset :])
            stream.shown = offset + len(data)
            for piece in filter(None, stream.records.text_of(text) if name == "stderr" else [text]):
                _write(name, piece)


class _Stream:
    def __init__(self, records: RecordReader) -> None:
        self.records = records
        self.decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self.shown = 0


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
