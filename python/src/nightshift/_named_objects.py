"""Type aliases, type parameters, NewTypes and sentinels: pickle saves only their names, which a worker lacks.

They are definitions, like classes. Python evaluates an alias's value and a parameter's bound on demand, so these can
refer to their owner. Only the syntax can create such objects, so a worker compiles a statement that reads the fields.
"""

import sys
import typing
from collections.abc import Callable
from typing import Any

from ._reducers import is_importable_module

Skeleton = tuple[Callable[..., Any], tuple[Any, ...]]

_PARAMETER_PREFIXES: dict[Any, str] = {typing.TypeVar: "", typing.TypeVarTuple: "*", typing.ParamSpec: "**"}
_KINDS = {id(kind) for kind in (typing.TypeAliasType, sentinel, typing.NewType, *_PARAMETER_PREFIXES)}

_aliases_by_parameter: dict[int, Any] = {}
_fields: dict[int, dict[str, Any]] = {}
"""In a worker, by the id of their owner."""


def is_named_object(obj: Any) -> bool:
    if id(type(obj)) not in _KINDS:
        return False
    module = str(obj.__module__)
    if getattr(sys.modules.get(module), obj.__name__, None) is obj and is_importable_module(module):
        return False
    # cloudpickle drops a TypeVar's default and inferred variance.
    return type(obj) is not typing.TypeVar or obj.__infer_variance__ or obj.has_default()


def skeleton_of(obj: Any) -> Skeleton:
    kind, name = type(obj), obj.__name__
    if alias := _aliases_by_parameter.get(id(obj)):
        return _parameter_of, (alias, alias.__type_params__.index(obj))
    if _is_from_syntax(obj):
        if kind is not typing.TypeAliasType:
            return _execute, (f"def f[{_declaration(obj)}](): pass", "f.__type_params__[0]", obj.__module__, {})
        _aliases_by_parameter.update(dict.fromkeys(map(id, obj.__type_params__), obj))
        parameters = f"[{', '.join(map(_declaration, obj.__type_params__))}]" if obj.__type_params__ else ""
        return _execute, (f"type {name}{parameters} = __field__({name}, 'value')", name, obj.__module__, {})
    args, options = _arguments_of(obj)
    values = {"kind": kind, "args": (name, *args), "options": options}
    return _execute, ("", "kind(*args, **options)", obj.__module__, values)


def lazy_fields_of(obj: Any) -> dict[str, Any]:
    """Each field has its value, or the error that evaluating it raises."""
    fields = {}
    for name in ("value", "bound", "constraints", "default", "type_params") if _is_from_syntax(obj) else ():
        try:
            fields[name] = getattr(obj, f"__{name}__", None)
        except Exception as error:  # It is any expression, and often names what only a type checker imports.
            fields[name] = error.with_traceback(None)
    return fields


def set_lazy_fields(obj: object, fields: dict[str, Any]) -> None:
    _fields[id(obj)] = fields


def _is_from_syntax(obj: Any) -> bool:
    if type(obj) is typing.TypeAliasType:
        return obj.__name__.isidentifier() and all(map(_is_from_syntax, obj.__type_params__))
    return type(obj) in _PARAMETER_PREFIXES and obj.__module__ == "typing"


def _declaration(parameter: Any) -> str:
    name, fields = parameter.__name__, lazy_fields_of(parameter)
    text: str = _PARAMETER_PREFIXES[type(parameter)] + name
    if fields["bound"] is not None:
        text += f": __field__({name}, 'bound')"
    elif fields["constraints"]:
        text += f": (*__field__({name}, 'constraints'),)"
    return f"{text} = __field__({name}, 'default')" if parameter.has_default() else text


def _arguments_of(obj: Any) -> tuple[tuple[Any, ...], dict[str, Any]]:
    if type(obj) is typing.TypeAliasType:
        return (obj.__value__,), {"type_params": obj.__type_params__}
    if type(obj) is sentinel:
        return (), {} if repr(obj) == obj.__name__ else {"repr": repr(obj)}
    if type(obj) not in _PARAMETER_PREFIXES:
        return (obj.__supertype__,), {}
    names = ("bound", "covariant", "contravariant", "infer_variance")
    options = {name: value for name in names if (value := getattr(obj, f"__{name}__", None))}
    return getattr(obj, "__constraints__", ()), options | ({"default": obj.__default__} if obj.has_default() else {})


def _execute(statement: str, result: str, module: str, values: dict[str, Any]) -> Any:
    """These objects take their `__module__` from the code that creates them."""
    scope = {"__name__": module, "__field__": _field, **values}
    exec(statement, scope)
    return eval(result, scope)


def _parameter_of(alias: Any, index: int) -> Any:
    return alias.__type_params__[index]


def _field(owner: object, name: str) -> Any:
    value = _fields[id(owner)][name]
    if isinstance(value, Exception):
        raise value
    return value
