"""Describes the calling process, so that a call runs with the same code, directory and environment."""

import contextlib
import hashlib
import logging
import os
import pickle
import re
import struct
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping
from importlib.machinery import ModuleSpec, SourceFileLoader
from typing import Any, NamedTuple

from . import _bootstrap
from ._digest import digest_of, digest_of_call
from ._file_access import is_installed, portable_path
from ._fork.image import Image
from ._fork.module_state import ModuleSnapshot
from ._fork.reach import Project
from ._fork.script import Script
from ._fork.script_source import ScriptSource
from ._fork.settings import Values, changes_in, read_settings
from ._needs import Needs
from ._pickling import Invocation, PickledCall, dump_call
from ._runner import ProcessState, RunOptions
from ._values import Value, value_of

SHIPPED_PACKAGES = {"cloudpickle", "nightshift", "urllib3"}
"""Sent as source, so other machines need not have them."""

_IMPORTS_MAIN = re.compile(rb"""(import|from) +__main__|modules(\[|\.get\()["']__main__""")
_UNPICKLES = re.compile(rb"pickle|(joblib|torch)\.load")
_IMPORT_LINE = re.compile(rb"^(?:import|from) .*", re.MULTILINE)
_DEBUGGER = re.compile(r"_*(pydev|debugpy)")
_GPU_SELECTION = {"CUDA_DEVICE_ORDER", "CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"}
"""A worker sets these to the devices that it has assigned to a call."""


