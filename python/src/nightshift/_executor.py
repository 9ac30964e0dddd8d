"""The concurrent.futures interface."""

import concurrent.futures
import contextlib
import math
import operator
import os
import re
import weakref
from collections.abc import Callable, Iterable, Iterator
from types import TracebackType
from typing import Any, Literal

from . import _runner
from ._dispatcher import Dispatcher, Options
from ._endpoint import find_local
from ._errors import NightshiftError
from ._output import Progress
from ._pickling import Invocation
from ._versions import warn_of_untested_python

MAX_WORKERS = 512
MAX_GPUS = 16
MIN_GPU_SHARE = 0.01
MAX_NAME_BYTES = 80
MIN_CHECKPOINT_INTERVAL_S = 1


class Executor(concurrent.futures.Executor):
    """Runs calls on all your machines, through the coordinator that `nightshift up` started on this one.

    Args:
        max_workers: Calls at a time on all machines together. Default: one per slot.
        initializer: Called with `initargs` in each interpreter, before its first call.
        max_tasks_per_child: Calls after which an interpreter is replaced.
        call_timeout: Seconds after which a running call is killed.
        retries: How often a call runs again after it has crashed its interpreter.
        name: Stores finished results, which equal calls get back in later runs with this name.
        checkpoint: True or an interval in seconds. A call finds the files in CHECKPOINT_DIR again when it restarts.
        cores: CPU cores per call.
        memory: Reservation and limit per call, in bytes or as in "2G".
        gpus: GPUs for each call, or a share of one, such as 0.25.
        placement: "local" for only this machine, "remote" for only the others.
        progress: True to report on standard error, or a function of the finished and submitted counts.
        data_dir: The coordinator's data directory, if it is not the default.
    """

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        max_tasks_per_child: int | None = None,
        call_timeout: float | None = None,
        retries: int = 0,
        name: str | None = None,
        checkpoint: bool | float = False,
        cores: float | None = None,
        memory: int | str | None = None,
        gpus: float | None = None,
        placement: Literal["local", "remote"] | None = None,
        progress: bool | Callable[[int, int], object] = False,
        data_dir: str | os.PathLike[str] | None = None,
    ) -> None:
        if max_workers is not None and not 0 < max_workers <= MAX_WORKERS:
            raise ValueError(f"max_workers must be greater than 0 and at most {MAX_WORKERS}")
        if max_tasks_per_child is not None and operator.index(max_tasks_per_child) <= 0:
            raise ValueError("max_tasks_per_child must be at least 1")
        if call_timeout is not None and not call_timeout > 0:
            raise ValueError("call_timeout must be greater than 0")
        if operator.index(retries) < 0:
            raise ValueError("retries must not be negative")
        if name is not None and not (isinstance(name, str) and 0 < len(name.encode()) <= MAX_NAME_BYTES):
            raise ValueError(f"name must be a string of 1 to {MAX_NAME_BYTES} bytes")
        if not isinstance(checkpoint, bool) and not MIN_CHECKPOINT_INTERVAL_S <= checkpoint < math.inf:
            raise ValueError(f"checkpoint must be True, False or at least {MIN_CHECKPOINT_INTERVAL_S} second")
        if cores is not None and not cores > 0:
            raise ValueError("cores must be greater than 0")
        if gpus is not None and not (MIN_GPU_SHARE <= gpus < 1 or gpus in range(MAX_GPUS + 1)):
            raise ValueError(f"gpus must be a whole number up to {MAX_GPUS}, or a share from {MIN_GPU_SHARE} to 1")
        if placement not in (None, "local", "remote"):
            raise ValueError('placement must be "local" or "remote"')
        if initializer is not None and not callable(initializer):
            raise TypeError("initializer must be a callable")
        if _runner.is_worker:
            raise NightshiftError(
                "NS_E_USAGE",
                "a call cannot create an executor, because it could wait forever for the slot that it holds",
                "use a thread or process pool inside calls, and create no executor while a module is imported",
            )
        warn_of_untested_python()
        options = {
            "parallel": None if max_workers is None else operator.index(max_workers),
            "cores": None if cores is None else float(cores),
            "memoryMiB": None if memory is None else _mebibytes(memory),
            "gpus": None if gpus is None else float(gpus),
            "placement": placement,
            "checkpoint": _checkpoint_spec(checkpoint),
        }
        self._progress = Progress(progress if callable(progress) else None) if progress else None
        spec = {field: value for field, value in options.items() if value is not None}
        run = _runner.RunOptions(
            call_timeout, max_tasks_per_child, stores_results=name is not None, has_gpus=bool(gpus)
        )
        setup: Invocation | None = None if initializer is None else (initializer, tuple(initargs), {})
        self._dispatcher = Dispatcher(find_local(data_dir), Options(spec, run, retries, name, setup))
        weakref.finalize(self, self._dispatcher.close)

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> concurrent.futures.Future[T]:
        """Schedules `fn(*args, **kwargs)`, with copies of the function and its arguments as they are now."""
        self._dispatcher.wait_for_space()
        future = self._dispatcher.submit((fn, args, kwargs))
        if self._progress is not None:
            self._progress.on_submit()
            future.add_done_callback(self._progress.on_done)
        return future

    def map[T](self, fn: Callable[..., T], *iterables: Iterable[Any], **options: Any) -> Iterator[T]:
        # A generator may change globals between two calls, and so may a progress function.
        is_plain = self._progress is None and all(type(each) in (list, tuple, range, dict, set) for each in iterables)
        with self._dispatcher.caller.unchanging() if is_plain else contextlib.nullcontext():
            return super().map(fn, *iterables, **options)

    def kill(self, future: concurrent.futures.Future[Any]) -> None:
        """Cancels one call, even if it runs. Unless it finishes first, its future raises CancelledError."""
        if not future.cancel():
            self._dispatcher.abort({future})

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._dispatcher.close(cancel_queued=cancel_futures)
        if wait:
            self._dispatcher.join()

    def kill_workers(self) -> None:
        """Shuts down at once. Waiting calls are cancelled, and running ones fail with BrokenExecutorError."""
        self._dispatcher.terminate()
        self._dispatcher.join()

    def terminate_workers(self) -> None:
        """The same as `kill_workers`. A process pool has both."""
        self.kill_workers()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # Unlike the children of a process pool, workers do not get the terminal's SIGINT.
        if isinstance(error, KeyboardInterrupt):
            self.kill_workers()
        self.shutdown()

    # Dask and other libraries read these attributes of the standard executors.

    @property
    def _max_workers(self) -> int:
        return self._dispatcher.concurrency

    @property
    def _broken(self) -> bool:
        return self._dispatcher.broken is not None


def _checkpoint_spec(checkpoint: bool | float) -> dict[str, float] | None:
    if isinstance(checkpoint, bool):
        return {} if checkpoint else None
    return {"intervalMs": 1000 * float(checkpoint)}


def _mebibytes(memory: int | str) -> float:
    match = re.fullmatch(r"(\d+(?:\.\d+)?) ?(?:([KMGT])I?)?B?", str(memory).strip().upper())
    size: float = float(match[1]) * 1024.0 ** ("BKMGT".index(match[2] or "B") - 2) if match else 0
    if size < 1:
        raise ValueError(f'memory must be at least 1 MiB, in bytes or as in "2G", not {memory!r}')
    return size
