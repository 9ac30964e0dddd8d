"""Runs batches of calls in a worker's interpreter."""

import contextlib
import importlib
import io
import json
import os
import pickle
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from ._errors import SerializationError
from ._file_access import FileAccessLog, file_digest, is_installed, portable_path
from ._fork.carry_over import CarryOverNotice
from ._fork.module_state import ModuleRestorer
from ._fork.namespace import Namespace
from ._fork.settings import AppliedSettings, Changes
from ._log_records import forward_records
from ._pickling import dump_result, load_each
from ._reducers import main_globals
from ._time_limit import TimeLimit

if TYPE_CHECKING:
    from ._bootstrap import Channel, Parts, Request, SourceFinder, Task

# The first byte of a reply. STORABLE is followed by a line of JSON with the imported files, and then like RETURNED.
RETURNED, STORABLE, RAISED, INITIALIZER_FAILED = b"r", b"s", b"x", b"i"
MAX_BATCH_S = 0.3
MAX_BATCH_REPLY_BYTES = 8 * 1024**2
CHECKPOINT_EXIT_CODE = 85

is_worker = False


class RunOptions(NamedTuple):
    call_timeout: float | None = None
    max_calls: int | None = None
    stores_results: bool = False
    has_gpus: bool = False


class ProcessState(NamedTuple):
    """The caller's process at the time of a call. Paths inside the job's directory are relative to it."""

    cwd: str
    path: list[str]
    argv: list[str]
    env: dict[str, str | None]
    """Only what has changed since the executor was created."""
    main: dict[str, str]
    recursion_limit: int
    authkey: bytes | None
    """Lets the proxies of a multiprocessing.Manager connect."""
    settings: Changes
    options: RunOptions


