import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy
import pytest
from joblib import Parallel, delayed, parallel_config
from support import Machine

import nightshift.joblib  # noqa: F401


@pytest.fixture(autouse=True)
def backend(cluster: Machine) -> Iterator[None]:
    with parallel_config(backend="nightshift", n_jobs=2):
        yield


def test_repeated_loops_reuse_interpreters() -> None:
    pids = {pid for _ in range(5) for pid in Parallel()(delayed(os.getpid)() for _ in range(4))}
    assert len(pids) <= 2
    assert os.getpid() not in pids


def test_nested_loops() -> None:
    def total(count: int, backend: str | None) -> int:
        return sum(Parallel(2, backend=backend)(delayed(abs)(-number) for number in range(count)))

    assert Parallel()([delayed(total)(4, None), delayed(total)(5, "nightshift")]) == [6, 10]


def test_a_loop_can_consume_another() -> None:
    inner = Parallel(return_as="generator")(delayed(abs)(-number) for number in range(200))
    assert Parallel()(delayed(str)(number) for number in inner) == list(map(str, range(200)))


def test_calls_write_to_a_memory_map(tmp_path: Path) -> None:
    def put(array: Any, row: int) -> None:
        array[row] = [row, 10 + row]

    shared, expected = numpy.memmap(tmp_path / "out", int, "w+", offset=16, shape=(2, 4)), numpy.zeros((2, 4), int)
    Parallel()(delayed(put)(shared.T[:0:-1], row) for row in range(3))
    for row in range(3):
        put(expected.T[:0:-1], row)
    assert shared.tolist() == expected.tolist()


def test_an_error_kills_the_other_calls_and_leaves_the_backend_usable() -> None:
    with Parallel() as parallel:
        with pytest.raises(TypeError):
            parallel(delayed(time.sleep)(seconds) for seconds in ["no number", *[3600] * 9])
        assert parallel(delayed(abs)(-number) for number in range(3)) == [0, 1, 2]
