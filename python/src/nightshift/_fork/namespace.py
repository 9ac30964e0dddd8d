"""A worker's side of `__main__`: builds definitions and sets variables, each once per version."""

import contextlib
import functools
import logging
import pickle
from collections import defaultdict
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any

from .. import _definitions
from .._errors import NightshiftError
from .._needs import IDENTIFIER
from .._pickling import load_each
from .._reducers import main_globals
from .image import MAIN, Group, Name, Reference, decode, label_of

_ABSENT = object()
_DEFAULTS = ("__defaults__", "__kwdefaults__")


class Namespace:
    """`select` takes an image and `install` completes it. Imports in between may already ask for definitions.

    A global that the image lacks is shelved, because the caller may have changed it since it was sent.
    """

    def __init__(self, fetch: Callable[[str], bytes]) -> None:
        self._fetch = fetch
        self._load_base = functools.lru_cache(16)(lambda digest: pickle.loads(fetch(digest)))
        self._selected: Reference | None = None
        self._groups: dict[bytes, Group] = {}
        self._pending: dict[bytes, Group] = {}
        self._skeletons: dict[str, list[Any]] = {}
        self._left_out: dict[Name, str] = {}
        self._definitions: dict[str, Any] = {}
        self._versions: defaultdict[str, dict[str, bytes]] = defaultdict(dict)
        """By owner and name, the digest of the group that set a variable."""
        self._shelf: dict[str, object] = {}
        self._pinned: set[Name] = set()
        """The initializer's variables, which later images do not change."""
        self._never_shelved: set[Name] = set()
        _definitions.resolve = self._resolve

    def learn_definitions(self, image: Reference) -> None:
        self._skeletons |= decode(image, self._load_base).skeletons

    def select(self, image: Reference) -> None:
        if image == self._selected:
            return
        self._groups, skeletons, self._left_out = decode(image, self._load_base)
        self._skeletons |= skeletons
        wanted = {name: digest for digest, group in self._groups.items() for name in group.variables}
        for owner in {MAIN, *(owner for owner, _ in wanted)}:
            for attribute, digest in list(self._versions[owner].items()):
                if (owner, attribute) not in self._pinned:
                    self._update((owner, attribute), digest, wanted.get((owner, attribute)))
        outdated = {digest for name, digest in wanted.items() if self._needs(name, digest)}
        self._pending = {digest: group for digest, group in self._groups.items() if digest in outdated}
        self._selected = image

    def variables(self) -> Iterator[tuple[Name, bytes, object]]:
        """The version and present value of the image's variables, apart from the initializer's and Python's own."""
        for digest, group in self._groups.items():
            for name in group.variables if self._pinned.isdisjoint(group.variables) else ():
                owner, attribute = self._definitions.get(name[0]), name[1]
                if name[0] == MAIN:
                    yield name, digest, main_globals().get(attribute)
                elif attribute in _DEFAULTS:
                    yield name, digest, getattr(owner, attribute, None)
                elif not attribute.startswith("__"):
                    yield name, digest, getattr(owner, "__dict__", {}).get(attribute)

    def install(self) -> None:
        """Unpickling may run code that uses another variable, so a failed group is tried again after the others."""
        errors: dict[bytes, Exception] = {}
        while self._pending:
            count = len(self._pending)
            for digest in list(self._pending):
                if error := self._try(digest):
                    errors[digest] = error
            if len(self._pending) == count:
                break
        failed, self._pending = self._pending, {}
        for digest, group in failed.items():
            if group.is_required:
                self._selected = None
                raise errors[digest]
            for name in group.variables:
                self._left_out[name] = f"{label_of(name)} could not be unpickled: {errors[digest]!r}"
                if name[0] != MAIN and name[0] not in self._definitions:  # No error would tell that it is missing.
                    message = "nightshift: calls lack %s, because creating it failed: %r"
                    logging.getLogger("nightshift").warning(message, name[0].partition("#")[0], errors[digest])
        for name, reason in self._left_out.items():
            if isinstance(self._definitions.get(name[0]), type) and self._needs(name, b""):
                self._set(name, _LeftOut(reason), b"")

    @contextlib.contextmanager
    def initializing(self) -> Iterator[None]:
        """Pins what the initializer assigns, and the data that it uses and so may have changed in place."""
        owners = {MAIN: main_globals()} | {key: getattr(obj, "__dict__", {}) for key, obj in self._definitions.items()}
        before = {key: dict(variables) for key, variables in owners.items()}
        yield
        for key, variables in owners.items():
            self._pinned |= {(key, name) for name in variables if before[key].get(name, _ABSENT) is not variables[name]}
        for group in self._groups.values():
            for name in group.variables if group.is_required else ():
                self._never_shelved.add(name)
                if _is_data(name, before.get(name[0], {}).get(name[1])):
                    self._pinned.add(name)

    def explain(self, error: BaseException) -> None:
        words = set(IDENTIFIER.findall(str(error)[:1000])) if self._left_out else ()
        for (owner, name), reason in self._left_out.items():
            if owner == MAIN and name in words and name not in main_globals():
                logging.getLogger("nightshift").warning("nightshift: %s", reason)

    def _needs(self, name: Name, digest: bytes) -> bool:
        return self._versions[name[0]].get(name[1]) != digest and name not in self._pinned

    def _update(self, name: Name, installed: bytes, wanted: bytes | None) -> None:
        owner, attribute = name
        main = main_globals()
        if owner != MAIN:
            if wanted is None:
                del self._versions[owner][attribute]
                with contextlib.suppress(AttributeError, TypeError):
                    delattr(self._definitions[owner], attribute)
        elif wanted == installed:
            if attribute in self._shelf:
                main.setdefault(attribute, self._shelf.pop(attribute))
        elif wanted is not None:
            del self._versions[MAIN][attribute]
            main.pop(attribute, None)
            self._shelf.pop(attribute, None)
        elif attribute in main and name not in self._never_shelved:
            self._shelf[attribute] = main.pop(attribute)

    def _resolve(self, key: str) -> Any:
        if key not in self._definitions:
            build, args = next(load_each(self._skeletons[key], self._fetch))
            if key not in self._definitions:  # An attribute of its base may refer to it.
                obj = self._definitions[key] = build(*args)
                _definitions.register(key, obj)
                self._complete(key)
        return self._definitions[key]

    def _complete(self, key: str) -> None:
        """Instances may follow at once, and need their class's special methods, so those come first."""
        own = [digest for digest, group in self._pending.items() if any(name[0] == key for name in group.variables)]
        for digest in sorted(own, key=lambda digest: not self._pending[digest].variables[0][1].startswith("__")):
            self._try(digest)

    def _try(self, digest: bytes) -> Exception | None:
        group = self._pending.pop(digest, None)
        if group is None:
            return None
        try:
            for owner in {owner for owner, _ in group.variables} - {MAIN}:
                self._resolve(owner)
            for name, value in zip(group.variables, load_each(group.parts, self._fetch), strict=True):
                if name not in self._pinned:
                    self._set(name, value, digest)
        except Exception as error:
            self._pending[digest] = group
            return error
        return None

    def _set(self, name: Name, value: object, digest: bytes) -> None:
        owner, attribute = name
        if owner == MAIN:
            main_globals()[attribute] = value
        else:
            _definitions.set_attribute(self._definitions[owner], attribute, value)
        self._versions[owner][attribute] = digest


class _LeftOut:
    """Takes the place of a class attribute, so that its use fails and does not find an inherited one."""

    def __init__(self, reason: str) -> None:
        self._reason = reason

    def __get__(self, instance: object, owner: object = None) -> None:
        raise NightshiftError("NS_E_USAGE", self._reason, "set it in an initializer")


def _is_data(name: Name, value: object) -> bool:
    if callable(value) or isinstance(value, ModuleType) or hasattr(type(value), "__get__"):
        return False
    return name[0] == MAIN or not (name[1].startswith("__") or type(value) in (str, int, float, bool, type(None)))
