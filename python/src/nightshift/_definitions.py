"""Definitions: the classes that no import provides, and the plain functions of the script.

A definition has a key, by which pickles in both directions refer to it. An interpreter builds it once from its
skeleton, without attributes. Those are variables like the script's globals, and are set and updated one by one.
"""

import abc
import contextlib
import enum
import itertools
import threading
import typing
import weakref
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from types import CodeType, FunctionType, MemberDescriptorType
from typing import Any

from ._reducers import is_found_by_name, is_importable, main_globals

VIRTUAL_SUBCLASSES, MEMBER_ATTRIBUTES, DISPATCH_REGISTRY = "<subclasses>", "<members>", "<registry>"
"""Names for state that is not an attribute."""

Skeleton = tuple[Callable[..., Any], tuple[Any, ...]]

_IS_HEAP_TYPE, _IS_IMMUTABLE_TYPE = 1 << 9, 1 << 8
_IN_SKELETON = {"__module__", "__slots__", "__orig_bases__"}
_MADE_BY_PYTHON = {"__dict__", "__weakref__", "__slotnames__", "__firstlineno__", "__annotate_func__", "_abc_impl"}

_lock = threading.RLock()
_by_key: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()
_keys: dict[int, str] = {}
_counters: defaultdict[str, Iterator[int]] = defaultdict(itertools.count)

resolve: Callable[[str], Any] = _by_key.__getitem__
"""A worker replaces this, to build definitions on demand."""


def definition(key: str) -> Any:
    return resolve(key)


def is_definition(obj: Any) -> bool:
    if type(obj) is FunctionType:
        return known_key(obj) is not None or _is_plain_function_of_script(obj)
    is_python_class = issubclass(type(obj), type) and obj.__flags__ & (_IS_HEAP_TYPE | _IS_IMMUTABLE_TYPE)
    return is_python_class == _IS_HEAP_TYPE and not is_importable(obj)


def _is_plain_function_of_script(function: FunctionType) -> bool:
    is_plain = function.__globals__ is main_globals() and function.__closure__ is None
    return is_plain and "." not in function.__qualname__ and is_found_by_name(function)


def known_key(obj: object) -> str | None:
    key = _keys.get(id(obj))
    return key if key is not None and _by_key.get(key) is obj else None


def key_of(obj: Any) -> str:
    """The same in each run of a program, because stored results refer to it."""
    with _lock:
        return known_key(obj) or register(f"{obj.__qualname__}#{next(_counters[obj.__qualname__])}", obj)


def register(key: str, obj: object) -> str:
    _by_key[key], _keys[id(obj)] = obj, key
    return key


def attributes_of(obj: Any) -> dict[str, Any]:
    if type(obj) is FunctionType:
        optional = {name: value for name in ("__kwdefaults__", "__annotations__") if (value := getattr(obj, name))}
        return {"__defaults__": obj.__defaults__} | optional | vars(obj)
    attributes = {
        name: value
        for name, value in vars(obj).items()
        if name not in _IN_SKELETON and name not in _MADE_BY_PYTHON and not _is_slot(value, obj)
    }
    if isinstance(obj, abc.ABCMeta) and (registered := abc._get_dump(obj)[0]):  # type: ignore[attr-defined]
        attributes[VIRTUAL_SUBCLASSES] = sorted((reference() for reference in registered), key=repr)
    if isinstance(obj, enum.EnumMeta):
        members: dict[str, Any] = dict(obj.__members__)
        attributes = {name: value for name, value in attributes.items() if not _is_enum_machinery(name, members)}
        attributes[MEMBER_ATTRIBUTES] = {
            name: {field: value for field, value in vars(member).items() if not _is_enum_machinery(field, ())}
            for name, member in members.items()
        }
    return attributes


def _is_slot(value: object, cls: type) -> bool:
    return type(value) is MemberDescriptorType and value.__objclass__ is cls


def _is_enum_machinery(name: str, members: Collection[str]) -> bool:
    is_reserved = len(name) > 2 and name[0] == name[-1] == "_" and name[1] != "_"
    is_users = name in ("_missing_", "_boundary_")
    return name in members or name in ("__new__", "__new_member__", "__objclass__") or (is_reserved and not is_users)


def set_attribute(owner: Any, name: str, value: Any) -> None:
    if name == VIRTUAL_SUBCLASSES:
        for subclass in value:
            abc.ABCMeta.register(owner, subclass)
    elif name == MEMBER_ATTRIBUTES:
        for member, attributes in value.items():
            vars(owner.__members__[member]).update(attributes)
    elif name == DISPATCH_REGISTRY:
        for kind, implementation in value.items():
            owner.register(kind, implementation)
    elif isinstance(owner, type) and is_definition(type(owner)):  # Its metaclass has seen the assignment already.
        type.__setattr__(owner, name, value)
    else:
        setattr(owner, name, value)


def skeleton_of(obj: Any, is_copied: Callable[[type], bool]) -> Skeleton:
    """`is_copied` says whether the effects of a base's or metaclass's hooks reach workers as variables."""
    if type(obj) is FunctionType:
        return _make_function, (obj.__code__, obj.__name__, obj.__doc__)
    namespace = {name: value for name, value in vars(obj).items() if name in _IN_SKELETON}
    namespace["__qualname__"] = obj.__qualname__
    if isinstance(obj, enum.EnumMeta):
        members: dict[str, Any] = dict(obj.__members__)
        namespace |= {name: member._value_ for name, member in members.items()}
    metaclass: type = type(obj)
    builder = next(each for each in metaclass.__mro__ if not is_copied(each))
    muted = [base for base in obj.__mro__[1:] if "__init_subclass__" in vars(base) and is_copied(base)]
    bases = () if typing.is_typeddict(obj) else obj.__bases__
    return _make_class, (metaclass, builder, obj.__name__, bases, namespace, muted)


def _make_function(code: CodeType, name: str, doc: str | None) -> FunctionType:
    function = FunctionType(code, main_globals(), name)
    function.__qualname__, function.__doc__ = name, doc
    return function


def _make_class(
    metaclass: type, builder: Any, name: str, bases: tuple[type, ...], contents: dict[str, Any], muted: list[type]
) -> Any:
    """Runs none of the user's hooks: they have run in the caller, with keywords that the class does not keep."""
    namespace = builder.__prepare__(name, bases)
    for attribute, value in contents.items():
        namespace[attribute] = value
    with contextlib.ExitStack() as restore:
        for base in muted:
            if hook := vars(base).get("__init_subclass__"):
                type.__delattr__(base, "__init_subclass__")
                restore.callback(type.__setattr__, base, "__init_subclass__", hook)
        cls = builder.__new__(metaclass, name, bases, namespace)
        if isinstance(cls, metaclass):
            builder.__init__(cls, name, bases, namespace)
    return cls
