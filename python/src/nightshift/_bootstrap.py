"""A worker's first code. It needs only the standard library, and imports the rest from the caller's sources."""

import gc
import os
import pickle
import struct
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType, ModuleType

FRAME_HEADER = struct.Struct(">cQ")
TASK_HEADER = struct.Struct(">II")
REQUEST_FD, REPLY_FD = 3, 4
MAX_CACHED_BYTES = 128 * 1024**2
RUNNER_MODULE = "nightshift._runner"
"""One of the caller's sources, so a worker has it only once its first task has come."""
SOURCE_VARIABLE = "_NIGHTSHIFT_BOOTSTRAP"
COMMAND = (
    "import os, sys; sys.path[:] = filter(None, sys.path); "
    f"exec(os.environ['{SOURCE_VARIABLE}'] + 'main()', {{'__name__': 'nightshift_worker'}})"
)

Sources = dict[str, tuple[str, bytes]]
"""Path and text by module name."""
Parts = list[bytes | str]
"""A pickled call: bytes, and digests of values."""
Request = tuple[tuple[str | None, bytes], Parts]
"""The image of the script that a call needs, and the call."""
Task = tuple[str, str, bytes, Request | None, list[Request]]
"""The digests of the sources and of the modules' state, the process state, the initializer and the calls."""


class Channel:
    """The frames of src/commands/runtime/persistent/README.md."""

    def __init__(self) -> None:
        self._input = os.fdopen(REQUEST_FD, "rb")
        self._output = os.fdopen(REPLY_FD, "wb")
        self._cache: dict[str, bytes] = {}
        self._launch = os.getcwd(), dict(os.environ)
        for fd in (REQUEST_FD, REPLY_FD):
            os.set_inheritable(fd, False)

    def send(self, kind: bytes, *parts: bytes) -> None:
        self._output.writelines((FRAME_HEADER.pack(kind, sum(map(len, parts))), *parts))
        self._output.flush()

    def next_task(self) -> Task:
        payload = self._receive()
        start, end = TASK_HEADER.unpack_from(payload)
        task = pickle.loads(payload[TASK_HEADER.size :])
        sources, variables, state, initializer, calls = (
            pickle.loads(self._request(task)) if isinstance(task, str) else task
        )
        return sources, variables, state, initializer, calls[start:end]

    def fetch(self, digest: str) -> bytes:
        """Caches bytes, not objects: a call may change its arguments."""
        data = self._cache.pop(digest, None)
        if data is None:
            data = self._request(digest)
            if len(data) > MAX_CACHED_BYTES:
                return data
            while sum(map(len, self._cache.values())) + len(data) > MAX_CACHED_BYTES:
                del self._cache[next(iter(self._cache))]
        self._cache[digest] = data
        return data

    def restart(self) -> None:
        """Returns the task unanswered, and replaces this interpreter by a fresh one."""
        self.send(b"E")
        for fd in (REQUEST_FD, REPLY_FD):
            os.set_inheritable(fd, True)
        cwd, env = self._launch
        os.chdir(cwd)
        flags = sys.orig_argv[1 : sys.orig_argv.index("-c")]
        os.execve(sys.executable, [sys.executable, *flags, "-c", COMMAND, "restarted"], env)

    def _request(self, digest: str) -> bytes:
        self.send(b"V", digest.encode())
        return self._receive()

    def _receive(self) -> bytes:
        header = self._input.read(FRAME_HEADER.size)
        if len(header) < FRAME_HEADER.size:
            sys.exit()
        return self._input.read(FRAME_HEADER.unpack(header)[1])


class SourceFinder:
    """Imports the caller's version of a module, even if its file is missing or was edited since."""

    def __init__(self, sources: Sources) -> None:
        self.sources = sources
        self.root = os.getcwd()
        self.around_import: Callable[[str], AbstractContextManager[object]] = nullcontext

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        if name not in self.sources:
            return None
        origin, source = self.sources[name]
        origin = os.path.join(self.root, origin)
        # A copy at another path has the package's data files and compiled modules.
        copy = None if os.path.exists(origin) else PathFinder.find_spec(name, path)
        if copy and copy.origin and os.path.basename(copy.origin) == os.path.basename(origin):
            origin = copy.origin
        loader = _SourceLoader(name, origin, source, self)
        return spec_from_file_location(name, origin, loader=loader)  # type: ignore[arg-type]  # The stub wants load_module.


class _SourceLoader(SourceFileLoader):
    def __init__(self, name: str, path: str, source: bytes, finder: SourceFinder) -> None:
        super().__init__(name, path)
        self._source = source
        self._finder = finder

    def exec_module(self, module: ModuleType) -> None:
        with self._finder.around_import(self.name):
            super().exec_module(module)

    def get_data(self, path: str) -> bytes:
        return self._source if path == self.path else super().get_data(path)

    def get_code(self, fullname: str) -> CodeType | None:
        try:
            is_unchanged = super().get_data(self.path) == self._source
        except OSError:
            is_unchanged = False
        return super().get_code(fullname) if is_unchanged else self.source_to_code(self._source, self.path)


def main() -> None:
    gc.disable()  # These imports leave no garbage, and looking for it would take a tenth of their time.
    channel = Channel()
    del os.environ[SOURCE_VARIABLE]
    if "restarted" not in sys.argv:
        channel.send(b"S")
    task = channel.next_task()
    finder = SourceFinder(pickle.loads(channel.fetch(task[0])))
    sys.meta_path.insert(0, finder)
    runners = import_module(RUNNER_MODULE)
    gc.freeze()
    gc.enable()
    runner = runners.Runner(channel, finder, task)
    while True:
        runner.run(task)
        task = channel.next_task()
