"""The pickle of a variable, with the means to tell whether it still describes the variable."""

import gc
import math
import sys
from collections.abc import Iterable, Sequence
from importlib import import_module
from types import FunctionType, MappingProxyType
from typing import Any

from .. import _definitions
from .._file_access import is_installed
from .._needs import Needs
from .._pickling import Cell, VariablePickler
from .._reducers import CachedFunction, attribute_of, is_generator, main_globals
from .._values import PartWriter, Value
from .witness import Witness, is_constant, is_transparent

_CONTAINERS = {list, dict, set, bytearray}
_PLAIN_CONTAINERS = {*_CONTAINERS, tuple, frozenset}
_REFERENCES = (_definitions.definition, attribute_of, import_module)


class Snapshot:
    """Pickles `values` one after the other, with one memo. If that fails, `error` is set and there are no parts."""

    def __init__(self, values: Sequence[object], copies_modules: bool, max_bytes: float = math.inf) -> None:
        self.values = values
        self.parts: list[bytes | Value] = []
        self.needs = Needs()
        self.error: Exception | None = None
        self.culprit: object = None
        self.mutable: dict[int, object] = {}
        """The objects whose identity matters, by id. Variables that share one must be pickled together."""
        self.watched: list[object] = []
        """A change to the values is a change to one of these, unless the snapshot is opaque."""
        self.is_opaque = False
        """Some state is hidden in native code, as in an array, and only pickling it again shows a change."""
        self.has_generator = False
        self._copies_modules = copies_modules
        writer = PartWriter(max_bytes)
        pickler = _RecordingPickler(writer, copies_modules)
        try:
            self.parts = self._dump(pickler, writer)
        except Exception as error:
            self.error, self.culprit = error.with_traceback(None), pickler.latest
        else:
            self.needs = pickler.needs
            self._classify(pickler)
        self._witness = Witness(self.watched)

    def is_current(self) -> bool:
        if not self.is_opaque:
            return self._witness.holds()
        writer = PartWriter()
        try:
            return self._dump(VariablePickler(writer, self._copies_modules), writer) == self.parts
        except Exception:
            return False

    def _dump(self, pickler: VariablePickler, writer: PartWriter) -> list[bytes | Value]:
        for value in self.values:
            pickler.dump(value)
        writer.end_part()
        return writer.parts

    def _classify(self, pickler: _RecordingPickler) -> None:
        # Copying the memo takes three times as long as pickling, because it lists every string.
        is_plain = pickler.latest is None
        reached = _plain_containers(self.values) if is_plain else (obj for _, obj in pickler.memo.copy().values())
        containers = [obj for obj in reached if type(obj) in _CONTAINERS]
        self.mutable = {id(obj): obj for obj in containers}
        self.is_opaque = bytearray in map(type, containers)
        self.watched = containers
        for kind, objects in pickler.copied.items():
            if is_constant(kind):
                continue
            self.has_generator |= is_generator(kind)
            if kind is Cell:
                objects = [each.cell for each in objects]
            if _has_identity(kind):
                self.mutable |= {id(obj): obj for obj in objects}
            if kind is FunctionType:
                self.watched += [*objects, *map(vars, objects), *filter(None, map(_copied_globals, objects))]
            elif kind is CachedFunction:  # Its cache is not copied.
                self.watched += map(vars, objects)
            elif kind is Cell or is_transparent(kind):
                self.watched += [*objects, *(each for each in gc.get_referents(*objects) if type(each) is dict)]
            else:
                self.is_opaque = True
        if self.is_opaque:
            self.watched = []


class _RecordingPickler(VariablePickler):
    def __init__(self, file: PartWriter, copies_modules: bool) -> None:
        super().__init__(file, copies_modules)
        self.copied: dict[type, list[Any]] = {}
        """By type, the objects that were not pickled by name. Only the memo has the built-in containers."""

    def reducer_override(self, obj: Any) -> Any:
        reduced = super().reducer_override(obj)
        if reduced is NotImplemented:
            is_copied = type(obj) is not FunctionType and type(obj) is not CachedFunction
        else:
            is_copied = reduced[0] not in _REFERENCES
        if is_copied:
            self.copied.setdefault(type(obj), []).append(obj)
        return reduced


def _plain_containers(values: Sequence[object]) -> Iterable[object]:
    """All containers in values that consist only of the types that pickle handles without asking a reducer."""
    found: dict[int, object] = {}
    while values:
        added = {id(obj): obj for obj in values if type(obj) in _PLAIN_CONTAINERS and id(obj) not in found}
        found |= added
        values = gc.get_referents(*added.values())
    return found.values()


def _copied_globals(function: FunctionType) -> dict[str, Any] | None:
    is_changeable = function.__globals__ is not main_globals() and not is_installed(function.__code__.co_filename)
    return function.__globals__ if is_changeable else None


def _has_identity(kind: type) -> bool:
    """A library's type that hashes by value, such as a dtype, is taken to be immutable."""
    hash_method: object = kind.__hash__
    if hash_method in (None, object.__hash__):
        return kind is not MappingProxyType
    path = getattr(sys.modules.get(kind.__module__), "__file__", None)
    return kind.__module__ == "__main__" or (path is not None and not is_installed(path))
