"""Importing this module registers the joblib backend "nightshift"."""

import contextlib
import mmap
import os
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from joblib import register_parallel_backend
from joblib._parallel_backends import AutoBatchingMixin, FallbackToBackend, ParallelBackendBase, SequentialBackend

from . import _runner
from ._pickling import dump_call
from ._reducers import dump_copy

if not _runner.is_worker:  # There loops are sequential, and need no HTTP client.
    from ._endpoint import find_local
    from ._executor import MAX_WORKERS, Executor
    from ._job import count_slots

__all__ = ["NightshiftBackend"]

_EXECUTOR_OPTIONS = {
    *("initializer", "initargs", "max_tasks_per_child", "call_timeout", "retries"),
    *("cores", "memory", "gpus", "placement", "data_dir"),
}
_last_used: tuple[object, Executor] | None = None
_callback_threads: WeakKeyDictionary[Any, ThreadPoolExecutor] = WeakKeyDictionary()


class NightshiftBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    """Takes the keyword arguments of `Executor`, except `progress`, `name` and `checkpoint`."""

    default_n_jobs = -1
    supports_retrieve_callback = True
    supports_inner_max_num_threads = True

    def __init__(
        self, nesting_level: int | None = None, inner_max_num_threads: int | None = None, **options: Any
    ) -> None:
        if unknown := options.keys() - _EXECUTOR_OPTIONS:
            raise TypeError(f"unknown options {sorted(unknown)}; the backend takes {sorted(_EXECUTOR_OPTIONS)}")
        super().__init__(nesting_level=nesting_level, inner_max_num_threads=inner_max_num_threads)
        self._options = options
        self._executor: Executor | None = None
        self._loops: dict[Future[Any], tuple[Any, Executor]] = {}
        """The Parallel object and executor of each unfinished batch. Loops in one parallel_config share the backend."""

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        if _runner.is_worker:
            return 1
        n_jobs = n_jobs or self.default_n_jobs
        if n_jobs > 0:
            return min(n_jobs, MAX_WORKERS)
        slots = max(count_slots(find_local(self._options.get("data_dir"))))
        # With one job, joblib would run everything in this process.
        return max(slots + 1 + n_jobs, 2 if n_jobs == -1 else 1)

    def configure(self, n_jobs: int | None = 1, parallel: Any = None, **options: Any) -> int:
        count = self.effective_n_jobs(n_jobs)
        if count == 1:
            raise FallbackToBackend(SequentialBackend(nesting_level=self.nesting_level))
        defaults = {"max_workers": None if n_jobs in (None, -1) else count, "cores": self.inner_max_num_threads}
        given = {name: value for name, value in options.items() if name in _EXECUTOR_OPTIONS}
        self._configured = defaults | self._options | given
        self._executor = _warm_executor(self._configured)
        self.parallel = parallel
        return count

    def start_call(self) -> None:
        if self._executor is not None:
            self._executor._dispatcher.caller.use_settings_of_this_thread()
            self._executor._dispatcher.on_growth.add(self._on_growth)

    def submit(self, func: Any, callback: Any) -> Future[Any]:
        executor = self._executor = self._executor or _warm_executor(self._configured)
        future = executor._dispatcher.submit((_run_batch, (func,), {}), like=func.items[0], reducer=_reduce_memmap)
        self._loops[future] = callback.parallel, executor
        future.add_done_callback(partial(self._on_done, callback))
        return future

    apply_async = submit  # Its name before joblib 1.5

    def retrieve_result_callback(self, future: Future[Any]) -> Any:
        return future.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        aborted = {future: executor for future, (loop, executor) in self._loops.copy().items() if loop._aborting}
        for executor in set(aborted.values()):
            executor._dispatcher.abort(set(aborted))

    def terminate(self) -> None:
        if self._executor is not None and not self._loops:
            self._executor._dispatcher.on_growth.discard(self._on_growth)
        self._executor = None
        self.reset_batch_stats()

    def _on_growth(self) -> None:
        for loop, executor in set(self._loops.copy().values()):
            with contextlib.suppress(RuntimeError):  # The main thread has ended.
                _callback_thread(loop).submit(self._fill, loop, executor._max_workers)

    def _fill(self, loop: Any, slots: int) -> None:
        """joblib keeps batches in flight for the slots at its start. A pool would not grow beyond those."""
        with loop._lock:
            in_flight = sum(each is loop for each, _ in self._loops.copy().values())
            wanted = loop._pre_dispatch_amount * slots // loop._cached_effective_n_jobs
            for _ in range(wanted - in_flight if in_flight and _scales(loop) else 0):
                if loop._original_iterator is not None:
                    loop.dispatch_next()

    def _on_done(self, callback: Any, future: Future[Any]) -> None:
        # The callback advances the loop's input, which may block, even on the results of another loop.
        thread = _callback_thread(self._loops.pop(future)[0])
        try:
            thread.submit(future.add_done_callback, callback)
        except RuntimeError:  # The main thread has ended.
            callback(future)


def _callback_thread(loop: Any) -> ThreadPoolExecutor:
    return _callback_threads.setdefault(loop, ThreadPoolExecutor(1, "nightshift-joblib"))


def _scales(loop: Any) -> bool:
    """A `pre_dispatch` that is a number limits memory, and stays."""
    return "n_jobs" in str(loop.pre_dispatch)


def _run_batch(batch: Any) -> Any:
    """Makes the worker import this module, so that a nested loop may name the backend."""
    return batch()


def _warm_executor(options: dict[str, Any]) -> Executor:
    """Reuses the last executor and its interpreters. One that is replaced shuts down once no backend refers to it."""
    global _last_used
    endpoint = find_local(options.get("data_dir"))
    key = os.getpid(), os.getcwd(), endpoint.data_dir, _pickle_of(options)
    last = _last_used
    if last is None or last[0] != key or last[1]._broken:
        last = _last_used = key, Executor(**options)
        # As with joblib's default backend. Otherwise later loops would see the values of the first.
        last[1]._dispatcher.caller.leave_modules_fresh()
    return last[1]


def _pickle_of(options: dict[str, Any]) -> object:
    """Includes the globals that the initializer uses, so that it runs again when they change."""
    try:
        return dump_copy(options)
    except Exception:
        return dump_call((dict, (), options)).parts


def _reduce_memmap(obj: Any) -> Any:
    """As with joblib's default backend, a memory map stays one, so that calls can write their results to it."""
    numpy = sys.modules.get("numpy")
    if numpy is None or type(obj) not in (numpy.ndarray, numpy.memmap):
        return NotImplemented
    whole = obj
    while isinstance(whole.base, numpy.ndarray):
        whole = whole.base
    is_shared = isinstance(whole, numpy.memmap) and isinstance(whole.base, mmap.mmap) and whole.mode != "c"
    if not is_shared or not os.path.exists(whole.filename or ""):
        return NotImplemented
    offset = whole.offset + obj.ctypes.data - whole.ctypes.data
    mode = "r+" if obj.flags.writeable else "r"
    return _open_memmap, (type(obj), whole.filename, mode, obj.shape, obj.dtype, offset, obj.strides)


def _open_memmap(kind: type, path: str, mode: str, shape: Any, dtype: Any, offset: int, strides: Any) -> Any:
    numpy = sys.modules["numpy"]
    return numpy.ndarray(shape, dtype, numpy.memmap(path, mode=mode), offset, strides).view(kind)


register_parallel_backend("nightshift", NightshiftBackend)
