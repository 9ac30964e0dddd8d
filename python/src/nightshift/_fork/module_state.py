"""Gives calls the variables of the project's modules, which a forked process would inherit.

Only a worker knows what a fresh import yields, so the caller sends all variables and the worker sets those that differ.
"""

import contextlib
import enum
import io
import logging
import pickle
import sys
import threading
from collections.abc import Callable, Iterator
from importlib import import_module
from types import FunctionType
from typing import Any, NamedTuple

from .._definitions import DISPATCH_REGISTRY, set_attribute
from .._needs import Needs
from .._pickling import VariablePickler
from .._reducers import is_generator, is_single_dispatch
from .fingerprint import Fingerprint
from .lazy_imports import is_lazy_import

MAX_STATE_BYTES = 64 * 1024**2
GENERATOR_WARNING = (
    "each interpreter has a copy of the random generator in %s, so different calls draw the same numbers; "
    "pass a seed to each call"
)
_MISSING = object()

Name = tuple[str, ...]
"""A module's name, then attribute names."""


class Variable(NamedTuple):
    identity: int
    digest: bytes | None
    pickled: bytes | None


class ModuleVariable:
    """Is unpickled as the worker's value of this variable."""

    def __init__(self, name: Name) -> None:
        self._name = name

    def __reduce__(self) -> tuple[Any, ...]:
        return _import_variable, (self._name,)


class ModuleSnapshot:
    """The caller's side."""

    def __init__(self, root: str) -> None:
        self.modules: dict[str, dict[Name, Variable]] = {}
        self.needs = Needs()
        """What the variables hold of the script, such as the functions in a registry."""
        self._names: dict[int, Name] = {}
        self._root = root
        self._specs: dict[str, object] = {}
        self._space = MAX_STATE_BYTES
        self._captured: dict[int, Variable] = {}
        self._originals: dict[int, object] = {}
        """Keeps their ids from being reused."""

    def defines(self, cls: type) -> bool:
        return cls.__module__ in self.modules

    def link_to(self, value: object) -> ModuleVariable | None:
        """A reference to this object, if it is a variable and workers have it as it is now."""
        name = self._names.get(id(value))
        variable = name and self.modules.get(name[0], {}).get(name)
        if not name or not variable or variable.identity != id(value) or variable.digest is None:
            return None
        return ModuleVariable(name) if Fingerprint(value, self._root).digest == variable.digest else None

    def update(self, specs: dict[str, object]) -> dict[Name, object]:
        """Adds the modules that are new or reloaded, and returns those of their variables that can be copied."""
        modules = {name: found for name, found in self.modules.items() if self._specs[name] is specs.get(name)}
        added = [name for name in specs if name not in modules and name in sys.modules]
        values = {name: dict(_variables(sys.modules[name], (name,))) for name in added}
        self._originals |= {id(value): value for found in values.values() for value in found.values()}
        sizes = {each.identity: len(each.pickled or b"") for found in modules.values() for each in found.values()}
        self._space = MAX_STATE_BYTES - sum(sizes.values())
        for module, found in values.items():
            modules[module] = {name: self._capture(value) for name, value in found.items()}
        self._captured.clear()
        self.modules, self._specs = modules, specs
        every = {name: value for found in values.values() for name, value in found.items()}
        self._names |= {id(value): name for name, value in reversed(every.items()) if name[-1].isidentifier()}
        return {name: value for name, value in every.items() if modules[name[0]][name].pickled}

    def _capture(self, value: object) -> Variable:
        if id(value) not in self._captured:
            fingerprint = Fingerprint(value, self._root)
            variable = self._captured[id(value)] = Variable(id(value), fingerprint.digest, None)
            if fingerprint.is_copyable:
                with contextlib.suppress(Exception), io.BytesIO() as file:
                    pickler = _Pickler(file, self._reference)
                    pickler.dump(value)
                    if file.tell() <= self._space:
                        self._space -= file.tell()
                        self.needs.update(pickler.needs)
                        self._captured[id(value)] = variable._replace(pickled=file.getvalue())
        return self._captured[id(value)]

    def _reference(self, value: object) -> Variable | None:
        """An object that is also a variable keeps its identity, unless it is being pickled right now."""
        if id(value) not in self._originals or type(value) in (str, bytes, int, float, bool, tuple, type(None)):
            return None
        variable = self._capture(value)
        return variable if variable.pickled else None


class _Pickler(VariablePickler):
    def __init__(self, file: io.BytesIO, reference: Callable[[object], Variable | None]) -> None:
        super().__init__(file)
        self._reference = reference

    def persistent_id(self, value: object) -> object:
        variable = self._reference(value)
        return variable and tuple(variable)


class _Unpickler(pickle.Unpickler):
    def __init__(self, data: bytes, resolve: Callable[[Variable], object]) -> None:
        super().__init__(io.BytesIO(data))
        self._resolve = resolve

    def persistent_load(self, reference: Any) -> object:
        return self._resolve(Variable(*reference))


