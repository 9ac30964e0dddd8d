"""Runs batches of calls in a worker's interpreter."""

from __future__ import annotations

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
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from ._errors import SerializationError
from ._file_access import FileAccessLog, is_installed
from ._module_state import ModuleRestorer
from ._pickling import dump_result, load_call

if TYPE_CHECKING:
    from ._bootstrap import Channel, Parts, SourceFinder, Task

# The first byte of a reply
RETURNED, RAISED, INITIALIZER_FAILED = b"r", b"x", b"i"
MAX_BATCH_S = 0.3
MAX_BATCH_REPLY_BYTES = 8 * 1024**2

is_worker = False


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


class Runner:
    def __init__(self, channel: Channel, finder: SourceFinder, sources: str) -> None:
        global is_worker
        is_worker = True
        self._channel = channel
        self._finder = finder
        self._sources = sources
        self._variables = ""
        self._modules = ModuleRestorer(finder.root)
        finder.around_import = self._modules.importing
        self._state = b""
        self._replaced_env: dict[str, str | None] = {}
        self._own_path = list(sys.path)
        self._pid = os.getpid()
        self._files = FileAccessLog(finder.root) if os.environ.get("NIGHTSHIFT_REMOTE") == "1" else None
        if self._files:  # The rest of the home directory is read-only there.
            os.environ.setdefault("MPLCONFIGDIR", os.path.expanduser("~/.cache/matplotlib"))
        self._is_initialized = False
        self._initializer_classes: dict[int, type] = {}
        self._initializer_variables: list[tuple[object, str]] = []
        self._classes: dict[int, type] = {}
        self._report: dict[str, object] = {}
        self._lock = threading.Lock()
        """Guards the channel and `_is_batch_over` against the watchdog."""
        self._is_batch_over = False
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors=stream.errors, line_buffering=True, write_through=False)

    def run(self, task: Task) -> None:
        sources, variables, state, initializer, calls = task
        self._update_sources(sources)
        if variables != self._variables and not self._modules.update(pickle.loads(self._fetch(variables))):
            self._channel.restart()
        self._variables = variables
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
            reply_bytes += len(reply)
            with self._lock:
                self._channel.send(b"R", kind, reply)
                is_full = reply_bytes > MAX_BATCH_REPLY_BYTES or time.monotonic() > deadline
                self._is_batch_over |= is_full or number == len(calls) or kind == INITIALIZER_FAILED
                if self._is_batch_over:
                    break
        if watchdog:
            watchdog.cancel()
            watchdog.join()
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()
        if self._files:
            self._report["paths"] = self._files.take()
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

    def _answer(self, state: bytes, initializer: Parts | None, call: Parts) -> tuple[bytes, bytes]:
        self._classes = self._initializer_classes
        try:
            self._update_state(state)
            self._modules.restore_imported()
            if initializer is not None and not self._is_initialized:
                try:
                    self._initialize(initializer)
                except BaseException as error:
                    return INITIALIZER_FAILED, self._dump_exception(error)
            result = self._call(call)
            try:
                return RETURNED, dump_result(result, self._classes)
            except Exception as error:
                raise SerializationError.of("pickle the result", error) from error
        except BaseException as error:
            if os.getpid() != self._pid:
                raise
            return RAISED, self._dump_exception(error)

    def _call(self, call: Parts) -> Any:
        # Unpickling assigns the caller's globals and class attributes.
        kept = [(owner, name, vars(owner)[name]) for owner, name in self._initializer_variables if name in vars(owner)]
        try:
            (function, args, kwargs), classes = load_call(call, self._fetch)
        finally:
            for owner, name, value in kept:
                setattr(owner, name, value)
        self._classes = self._initializer_classes | classes
        result = function(*args, **kwargs)
        if os.getpid() != self._pid:  # The call forked, and only the parent may answer.
            os._exit(0)
        return result

    def _initialize(self, initializer: Parts) -> None:
        (function, args, kwargs), classes = load_call(initializer, self._fetch)
        self._classes = self._initializer_classes = classes
        before = [(owner, dict(vars(owner))) for owner in (sys.modules["__main__"], *classes.values())]
        function(*args, **kwargs)
        self._initializer_variables = [
            (owner, name)
            for owner, old in before
            for name, value in vars(owner).items()
            if name not in old or old[name] is not value or _is_variable(owner, name, value)
        ]
        self._is_initialized = True

    def _dump_exception(self, error: BaseException) -> bytes:
        frames = error.__traceback__
        while frames is not None and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        text = "".join(traceback.format_exception(type(error), error, frames))
        summary = traceback.format_exception_only(error)[-1].strip()[:500]
        self._report["error"] = summary
        try:
            data = dump_result(error, self._classes)
        except Exception as cause:
            data = pickle.dumps(SerializationError.of(f"pickle the exception ({summary})", cause))
        return pickle.dumps((data, text))

    def _update_sources(self, digest: str) -> None:
        if digest == self._sources:
            return
        sources, known = pickle.loads(self._fetch(digest)), self._finder.sources
        if any(name in sys.modules and known.get(name) != source for name, source in sources.items()):
            self._channel.restart()
        known.update(sources)
        importlib.invalidate_caches()
        self._sources = digest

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
        vars(sys.modules["__main__"]).update(state.main)
        for name, value in (self._replaced_env | state.env).items():
            self._replaced_env.setdefault(name, os.environ.pop(name, None))
            if value is not None:
                os.environ[name] = value
        self._state = pickled

    def _locate(self, path: str) -> str:
        return os.path.normpath(os.path.join(self._finder.root, path))


def _is_variable(owner: object, name: str, value: object) -> bool:
    """Whether the initializer may have changed this attribute in place."""
    if name.startswith("_") and name.endswith("_"):
        return False
    if isinstance(owner, type):
        return type(value) in (dict, list, set)
    return not isinstance(value, (FunctionType, ModuleType, type))