class Context(NamedTuple):
    """What the calls of one batch have in common."""

    sources: Value
    variables: Value
    state: bytes
    initializer: tuple[Image, PickledCall] | None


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
    def __init__(self, options: RunOptions, initializer: Invocation | None) -> None:
        self._dependencies: Mapping[str, str] = {}
        """For stored results: digests of the modules, settings and initializer of the latest call."""
        self._options = options
        self._root = os.getcwd()
        self._env = dict(os.environ)
        self._lock = threading.RLock()
        self._modules = self._scan_modules()
        self._state: tuple[object, bytes] = None, b""
        self._source = ScriptSource()
        self._snapshot = ModuleSnapshot(self._root)
        self._script = Script(self._snapshot, self._source, options.stores_results)
        self._variables: tuple[list[_Source], Value] | None = None
        self._variable_digests: dict[str, str] = {}
        self._initializer = None if initializer is None else dump_call(initializer, of=" of the initializer")
        if initializer is not None and options.stores_results:
            self._variable_digests["initargs"] = digest_of_call(initializer)
        self._context: Context | None = None
        self._settings: dict[str, Values] = {}
        self._settings_thread: threading.Thread | None = None
        self._local = threading.local()
        self._checked_epoch: object = None

    def leave_modules_fresh(self) -> None:
        """Calls see the variables of the project's modules as after an import."""
        self._script.snapshots.copies_modules = False

    def use_settings_of_this_thread(self) -> None:
        """Decimal and numpy have settings per thread, and calls that a callback submits must not get others."""
        self._settings_thread = threading.current_thread()

    @contextlib.contextmanager
    def unchanging(self) -> Iterator[None]:
        """This thread runs none of the user's code meanwhile, so one look at the process serves all its calls."""
        self._local.epoch = object()
        try:
            yield
        finally:
            self._local.epoch = None

    def describe(
        self, call: PickledCall, name: str, args: Iterable[object]
    ) -> tuple[Context, Image, Mapping[str, str]]:
        """Runs for every call, so it only compares unless something has changed. Raises SerializationError."""
        epoch = getattr(self._local, "epoch", None)
        with self._lock:
            if self._context is None or epoch is None or epoch is not self._checked_epoch:
                self._update_context(call.needs)
                self._checked_epoch = epoch
            assert self._context is not None
            return self._context, self._script.image_for(call.needs, name, args, call.parts, epoch), self._dependencies

    def _update_context(self, first_call: Needs) -> None:
        count, local, sources = self._modules
        if count != len(sys.modules) or not all(map(_Source.is_current, local)):
            _, local, sources = self._modules = self._scan_modules()
        if self._variables is None or self._variables[0] is not local:
            self._variables = local, self._copy_modules(local)
        initializer = self._context and self._context.initializer
        if self._initializer is not None and initializer is None:
            initializer = self._script.image_for_initializer(self._initializer.needs, first_call), self._initializer
        context = Context(sources, self._variables[1], self._current_state(), initializer or None)
        if context != self._context:
            self._context = context
            if self._options.stores_results:
                self._dependencies = self._digests_of(local, context)

    def _current_state(self) -> bytes:
        if self._settings_thread is None or not self._settings_thread.is_alive():
            self.use_settings_of_this_thread()
        if self._settings_thread is threading.current_thread():
            self._settings = read_settings()
        # Decoding os.environ would cost more than the rest of a submit.
        env = dict(getattr(os.environ, "_data", os.environ))
        now = os.getcwd(), [*sys.path], [*sys.argv], env, sys.getrecursionlimit(), len(sys.modules), self._settings
        if now != self._state[0]:
            self._state = now, pickle.dumps(self._process_state())
        return self._state[1]

    def _copy_modules(self, local: list[_Source]) -> Value:
        modules = [sys.modules[source.spec.name] for source in local if source.spec.name in sys.modules]
        members = [(module.__name__, value) for module in modules for value in list(vars(module).values())]
        classes = [value for name, value in members if issubclass(type(value), type) and value.__module__ == name]
        if self._script.snapshots.copies_modules:
            known = self._snapshot.modules.keys()
            copied = self._snapshot.update({source.spec.name: source.spec for source in local})
            added = self._snapshot.modules.keys() - known
            self._script.snapshots.mute([cls for cls in classes if cls.__module__ in added])
            if self._options.stores_results:
                self._variable_digests |= {".".join(name): digest_of(value) for name, value in copied.items()}
        text = self._source.project_text = b"\n".join(source.text for source in local)
        project = Project(
            self._snapshot.needs, classes, bool(_IMPORTS_MAIN.search(text)), bool(_UNPICKLES.search(text))
        )
        self._script.use_project(project)
        return value_of(memoryview(pickle.dumps((self._imports(local), self._snapshot.modules))))

    def _imports(self, local: list[_Source]) -> list[str]:
        """The script's imports in its order, and the other modules of the project where they came in between."""
        if self._source.is_launcher:
            return []
        position = {name: index for index, name in enumerate(sys.modules.copy())}
        names = self._source.imports()
        import_lines = set(re.findall(rb"\w+", b" ".join(_IMPORT_LINE.findall(self._source.project_text))))
        for name in [source.spec.name for source in local if source.spec.name not in names]:
            # One that another module imports must not come first, in case they import each other.
            is_nested = name.rpartition(".")[2].encode() in import_lines
            later = (index for index, each in enumerate(names) if position.get(each, 0) > position.get(name, 0))
            names.insert(len(names) if is_nested else next(later, len(names)), name)
        return [name for name in names if _is_for_workers(name)]

    def _digests_of(self, local: list[_Source], context: Context) -> dict[str, str]:
        digests = {portable_path(source.path, self._root): _digest(source.text) for source in local}
        for (module, name), value in pickle.loads(context.state).settings.items():
            if module not in ("warnings", "logging", "multiprocessing.shared_memory"):
                digests[f"{name} of {module}"] = _digest(value)
        if context.initializer is not None:
            digests |= {f"{name}#initializer": each for name, each in context.initializer[0].dependencies.items()}
        return digests | self._variable_digests

    def job_spec(self) -> dict[str, Any]:
        flags = ["-u", *["-O"] * sys.flags.optimize, *(f"-W{option}" for option in sys.warnoptions)]
        directories = {path for path in _search_path() if os.path.isdir(path) and not is_installed(path)}
        modules = {name.partition(".")[0] for name in list(sys.modules)} - SHIPPED_PACKAGES
        bootstrap = _sources[_bootstrap.__name__].text.decode()
        return {
            "name": f"python {os.path.basename(''.join(sys.argv[:1]))}"[:100].strip(),
            "cwd": self._root,
            "cwdInode": str(os.stat(self._root).st_ino),
            "env": {**self._env, "PYTHONHASHSEED": _hash_seed(self._env), _bootstrap.SOURCE_VARIABLE: bootstrap},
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
        changed = {name for name in env | self._env if env.get(name) != self._env.get(name)}
        if self._options.has_gpus:
            changed -= _GPU_SELECTION
        has_managers = "multiprocessing.managers" in sys.modules
        return ProcessState(
            cwd=portable_path(os.getcwd(), self._root),
            path=[path if is_installed(path) else portable_path(path, self._root) for path in _search_path()],
            argv=sys.argv,
            env={name: env.get(name) for name in sorted(changed)},
            main={name: main[name] for name in ("__file__", "__package__") if name in main},
            recursion_limit=sys.getrecursionlimit(),
            authkey=bytes(sys.modules["multiprocessing"].current_process().authkey) if has_managers else None,
            settings=changes_in(self._settings),
            options=self._options,
        )

    def _scan_modules(self) -> tuple[int, list[_Source], Value]:
        """The number of imported modules, those of the user's project, and all sources that workers get."""
        modules = sys.modules.copy()
        found = {name: source for name, module in modules.items() if (source := _source_of(name, module))}
        local = [source for name, source in found.items() if name.partition(".")[0] not in SHIPPED_PACKAGES]
        sources = {name: (portable_path(source.path, self._root), source.text) for name, source in found.items()}
        return len(modules), local, value_of(memoryview(pickle.dumps(sources)))


def _is_for_workers(name: str) -> bool:
    """A module that is still being imported is the one that submits, and would do so again."""
    is_running = getattr(_spec_of(sys.modules.get(name)), "_initializing", False)
    return not (is_running or name.partition(".")[0] in (*SHIPPED_PACKAGES, "__main__") or _DEBUGGER.match(name))


def _hash_seed(env: Mapping[str, str]) -> str:
    """All interpreters must hash strings alike, also those of a later run that continues this one."""
    return env["PYTHONHASHSEED"] if env.get("PYTHONHASHSEED", "").isdigit() else "1"


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:32]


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
    except OSError, StopIteration:
        # Reading it this way changes it for a moment, also for other threads.
        mask = os.umask(0o077)
        os.umask(mask)
        return mask
