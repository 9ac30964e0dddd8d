"""Pickles calls, variables and results. Definitions and the script's globals are referred to, not copied."""

import contextvars
import io
import os
import pickle
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from importlib import import_module
from types import CellType, CodeType, FunctionType
from typing import Any

from . import _definitions
from ._annotations import CLASS_SCOPE, annotations_of, used_class_scope
from ._errors import SerializationError
from ._file_access import is_installed
from ._needs import Needs, use_of
from ._reducers import (
    CachedFunction,
    Pickler,
    attribute_of,
    is_found_by_name,
    is_importable,
    is_importable_module,
    is_single_dispatch,
    main_globals,
)
from ._values import PartWriter, Value

Invocation = tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]]
Reducer = Callable[[Any], Any]

LARGE_CONTAINER_ITEMS = 1000
_SCALARS = (int, float, bool, type(None))
_FUNCTION_ATTRIBUTES = ("__qualname__", "__module__", "__doc__", "__defaults__", "__kwdefaults__")
_FRESH = {type(threading.Lock()): "Lock", type(threading.RLock()): "RLock", threading.local: "local"}


@dataclass(slots=True)
class PickledCall:
    parts: list[bytes | Value]
    needs: Needs

    @property
    def values(self) -> list[Value]:
        return [part for part in self.parts if isinstance(part, Value)]


def dump_call(
    call: Invocation, like: Invocation | None = None, reducer: Reducer | None = None, of: str = ""
) -> PickledCall:
    """Pickles the function and each argument of `like` (default: `call`), then the call. Raises SerializationError.

    The pickles share a memo, so objects keep their identity, while a repeated argument yields the same bytes.
    """
    function, args, kwargs = like or call
    writer = PartWriter()
    pickler = CallPickler(writer, reducer)
    piece = None
    try:
        # Memo indexes depend on what came before, so large containers go first.
        for piece in sorted((function, *args, *kwargs.values()), key=_is_large_container, reverse=True):
            if type(piece) not in _SCALARS and not _definitions.is_definition(piece):
                pickler.dump(piece)
                writer.end_part()
        piece = call
        pickler.dump(call)
    except Exception as error:
        what = _describe(piece, like or call, pickler.latest)
        raise SerializationError.of(f"pickle {what}{of}", error, pickler.latest) from error
    writer.end_part()
    return PickledCall(writer.parts, pickler.needs)


def load_each(parts: list[bytes | str], fetch: Callable[[str], bytes]) -> Iterator[Any]:
    """Loads consecutive pickles that share a memo."""
    inline = [part for part in parts if isinstance(part, bytes)]
    reader = io.BytesIO(b"".join(inline)) if len(inline) == len(parts) else _PartReader(parts, fetch)
    file = io.BufferedReader(reader)
    unpickler = pickle.Unpickler(file)
    while file.peek(1):
        yield unpickler.load()


def dump_result(result: object, what: str = "the result") -> bytes:
    if type(result) in _SCALARS:
        return pickle.dumps(result)
    file = io.BytesIO()
    pickler = _ResultPickler(file)
    try:
        pickler.dump(result)
    except Exception as error:
        raise SerializationError.of(f"pickle {what}", error, pickler.latest) from error
    return file.getvalue()


class _PartReader(io.RawIOBase):
    """Concatenates parts without another copy in memory."""

    def __init__(self, parts: Iterable[bytes | str], fetch: Callable[[str], bytes]) -> None:
        self._parts = (part if isinstance(part, bytes) else fetch(part) for part in parts)
        self._current = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._current.readinto(buffer):
            return count
        self._current = io.BytesIO(next(self._parts, b""))
        return self._current.readinto(buffer)


class _OutboundPickler(Pickler):
    """From the caller to workers."""

    def __init__(self, file: Any) -> None:
        super().__init__(file)
        self.needs = Needs()
        self.latest: object = None
        """After an error, the object that caused it."""
        self._cells: dict[object, Cell] = {}

    def reducer_override(self, obj: Any) -> Any:
        self.latest = obj
        if _definitions.is_definition(obj):
            key = _definitions.key_of(obj)
            self.needs.definitions[key] = obj
            return _definitions.definition, (key,)
        if type(obj) is FunctionType and (module := self._module_of(obj)):
            return self._reduce_function(obj, module)
        return super().reducer_override(obj)

    def _module_of(self, function: FunctionType) -> str | None:
        """The module whose globals a copy of this function gets in place of copied ones."""
        return "__main__" if function.__globals__ is main_globals() else None

    def _reduce_function(self, function: FunctionType, module: str) -> Any:
        if module == "__main__":
            self.needs.code.add(use_of(function.__code__))
        cells = tuple(self._cells_of(function))
        state = (
            vars(function),
            {name: getattr(function, name) for name in _FUNCTION_ATTRIBUTES} | annotations_of(function),
        )
        return _make_function, (function.__code__, module, function.__name__, cells), state

    def _cells_of(self, function: FunctionType) -> Iterator[Cell]:
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            if name == CLASS_SCOPE:
                yield self._cells.setdefault(function, Cell(used_class_scope(cell, function)))
            else:
                yield self._cells.setdefault(id(cell), Cell(cell))


