"""Tells the user, once, that a call sees what an earlier call has done to the script's state."""

import collections
import contextlib
import gc
import logging
import time
from collections.abc import Callable, Iterable
from types import CellType, FunctionType
from typing import Any

from .._definitions import known_key
from .._reducers import main_globals
from .image import Name, label_of

MAX_OBJECTS = 2000
"""For each variable. Of a container that does not fit, only the length is compared."""
MAX_BUFFER_BYTES = 256 * 1024
MAX_SHARE_OF_TIME = 0.01

_ATOMS = (str, int, float, bool, bytes, type(None))
_CONTAINERS = (dict, list, tuple, set, collections.deque)


class CarryOverNotice:
    def __init__(self, variables: Callable[[], Iterable[tuple[Name, bytes, object]]]) -> None:
        """`variables` lists those that the next call can reach, with the version that the caller sent and the value."""
        self._variables = variables
        self._first_seen: dict[Name, tuple[bytes, list[object]]] = {}
        self._call_count = 0
        self._due = 0.0
        self._is_given = False

    def before_call(self) -> None:
        """Skips most short calls. A change lasts, so a later look still finds it."""
        self._call_count += 1
        start = time.monotonic()
        if self._is_given or (start < self._due and self._call_count.bit_count() > 1):
            return
        if name := self._changed_variable():
            self._is_given = True
            self._first_seen.clear()
            logging.getLogger("nightshift").warning(
                "nightshift: a call has changed %s, and later calls in its interpreter see that, as in a process pool",
                label_of(name),
                extra={"topic": "carry-over"},
            )
        self._due = start + (time.monotonic() - start) / MAX_SHARE_OF_TIME

    def _changed_variable(self) -> Name | None:
        for name, version, value in self._variables():
            outline, first = _outline(value), self._first_seen.get(name)
            if first is None or first[0] != version:
                self._first_seen[name] = version, outline
            elif first[1] != outline:
                return name
        return None


def _outline(value: object) -> list[object]:
    """Differs after a change to plain data or to instances of the script's classes. It runs none of the user's code."""
    outline: list[object] = []
    queue: list[Any] = [value]
    for obj in queue:
        kind = type(obj)
        outline.append(obj if kind in _ATOMS else id(kind))
        if kind in _ATOMS:
            continue
        space = MAX_OBJECTS - len(queue)
        if issubclass(kind, _CONTAINERS):
            base: Any = next(each for each in _CONTAINERS if issubclass(kind, each))
            outline.append(length := base.__len__(obj))
            if length <= space:
                queue += [*dict.keys(obj), *dict.values(obj)] if base is dict else base.__iter__(obj)
        elif kind.__name__ in ("ndarray", "bytearray", "array"):
            with contextlib.suppress(TypeError, ValueError, BufferError), memoryview(obj) as view:
                outline.append(hash(view.tobytes()) if view.nbytes <= MAX_BUFFER_BYTES else view.nbytes)
        elif space > 0:
            queue += _state_of(obj)
    return outline


def _state_of(obj: Any) -> Iterable[object]:
    kind = type(obj)
    if kind is FunctionType:  # The attributes of a definition are variables of their own.
        is_own = obj.__globals__ is main_globals() and known_key(obj) is None
        return (obj.__defaults__, obj.__kwdefaults__, obj.__closure__, vars(obj)) if is_own else ()
    is_record = known_key(kind) is not None or kind.__name__ in ("SimpleNamespace", "Namespace")
    if kind is CellType or (is_record and not issubclass(kind, type)):
        return [object.__getattribute__(obj, "__dict__")] if kind.__dictoffset__ else gc.get_referents(obj)
    return ()