class ModuleRestorer:
    """The worker's side. It sets the variables of a module once that is imported."""

    def __init__(self, root: str) -> None:
        self._root = root
        self._pending: dict[str, dict[Name, Variable]] = {}
        self._restored: dict[str, dict[Name, Variable]] = {}
        self._objects: dict[tuple[int, bytes | None], object] = {}
        self._failed: dict[Name, tuple[object, bytes | None]] = {}
        self._generators: dict[Name, bytes | None] = {}
        """Random generators that an import has seeded, with their state then."""
        self._importing_threads: set[int] = set()

    def update(self, modules: dict[str, dict[Name, Variable]]) -> bool:
        """False if a module was reloaded with other values, which takes a fresh interpreter."""
        if any(modules.get(name, found) != found for name, found in self._restored.items()):
            return False
        self._pending = {name: found for name, found in modules.items() if name not in self._restored}
        return True

    def import_all(self, modules: list[str]) -> None:
        """Also covers modules that a call imported before the caller did."""
        with self.importing():
            for name in modules:
                try:
                    import_module(name)
                except BaseException as error:
                    message = "nightshift: calls lack the module %s, because importing it failed: %s"
                    logging.getLogger("nightshift").warning(message, name, str(error) or repr(error))

    @contextlib.contextmanager
    def importing(self, module: str | None = None) -> Iterator[None]:
        """Restores variables once the outermost import has ended."""
        if (module is not None and module not in self._pending) or threading.get_ident() in self._importing_threads:
            yield
            return
        self._importing_threads.add(threading.get_ident())
        try:
            # The import may add to another module's registry what the caller's copy already has.
            known = [item for found in list(self._restored.values()) for item in found.items()]
            variables = {name: each for name, each in known if each.pickled and self._matches(_get(name), each)}
            yield
            variables = {name: each for name, each in variables.items() if not self._matches(_get(name), each)}
            for each in variables.values():
                self._objects.pop(each[:2], None)
            while imported := [name for name in list(self._pending) if name in sys.modules]:
                for name in imported:
                    variables |= self._restored.setdefault(name, self._pending.pop(name, {}))
                self._restore(variables)
        finally:
            self._importing_threads.remove(threading.get_ident())

    def warn_of_failures(self) -> None:
        """Leaves out what an initializer or a call has set since, such as a cached connection."""
        while self._failed:
            name, (value, digest) = self._failed.popitem()
            if _get(name) is value and Fingerprint(value, self._root).digest == digest:
                logging.getLogger("nightshift").warning(
                    "nightshift: %s %s, so calls see it as after a fresh import; set it in an initializer",
                    ".".join(name),
                    "differs in your program and cannot be copied" if digest else "is too large to compare",
                )

    def forget_changed_generators(self) -> list[Name]:
        changed = [name for name, state in self._generators.items() if self._digest_of(name) != state]
        for name in changed:
            del self._generators[name]
        return changed

    def warn_of_generators(self) -> None:
        for name in self.forget_changed_generators():
            logging.getLogger("nightshift").warning("nightshift: %s", GENERATOR_WARNING % ".".join(name))

    def _digest_of(self, name: Name) -> bytes | None:
        return Fingerprint(_get(name), self._root).digest

    def _matches(self, value: object, variable: Variable) -> bool:
        is_comparable = value is not _MISSING and variable.digest is not None
        return is_comparable and Fingerprint(value, self._root).digest == variable.digest

    def _resolve(self, variable: Variable) -> object:
        key = variable[:2]
        if key not in self._objects:
            self._objects[key] = _Unpickler(variable.pickled or b"", self._resolve).load()
        return self._objects[key]

    def _restore(self, variables: dict[Name, Variable]) -> None:
        changed = []
        for name, variable in variables.items():
            value = _get(name)
            if not self._matches(value, variable) or self._objects.setdefault(variable[:2], value) is not value:
                changed.append((name, variable))
            elif is_generator(type(value)):
                self._generators[name] = variable.digest
        for name, variable in changed:
            try:
                set_attribute(_get(name[:-1]), name[-1], self._resolve(variable))
            except Exception:
                self._failed[name] = _get(name), self._digest_of(name)


def _import_variable(name: Name) -> Any:
    module = import_module(name[0])
    return getattr(module, name[1]) if len(name) == 2 else _get(name)


def _get(name: Name) -> Any:
    if name[-1] == DISPATCH_REGISTRY:
        return dict(getattr(_get(name[:-1]), "registry", {}))
    value: Any = sys.modules.get(name[0], _MISSING)
    for part in name[1:]:
        is_function = type(value) is FunctionType
        value = getattr(value, part, _MISSING) if is_function else getattr(value, "__dict__", {}).get(part, _MISSING)
    return value


def _variables(owner: Any, path: Name) -> Iterator[tuple[Name, object]]:
    """Globals, and the attributes and default arguments of the classes and functions that the module defines."""
    for key, value in dict(object.__getattribute__(owner, "__dict__")).items():
        name, kind = (*path, key), type(value)
        if not isinstance(key, str) or not key.isidentifier() or value is sys.modules.get(".".join(name), _MISSING):
            continue
        if is_lazy_import(value):
            continue
        is_definition = kind is FunctionType or issubclass(kind, type)
        if is_definition and (value.__module__, value.__qualname__) == (path[0], ".".join(name[1:])):
            if is_single_dispatch(value):
                yield (*name, DISPATCH_REGISTRY), dict(value.registry)
            elif kind is FunctionType:
                yield from (((*name, each), item) for each, item in vars(value).items() if not each.startswith("__"))
                for attribute in ("__defaults__", "__kwdefaults__"):
                    if defaults := getattr(value, attribute):
                        yield (*name, attribute), defaults
            elif not issubclass(value, enum.Enum):
                yield from _variables(value, name)
        elif not key.startswith("__") and (len(path) == 1 or is_definition or not hasattr(kind, "__get__")):
            yield name, value
