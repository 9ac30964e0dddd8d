"""Follows a call's references through the script's functions, classes and globals."""

import enum
import re
import sys
from collections import deque
from collections.abc import Iterable
from types import FunctionType, ModuleType
from typing import Any, NamedTuple, Protocol

from .. import _definitions
from .._needs import IDENTIFIER, CodeUse, Needs, use_of
from .._reducers import main_globals
from .image import MAIN, Name
from .lazy_imports import is_lazy_import
from .snapshot import Snapshot

ABSENT = object()
SKELETON = "<skeleton>"

_EVALUATORS = {"eval", "query", "evaluate", "sql", "execute"}
"""Methods of pandas, numexpr and DuckDB that look up the names in a string. A formula has a tilde."""
_UNPICKLERS = {"load", "loads", "read_pickle", "Unpickler"}
_MARKED_NAME = re.compile(rb"@([A-Za-z_]\w*)")
_OF_THE_SHELL = re.compile(r"In|Out|exit|quit|open|get_ipython|_+|_i+|_i?\d+|_[iod]h")


class Need(enum.IntEnum):
    REQUIRED = 0
    """The call's code names it, and the call fails if it cannot be sent."""
    LIKELY = 1
    """A registry or `__subclasses__` leads to it."""
    POSSIBLE = 2
    """A string may name it. It is sent unless it is large."""


class Project(NamedTuple):
    """What the user's modules may use of the script."""

    needs: Needs
    classes: list[type]
    imports_main: bool
    unpickles: bool


class Snapshots(Protocol):
    def of(self, name: Name, value: object, need: Need) -> Snapshot: ...

    def of_skeleton(self, key: str, obj: object) -> Snapshot: ...

    def sharing(self, mutable: set[int]) -> Iterable[str]: ...


