"""Pickles calls and results, and corrects cloudpickle where it differs from a process pool."""

import functools
import io
import marshal
import pickle
import sys
import weakref
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from importlib import import_module
from types import BuiltinMethodType, CodeType, FunctionType, MethodType
from typing import Any

import cloudpickle

from ._values import PartWriter, Value

Invocation = tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]]
Reducer = Callable[[Any], Any]

LARGE_CONTAINER_ITEMS = 1000
_SCALARS = (int, float, bool, type(None))
GLOBAL_GENERATORS = (("random", "_inst"), ("numpy.random.mtrand", "_rand"))
_sent_classes: weakref.WeakValueDictionary[int, type] = weakref.WeakValueDictionary()


@dataclass(slots=True)
class PickledCall:
    parts: list[bytes | Value]
    classes: dict[int, type]
    """Classes that were pickled by value, by id. They must stay alive, because the result may refer to them."""

    @property
    def values(self) -> list[Value]:
        return [part for part in self.parts if isinstance(part, Value)]


def dump_call(call: Invocation, like: Invocation | None = None, reducer: Reducer | None = None) -> PickledCall:
    """Pickles the function and each argument of `like` (default: `call`), then the call, its classes and None.

    The pickles share a memo, so objects keep their identity, while a repeated argument yields the same bytes.
    """
    function, args, kwargs = like or call
    writer = PartWriter()
    pickler = _CallPickler(writer, reducer)
    # Memo indexes depend on what came before, so large containers go first.
    for piece in sorted((function, *args, *kwargs.values()), key=_is_large_container, reverse=True):
        if type(piece) not in _SCALARS:
            pickler.dump(piece)
            writer.end_part()
    pickler.dump(call)
    pickler.dump(dict(pickler.classes))
    pickler.dump(None)
    writer.end_part()
    return PickledCall(writer.parts, pickler.classes)


def load_call(parts: list[bytes | str], fetch: Callable[[str], bytes]) -> tuple[Invocation, dict[int, type]]:
    inline = [part for part in parts if isinstance(part, bytes)]
    if len(inline) == len(parts):
        unpickler = pickle.Unpickler(io.BytesIO(b"".join(inline)))
    else:
        reader = _PartReader(part if isinstance(part, bytes) else fetch(part) for part in parts)
        unpickler = pickle.Unpickler(io.BufferedReader(reader))
    loaded = []
    while (item := unpickler.load()) is not None:
        loaded.append(item)
    return loaded[-2], loaded[-1]


def dump_result(result: object, caller_classes: Mapping[int, type]) -> bytes:
    if type(result) in _SCALARS:
        return pickle.dumps(result)
    file = io.BytesIO()
    _ResultPickler(file, caller_classes).dump(result)
    return file.getvalue()


class _PartReader(io.RawIOBase):
    """Concatenates parts without another copy in memory."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self._parts = iter(parts)
        self._current = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._current.readinto(buffer):
            return count
        self._current = io.BytesIO(next(self._parts, b""))
        return self._current.readinto(buffer)


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        if kind is CodeType:  # cloudpickle drops the file name, which tracebacks need.
            return marshal.loads, (marshal.dumps(obj),)
        if kind is MethodType or kind is BuiltinMethodType:
            # After `from random import random`, each call would get a copy of one state and draw the same numbers.
            for module, generator in GLOBAL_GENERATORS:
                if obj.__self__ is getattr(sys.modules.get(module), generator, NotImplemented):
                    return _generator_method, (module, generator, obj.__name__)
        elif kind is functools._lru_cache_wrapper and (obj.__module__ == "__main__" or "<" in obj.__qualname__):
            return _cached, (obj.__wrapped__, obj.cache_parameters())
        elif issubclass(kind, BaseException) and _has_only_custom_init(kind) and kind not in self.dispatch_table:
            _, args, *state = obj.__reduce__()
            return _exception, (kind, args), *state
        return super().reducer_override(obj)


class _MainGlobals:
    """Gives the functions of `__main__` one namespace per interpreter, so that they see what the initializer set."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _main_globals, ()


class _CallPickler(_Pickler):
    def __init__(self, file: PartWriter, reducer: Reducer | None) -> None:
        super().__init__(file)
        self.classes: dict[int, type] = {}
        self.globals_ref[id(_main_globals())] = _MainGlobals()
        self._reducer = reducer

    def reducer_override(self, obj: Any) -> Any:
        reduced = super().reducer_override(obj)
        if reduced is NotImplemented:
            return reduced if self._reducer is None else self._reducer(obj)
        if issubclass(type(obj), type):
            self.classes[id(obj)] = _sent_classes[id(obj)] = obj
        return reduced


class _ResultPickler(_Pickler):
    """Returns the caller's classes by reference. By value they would overwrite the original's attributes."""

    def __init__(self, file: io.BytesIO, caller_classes: Mapping[int, type]) -> None:
        super().__init__(file)
        self._caller_ids = {id(cls): caller_id for caller_id, cls in caller_classes.items()}

    def reducer_override(self, obj: Any) -> Any:
        if id(obj) in self._caller_ids:
            return _sent_class, (self._caller_ids[id(obj)],)
        return super().reducer_override(obj)


def _is_large_container(obj: object) -> bool:
    return isinstance(obj, (list, tuple, dict, set, frozenset)) and len(obj) >= LARGE_CONTAINER_ITEMS


def _has_only_custom_init(cls: type[BaseException]) -> bool:
    """Pickle would call that `__init__` with the arguments of the base class, and fail or garble the message."""
    hooks = ("__init__", "__new__", "__reduce__", "__reduce_ex__")
    custom = [name for name in hooks if isinstance(getattr(cls, name), FunctionType)]
    return custom == ["__init__"] and not getattr(cls, "__slots__", ())


def _exception(cls: type[BaseException], args: tuple[Any, ...]) -> BaseException:
    error = cls.__new__(cls, *args)
    base: Any = next(base for base in cls.__mro__ if base.__module__ == "builtins")
    base.__init__(error, *args)
    return error


def _generator_method(module: str, generator: str, name: str) -> Any:
    return getattr(getattr(import_module(module), generator), name)


def _cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)


def _main_globals() -> dict[str, Any]:
    return vars(sys.modules["__main__"])


def _sent_class(caller_id: int) -> type:
    return _sent_classes[caller_id]
