"""Corrects cloudpickle where it differs from a process pool, for calls, variables and results alike."""

import functools
import io
import marshal
import struct
import sys
import weakref
from collections.abc import Callable
from importlib import import_module
from types import BuiltinMethodType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

import cloudpickle

from ._annotations import is_forward_reference, reduce_forward_reference

GLOBAL_GENERATORS = (("random", "_inst"), ("numpy.random.mtrand", "_rand"))
CachedFunction = functools._lru_cache_wrapper
_DISPATCH_ATTRIBUTES = {"register", "dispatch", "registry", "_clear_cache"}
_C_BASES = {"PyCStructType": "Structure", "UnionType": "Union", "PyCArrayType": "Array"}
"""No module exports the metaclasses of ctypes."""
_EMPTY_CLASS_ATTRIBUTES = {
    *("__module__", "__doc__", "__dict__", "__weakref__", "__repr__", "__slotnames__"),
    *("__firstlineno__", "__static_attributes__"),
}


class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        if kind is CodeType:
            try:  # Later versions of marshal give other bytes as reference counts change.
                return marshal.loads, (marshal.dumps(obj, 2),)
            except ValueError:  # It has a newer kind of constant, such as a slice. cloudpickle drops the file name.
                return _code, (*self.dispatch_table[CodeType](obj), obj.co_filename)
        if kind is MethodType or kind is BuiltinMethodType:
            # After `from random import random`, each call would get a copy of one state and draw the same numbers.
            for module, generator in GLOBAL_GENERATORS:
                if obj.__self__ is getattr(sys.modules.get(module), generator, NotImplemented):
                    return attribute_of, (module, f"{generator}.{obj.__name__}")
        elif kind is CachedFunction and not is_importable(obj):
            attributes = {name: value for name, value in vars(obj).items() if name != "cache_parameters"}
            return _cached, (obj.__wrapped__, obj.cache_parameters()), attributes
        elif is_single_dispatch(obj) and not is_importable(obj):
            attributes = {name: value for name, value in vars(obj).items() if name not in _DISPATCH_ATTRIBUTES}
            return _single_dispatch, (dict(obj.registry),), attributes
        elif issubclass(kind, BaseException) and _has_only_custom_init(kind) and kind not in self.dispatch_table:
            _, args, *state = obj.__reduce__()
            return _exception, (kind, args), *state
        elif issubclass(kind, ModuleType) and kind is not ModuleType and obj.__name__ in sys.modules:
            return import_module, (obj.__name__,)
        elif is_forward_reference(kind):
            return reduce_forward_reference(obj)
        elif kind is type and obj.__module__ == "_ctypes" and obj.__name__ in _C_BASES:
            return type, (attribute_of("ctypes", _C_BASES[obj.__name__]),)
        elif kind is struct.Struct:
            return kind, (obj.format,)
        elif kind in (weakref.WeakKeyDictionary, weakref.WeakValueDictionary):
            return kind, (), None, None, iter(list(obj.items()))
        elif name := _sentinel_name(obj):
            return attribute_of, (kind.__module__, name)
        return super().reducer_override(obj)


def dump_copy(value: object) -> bytes:
    """A pickle that needs nothing of the script."""
    file = io.BytesIO()
    Pickler(file).dump(value)
    return file.getvalue()


def main_globals() -> dict[str, Any]:
    return vars(sys.modules["__main__"])


def attribute_of(module: str, qualified_name: str) -> Any:
    return functools.reduce(getattr, qualified_name.split("."), import_module(module))


def is_found_by_name(obj: Any) -> bool:
    """Whether the standard pickler could refer to this function or class."""
    try:
        return functools.reduce(getattr, obj.__qualname__.split("."), sys.modules[obj.__module__]) is obj
    except AttributeError, KeyError, TypeError:
        return False


def is_importable(obj: Any) -> bool:
    """Whether another interpreter gets this function or class by importing its module."""
    return is_found_by_name(obj) and is_importable_module(obj.__module__)


def is_importable_module(name: str) -> bool:
    by_value = cloudpickle.list_registry_pickle_by_value()
    return name != "__main__" and not any(f"{name}.".startswith(f"{package}.") for package in by_value)


def is_single_dispatch(obj: object) -> bool:
    return type(obj) is FunctionType and obj.__globals__ is vars(functools) and "registry" in vars(obj)


def is_generator(kind: type) -> bool:
    """Whether it draws random numbers from a state that a copy would share."""
    if any(base.__module__ == "random" for base in kind.__mro__):
        return kind.__name__ != "SystemRandom"
    return kind.__name__ in ("Generator", "RandomState") and kind.__module__.startswith(("numpy", "torch"))


def _sentinel_name(obj: object) -> str | None:
    """The name of an empty object in the standard module of its class, such as `dataclasses.MISSING`."""
    kind = type(obj)
    if kind.__module__ not in sys.stdlib_module_names or vars(kind).keys() - _EMPTY_CLASS_ATTRIBUTES:
        return None
    members = list(getattr(sys.modules.get(kind.__module__), "__dict__", {}).items())
    return next((name for name, value in members if value is obj), None) if not getattr(obj, "__dict__", 1) else None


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


def _code(build: Callable[..., CodeType], args: tuple[Any, ...], filename: str) -> CodeType:
    return build(*args).replace(co_filename=filename)


def _cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)


def _single_dispatch(registry: dict[type, Callable[..., Any]]) -> Any:
    function = functools.singledispatch(registry[object])
    for kind, implementation in registry.items():
        function.register(kind, implementation)
    return function
