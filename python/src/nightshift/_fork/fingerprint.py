"""Compares values across interpreters. Pickles cannot: they vary with set order and interning, or fail."""

import copyreg
import hashlib
import os
import pickle
import sys
from collections.abc import Iterator
from types import FunctionType, ModuleType
from typing import Any

from .._reducers import GLOBAL_GENERATORS

MAX_OBJECTS = 100_000
MAX_BYTES = 16 * 1024**2


class Fingerprint:
    def __init__(self, value: object, root: str) -> None:
        self.is_copyable = True
        self._root = root
        self._objects = self._bytes = 0
        self._seen: dict[int, tuple[object, bytes | None]] = {}
        self._set_depth = 0
        self.digest: bytes | None = None
        """None if the value is too large to compare."""
        try:
            self.digest = self._visit(value)
        except OverflowError, RuntimeError:
            self.is_copyable = False

    def _visit(self, value: Any) -> bytes:
        kind = type(value)
        self._objects += 1
        if kind in (str, bytes, bytearray, pickle.PickleBuffer):
            self._bytes += len(value) if kind is str else memoryview(value).nbytes
        if self._objects > MAX_OBJECTS or self._bytes > MAX_BYTES:
            raise OverflowError
        if kind is str:  # The project may have another path on another machine.
            is_inside = (value + "/").startswith(self._root + "/")
            return ascii((is_inside, value.removeprefix(self._root) if is_inside else value)).encode()
        if kind in (int, float, bool, type(None)):
            return pickle.dumps(value, 2)
        if kind in (bytes, bytearray, pickle.PickleBuffer):
            return hashlib.sha256(pickle.PickleBuffer(value).raw()).digest()
        if id(value) in self._seen:
            digest = self._seen[id(value)][1]
            if digest is None and self._set_depth:  # The result depends on set order, so a difference proves nothing.
                self.is_copyable = False
            return digest or b"cycle"
        self._seen[id(value)] = value, None
        is_set = kind in (set, frozenset)
        self._set_depth += is_set
        try:
            children = self._children(value)
        except Exception:  # A lock or a connection, for example. What surrounds it is still compared.
            children, self.is_copyable = (), False
        parts = [self._visit(child) for child in children]
        self._set_depth -= is_set
        if is_set:
            parts.sort()
        digest = hashlib.sha256(b"".join([kind.__name__.encode(), *parts])).digest()
        self._seen[id(value)] = value, digest
        return digest

    def _children(self, value: Any) -> Any:
        kind = type(value)
        if value is sys.modules or value is sys.path or value is os.environ:
            raise TypeError("each interpreter has its own")
        if kind in (list, tuple, set, frozenset):
            return value
        if kind is dict:
            return (part for item in value.items() for part in item)
        if issubclass(kind, type):
            return value.__module__, value.__qualname__
        if issubclass(kind, ModuleType):
            return [object.__getattribute__(value, "__name__")]
        if issubclass(kind, getattr(sys.modules.get("pathlib"), "PurePath", ())):  # Its import would slow every start.
            return [str(value)]
        if kind is FunctionType:
            cells = [cell.cell_contents for cell in value.__closure__ or ()] if "<" in value.__qualname__ else []
            return value.__module__, value.__qualname__, value.__code__.co_firstlineno, cells
        if kind.__module__.startswith("multiprocessing"):
            raise TypeError("a copy would not be the same thing")
        if kind.__module__ == "random" or kind.__module__.startswith("numpy.random"):
            self.is_copyable = False  # All interpreters would draw the same numbers.
            if any(value is getattr(sys.modules.get(module), name, None) for module, name in GLOBAL_GENERATORS):
                return ()
        reducer = copyreg.dispatch_table.get(kind)
        reduced = reducer(value) if reducer else value.__reduce_ex__(5)
        return [list(part) if isinstance(part, Iterator) else part for part in reduced]
