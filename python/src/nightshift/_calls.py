"""Calls that wait for a slot, and how they are grouped into batches."""

import contextlib
import json
import pickle
import re
import threading
from collections import Counter, deque
from concurrent.futures import Future, InvalidStateError
from concurrent.futures._base import PENDING, RUNNING
from dataclasses import dataclass
from typing import Any

from ._caller import Context
from ._errors import RemoteTraceback, SerializationError
from ._fork.image import Image
from ._pickling import PickledCall
from ._result_store import Ticket
from ._runner import RETURNED, STORABLE
from ._values import Value

TARGET_BATCH_S = 0.05
MAX_BATCH_CALLS = 512
MAX_BATCH_BYTES = 4 * 1024**2
MAX_QUEUED_BYTES = 1024**3
MAX_TIMED_FUNCTIONS = 1024


@dataclass(slots=True)
class Call:
    future: Future[Any]
    pickled: PickledCall
    context: Context
    image: Image
    function_name: str
    ticket: Ticket | None = None
    runs_alone: bool = False
    crashes: int = 0

    @property
    def values(self) -> list[Value]:
        return [*self.pickled.values, *self.image.values]

    def resolve(self, reply: memoryview, machine: str) -> None:
        if reply[:1] not in (RETURNED, STORABLE):
            return self.fail(load_exception(reply, machine))
        try:
            result = pickle.loads(reply[1:] if reply[:1] == RETURNED else split_storable(reply)[1])
        except BaseException as error:
            return self.fail(SerializationError.of("unpickle the result", error))
        with contextlib.suppress(InvalidStateError):
            self.future.set_result(result)

    def fail(self, error: BaseException) -> None:
        with contextlib.suppress(InvalidStateError):
            self.future.set_exception(error)


def split_storable(reply: memoryview) -> tuple[dict[str, str], memoryview]:
    """The digests of imported files, and the pickle."""
    line = re.match(rb"s(.*)\n", reply)
    assert line is not None
    return json.loads(line[1]), reply[line.end() :]


def load_exception(reply: memoryview, machine: str) -> BaseException:
    data, text = pickle.loads(reply[1:])
    try:
        error: BaseException = pickle.loads(data)
    except BaseException as cause:
        error = SerializationError.of("unpickle the call's exception", cause)
    # Plain assignment fails for a frozen dataclass.
    BaseException.__setattr__(error, "__cause__", RemoteTraceback(f"on {machine}\n{text.rstrip()}"))
    return error


class CallQueue:
    """Any thread may add calls; only the dispatcher removes them. Their futures are pending, so cancellable."""

    def __init__(self) -> None:
        self._calls: deque[Call] = deque()
        self._seconds: dict[str, float] = {}
        self._references: Counter[Value] = Counter()
        self._value_bytes = 0
        self._bytes_changed = threading.Condition()

    def __len__(self) -> int:
        return len(self._calls)

    def add(self, call: Call) -> None:
        self._count_values(call, 1)
        self._calls.append(call)

    def put_back(self, calls: list[Call]) -> None:
        for call in reversed(calls):
            # Future has no public way back, and a batch of slow calls would otherwise be impossible to cancel.
            with call.future._condition:
                if call.future._state != RUNNING:
                    continue
                call.future._state = PENDING
            self._count_values(call, 1)
            self._calls.appendleft(call)

    def wait_for_space(self) -> None:
        if self._value_bytes > MAX_QUEUED_BYTES:
            with self._bytes_changed:
                self._bytes_changed.wait_for(lambda: self._value_bytes <= MAX_QUEUED_BYTES)

    def cancel_all(self) -> None:
        for call in self._calls.copy():
            call.future.cancel()

    def drop_cancelled(self) -> None:
        while self._calls and self._calls[0].future.cancelled():
            call = self._calls.popleft()
            self._count_values(call, -1)
            call.future.set_running_or_notify_cancel()

    def take_batch(self, shares: int) -> list[Call]:
        """Starts calls of one context: at most one of `shares` equal parts of the queue. May return none."""
        limit = min(MAX_BATCH_CALLS, len(self._calls) // shares + 1)
        batch: list[Call] = []
        seen: set[bytes | Value] = set()
        seconds = size = 0.0
        while self._calls and len(batch) < limit:
            call = self._calls[0]
            parts = {*call.pickled.parts, call.image.reference[1], *call.image.values} - seen
            seconds += TARGET_BATCH_S if call.runs_alone else self._seconds.get(call.function_name, TARGET_BATCH_S)
            size += sum(len(part if isinstance(part, bytes) else part.data) for part in parts) if batch else 0
            if batch and (seconds > TARGET_BATCH_S or size > MAX_BATCH_BYTES or call.context != batch[0].context):
                break
            self._count_values(self._calls.popleft(), -1)
            if call.future.set_running_or_notify_cancel():
                batch.append(call)
                seen |= parts
        return batch

    def record_duration(self, calls: list[Call], seconds: float) -> None:
        """Batches shrink at once and grow in steps."""
        if len(self._seconds) > MAX_TIMED_FUNCTIONS:
            self._seconds.clear()
        for name in {call.function_name for call in calls}:
            previous = min(self._seconds.get(name, TARGET_BATCH_S), TARGET_BATCH_S)
            self._seconds[name] = max(seconds / len(calls), previous / 4, TARGET_BATCH_S / MAX_BATCH_CALLS)

    def _count_values(self, call: Call, change: int) -> None:
        for value in call.values:
            with self._bytes_changed:
                if value not in self._references:
                    self._value_bytes += len(value.data)
                self._references[value] += change
                if self._references[value] == 0:
                    del self._references[value]
                    self._value_bytes -= len(value.data)
                    self._bytes_changed.notify_all()
