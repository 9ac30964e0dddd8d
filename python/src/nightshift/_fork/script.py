"""The caller's side of `__main__`: makes an image for each call, and reuses it while nothing has changed.

Each variable has a snapshot, which is pickled once per version. An image lists the snapshots that a call can reach.
A worker compares the list with what it has set, so what calls and the initializer did to the rest stays.
"""

import abc
import gc
import hashlib
import itertools
import logging
import math
import operator
import pickle
from collections import Counter
from collections.abc import Iterable
from types import FunctionType
from typing import Any

from .. import _definitions
from .._digest import digest_of
from .._errors import SerializationError
from .._needs import Needs
from .._reducers import main_globals
from .._values import TooLargeError
from . import assignments
from .image import MAIN, Contents, Group, Image, ImageEncoder, Name, label_of
from .lazy_imports import LazyImport, is_lazy_import
from .module_state import GENERATOR_WARNING, ModuleSnapshot, ModuleVariable
from .reach import ABSENT, SKELETON, Need, Project, Reach, names_in_strings, subclasses_of
from .script_source import ScriptSource
from .snapshot import Snapshot
from .witness import Witness, is_constant

MAX_POSSIBLE_BYTES = 16 * 1024**2
"""Of a global that only a string may name."""
MAX_CACHED_IMAGES = 64
MAX_CACHED_SNAPSHOTS = 20_000

_ATOMS = (str, bytes, int, float, bool, tuple, frozenset, FunctionType)


class _Variable:
    def __init__(self, value: object, own: Snapshot, sent: Snapshot) -> None:
        self.value = value
        self.own = own
        self.sent = sent
        """Differs from `own` if only a reference to a module's variable travels."""
        self.digest: str | None = None


class SnapshotCache:
    """The latest snapshot of each variable."""

    def __init__(self, modules: ModuleSnapshot, source: ScriptSource) -> None:
        self.copies_modules = True
        self._muted: set[str] = set()
        self.variables: dict[Name, _Variable] = {}
        self.generations: Counter[Name] = Counter()
        """How often the script has set a variable. An equal value is a new version too: it undoes what calls did."""
        self._assignment_counts: dict[str, int] = {}
        self._modules = modules
        self._source = source

    def mute(self, copied: list[type]) -> None:
        """The script's classes so far are in the registries that were just copied, so hooks must not add them again."""
        classes = subclasses_of(copied)
        for value in list(main_globals().values()):
            if issubclass(type(value), type) and _definitions.is_definition(value) and type(value) in copied:
                classes.definitions[_definitions.key_of(value)] = value
        while classes.definitions:
            self._muted |= classes.definitions.keys()
            classes = subclasses_of(classes.definitions.values())

    def of(self, name: Name, value: object, need: Need) -> Snapshot:
        known = self.variables.get(name)
        may_retry = known is not None and known.sent.error is not None and need < Need.POSSIBLE
        if known is None or known.value is not value or may_retry or not known.own.is_current():
            own = Snapshot([value], self.copies_modules, MAX_POSSIBLE_BYTES if need is Need.POSSIBLE else math.inf)
            if known is not None and known.own.error is None:
                is_rebound = known.value is not value and name[1].isidentifier()  # The others are computed anew.
                self.generations[name] += is_rebound or known.own.parts != own.parts
            link = self._link(name, value, own)
            known = self.variables[name] = _Variable(value, own, own if link is None else Snapshot([link], True))
            known.sent.has_generator = own.has_generator
        return known.sent

    def of_skeleton(self, key: str, obj: object) -> Snapshot:
        def is_copied(cls: type) -> bool:
            return _definitions.is_definition(cls) or (key in self._muted and self._modules.defines(cls))

        if (key, SKELETON) not in self.variables:
            skeleton = _definitions.skeleton_of(obj, is_copied)
            snapshot = Snapshot([skeleton], self.copies_modules)
            self.variables[key, SKELETON] = _Variable(skeleton, snapshot, snapshot)
        return self.variables[key, SKELETON].sent

    def sharing(self, mutable: set[int]) -> Iterable[str]:
        """Globals of earlier calls that share objects with these. Sent apart, they would be set again and again."""
        for (owner, name), known in self.variables.items():
            if owner == MAIN and not known.sent.mutable.keys().isdisjoint(mutable):
                yield name

    def forget_rebound(self) -> None:
        main = main_globals()
        if len(self.variables) > MAX_CACHED_SNAPSHOTS:
            self.variables.clear()
        before, self._assignment_counts = self._assignment_counts, dict(assignments.counts)
        assigned = {name for name, _ in self._assignment_counts.items() - before.items()}
        for (owner, name), known in list(self.variables.items()):
            if owner == MAIN and (name in assigned or main.get(name, ABSENT) is not known.value):
                del self.variables[owner, name]
                self.generations[owner, name] += 1

    def digest(self, name: Name) -> str:
        known = self.variables[name]
        if known.digest is None:
            snapshot = known.own if known.own.error is None else known.sent
            known.digest = "left out" if snapshot.error else digest_of(snapshot.values[0])
        return known.digest

    def _link(self, name: Name, value: object, own: Snapshot) -> ModuleVariable | LazyImport | None:
        """After `from config import OPTIONS` both names must mean one object, until the script changes it."""
        if type(value) in _ATOMS or is_constant(type(value)) or value is None:
            return None
        if is_lazy_import(value):
            statements = self._source.imports_of(name[1])
            return LazyImport(name[1], value, statements) if statements else None
        if link := self._modules.link_to(value):
            return link
        cannot_be_copied = type(value) is object or (own.error and not isinstance(own.error, TooLargeError))
        origin = self._source.origin_of(name[1], value) if name[0] == MAIN and cannot_be_copied else None
        return ModuleVariable(origin) if origin else None