class Runner:
    def __init__(self, channel: Channel, finder: SourceFinder, task: Task) -> None:
        global is_worker
        is_worker = True
        self._channel = channel
        self._finder = finder
        self._sources = task[0]
        self._callers_modules = set(finder.sources)
        self._options: RunOptions = pickle.loads(task[2]).options
        self._time_limit = TimeLimit(self._options.call_timeout) if self._options.call_timeout else None
        self._checkpoints = os.environ.pop("NIGHTSHIFT_CHECKPOINTS", None)
        self._call_count = 0
        self._variables = ""
        self._modules = ModuleRestorer(finder.root)
        finder.around_import = self._modules.importing
        self._imports: list[str] | None = None
        """Those that are still to be made."""
        self._late_imports: tuple[object, bytes] = None, b""
        self._namespace = Namespace(self._fetch)
        self._carry_over = CarryOverNotice(self._namespace.variables)
        self._settings = AppliedSettings()
        self._wanted_settings: Changes = {}
        self._state = b""
        self._replaced_env: dict[str, str | None] = {}
        self._own_path = list(sys.path)
        self._pid = os.getpid()
        has_snapshot = os.environ.get("NIGHTSHIFT_REMOTE") == "1" and "NIGHTSHIFT_VIEW" not in os.environ
        self._files = FileAccessLog(finder.root, self._checkpoints) if has_snapshot else None
        if self._files:  # The rest of the home directory is read-only there.
            os.environ.setdefault("MPLCONFIGDIR", os.path.expanduser("~/.cache/matplotlib"))
        self._is_initialized = False
        self._report: dict[str, object] = {}
        self._lock = threading.Lock()
        """Guards the channel and `_is_batch_over` against the watchdog."""
        self._is_batch_over = False
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors=stream.errors, line_buffering=True, write_through=False)
        for name in ("os", "sys"):  # The command line has imported them.
            del main_globals()[name]
        forward_records()

    def run(self, task: Task) -> None:
        sources, variables, state, initializer, calls = task
        self._update_sources(sources)
        self._update_modules(variables)
        self._report = {}
        self._is_batch_over = False
        deadline = time.monotonic() + MAX_BATCH_S
        watchdog = threading.Timer(MAX_BATCH_S, self._release_batch) if len(calls) > 1 else None
        if watchdog:
            watchdog.start()
        reply_bytes = 0
        for number, call in enumerate(calls, 1):
            kind, reply = self._answer(state, initializer, call)
            self._modules.warn_of_failures()
            self._call_count += 1
            if self._call_count.bit_count() == 1:  # Ever more rarely, because it takes a millisecond.
                self._modules.warn_of_generators()
            reply_bytes += len(reply)
            with self._lock:
                self._channel.send(b"R", kind, reply)
                is_full = reply_bytes > MAX_BATCH_REPLY_BYTES or time.monotonic() > deadline or self._is_spent
                self._is_batch_over |= is_full or number == len(calls) or kind == INITIALIZER_FAILED
                if self._is_batch_over:
                    break
        if watchdog:
            watchdog.cancel()
            watchdog.join()
        self._end_batch()

    @property
    def _is_spent(self) -> bool:
        return self._call_count == self._options.max_calls

    def _end_batch(self) -> None:
        _flush_output()
        if self._checkpoints:
            import shutil  # Few interpreters need it, and it would slow the start of all.

            shutil.rmtree(os.path.join(self._checkpoints, "0"), ignore_errors=True)
        if self._files:
            self._report["paths"] = self._files.take()
        if self._is_spent:
            self._report["last"] = True
        self._channel.send(b"E", json.dumps(self._report).encode() if self._report else b"")

    def _release_batch(self) -> None:
        """A call is slower than expected: the results before it and the calls after it must not wait for it."""
        with self._lock:
            if not self._is_batch_over:
                self._is_batch_over = True
                self._channel.send(b"P")

    def _fetch(self, digest: str) -> bytes:
        with self._lock:
            return self._channel.fetch(digest)

    def _answer(self, state: bytes, initializer: Request | None, call: Request) -> tuple[bytes, bytes]:
        image, parts = call
        try:
            self._update_state(state)
            if initializer is not None and not self._is_initialized:
                try:
                    self._namespace.learn_definitions(image)  # Modules may hold some that are newer than its image.
                    self._initialize(initializer)
                except BaseException as error:
                    return INITIALIZER_FAILED, self._dump_exception(error)
            self._prepare(image)
            self._carry_over.before_call()
            with self._limits():
                result = self._call(parts)
            return STORABLE + self._imported_files() if self._options.stores_results else RETURNED, dump_result(result)
        except BaseException as error:
            if os.getpid() != self._pid:
                raise
            if self._checkpoints and isinstance(error, SystemExit) and error.code == CHECKPOINT_EXIT_CODE:
                _flush_output()
                os._exit(CHECKPOINT_EXIT_CODE)
            return RAISED, self._dump_exception(error)

    def _prepare(self, image: tuple[str | None, bytes]) -> None:
        """In the order of a script: imports, then definitions and globals, then settings."""
        self._namespace.select(image)
        if self._imports is not None:
            imports, self._imports = self._imports, None
            self._modules.import_all(imports)
            self._settings.look_again()
        self._namespace.install()
        self._settings.update(self._wanted_settings)

    def _initialize(self, initializer: Request) -> None:
        image, parts = initializer
        self._prepare(image)
        with self._namespace.initializing(), self._settings.initializing():
            self._call(parts)
        self._modules.forget_changed_generators()
        self._is_initialized = True

    @contextlib.contextmanager
    def _limits(self) -> Iterator[None]:
        if self._checkpoints:  # Such a call is alone in its request.
            directory = os.environ["CHECKPOINT_DIR"] = os.path.join(self._checkpoints, "0")
            os.makedirs(directory, exist_ok=True)
        with self._time_limit.running() if self._time_limit else contextlib.nullcontext():
            yield

    def _call(self, parts: Parts) -> Any:
        function, args, kwargs = deque(load_each(parts, self._fetch), maxlen=1).pop()
        result = function(*args, **kwargs)
        if os.getpid() != self._pid:  # The call forked, and only the parent may answer.
            os._exit(0)
        return result

    def _imported_files(self) -> bytes:
        """The project's files that calls have imported and the caller has not. A stored result depends on them."""
        if self._late_imports[0] != (now := (len(sys.modules), self._sources)):
            names = sys.modules.copy().keys() - self._callers_modules - {"__main__", "__mp_main__"}
            paths = [getattr(sys.modules[name], "__dict__", {}).get("__file__") for name in names]
            own = [path for path in paths if isinstance(path, str) and not is_installed(path)]
            digests = json.loads(self._late_imports[1] or b"{}")
            for path in own:
                digests.setdefault(portable_path(path, self._finder.root), file_digest(path))
            self._late_imports = now, json.dumps(digests).encode() + b"\n"
        return self._late_imports[1]

    def _dump_exception(self, error: BaseException) -> bytes:
        frames = error.__traceback__
        while frames is not None and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        text = "".join(traceback.format_exception(type(error), error, frames))
        summary = traceback.format_exception_only(error)[-1].strip()[:500]
        self._report["error"] = summary
        self._namespace.explain(error)
        try:
            data = dump_result(error, f"the exception ({summary})")
        except SerializationError as cause:
            data = pickle.dumps(cause)
        return pickle.dumps((data, text))

    def _update_sources(self, digest: str) -> None:
        if digest == self._sources:
            return
        sources, known = pickle.loads(self._fetch(digest)), self._finder.sources
        if any(name in sys.modules and known.get(name) != source for name, source in sources.items()):
            self._channel.restart()
        known.update(sources)
        importlib.invalidate_caches()
        self._sources, self._callers_modules = digest, set(sources)

    def _update_modules(self, digest: str) -> None:
        if digest != self._variables:
            self._imports, variables = pickle.loads(self._fetch(digest))
            if not self._modules.update(variables):
                self._channel.restart()
            self._variables = digest

    def _update_state(self, pickled: bytes) -> None:
        if pickled == self._state:
            return
        state: ProcessState = pickle.loads(pickled)
        os.chdir(self._locate(state.cwd))
        path = [self._locate(entry) for entry in state.path]
        if self._files:
            first = next((index for index, entry in enumerate(path) if is_installed(entry)), len(path))
            path[first:] = self._own_path + [entry for entry in path[first:] if not is_installed(entry)]
        sys.path[:], sys.argv[:] = path, state.argv
        sys.setrecursionlimit(state.recursion_limit)
        if state.authkey is not None:
            importlib.import_module("multiprocessing").current_process().authkey = state.authkey
        main_globals().update(state.main)
        self._wanted_settings = state.settings
        for name, value in (self._replaced_env | state.env).items():
            self._replaced_env.setdefault(name, os.environ.pop(name, None))
            if value is not None:
                os.environ[name] = value
        self._state = pickled

    def _locate(self, path: str) -> str:
        return os.path.normpath(os.path.join(self._finder.root, path))


def _flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()
