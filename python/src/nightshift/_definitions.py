"""Definitions: the classes and named objects that no import provides, and the plain functions of the script.

A definition has a key, by which pickles in both directions refer to it. An interpreter builds it once from its
skeleton, without attributes. Those are variables like the script's globals, and are set and updated one by one.
"""

import abc
import contextlib
import enum
import itertools
import operator
import threading
import typing
import weakref
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from types import CodeType, FunctionType, MemberDescriptorType
from typing import Any

from . import _named_objects
from ._annotations import annotations_of
from ._named_objects import Skeleton, is_named_object
from ._reducers import is_found_by_name, is_importable, main_globals

VIRTUAL_SUBCLASSES, MEMBER_ATTRIBUTES, DISPATCH_REGISTRY = "<subclasses>", "<members>", "<registry>"
LAZY_FIELDS, VALUE_ALIASES = "<fields>", "<aliases>"
"""Names for state that is not an attribute."""

_IS_HEAP_TYPE, _IS_IMMUTABLE_TYPE = 1 << 9, 1 << 8
_IN_SKELETON = {"__module__", "__slots__", "__orig_bases__"}
_MADE_BY_PYTHON = {"__dict__", "__weakref__", "__slotnames__", "__firstlineno__", "_abc_impl"}
_C_LAYOUT = {"_pack_", "_align_", "_layout_", "_anonymous_", "_fields_", "_type_", "_length_"}
_OF_EACH_MEMBER = {"_name_", "_value_", "_sort_order_", "_inverted_", "__objclass__"}

_lock = threading.RLock()
_by_key: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()
_named_by_key: dict[str, Any] = {}
"""Not all named objects allow weak references."""
_keys: dict[int, str] = {}
_counters: defaultdict[str, Iterator[int]] = defaultdict(itertools.count)


def _registered(key: str) -> Any:
    return _named_by_key[key] if key in _named_by_key else _by_key[key]


resolve: Callable[[str], Any] = _registered
"""A worker replaces this, to build definitions on demand."""


def definition(key: str) -> Any:
    return resolve(key)


def is_definition(obj: Any) -> bool:
    if type(obj) is FunctionType:
        return known_key(obj) is not None or _is_plain_function_of_script(obj)
    if not issubclass(type(obj), type):
        return is_named_object(obj)
    return obj.__flags__ & (_IS_HEAP_TYPE | _IS_IMMUTABLE_TYPE) == _IS_HEAP_TYPE and not is_importable(obj)


def _is_plain_function_of_script(function: FunctionType) -> bool:
    is_plain = function.__globals__ is main_globals() and function.__closure__ is None
    return is_plain and "." not in function.__qualname__ and is_found_by_name(function)


def known_key(obj: object) -> str | None:
    key = _keys.get(id(obj))
    return key if key is not None and (_by_key.get(key) is obj or _named_by_key.get(key) is obj) else None


def name_of(obj: Any) -> str:
    return str(getattr(obj, "__qualname__", obj.__name__))


def key_of(obj: Any) -> str:
    """The same in each run of a program, because stored results refer to it."""
    with _lock:
        return known_key(obj) or register(f"{name_of(obj)}#{next(_counters[name_of(obj)])}", obj)


def register(key: str, obj: object) -> str:
    registry = _by_key if isinstance(obj, (type, FunctionType)) else _named_by_key
    registry[key], _keys[id(obj)] = obj, key
    return key


def attributes_of(obj: Any) -> dict[str, Any]:
    if type(obj) is FunctionType:
        optional = {"__kwdefaults__": obj.__kwdefaults__} | annotations_of(obj)
        return {"__defaults__": obj.__defaults__} | {name: each for name, each in optional.items() if each} | vars(obj)
    if not isinstance(obj, type):
        return {LAZY_FIELDS: _named_objects.lazy_fields_of(obj)}
    if _is_c_array(obj):
        return {}
    attributes = {
        name: value
        for name, value in vars(obj).items()
        if not _is_in_skeleton(name, obj) and name not in _MADE_BY_PYTHON and not _is_slot(value, obj)
    }
    if isinstance(obj, abc.ABCMeta) and (registered := abc._get_dump(obj)[0]):  # type: ignore[attr-defined]
        attributes[VIRTUAL_SUBCLASSES] = sorted((reference() for reference in registered), key=repr)
    if isinstance(obj, enum.EnumType):
        members: dict[str, Any] = dict(obj.__members__)
        attributes = {name: value for name, value in attributes.items() if not _is_enum_machinery(name, members)}
        attributes[MEMBER_ATTRIBUTES] = {
            name: {field: value for field, value in vars(member).items() if field not in _OF_EACH_MEMBER}
            for name, member in members.items()
        }
        by_value: dict[Any, Any] = {} if issubclass(obj, enum.Flag) else vars(obj)["_value2member_map_"]
        if aliases := {value: member._name_ for value, member in by_value.items() if value is not member._value_}:
            attributes[VALUE_ALIASES] = aliases
    return attributes