class _Capture:
    """An image, and what must stay as it is for the image to hold."""

    def __init__(self, image: Image, reach: Reach, snapshots: list[Snapshot]) -> None:
        self.image = image
        self.evaluates_strings = reach.evaluates_strings
        self.epoch: object = None
        self._bindings = reach.bindings
        self._bases = reach.bases
        self._shape = self._current_shape()
        self._opaque = [snapshot for snapshot in snapshots if snapshot.is_opaque]
        definitions = list(reach.definitions.values())
        functions = [each for each in definitions if type(each) is FunctionType]
        class_dicts = gc.get_referents(*(vars(each) for each in definitions if isinstance(each, type)))
        watched = itertools.chain(functions, map(vars, functions), class_dicts, *(each.watched for each in snapshots))
        self._witness = Witness(watched)

    def holds(self) -> bool:
        values = map(main_globals().get, self._bindings, itertools.repeat(ABSENT))
        if not all(map(operator.is_, values, self._bindings.values(), strict=True)):
            return False
        if self._shape != self._current_shape():
            return False
        return self._witness.holds() and all(map(Snapshot.is_current, self._opaque))

    def _current_shape(self) -> object:
        subclasses: list[list[type]] = list(map(type.__subclasses__, self._bases))
        return len(main_globals()), abc.get_cache_token(), subclasses, sum(assignments.counts.values())


