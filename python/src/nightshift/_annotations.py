"""Copies annotations. They are code that runs on demand, and may name what does not exist."""

import gc
import sys
from importlib import import_module
from types import CellType, FunctionType
from typing import Any

CLASS_SCOPE = "__classdict__"
"""The cell through which annotations see the attributes of their class."""


def annotations_of(function: FunctionType) -> dict[str, Any]:
    """The attributes that give a copy of this function its annotations and type parameters."""
    is_deferred = function.__annotate__ is not None and not _has_edited_annotations(function)
    attributes = {name: getattr(function, name) for name in ["__annotate__" if is_deferred else "__annotations__"]}
    parameters = function.__type_params__
    return attributes | {"__type_params__": parameters} if parameters else attributes


def _has_edited_annotations(function: Any) -> bool:
    """Only the garbage collector can tell whether they have been evaluated, without evaluating them."""
    others = {*map(id, (function.__globals__, function.__builtins__, vars(function), function.__kwdefaults__))}
    if all(type(each) is not dict or id(each) in others for each in gc.get_referents(function)):
        return False
    try:
        return bool(function.__annotations__ != function.__annotate__(1))
    except Exception:  # An annotation is any expression, and what it names may have changed since.
        return True


def used_class_scope(cell: CellType, function: FunctionType) -> CellType:
    """The whole scope has descriptors that cannot be pickled, and would tie all attributes of the class together."""
    scope = cell.cell_contents
    names = (*function.__code__.co_names, *function.__code__.co_freevars)
    return CellType({name: scope[name] for name in names if name in scope})


def is_forward_reference(kind: type) -> bool:
    return kind.__name__ == "ForwardRef" and kind.__module__ == "annotationlib"


def reduce_forward_reference(reference: Any) -> tuple[Any, ...]:
    """It holds all globals of its module. The copy gets those of the interpreter that loads it."""
    scope = (reference.__globals__ or {}).get("__name__")
    fields = ("__forward_module__", "__forward_is_class__", "__owner__", "__extra_names__", "__cell__")
    state = {name: getattr(reference, name) for name in fields}
    if isinstance(cells := state["__cell__"], dict):
        state["__cell__"] = {name: cell for name, cell in cells.items() if name != CLASS_SCOPE}
    return _forward_reference, (reference.__forward_arg__, scope if scope in sys.modules else None), (None, state)


def _forward_reference(text: str, scope: str | None) -> Any:
    reference = import_module("annotationlib").ForwardRef(text)
    reference.__globals__ = scope and vars(import_module(scope))
    return reference
