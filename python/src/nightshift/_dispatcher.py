"""Moves an executor's calls to the coordinator and their results back, and reopens its job after a restart.

One thread owns the job and the batches. Other threads, such as the reader of events, send it actions.
"""

import atexit
import base64
import contextlib
import logging
import os
import pickle
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple

from ._caller import Caller
from ._calls import Call, CallQueue, load_exception, split_storable
from ._endpoint import Endpoint, find_local
from ._errors import BrokenExecutorError, NightshiftError, SerializationError
from ._job import CommandJob, count_slots
from ._output import BatchOutput
from ._pickling import Invocation, Reducer, dump_call
from ._result_store import ResultStore
from ._runner import INITIALIZER_FAILED, MAX_BATCH_S, STORABLE, RunOptions
from ._time_limit import TIMEOUT_SIGNAL
from ._values import Value

BATCHES_PER_SLOT = 2
MAX_INLINE_BYTES = 128 * 1024
"""A larger batch is cheaper as a value than as base64 in JSON."""
RECONNECT_INTERVAL_S = 0.5
WAITING_NOTICE_S = 5
JOB_LOST_CODES = {"NS_E_NO_COORDINATOR", "NS_E_JOB_STATE", "NS_E_JOB_UNKNOWN", "NS_E_JOB_TIMEOUT"}
REMEDIES = {
    "SANDBOX_CRASHED": "submit the call again",
    "DISK_FULL": "free space on the disk of Nightshift's data directory",
}
"""In place of those that name options of `nightshift map`."""

logger = logging.getLogger("nightshift")
_running: set[Dispatcher] = set()


@dataclass
class _Batch:
    calls: list[Call]
    output: BatchOutput


class Options(NamedTuple):
    spec: Mapping[str, Any]
    """Fields of the job's spec."""
    run: RunOptions
    retries: int
    name: str | None
    initializer: Invocation | None