def _is_in_skeleton(name: str, cls: type) -> bool:
    return name in _IN_SKELETON or (name in _C_LAYOUT and any(base.__module__ == "_ctypes" for base in cls.__mro__))


def _is_c_array(cls: Any) -> bool:
    """Whether it is the result of an expression such as `ctypes.c_int * 3`."""
    return type(cls).__name__ == "PyCArrayType" and cls is cls._type_ * cls._length_


def _is_slot(value: object, cls: type) -> bool:
    """Slots and the fields of a ctypes structure come with the skeleton."""
    return (type(value) is MemberDescriptorType and value.__objclass__ is cls) or type(value).__name__ == "CField"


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
    elif name == VALUE_ALIASES:
        owner._value2member_map_.update({alias: owner.__members__[member] for alias, member in value.items()})
    elif name == LAZY_FIELDS:
        _named_objects.set_lazy_fields(owner, value)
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
    if not issubclass(type(obj), type):
        return _named_objects.skeleton_of(obj)
    if _is_c_array(obj):
        return operator.mul, (obj._type_, obj._length_)
    namespace = {name: value for name, value in vars(obj).items() if _is_in_skeleton(name, obj)}
    namespace["__qualname__"] = obj.__qualname__
    if isinstance(obj, enum.EnumType):
        members: dict[str, Any] = dict(obj.__members__)
        namespace |= {name: member._value_ for name, member in members.items()}
    metaclass: type = type(obj)
    builder = next(each for each in metaclass.__mro__ if not is_copied(each))
    muted = [base for base in obj.__mro__[1:] if "__init_subclass__" in vars(base) and is_copied(base)]
    bases = () if typing.is_typeddict(obj) else obj.__bases__
    arguments = metaclass, builder, obj.__name__, bases, namespace, muted
    if isinstance(obj, enum.EnumType) and members and _has_own_constructor(obj):
        return _make_enum, ([(_content_of(member), member._value_) for member in members.values()], *arguments)
    return _make_class, arguments


def _has_own_constructor(cls: type) -> bool:
    hooks = [getattr(cls, name, None) for name in ("__new_member__", "__init__")]
    return any(type(hook) is FunctionType and hook.__module__ != "enum" for hook in hooks)


def _content_of(member: Any) -> tuple[Any, ...]:
    """The arguments that create what a member is as an instance of its mixed-in type, such as `str`."""
    kind = member._member_type_
    if kind.__new__ is object.__new__:
        return ()
    return tuple(kind.__getnewargs__(member) if hasattr(kind, "__getnewargs__") else kind.__reduce__(member)[1])


def _make_enum(members: list[tuple[tuple[Any, ...], object]], *arguments: Any) -> Any:
    """An enum does not keep the arguments of its constructor, so each member is made from its content and value."""
    metaclass, builder, name, bases, contents, muted = arguments
    remaining = iter(members)

    def create(cls: Any, *_: object) -> Any:
        content, value = next(remaining)
        member = cls._member_type_.__new__(cls, *content)
        vars(member)["_value_"] = value
        return member

    cls = _make_class(
        metaclass, builder, name, bases, contents | {"__new__": create, "__init__": lambda *_: None}, muted
    )
    type.__delattr__(cls, "__init__")
    return cls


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
    if "__annotations_cache__" in vars(cls):  # A hook has read the annotations, which are still to come.
        type.__delattr__(cls, "__annotations_cache__")
    return cls
