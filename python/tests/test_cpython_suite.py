"""CPython's tests for every executor, which scripts/cpython-tests fetches."""

import itertools
import unittest
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from support import FileEvent, Machine, until

import nightshift

MODULE_BY_MIXIN = {
    "ExecutorTest": "executor",
    "WaitTests": "test_wait",
    "AsCompletedTests": "test_as_completed",
    "ExecutorShutdownTest": "test_shutdown",
    "InitializerMixin": "test_init",
    "FailingInitializerMixin": "test_init",
}
# These race calls against sleeps, and so need an idle machine.
TIMED = {
    "test_cancel_futures",
    "test_first_completed",
    "test_first_completed_some_already_completed",
    "test_first_exception",
    "test_first_exception_one_already_failed",
    "test_first_exception_some_already_complete",
    "test_map_timeout",
    "test_timeout",
    "test_zero_timeout",
}


class StartsFirstCall(nightshift.Executor):
    """test_cancel_futures expects a call to start before the cancellation, but does not wait for one."""

    first: Any = None

    def submit(self, *args: Any, **kwargs: Any) -> Any:
        future = super().submit(*args, **kwargs)
        first = self.first = self.first or future
        until(lambda: first.running() or first.done())
        return future


def module_of(name: str) -> Any:
    return import_module(f"test_concurrent_futures.{name}")


def cases() -> Iterator[Any]:
    for mixin, module in MODULE_BY_MIXIN.items():
        for name in unittest.defaultTestLoader.getTestCaseNames(getattr(module_of(module), mixin)):
            yield pytest.param(mixin, name, marks=pytest.mark.full if name in TIMED else pytest.mark.slow)


@pytest.mark.parametrize(("mixin", "name"), list(cases()))
def test_cpython(cluster: Machine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, mixin: str, name: str) -> None:
    def run_python(flag: str, code: str) -> Any:
        code = code.replace("from concurrent.futures import Executor", "from nightshift import Executor")
        code = code.replace("from test.test_concurrent_futures.", "from test_concurrent_futures.")
        return import_module("test.support.script_helper").assert_python_ok(flag, code)

    monkeypatch.setattr(module_of("test_shutdown"), "assert_python_ok", run_python)
    bases = getattr(module_of(MODULE_BY_MIXIN[mixin]), mixin), module_of("util").ExecutorMixin, unittest.TestCase
    executor = StartsFirstCall if name == "test_cancel_futures" else nightshift.Executor
    events = (FileEvent(tmp_path / str(number)) for number in itertools.count())
    attributes = {"executor_type": executor, "worker_count": 3, "create_event": lambda _: next(events)}
    type(mixin, bases, attributes)(name).debug()
