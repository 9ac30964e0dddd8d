"""joblib's installed tests that run on each of its process backends, with ours in their place."""

from collections.abc import Callable
from typing import Any

import pytest
from joblib.test import test_parallel as suite

import nightshift.joblib  # noqa: F401

EXCLUDED = {
    "test_auto_memmap_on_arrays_from_generator": "large arrays travel by hash, not as temporary memory maps",
    "test_memmapping_leaks": "it expects temporary memory maps too",
    "test_error_capture": "it expects a new private pool after an error, whereas interpreters stay warm",
}
# These limit wall time, and so need an idle machine.
TIMED = {
    "test_abort_backend",
    "test_multiple_generator_call",
    "test_multiple_generator_call_managed",
    "test_parallel_timeout_fail_with_generator",
    "test_parallel_timeout_success",
    "test_parallel_unordered_generator_returns_fastest_first",
    "test_parallel_with_interactively_defined_functions",
    "test_parallel_with_unpicklable_functions_in_args",
}
# These start many interpreters, each of which imports the suite.
EXPENSIVE = {"test_deadlock_with_generator", "test_initializer_context", "test_initializer_parallel"}

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cluster")]


@pytest.fixture(autouse=True)
def register_in_scripts(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("UNPICKLABLE_CALLABLE_SCRIPT_TEMPLATE_MAIN", "UNPICKLABLE_CALLABLE_SCRIPT_TEMPLATE_NO_MAIN"):
        monkeypatch.setattr(suite, name, f"import nightshift.joblib\n{getattr(suite, name)}")


def selects_backend(mark: pytest.Mark) -> bool:
    if mark.name != "parametrize" or mark.args[0] not in ("backend", "outer_backend"):
        return False
    shared_lists = suite.ALL_VALID_BACKENDS, suite.PROCESS_BACKENDS, {*suite.RETURN_GENERATOR_BACKENDS} - {"sequential"}
    return any(all(backend in mark.args[1] for backend in backends) for backends in shared_lists)


def adapt(test: Any) -> Callable[..., None]:
    test.pytestmark = [
        pytest.mark.parametrize(mark.args[0], ["nightshift"]).mark if selects_backend(mark) else mark
        for mark in test.pytestmark
    ]
    if test.__name__ in EXCLUDED:
        test.pytestmark.append(pytest.mark.skip(EXCLUDED[test.__name__]).mark)
    if test.__name__ in TIMED | EXPENSIVE:
        test.pytestmark.append(pytest.mark.full.mark)
    adapted: Callable[..., None] = test
    return adapted


TESTS = {
    name: adapt(test)
    for name, test in vars(suite).items()
    if name.startswith("test_") and any(map(selects_backend, getattr(test, "pytestmark", ())))
}
assert TESTS.keys() > EXCLUDED.keys() | TIMED | EXPENSIVE
globals().update(TESTS)
