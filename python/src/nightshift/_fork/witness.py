"""Notices that pickled objects have changed in place, far faster than pickling them again."""

import collections
import datetime
import enum
import functools
import gc
import logging
import re
import types
from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import PurePath
from typing import Any

from .._reducers import CachedFunction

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
        self._objects: list[Any] = list(objects)
        self._dicts = [obj for obj in self._objects if issubclass(type(obj), dict)]
        self._sized = [obj for obj in self._objects if type(obj) in (list, set, dict, collections.deque)]
        self._referents, self._summary = self._observe()

    def holds(self) -> bool:
        return self._observe()[1] == self._summary

    def _observe(self) -> tuple[object, object]:
        # The collector skips keys that are strings. Lengths show that an item has moved to the next container.
        referents = (*gc.get_referents(*self._objects), *chain.from_iterable(map(dict.keys, self._dicts)))
        return referents, (_addresses(referents), list(map(len, self._sized)))


def _address_reader() -> Callable[[tuple[Any, ...]], object]:
    """Reads a tuple's pointers at once."""
    try:
        from ctypes import string_at
    except ImportError:
        return lambda objects: list(map(id, objects))
    return lambda objects: string_at(id(objects) + tuple.__basicsize__, len(objects) * tuple.__itemsize__)


_addresses = _address_reader()
