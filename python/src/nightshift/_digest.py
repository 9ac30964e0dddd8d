"""Digests that are equal for equal values in every run of a program. Stored results are found by them."""

import hashlib
import marshal
import pickle
import typing
from types import CodeType
from typing import Any

from ._pickling import CallPickler, VariablePickler
from ._reducers import Pickler

_ATOMS = {str, bytes, int, float, bool, type(None)}
_CODE_FIELDS = ("argcount", "posonlyargcount", "kwonlyargcount", "flags", "code", "consts", "names", "varnames")


def digest_of(value: object) -> str:
    """Covers exactly what is sent of a variable. Empty if there can be none, as for a cycle through a set."""
    return _try(VariablePickler(_Sink()), value)


def digest_of_call(call: object) -> str:
    return _try(CallPickler(_Sink()), call)


def _try(model: Pickler, value: object) -> str:
    try:
        return _Hasher(model).digest(value)
    except Exception:
        return ""


class _Sink:
    def __init__(self) -> None:
        self.hash = hashlib.sha256()

    def write(self, data: Any) -> None:
        self.hash.update(pickle.PickleBuffer(data).raw())


class _Hasher(pickle._Pickler):
    """A pickle depends on the order of sets, on which equal strings are one object, and on line numbers."""

    def __init__(self, model: Pickler) -> None:
        self._sink = _Sink()
        super().__init__(self._sink, 5)
        self._model = model
        self.dispatch_table = model.dispatch_table

    def digest(self, value: object) -> str:
        self.dump(value)
        return self._sink.hash.hexdigest()[:32]

    def persistent_id(self, obj: Any) -> bytes | None:
        kind = type(obj)
        if kind in (set, frozenset):
            members = (ascii(each) if type(each) in _ATOMS else _Hasher(self._model).digest(each) for each in obj)
            return ascii((kind, sorted(members))).encode()
        if kind in (list, tuple, dict) and len(obj) > 16:  # This pickler is written in Python, and slow.
            is_flat = _ATOMS.issuperset(map(type, (*obj, *obj.values()) if kind is dict else obj))
            return marshal.dumps(obj, 2) if is_flat else None
        return None

    def reducer_override(self, obj: Any) -> Any:
        if type(obj) is CodeType:
            fields = [getattr(obj, f"co_{name}") for name in (*_CODE_FIELDS, "freevars", "cellvars")]
            return list, ([*fields, obj.co_exceptiontable],)
        if type(obj) is typing.TypeVar:  # cloudpickle gives it a random id.
            return str, (obj.__name__,)
        return self._model.reducer_override(obj)

    def memoize(self, obj: object) -> None:
        if type(obj) is not str and type(obj) is not bytes:
            super().memoize(obj)  # type: ignore[misc]