class Script:
    """Not thread-safe."""

    def __init__(self, modules: ModuleSnapshot, source: ScriptSource, keeps_digests: bool) -> None:
        self.snapshots = SnapshotCache(modules, source)
        self._set_by_initializer: set[str] = set()
        self._initializer_words: set[str] = set()
        self._source = source
        self._keeps_digests = keeps_digests
        self._project = Project(Needs(), [], False, False)
        self._captures: dict[object, tuple[_Capture | None, ImageEncoder]] = {}
        self._groups: dict[tuple[Snapshot, ...], tuple[bytes, list[Any]]] = {}
        self._warned: set[str] = set()

    def use_project(self, project: Project) -> None:
        self._project = project
        self._captures = {key: (None, encoder) for key, (_, encoder) in self._captures.items()}

    def image_for(self, needs: Needs, name: str, args: Iterable[object], parts: list[Any], epoch: object) -> Image:
        """Within one `epoch` that is not None, the script is known not to change. Raises SerializationError."""
        capture = self._capture(needs, frozenset([name]), epoch)
        if capture.evaluates_strings and (hints := names_in_strings(args, parts) & main_globals().keys()):
            capture = self._capture(needs, frozenset([name, *hints]), epoch)
        return capture.image

    def image_for_initializer(self, needs: Needs, first_call: Needs) -> Image:
        """Includes the globals that share objects with the initializer's, so that calls see its changes."""
        reach = Reach(needs, (), self._project, self.snapshots)
        self._set_by_initializer, self._initializer_words = reach.assigned, reach.words
        Reach(first_call, (), self._project, self.snapshots)
        return self._take(needs, frozenset(), ImageEncoder()).image

    def _capture(self, needs: Needs, hints: frozenset[str], epoch: object) -> _Capture:
        key = needs.identity(), hints
        capture, encoder = self._captures.get(key) or (None, ImageEncoder())
        if capture is None or not ((epoch is not None and capture.epoch is epoch) or capture.holds()):
            if len(self._captures) >= MAX_CACHED_IMAGES:
                del self._captures[next(iter(self._captures))]
            capture = self._take(needs, hints, encoder)
            self._captures[key] = capture, encoder
        capture.epoch = epoch
        return capture

    def _take(self, needs: Needs, hints: frozenset[str], encoder: ImageEncoder) -> _Capture:
        self.snapshots.forget_rebound()
        reach = Reach(needs, hints, self._project, self.snapshots)
        contents = Contents({}, {}, {})
        sent: dict[Name, Snapshot] = {}
        for name, (snapshot, need) in reach.variables.items():
            if snapshot.error is not None:
                contents.left_out[name] = self._leave_out(name, snapshot, need, reach)
            elif name[1] == SKELETON:
                contents.skeletons[name[0]] = snapshot.parts
            else:
                sent[name] = snapshot
            if snapshot.has_generator and need < Need.POSSIBLE and name[1] not in self._set_by_initializer:
                self._warn(GENERATOR_WARNING % label_of(name))
        self._add_groups(contents, sent, reach)
        if assigned := reach.assigned - self._set_by_initializer:
            assignments.watch(self._source.assigned_again(assigned, reach.function_names))
        for message in self._source.unshared_settings(reach.words, self._initializer_words, reach.function_names):
            self._warn(message)
        reference, values = encoder.encode(contents)
        image = Image(reference, values, self._dependencies(reach), reach.definitions)
        own = [self.snapshots.variables[name].own for name in reach.variables if name[1] != SKELETON]
        return _Capture(image, reach, own)

    def _leave_out(self, name: Name, snapshot: Snapshot, need: Need, reach: Reach) -> str:
        assert snapshot.error is not None
        label = label_of(name).removesuffix(f".{SKELETON}")
        if isinstance(snapshot.error, TooLargeError):
            reason = f"{label} was not sent, because it exceeds 16 MiB and no code names it; use it in the function"
        else:
            error = SerializationError.of(f"pickle the variable {label}", snapshot.error, snapshot.culprit)
            if need is Need.REQUIRED and name[1] not in self._set_by_initializer:
                raise error
            reason = str(error)
        if name[1] == SKELETON or (name[1] in reach.strings and name[1] not in self._set_by_initializer):
            self._warn(reason)
        return reason

    def _add_groups(self, contents: Contents, sent: dict[Name, Snapshot], reach: Reach) -> None:
        known, self._groups = self._groups, {}
        # What was found last is needed first: unpickling an object may run the methods of its class.
        for names in reversed(_connected(sent)):
            names.sort(key=lambda name: (name[0] == MAIN, not callable(sent[name].values[0]), name))
            members = tuple(sent[name] for name in names)
            digest, parts = self._groups[members] = known.get(members) or self._pickle_group(names, members)
            is_required = any(reach.variables[name][1] is Need.REQUIRED for name in names)
            contents.groups[digest] = Group(tuple(names), parts, is_required)

    def _pickle_group(self, names: list[Name], members: tuple[Snapshot, ...]) -> tuple[bytes, list[Any]]:
        values = [member.values[0] for member in members]
        joint = members[0] if len(members) == 1 else Snapshot(values, self.snapshots.copies_modules)
        if joint.error is not None:
            raise SerializationError.of(f"pickle the variable {label_of(names[0])}", joint.error, joint.culprit)
        digest = hashlib.sha256(ascii([(name, self.snapshots.generations[name]) for name in names]).encode())
        for part in joint.parts:
            digest.update(pickle.dumps(part))
        return digest.digest()[:16], joint.parts

    def _dependencies(self, reach: Reach) -> dict[str, str]:
        if not self._keeps_digests:
            return {}
        digests = {".".join(name).lstrip("."): self.snapshots.digest(name) for name in reach.variables}
        return digests | self._source.process_dependencies(reach.words, reach.strings)

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            logging.getLogger("nightshift").warning("nightshift: %s", message)


def _connected(snapshots: dict[Name, Snapshot]) -> list[list[Name]]:
    """Groups the variables that share an object, directly or through others."""
    group_of = {name: [name] for name in snapshots}
    first_owner: dict[int, Name] = {}
    for name, snapshot in snapshots.items():
        for other in {first_owner[key] for key in snapshot.mutable.keys() & first_owner.keys()}:
            if (joined := group_of[other]) is not group_of[name]:
                joined += group_of[name]
                group_of |= dict.fromkeys(joined, joined)
        first_owner |= dict.fromkeys(snapshot.mutable, name)
    return list({id(group): group for group in group_of.values()}.values())