class Dispatcher:
    def __init__(self, endpoint: Endpoint, options: Options) -> None:
        self.caller = Caller(options.run, options.initializer)
        self.slots, pool_slots = count_slots(endpoint)
        self._min_slots = 1 if options.spec.get("placement") == "local" else max(pool_slots, 1)
        self.broken: BrokenExecutorError | None = None
        self._data_dir = endpoint.data_dir
        self._options = options._replace(initializer=None)
        self._store = None if options.name is None else ResultStore(options.name)
        self.on_growth: set[Callable[[], object]] = set()
        """Called on the dispatcher's thread when there are more slots than before."""
        self._pid = os.getpid()
        self._queue = CallQueue()
        self._batches: dict[int, _Batch] = {}
        self._job: CommandJob | None = None
        self._submit_lock = threading.RLock()
        self._is_closing = self._cancels_queued = self._is_woken = False
        self._has_ended = False
        """The job takes no more requests, and its last event is awaited."""
        self._waiting: tuple[float, str] | None = None
        self._notices: set[str] = set()
        self._seen_warnings: set[str] = set()
        self._events: Iterator[dict[str, Any]] | None = None
        """Those of the job's current connection."""
        self._actions: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._streams_to_read: SimpleQueue[Iterator[dict[str, Any]] | None] = SimpleQueue()
        # Both start now, because no thread can start while the interpreter exits.
        self._reader = threading.Thread(target=self._read_events, name="nightshift-events", daemon=True)
        self._thread = threading.Thread(target=self._run, name="nightshift-dispatcher", daemon=True)
        self._stopped = threading.Event()
        _running.add(self)
        self._reader.start()
        self._thread.start()

    @property
    def concurrency(self) -> int:
        return int(self._options.spec.get("parallel", max(self.slots, self._min_slots)))

    def submit(self, call: Invocation, like: Invocation | None = None, reducer: Reducer | None = None) -> Future[Any]:
        """Takes the arguments of `dump_call`."""
        self._check_open()
        future: Future[Any] = Future()
        function, args, kwargs = like or call
        function = function.func if isinstance(function, partial) else function
        name = str(getattr(function, "__qualname__", type(function).__qualname__))
        try:
            pickled = dump_call(call, like, reducer)
            context, image, process = self.caller.describe(pickled, name, (*args, *kwargs.values()))
        except SerializationError as error:
            future.set_exception(error)
            return future
        waiting = Call(future, pickled, context, image, name, runs_alone="checkpoint" in self._options.spec)
        if self._store is not None:
            waiting.ticket = self._store.ticket_for(call, image.dependencies, process)
            if self._restore(waiting, self._store):
                return future
        with self._submit_lock:
            self._check_open()
            self._queue.add(waiting)
        if not self._is_woken:
            self._is_woken = True
            self._actions.put(lambda: None)
        return future

    def wait_for_space(self) -> None:
        if self._may_wait():
            self._queue.wait_for_space()

    def abort(self, futures: set[Future[Any]]) -> None:
        """Cancels these calls, and kills those that run. Other calls of their batches start again."""
        self._actions.put(partial(self._abort, futures))

    def close(self, *, cancel_queued: bool = False) -> None:
        """Takes no lock unless it cancels, so a finalizer may call it."""
        self._is_closing = True
        if cancel_queued and os.getpid() == self._pid:
            self._cancels_queued = True
            self._queue.cancel_all()
        self._actions.put(lambda: None)

    def terminate(self) -> None:
        self.close(cancel_queued=True)
        self._actions.put(self._terminate)

    def join(self) -> None:
        try:
            if self._may_wait():
                self._stopped.wait()  # An interrupted Thread.join can mark a running thread as ended.
                self._thread.join()
        except KeyboardInterrupt:
            self.terminate()
            raise

    def disown(self) -> None:
        if self._job is not None:
            self._job.disown()

    def _restore(self, call: Call, store: ResultStore) -> bool:
        data = call.ticket and store.find(call.ticket)
        if not data:
            return False
        try:
            result = pickle.loads(data)
        except Exception:  # It is computed and stored again.
            return False
        call.future.set_result(result)
        return True

    def _may_wait(self) -> bool:
        return os.getpid() == self._pid and threading.current_thread() is not self._thread

    def _check_open(self) -> None:
        if os.getpid() != self._pid:
            raise BrokenExecutorError("NS_E_USAGE", "this executor belongs to the parent process", "create another")
        if self.broken is not None:
            raise BrokenExecutorError(*self.broken.args) from self.broken.__cause__
        if self._is_closing:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def _read_events(self) -> None:
        while events := self._streams_to_read.get():
            with contextlib.suppress(Exception):
                for event in events:
                    self._actions.put(partial(self._on_event, events, event))
            self._actions.put(partial(self._on_event, events, {"type": "disconnected"}))

    def _run(self) -> None:
        try:
            while not self._is_drained() or self._job is not None:
                self._step()
        except BaseException as error:
            self._break(error)
        finally:
            self._streams_to_read.put(None)
            if self._store is not None:
                self._store.close()
            self._reader.join()
            _running.discard(self)
            self._stopped.set()

    def _is_drained(self) -> bool:
        with self._submit_lock:
            return self._is_closing and not self._queue and not self._batches

    def _step(self) -> None:
        try:
            with contextlib.suppress(Empty):
                self._actions.get(timeout=RECONNECT_INTERVAL_S if self._queue or self._batches else None)()
            for _ in range(self._actions.qsize()):
                self._actions.get()()
            self._is_woken = False
            self._dispatch()
        except NightshiftError as error:
            if error.code not in JOB_LOST_CODES:
                raise
            if error.code == "NS_E_JOB_STATE" and self._events is not None:
                self._has_ended = True  # The last event says whether the user aborted it.
                return
            if error.code == "NS_E_JOB_STATE":  # It cannot be reopened, so its calls run again in another.
                self._drop_job()
            self._disconnect()
            self._is_woken = False
            if (self._queue or self._batches) and error.code == "NS_E_NO_COORDINATOR":
                self._notify('the coordinator has stopped; calls continue after "nightshift up"')
        if self._waiting is not None and self._batches and time.monotonic() > self._waiting[0]:
            self._notify(self._waiting[1])

    def _dispatch(self) -> None:
        if self._cancels_queued:
            self._queue.cancel_all()
        self._queue.drop_cancelled()
        if self._has_ended:
            return
        if self._events is None and (self._queue or self._batches):
            self._connect()
        if self._job is None or self._events is None:
            self._drop_job()
            return
        while self._queue and len(self._batches) < BATCHES_PER_SLOT * self.concurrency:
            if calls := self._queue.take_batch(BATCHES_PER_SLOT * self.concurrency):
                self._send(self._job, calls)
        self._has_ended = self._is_drained()
        self._job.flush(close=self._has_ended)

    def _connect(self) -> None:
        endpoint = find_local(self._data_dir)
        self._job = self._job or CommandJob({**self.caller.job_spec(), **self._options.spec})
        self._events = self._job.open(endpoint)
        self._streams_to_read.put(self._events)
        self._notices.clear()

    def _send(self, job: CommandJob, calls: list[Call]) -> None:
        sources, variables, state, initializer = calls[0].context
        values = {sources, variables}.union(*(call.values for call in calls))
        setup = None
        if initializer is not None:
            setup = initializer[0].reference, initializer[1].parts
            values.update(initializer[0].values, initializer[1].values)
        requests = [(call.image.reference, call.pickled.parts) for call in calls]
        data = pickle.dumps((sources, variables, state, setup, requests))
        if len(data) > MAX_INLINE_BYTES:
            values.add(task := Value(data))
            data = pickle.dumps(task)
        self._batches[job.add(data, values)] = _Batch(calls, BatchOutput(self._seen_warnings))

    def _on_event(self, source: object, event: dict[str, Any]) -> None:
        job = self._job
        if job is None or source is not self._events:
            return
        match event:
            case {"type": "result", "result": result}:
                if result["seq"] in self._batches:
                    self._on_result(job, result)
                job.acknowledge(result["seq"])
            case {"type": "partial", "seq": seq, "count": count} if seq in self._batches:
                calls = self._batches[seq].calls
                self._queue.record_duration(calls[count : count + 1], MAX_BATCH_S)
                self._queue.put_back(calls[count + 1 :])
                del calls[count + 1 :]
                with contextlib.suppress(NightshiftError):  # The blob may be gone; the result has these replies too.
                    self._resolve(calls, job.replies(event), "this machine")
            case {"type": "output", "seq": seq, "attempt": attempt, "data": data} if seq in self._batches:
                self._batches[seq].output.show(attempt, event["stream"], event["offset"], base64.b64decode(data))
            case {"type": "status", "slots": slots}:
                has_grown = slots > self.slots
                self.slots = slots or self.slots
                for listener in list(self.on_growth) if has_grown else ():
                    listener()
                self._waiting = (time.monotonic() + WAITING_NOTICE_S, event["waiting"]) if "waiting" in event else None
            case {"type": "notice", "message": message}:
                self._notify(message)
            case {"type": "end", "error": error}:
                raise NightshiftError(error["code"], error["message"], error["remedy"])
            case {"type": "end", "state": "CANCELLED"}:
                raise NightshiftError("NS_E_ABORTED", f"job {job.id} was aborted", "create another executor")
            case {"type": "end" | "disconnected"}:
                self._disconnect()

    def _on_result(self, job: CommandJob, result: dict[str, Any]) -> None:
        batch, machine, replies = self._batches[result["seq"]], result["machine"], job.replies(result)
        for stream in ("stdout", "stderr"):
            batch.output.show(result["attempts"], stream, 0, job.read(result[stream]))
        self._queue.record_duration(batch.calls[: len(replies)], result["wallMs"] / 1000)
        self._resolve(batch.calls, replies, machine)
        unanswered = batch.calls[len(replies) :]
        if unanswered and "failure" in result:
            self._on_failure(unanswered, result)
        del self._batches[result["seq"]]
        self._queue.put_back(unanswered)

    def _on_failure(self, unanswered: list[Call], result: dict[str, Any]) -> None:
        call, failure, limit = unanswered[0], result["failure"], self._options.run.call_timeout
        if limit is not None and result.get("signal") == TIMEOUT_SIGNAL:
            failure = {"code": "TIMEOUT", "message": f"it ran longer than {limit:g} s", "remedy": "raise call_timeout"}
        message = f"{call.function_name} failed on {result['machine']}: {failure['message']}"
        error = NightshiftError(failure["code"], message, REMEDIES.get(failure["code"], failure["remedy"]))
        if error.code == "START_FAILED":
            raise error
        if error.code == "NEEDS_CALLER" and len(unanswered) > 1:  # Any of them may be the cause.
            for each in unanswered:
                each.runs_alone = True
        elif error.code == "PROCESS_EXITED" and call.crashes < self._options.retries:
            call.crashes += 1
            logger.warning("nightshift: %s; it runs again", message)
        else:
            call.fail(error)

    def _resolve(self, calls: list[Call], replies: list[memoryview], machine: str) -> None:
        if self._store is not None:  # First, because a callback may end the program.
            self._store.save(
                (call.ticket, *split_storable(reply))
                for call, reply in zip(calls, replies, strict=False)
                if call.ticket is not None and reply[:1] == STORABLE and not call.future.done()
            )
        for call, reply in zip(calls, replies, strict=False):
            if reply[:1] == INITIALIZER_FAILED:
                cause = load_exception(reply, machine)
                logging.getLogger("concurrent.futures").critical("Exception in initializer:", exc_info=cause)
                message = f"the initializer raised {cause!r}"
                raise NightshiftError("NS_E_APP_FAILED", message, "correct it, and create another executor") from cause
            if not call.future.done():
                call.resolve(reply, machine)

    def _abort(self, futures: set[Future[Any]]) -> None:
        for seq, batch in list(self._batches.items()):
            if self._job is not None and any(call.future in futures and not call.future.done() for call in batch.calls):
                self._job.cancel(seq)
                self._queue.put_back(self._batches.pop(seq).calls)
        for future in futures:
            future.cancel()

    def _terminate(self) -> None:
        raise NightshiftError("NS_E_ABORTED", "the executor was terminated", "create another executor")

    def _disconnect(self) -> None:
        """Keeps the batches, whose results the job adopts when it is opened again."""
        self._events, self._has_ended, self._waiting = None, False, None
        if self._job is not None:
            self._job.disconnect()
            if not self._batches:
                self._job = None

    def _drop_job(self) -> None:
        job, self._job = self._job, None
        if job is not None:
            job.close()
        self._disconnect()
        while self._batches:
            self._queue.put_back(self._batches.popitem()[1].calls)

    def _break(self, error: BaseException) -> None:
        if isinstance(error, NightshiftError):
            broken = BrokenExecutorError(*error.args)
            broken.__cause__ = error.__cause__
        else:
            broken = BrokenExecutorError("NS_E_INTERNAL", f"the executor failed: {error!r}", "create another executor")
            broken.__cause__ = error
        with self._submit_lock:
            self.broken = broken
        self._drop_job()
        while self._queue:
            for call in self._queue.take_batch(1):
                # Future lets a callback's SystemExit through, which must not strand the other calls.
                with contextlib.suppress(BaseException):
                    call.fail(broken)

    def _notify(self, message: str) -> None:
        if message not in self._notices:
            self._notices.add(message)
            logger.warning("nightshift: %s", message)


@atexit.register
def _finish_all() -> None:
    """Like the standard executors, finishes all calls before the interpreter exits, except after Ctrl-C."""
    for dispatcher in list(_running):
        if isinstance(getattr(sys, "last_exc", None), KeyboardInterrupt):
            dispatcher.terminate()
        dispatcher.close()
        dispatcher.join()


def _disown_all() -> None:
    while _running:
        _running.pop().disown()


os.register_at_fork(after_in_child=_disown_all)