class Reach:
    """A breadth-first search that visits what is required before what is only likely or possible."""

    def __init__(self, call: Needs, hints: Iterable[str], project: Project, snapshots: Snapshots) -> None:
        self.variables: dict[Name, tuple[Snapshot, Need]] = {}
        self.definitions: dict[str, Any] = {}
        self.bindings: dict[str, object] = {}
        """Each global that was looked up, with its value or ABSENT."""
        self.bases = list(project.classes)
        """The classes whose subclasses were followed."""
        self.words: set[str] = set()
        self.strings: set[str] = set()
        self.assigned: set[str] = set()
        self._code: set[CodeUse] = set()
        self._main = main_globals()
        self._snapshots = snapshots
        self._queues: list[deque[Needs]] = [deque() for _ in Need]
        self._queues[Need.REQUIRED].append(call)
        self._queues[Need.LIKELY] += project.needs, subclasses_of(project.classes)
        self.words.update(hints)
        while any(self._queues):
            while (need := next((need for need in Need if self._queues[need]), None)) is not None:
                self._follow(self._queues[need].popleft(), need)
            if names := self._guess(project, hints) - self.bindings.keys():
                self._queues[Need.POSSIBLE].append(Needs(names))
            mutable = {key for snapshot, _ in self.variables.values() for key in snapshot.mutable} if not names else ()
            if mutable and (names := set(snapshots.sharing(mutable)) - self.bindings.keys()):
                self._queues[Need.LIKELY].append(Needs(names))

    @property
    def evaluates_strings(self) -> bool:
        return not self.words.isdisjoint(_EVALUATORS)

    @property
    def function_names(self) -> set[str]:
        return {code.name for code in self._code}

    def _follow(self, needs: Needs, need: Need) -> None:
        names = set(needs.names)
        for code in needs.code - self._code:
            self._code.add(code)
            self.words |= code.words
            self.strings |= code.strings
            self.assigned |= code.writes
            names |= code.reads
            self._queues[max(need, Need.LIKELY)].append(Needs(set(code.writes)))
            if code.hints or code.quoted_hints:
                quoted = {name for text in code.quoted_hints for name in IDENTIFIER.findall(text)}
                types = {name for name in quoted if _may_be_type(self._main.get(name))}
                self._queues[Need.POSSIBLE].append(Needs(types | code.hints))
        for name in sorted(names - self.bindings.keys()):
            value = self.bindings[name] = self._main.get(name, ABSENT)
            if value is not ABSENT and name not in ("__name__", "__file__", "__package__", "__builtins__", "__spec__"):
                self._add((MAIN, name), self._snapshots.of((MAIN, name), value, need), need)
        for key, obj in needs.definitions.items():
            if key not in self.definitions:
                self._define(key, obj, need)

    def _define(self, key: str, obj: Any, need: Need) -> None:
        self.definitions[key] = obj
        self._add((key, SKELETON), self._snapshots.of_skeleton(key, obj), need)
        attributes = _definitions.attributes_of(obj)
        for name, value in attributes.items():
            self._add((key, name), self._snapshots.of((key, name), value, need), need)
        # The standard pickler looks it up by name, and typing.get_type_hints evaluates annotations.
        related = {_definitions.name_of(obj).partition(".")[0]} if obj.__module__ == "__main__" else set()
        if "<locals>" in _definitions.name_of(obj):
            related.clear()
        self._queues[max(need, Need.LIKELY)].append(Needs(related))
        annotations = attributes.get("__annotations__")
        if isinstance(annotations, dict):
            hints = [repr(hint) for hint in annotations.values() if not isinstance(hint, type)]
            quoted = {name for hint in hints if "'" in hint for name in IDENTIFIER.findall(hint)}
            self._queues[Need.POSSIBLE].append(Needs(quoted))
        if isinstance(obj, type):
            self.bases.append(obj)
            self._queues[max(need, Need.LIKELY)].append(subclasses_of([obj]))
        elif type(obj) is FunctionType:
            self._queues[need].append(Needs(code={use_of(obj.__code__)}))

    def _add(self, name: Name, snapshot: Snapshot, need: Need) -> None:
        self.variables[name] = snapshot, need
        if snapshot.needs.code or snapshot.needs.definitions:
            self._queues[need].append(snapshot.needs)

    def _guess(self, project: Project, hints: Iterable[str]) -> set[str]:
        """The globals that the code reached so far may use without naming them."""
        everything = self._main.copy()
        if project.imports_main or any(code.is_dynamic for code in self._code):
            is_shell = "get_ipython" in everything
            own = (name for name in everything if not (is_shell and _OF_THE_SHELL.fullmatch(name)))
            return {name for name in own if not (name.startswith("__") and name.endswith("__"))}
        names = {name for text in self.strings if "~" in text for name in IDENTIFIER.findall(text)}
        if self.evaluates_strings:
            names.update(hints, *map(IDENTIFIER.findall, self.strings))
            for snapshot, _ in self.variables.values():
                names |= names_in_strings(snapshot.values, snapshot.parts)
        unpickles = project.unpickles or not self.words.isdisjoint(_UNPICKLERS)
        for name, value in everything.items():
            is_own_class = issubclass(type(value), type) and value.__module__ == "__main__"
            if is_own_class and (unpickles or any(map(_is_of_a_package, value.__mro__))):
                names.add(name)
        return names & everything.keys()


def names_in_strings(values: Iterable[object], parts: Iterable[object]) -> set[str]:
    """All words of values that are short strings, and the `@name`s anywhere in a small pickle."""
    names = {name for text in values if type(text) is str and len(text) < 4096 for name in IDENTIFIER.findall(text)}
    marked = (name for part in parts if isinstance(part, bytes) for name in _MARKED_NAME.findall(part))
    return names.union(map(bytes.decode, marked))


def subclasses_of(bases: Iterable[type]) -> Needs:
    subclasses: list[list[type]] = [type.__subclasses__(base) for base in bases]
    found = [cls for each in subclasses for cls in each if _definitions.is_definition(cls)]
    return Needs(definitions={_definitions.key_of(cls): cls for cls in found})


def _may_be_type(value: object) -> bool:
    """A parameter often has the name of a global with data, which a call must not depend on for that reason."""
    is_of_typing = type(value).__module__ in ("typing", "types", "typing_extensions")
    return is_of_typing or callable(value) or issubclass(type(value), ModuleType) or is_lazy_import(value)


def _is_of_a_package(cls: type) -> bool:
    """Its subclasses may be in a registry that no variable of the user's shows."""
    return cls.__module__ != "__main__" and cls.__module__.partition(".")[0] not in sys.stdlib_module_names
