"""Sends a `lazy import` that the script has not used yet, without importing anything."""

from types import LazyImportType
from typing import Any


def is_lazy_import(value: object) -> bool:
    return type(value) is LazyImportType


class LazyImport:
    """Is unpickled as an equal lazy import. `statements` are all the imports in the script that bind `name`."""

    def __init__(self, name: str, value: object, statements: list[str]) -> None:
        self._arguments = name, repr(value), tuple(statements)

    def __reduce__(self) -> tuple[Any, ...]:
        return _import_lazily, self._arguments


def _import_lazily(name: str, description: str, statements: tuple[str, ...]) -> object:
    found = {}
    for statement in statements:
        scope: dict[str, object] = {"__name__": "__main__"}
        exec(f"lazy {statement}", scope)
        found[repr(scope[name])] = scope[name]
    return found[description]