class CallPickler(_OutboundPickler):
    def __init__(self, file: Any, reducer: Reducer | None = None) -> None:
        super().__init__(file)
        self._reducer = reducer

    def reducer_override(self, obj: Any) -> Any:
        if obj is _definitions.definition:  # Nearly every call has this one, and the checks below take time.
            return NotImplemented
        if key := _definitions.known_key(obj):
            self.needs.definitions[key] = obj
            return _definitions.definition, (key,)
        if _is_wrapped_in_script(obj) and not _definitions.is_definition(obj):
            self.needs.names.add(obj.__qualname__.partition(".")[0])
            return attribute_of, ("__main__", obj.__qualname__)
        reduced = super().reducer_override(obj)
        return self._reducer(obj) if reduced is NotImplemented and self._reducer is not None else reduced


class VariablePickler(_OutboundPickler):
    """Like a child of a process pool, an interpreter gets locks and thread-local data of its own."""

    def __init__(self, file: Any, copies_modules: bool = True) -> None:
        super().__init__(file)
        self._copies_modules = copies_modules

    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        if kind in _FRESH:
            return _from_threading, (_FRESH[kind],)
        if kind is contextvars.ContextVar:
            return _context_variable, (obj.name, contextvars.Context().run(_default_of, obj))
        if obj is os.environ:
            return attribute_of, ("os", "environ")
        if kind.__module__ in ("concurrent.futures._base", "nightshift._executor") and not callable(obj):
            self.latest = obj
            raise TypeError(f"a {kind.__name__} belongs to its process")
        return super().reducer_override(obj)

    def _module_of(self, function: FunctionType) -> str | None:
        name = function.__globals__.get("__name__", "")
        if getattr(sys.modules.get(name), "__dict__", None) is not function.__globals__:
            return super()._module_of(function)
        if name == "__main__":
            return "__main__"
        if is_importable(function) or is_single_dispatch(function) or not is_importable_module(name):
            return None
        has_current_globals = self._copies_modules or is_installed(function.__code__.co_filename)
        return name if has_current_globals and function.__globals__.get("__spec__") else None


class _ResultPickler(Pickler):
    """Returns the caller's own definitions by reference. By value they would overwrite the originals."""

    latest: object = None

    def reducer_override(self, obj: Any) -> Any:
        self.latest = obj
        if key := _definitions.known_key(obj):
            return _definitions.definition, (key,)
        if _is_wrapped_in_script(obj):
            return attribute_of, ("__main__", obj.__qualname__)
        return super().reducer_override(obj)


class Cell:
    """Stands for a closure's cell, so that functions which share one still do."""

    def __init__(self, cell: CellType) -> None:
        self.cell = cell

    def __reduce__(self) -> tuple[Any, ...]:
        try:
            return _empty_cell, (), (None, {"cell_contents": self.cell.cell_contents})
        except ValueError:
            return _empty_cell, ()


def _is_wrapped_in_script(obj: Any) -> bool:
    """A decorated function may hold a cache, so it is the interpreter's own that must run."""
    return type(obj) in (FunctionType, CachedFunction) and obj.__module__ == "__main__" and is_found_by_name(obj)


def _describe(piece: object, call: Invocation, culprit: object) -> str:
    function, args, kwargs = call
    names = {id(value): f"argument {number}" for number, value in enumerate(args, 1)}
    names |= {id(value): f"the argument {name}" for name, value in kwargs.items()}
    if piece is function and type(piece) is FunctionType:
        for name, cell in zip(piece.__code__.co_freevars, piece.__closure__ or (), strict=True):
            if _fails_with(Cell(cell), culprit):
                return f"the variable {name}, which {piece.__name__} uses"
    return names.get(id(piece), "the function" if piece is function else "the arguments")


def _fails_with(value: object, culprit: object) -> bool:
    pickler = CallPickler(io.BytesIO())
    try:
        pickler.dump(value)
    except Exception:
        return pickler.latest is culprit
    return False


def _is_large_container(obj: object) -> bool:
    return isinstance(obj, (list, tuple, dict, set, frozenset)) and len(obj) >= LARGE_CONTAINER_ITEMS


def _make_function(code: CodeType, module: str, name: str, cells: tuple[CellType, ...]) -> FunctionType:
    return FunctionType(code, vars(import_module(module)), name, None, cells)


def _empty_cell() -> CellType:
    return CellType()


def _from_threading(name: str) -> object:
    return getattr(threading, name)()


def _default_of(variable: contextvars.ContextVar[Any]) -> dict[str, Any]:
    try:
        return {"default": variable.get()}
    except LookupError:
        return {}


def _context_variable(name: str, options: dict[str, Any]) -> object:
    return contextvars.ContextVar(name, **options)
