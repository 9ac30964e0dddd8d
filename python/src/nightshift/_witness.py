"""Notices that pickled objects have changed in place, far faster than pickling them again."""

import collections
import datetime
import enum
import functools
import gc
import logging
import re
import sys
import types
from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import PurePath
from typing import Any

from ._reducers import CachedFunction

MIN_VERSIONED_ITEMS = 1000

_TRANSPARENT = {
    *(list, dict, set, collections.defaultdict, collections.OrderedDict, collections.Counter, collections.deque),
    *(types.FunctionType, types.CellType, types.MethodType, types.MappingProxyType, types.SimpleNamespace),
    *(functools.partial, property, classmethod, staticmethod, CachedFunction),
}
_CONSTANT = (
    *(type, types.ModuleType, types.CodeType, types.BuiltinFunctionType, types.GenericAlias, types.UnionType),
    *(types.WrapperDescriptorType, types.MethodDescriptorType, enum.Enum, logging.Logger, re.Pattern, PurePath),
    *(datetime.date, datetime.time, datetime.timedelta, datetime.timezone, range, slice, complex),
)
_CONSTANT_BY_NAME = {"Decimal", "Fraction", "ufunc", "_ArrayFunctionDispatcher", "_tuplegetter", "NoneType"}


def is_constant(kind: type) -> bool:
    """Whether its instances are pickled by name or cannot change, so that neither state nor identity matters."""
    is_known = kind.__name__ in _CONSTANT_BY_NAME and kind.__module__ != "__main__"
    return is_known or issubclass(kind, _CONSTANT) or kind.__module__ == "typing"


def is_transparent(kind: type) -> bool:
    """Whether all that pickle saves of an instance is references, which the garbage collector can list."""
    hooks = ("__reduce_ex__", "__reduce__", "__getstate__")
    return kind in _TRANSPARENT or all(getattr(kind, hook, None) is getattr(object, hook, None) for hook in hooks)


class Witness:
    """Remembers what some objects refer to. Holding the referents keeps their addresses from being reused."""

    def __init__(self, objects: Iterable[Any]) -> None:
        self._objects: list[Any] = []
        self._large_dicts: list[Any] = []
        for obj in objects:
            is_versioned = type(obj) is dict and len(obj) >= MIN_VERSIONED_ITEMS and _dict_version is not None
            (self._large_dicts if is_versioned else self._objects).append(obj)
        self._dicts = [obj for obj in self._objects if issubclass(type(obj), dict)]
        self._sized = [obj for obj in self._objects if type(obj) in (list, set, dict, collections.deque)]
        self._referents, self._summary = self._observe()

    def holds(self) -> bool:
        return self._observe()[1] == self._summary

    def _observe(self) -> tuple[object, object]:
        # The collector skips keys that are strings. Lengths show that an item has moved to the next container.
        referents = (*gc.get_referents(*self._objects), *chain.from_iterable(map(dict.keys, self._dicts)))
        versions = [_dict_version(each) for each in self._large_dicts] if _dict_version else []
        return referents, (_addresses(referents), list(map(len, self._sized)), versions)


def _memory_readers() -> tuple[Callable[[tuple[Any, ...]], object], Callable[[Any], object] | None]:
    """Reads a tuple's pointers at once, and the counter of changes that a dict has up to Python 3.13 (PEP 509)."""
    try:
        from ctypes import string_at
    except ImportError:
        return lambda objects: list(map(id, objects)), None

    def addresses(objects: tuple[Any, ...]) -> bytes:
        return string_at(id(objects) + tuple.__basicsize__, len(objects) * tuple.__itemsize__)

    def version(mapping: object) -> bytes:
        return string_at(id(mapping) + object.__basicsize__ + tuple.__itemsize__, 8)

    probe = {"key": 0}
    before = version(probe)
    probe["key"] = 1
    return addresses, version if sys.version_info < (3, 14) and version(probe) != before else None


_addresses, _dict_version = _memory_readers()
