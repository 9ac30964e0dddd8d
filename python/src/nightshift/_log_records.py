"""Brings the log records of calls to the caller's handlers, as marked lines of standard error."""

import contextlib
import json
import logging
import os
from collections.abc import Iterator
from typing import Any

MARKER = "\x1enightshift-log "


def forward_records() -> None:
    """Runs in a worker. Handlers that an import or the initializer has added there keep working."""
    stderr = open(os.dup(2), "wb")  # noqa: SIM115
    formatter = logging.Formatter()

    def call_handlers(logger: logging.Logger, record: logging.LogRecord) -> None:
        handled = _handle(logger, record, [])
        try:
            fields = vars(record) | {"msg": record.getMessage(), "args": None, "exc_info": None}
            if record.exc_info:
                fields["exc_text"] = formatter.formatException(record.exc_info)
            line = json.dumps([{name: _portable(value) for name, value in fields.items()}, handled])
        except Exception:
            logging.Handler().handleError(record)
            return
        stderr.write(f"{MARKER}{line}\n".encode())
        stderr.flush()

    logging.Logger.callHandlers = call_handlers  # type: ignore[method-assign,assignment]


class RecordReader:
    """The caller's side. It takes the records out of one stream, and hands them to their loggers."""

    def __init__(self, seen_warnings: set[str]) -> None:
        self._seen_warnings = seen_warnings
        self._rest = ""

    def text_of(self, text: str) -> Iterator[str]:
        self._rest += text
        while self._rest:
            plain, separator, rest = self._rest.partition(MARKER[0])
            self._rest = separator + rest
            yield plain
            if not MARKER.startswith(self._rest[: len(MARKER)]):
                self._rest = rest
                yield separator
                continue
            line, end, rest = self._rest.partition("\n")
            if not end:
                return
            self._rest = rest
            try:
                fields, handled = json.loads(line[len(MARKER) :])
            except ValueError:  # Another process has written in between.
                yield line + end
            else:
                with contextlib.suppress(Exception):
                    self._deliver(logging.makeLogRecord(fields), handled)

    def _deliver(self, record: logging.LogRecord, handled: list[str]) -> None:
        if record.name == "nightshift":  # Each interpreter says the same.
            topic = getattr(record, "topic", record.msg)
            if topic in self._seen_warnings:
                return
            self._seen_warnings.add(topic)
        logger = logging.getLogger(record.name)
        if logger.disabled or not logger.filter(record):
            return
        is_unhandled = not _handle(logger, record, handled)
        if is_unhandled and not handled and logging.lastResort and record.levelno >= logging.lastResort.level:
            logging.lastResort.handle(record)


def _handle(logger: logging.Logger | None, record: logging.LogRecord, skipped: list[str]) -> list[str]:
    """Describes the handlers that it found. Those that an import adds exist on both sides, and must run once."""
    found = []
    while logger is not None:
        for handler in logger.handlers:
            found.append(f"{logger.name} {type(handler).__name__} {_target_of(handler)}")
            if record.levelno >= handler.level and found[-1] not in skipped:
                handler.handle(record)
        logger = logger.parent if logger.propagate else None
    return found


def _target_of(handler: logging.Handler) -> str:
    return os.path.basename(str(getattr(getattr(handler, "stream", None), "name", "")))


def _portable(value: Any) -> Any:
    return value if type(value) in (str, int, float, bool, type(None)) else str(value)
