"""Describes the calling process, so that a call runs with the same code, directory and environment."""

import contextlib
import logging
import os
import pickle
import struct
import sys
import threading
from importlib.machinery import ModuleSpec, SourceFileLoader
from typing import Any, NamedTuple

from . import _bootstrap
from ._file_access import is_installed, portable_path
from ._module_state import ModuleSnapshot
from ._runner import ProcessState
from ._values import Value, value_of

SHIPPED_PACKAGES = {"cloudpickle", "nightshift", "urllib3"}
"""Sent as source, so other machines need not have them."""


class Context(NamedTuple):
    sources: Value
    variables: Value
    state: bytes


class _Source(NamedTuple):
    spec: ModuleSpec
    path: str
    modified: int
    text: bytes

    def is_current(self) -> bool:
        """Editing a file does not change the imported module, unless IPython patches it in place."""
        if _spec_of(sys.modules.get(self.spec.name)) is not self.spec:
            return False
        return "IPython.extensions.autoreload" not in sys.modules or _modified(self.path) == self.modified


_sources: dict[str, _Source] = {}


class Caller:
    def __init__(self) -> None:
        self._root = os.getcwd()
        self._env = dict(os.environ)
        self._modules = self._scan_modules()
        self._state: tuple[object, bytes] = None, b""
        self.sends_variables = True
        self._snapshot = ModuleSnapshot(self._root)
        self._snapshot_lock = threading.RLock()
        self._variables: tuple[list[_Source], Value] | None = None

    def context(self) -> Context:
        """Runs for every call, so it only compares unless something has changed."""
        count, local, sources = self._modules
        if count != len(sys.modules) or not all(map(_Source.is_current, local)):
            _, local, sources = self._modules = self._scan_modules()
        # Decoding os.environ would cost more than the rest of a submit.
        env = dict(getattr(os.environ, "_data", os.environ))
        now = os.getcwd(), list(sys.path), list(sys.argv), env, sys.getrecursionlimit(), len(sys.modules)
        known, state = self._state
        if now != known:
            _, state = self._state = now, pickle.dumps(self._process_state())
        return Context(sources, self._variables_of(local), state)

    def _variables_of(self, local: list[_Source]) -> Value:
        with self._snapshot_lock:
            if self._variables is None or self._variables[0] is not local:
                if self.sends_variables:
                    self._snapshot.update({source.spec.name: source.spec for source in local})
                self._variables = local, value_of(memoryview(pickle.dumps(self._snapshot.modules)))
            return self._variables[1]

    def job_spec(self) -> dict[str, Any]:
        flags = ["-u", *["-O"] * sys.flags.optimize, *(f"-W{option}" for option in sys.warnoptions)]
        directories = {path for path in _search_path() if os.path.isdir(path) and not is_installed(path)}
        modules = {name.partition(".")[0] for name in list(sys.modules)} - SHIPPED_PACKAGES
        return {
            "name": f"python {os.path.basename(''.join(sys.argv[:1]))}"[:100].strip(),
            "cwd": self._root,
            "cwdInode": str(os.stat(self._root).st_ino),
            "env": {**self._env, _bootstrap.SOURCE_VARIABLE: _sources[_bootstrap.__name__].text.decode()},
            "umask": _umask(),
            "liveOutput": True,
            "persistent": {
                "argv": [sys.executable, *flags, "-c", _bootstrap.COMMAND],
                "paths": sorted(path for path in directories if os.path.isabs(portable_path(path, self._root))),
            },
            "python": {"executable": sys.executable, "modules": sorted(modules)},
        }

    def _process_state(self) -> ProcessState:
        env, main = dict(os.environ), vars(sys.modules["__main__"])
        has_managers = "multiprocessing.managers" in sys.modules
        return ProcessState(
            cwd=portable_path(os.getcwd(), self._root),
            path=[path if is_installed(path) else portable_path(path, self._root) for path in _search_path()],
            argv=sys.argv,
            env={name: env.get(name) for name in env | self._env if env.get(name) != self._env.get(name)},
            main={name: main[name] for name in ("__file__", "__package__") if name in main},
            recursion_limit=sys.getrecursionlimit(),
            authkey=bytes(sys.modules["multiprocessing"].current_process().authkey) if has_managers else None,
        )

    def _scan_modules(self) -> tuple[int, list[_Source], Value]:
        """The number of imported modules, those of the user's project, and all sources that workers get."""
        modules = sys.modules.copy()
        found = {name: source for name, module in modules.items() if (source := _source_of(name, module))}
        local = [source for name, source in found.items() if name.partition(".")[0] not in SHIPPED_PACKAGES]
        sources = {name: (portable_path(source.path, self._root), source.text) for name, source in found.items()}
        return len(modules), local, value_of(memoryview(pickle.dumps(sources)))


def _source_of(name: str, module: object) -> _Source | None:
    spec = _spec_of(module)
    if spec is None or spec.name != name or name == "__main__" or not str(spec.origin).endswith(".py"):
        return None
    if is_installed(str(spec.origin)) and name.partition(".")[0] not in SHIPPED_PACKAGES:
        return None
    if name not in _sources or not _sources[name].is_current():
        path = os.path.abspath(str(spec.origin))
        try:
            with open(path, "rb") as file:
                modified, text = _modified(path), file.read()
        except OSError:
            return None
        if name.partition(".")[0] not in SHIPPED_PACKAGES and _was_edited(spec, modified, len(text)):
            logging.getLogger("nightshift").warning(
                "nightshift: %s was edited after its import, and calls run the new version; reload it", path
            )
        _sources[name] = _Source(spec, path, modified, text)
    return _sources[name]


def _was_edited(spec: ModuleSpec, modified: int, size: int) -> bool:
    """The import recorded the source's time and size in the bytecode file (PEP 552), if it could write one."""
    if sys.dont_write_bytecode or not spec.cached or type(spec.loader) is not SourceFileLoader:
        return False
    with contextlib.suppress(OSError, struct.error), open(spec.cached, "rb") as file:
        flags, *recorded = struct.unpack("<4xIII", file.read(16))
        return not flags and recorded != [modified // 10**9, size] and os.access(spec.cached, os.W_OK)
    return False


def _spec_of(module: object) -> ModuleSpec | None:
    try:
        # getattr would load a lazy module.
        spec = object.__getattribute__(module, "__spec__")
    except AttributeError:
        return None
    return spec if isinstance(spec, ModuleSpec) else None


def _modified(path: str) -> int:
    try:
        return os.stat(path).st_mtime_ns
    except OSError:
        return 0


def _search_path() -> list[str]:
    return [os.path.abspath(entry) for entry in sys.path if isinstance(entry, str)]


def _umask() -> int:
    try:
        with open("/proc/self/status", "rb") as status:
            return next(int(line.split()[1], 8) for line in status if line.startswith(b"Umask:"))
    except (OSError, StopIteration):
        # Reading it this way changes it for a moment, also for other threads.
        mask = os.umask(0o077)
        os.umask(mask)
        return mask
