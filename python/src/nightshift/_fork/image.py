"""An image: the part of the script's state that a call can reach, in the form in which it travels."""

import pickle
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from .._values import Value, value_of

MAIN = ""
MAX_REPEATED_BYTES = 2048
"""More than this of unchanged variables is stored as a value, and not sent with each batch."""

Name = tuple[str, str]
"""MAIN and a global, or a definition's key and an attribute."""
Reference = tuple[str | None, bytes]
"""The digest of stored contents, and how an image differs from those."""


class Group(NamedTuple):
    """Variables that share objects, pickled in this order. A worker sets them when their digest changes."""

    variables: tuple[Name, ...]
    parts: list[Any]
    is_required: bool
    """Otherwise the call can start without them."""


class Contents(NamedTuple):
    groups: dict[bytes, Group]
    """By digest."""
    skeletons: dict[str, list[Any]]
    left_out: dict[Name, str]
    """Variables that may be needed and cannot be sent, with the reason."""


_EMPTY = Contents({}, {}, {})


@dataclass(frozen=True, eq=False)
class Image:
    reference: Reference
    values: frozenset[Value]
    dependencies: Mapping[str, str]
    """For stored results: a digest of each variable and definition."""
    definitions: object
    """Keeps them alive, because the result may refer to them."""


class ImageEncoder:
    """Encodes successive images of one function. A variable that changes for each call does not resend the others."""

    def __init__(self) -> None:
        self._previous: Contents | None = None
        self._base = _EMPTY
        self._stored: Value | None = None

    def encode(self, contents: Contents) -> tuple[Reference, frozenset[Value]]:
        previous = self._previous or contents
        self._previous = contents
        stable = Contents(_common(contents.groups, previous.groups), contents.skeletons, {})
        if len(pickle.dumps(self._beyond_base(stable))) > MAX_REPEATED_BYTES:
            self._base, self._stored = stable, value_of(memoryview(pickle.dumps(stable)))
        difference = pickle.dumps((self._base.groups.keys() - contents.groups.keys(), self._beyond_base(contents)))
        pickles = [*(group.parts for group in contents.groups.values()), *contents.skeletons.values()]
        values = {part for parts in [*pickles, [self._stored]] for part in parts if isinstance(part, Value)}
        return (self._stored.digest if self._stored else None, difference), frozenset(values)

    def _beyond_base(self, contents: Contents) -> Contents:
        groups = {key: group for key, group in contents.groups.items() if self._base.groups.get(key) != group}
        skeletons = {key: parts for key, parts in contents.skeletons.items() if key not in self._base.skeletons}
        return Contents(groups, skeletons, contents.left_out)


def decode(reference: Reference, load_base: Callable[[str], Contents]) -> Contents:
    digest, difference = reference
    base = _EMPTY if digest is None else load_base(digest)
    removed, added = pickle.loads(difference)
    kept = {key: group for key, group in base.groups.items() if key not in removed}
    return Contents(kept | added.groups, base.skeletons | added.skeletons, added.left_out)


def label_of(name: Name) -> str:
    owner, attribute = name
    return attribute if owner == MAIN else f"{owner.rpartition('#')[0]}.{attribute}"


def _common(groups: dict[bytes, Group], others: dict[bytes, Group]) -> dict[bytes, Group]:
    return {key: group for key, group in groups.items() if key in others}
