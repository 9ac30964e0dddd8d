import asyncio
import hashlib
import json
import os
import pickle
import signal
import sys
import threading
from concurrent.futures import BrokenExecutor
from pathlib import Path
from typing import Any

import pytest
from support import Machine, is_running, until, wait_for, write

from nightshift import Executor, NightshiftError


def code_of(error: BaseException | None) -> str:
    assert isinstance(error, NightshiftError)
    return error.code


@pytest.mark.parametrize("count", [5000, pytest.param(200_000, marks=pytest.mark.full)])
def test_many_calls_share_warm_interpreters(pool: Executor, count: int) -> None:
    assert list(pool.map(abs, range(0, -count, -1))) == list(range(count))
    assert len({pool.submit(os.getpid).result() for _ in range(100)}) <= 2
    assert pool.submit(lambda: sys.executable).result() == sys.executable


@pytest.mark.parametrize("size", [10, 70_000, 1_000_000])
def test_each_call_gets_its_arguments_as_they_were_at_submit(pool: Executor, size: int) -> None:
    def consume(data: Any, alias: Any) -> tuple[int, bool]:
        data[7] += 100
        return data[7], data is alias

    for data in (bytearray(size), [0] * size):
        futures = []
        for number in (1, 1, 1, 2):
            data[7] = number
            futures.append(pool.submit(consume, data, alias=data))
        data[7] = 9
        assert [future.result() for future in futures] == [(101, True)] * 3 + [(102, True)]


def test_arrays_of_any_layout_make_the_round_trip(pool: Executor) -> None:
    import numpy

    base = numpy.arange(200_000).reshape(400, 500)
    arrays = [base, base.T, base[::-1, ::2], base.astype("datetime64[s]"), base[:0]]
    steps = [numpy.timedelta64(1, "s") if array.dtype.kind == "M" else 1 for array in arrays]
    results = pool.map(lambda array, step: array.__iadd__(step), arrays, steps)
    for array, step, result in zip(arrays, steps, results, strict=True):
        assert numpy.array_equal(result, array + step)


def test_many_distinct_arguments_of_medium_size(pool: Executor) -> None:
    pages = [bytes([number]) * 30_000 for number in range(100)]
    assert list(pool.map(max, pages, pages[::-1])) == list(map(max, pages, pages[::-1], strict=True))
    assert pool.submit(lambda *parts: parts, *pages).result() == tuple(pages)


@pytest.mark.full
def test_a_value_is_sent_again_after_its_release(pool: Executor) -> None:
    numbers = [*range(1100), 0]
    assert list(pool.map(len, (bytes(70_000 + number) for number in numbers))) == [70_000 + n for n in numbers]


def test_a_repeated_argument_travels_once(pool: Executor, monkeypatch: pytest.MonkeyPatch) -> None:
    import http.client

    blob, table = hashlib.shake_128().digest(2_000_000), [{"id": number} for number in range(30_000)]
    pool.submit(int).result()
    sent, send = [], http.client.HTTPConnection.send

    def counting_send(connection: http.client.HTTPConnection, data: bytes) -> None:
        sent.append(len(data))
        send(connection, data)

    monkeypatch.setattr(http.client.HTTPConnection, "send", counting_send)
    for count in range(5):
        names = [f"name {number}" for number in range(count)]
        assert pool.submit(lambda *args: sum(map(len, args)), names, blob, table).result() == 2_030_000 + count
    assert 1 < sum(sent) / len(pickle.dumps((blob, table))) < 1.05


def test_exceptions_keep_their_type_fields_and_traceback(pool: Executor) -> None:
    class Refused(OSError):
        def __init__(self, who: str, *, status: int) -> None:
            super().__init__(13, f"{who} refused")
            self.status = status

    def refuse() -> None:
        raise Refused("Ann", status=403)

    error = pool.submit(refuse).exception()
    assert isinstance(error, Refused)
    assert (error.errno, error.strerror, error.status) == (13, "Ann refused", 403)
    assert 'raise Refused("Ann", status=403)' in str(error.__cause__)
    assert isinstance(pool.submit(json.loads, "{").exception(), json.JSONDecodeError)
    assert repr(pool.submit(sys.exit, 3).exception()) == "SystemExit(3)"


def test_an_unpicklable_value_fails_one_future(pool: Executor) -> None:
    class Unloadable:
        def __reduce__(self) -> tuple[Any, ...]:
            return int, ("x",)

    def raise_lock() -> None:
        raise ValueError(threading.Lock())

    errors = [pool.submit(function).exception() for function in (threading.Lock, Unloadable, raise_lock)]
    for error in (*errors, pool.submit(id, threading.Lock()).exception()):
        assert isinstance(error, pickle.PicklingError)
    assert isinstance(pool.submit(id, Unloadable()).exception(), ValueError)
    assert pool.submit(abs, -1).result() == 1


def test_a_crash_fails_one_call_of_a_batch_and_repeats_none(pool: Executor, tmp_path: Path) -> None:
    def work(number: int) -> int:
        with open(tmp_path / "log", "a") as log:
            log.write(f"{number}\n")
        if number == 200:
            signal.raise_signal(signal.SIGSEGV)
        return os._exit(0) if number == 300 else number

    futures = [pool.submit(work, number) for number in range(500)]
    outcomes = [code_of(future.exception()) if future.exception() else future.result() for future in futures]
    assert outcomes == ["PROCESS_EXITED" if number in (200, 300) else number for number in range(500)]
    assert sorted(map(int, (tmp_path / "log").read_text().split())) == list(range(500))


@pytest.mark.slow
def test_a_memory_overrun_fails_one_future(cluster: Machine) -> None:
    with Executor(1, memory="100M") as pool:
        overrun = pool.submit(lambda: (b"x" * 700 * 1024**2, threading.Event().wait(200))[1])
        assert code_of(overrun.exception()) == "MEMORY_EXCEEDED"
        assert pool.submit(abs, -1).result() == 1


def test_a_slow_call_does_not_hold_up_its_batch(pool: Executor, tmp_path: Path) -> None:
    def work(number: int) -> int:
        if number == 700:
            wait_for(tmp_path / "go")
        return number

    futures = [pool.submit(work, number) for number in range(1000)]
    slow = futures.pop(700)
    assert [future.result() for future in futures] == [*range(700), *range(701, 1000)]
    (tmp_path / "go").touch()
    assert slow.result() == 700


def test_a_cancelled_call_never_runs(cluster: Machine, tmp_path: Path) -> None:
    counts = []
    with Executor(1, progress=lambda *count: counts.append(count)) as pool:
        blockers = [pool.submit(wait_for, tmp_path / "go") for _ in range(2)]
        waiting = pool.submit((tmp_path / "ran").touch)
        until(blockers[0].running)
        assert (waiting.cancel(), blockers[0].cancel()) == (True, False)
        (tmp_path / "go").touch()
    assert os.listdir(tmp_path) == ["go"]
    assert counts == [(1, 3), (2, 3), (3, 3)]


@pytest.mark.parametrize("how", ["kill_workers", "job abort"])
def test_aborting_kills_running_calls(cluster: Machine, tmp_path: Path, how: str) -> None:
    pool = Executor(1)
    pid = pool.submit(os.getpid).result()
    future = pool.submit(wait_for, tmp_path / "never")
    until(future.running)
    if how == "kill_workers":
        pool.kill_workers()
    else:
        cluster.cli("job", "abort", cluster.json("job", "list")["jobs"][0]["id"])
    assert code_of(future.exception()) == "NS_E_ABORTED"
    until(lambda: not is_running(pid))
    with pytest.raises(BrokenExecutor):
        pool.submit(int)


def test_output_appears_once_and_while_the_call_runs(
    pool: Executor, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def talk() -> None:
        print("started")
        wait_for(tmp_path / "go")
        print("€" * 100_000, end="")
        os.system("echo child >&2")

    future = pool.submit(talk)
    until(lambda: sys.stdout.tell() > 0)
    (tmp_path / "go").touch()
    future.result()
    assert tuple(capsys.readouterr()) == ("started\n" + "€" * 100_000, "child\n")


def test_calls_follow_the_directory_and_environment(pool: Executor, tmp_path: Path) -> None:
    def look() -> tuple[str, str | None]:
        return os.getcwd(), os.environ.get("SEED")

    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path)
        patch.setenv("SEED", "7")
        changed = [pool.submit(look) for _ in range(4)]
    assert {pool.submit(look).result() for _ in range(4)} == {look()}
    assert {future.result() for future in changed} == {(str(tmp_path), "7")}


def test_calls_see_the_globals_of_a_module_imported_later(
    pool: Executor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path / "tuning.py", "SCALE = 1")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr("tuning.SCALE", 3)
    assert list(pool.map(lambda _: __import__("tuning").SCALE, range(2))) == [3, 3]


def test_asyncio(pool: Executor) -> None:
    async def main() -> list[int]:
        return await asyncio.gather(*(asyncio.get_running_loop().run_in_executor(pool, abs, -n) for n in range(9)))

    assert asyncio.run(main()) == list(range(9))


def test_dask(pool: Executor) -> None:
    import dask.bag

    graph = dask.bag.from_sequence(range(1000), npartitions=9).map(lambda number: number**2 % 7).frequencies()
    assert graph.compute(scheduler=pool) == graph.compute(scheduler="sync")
    assert dask.delayed(os.getpid)().compute(scheduler=pool) != os.getpid()


def test_a_nested_executor_is_refused(pool: Executor) -> None:
    assert code_of(pool.submit(Executor).exception()) == "NS_E_USAGE"


def test_ignores_proxies_and_passes_cores(cluster: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "HTTP_PROXY", "ALL_PROXY"):
        monkeypatch.setenv(name, "unusable://")
    with Executor(cores=1) as pool:
        assert pool.submit(lambda: os.environ["OMP_NUM_THREADS"]).result() == "1"


@pytest.mark.parametrize(
    "options",
    [
        *({"memory": 4}, {"memory": "lots"}, {"cores": 0}, {"placement": "here"}, {"name": ""}, {"retries": -1}),
        *({"call_timeout": 0}, {"max_tasks_per_child": 0}, {"checkpoint": 0.1}),
    ],
)
def test_rejects_bad_options(options: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(options))):
        Executor(**options)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (None, "NS_E_NO_COORDINATOR"),
        ('{"url": "http://127.0.0.1:0", "token": "t", "pid": 1, "boot": "earlier"}', "NS_E_NO_COORDINATOR"),
        ('{"url": "https://127.0.0.1:0", "token": "t", "pid": 1}', "NS_E_DATA_CORRUPT"),
        ("[]", "NS_E_DATA_CORRUPT"),
        ("", "NS_E_DATA_CORRUPT"),
    ],
)
def test_needs_a_running_local_coordinator(tmp_path: Path, text: str | None, code: str) -> None:
    if text is not None:
        write(tmp_path / "api.json", text)
    with pytest.raises(NightshiftError) as raised:
        Executor(data_dir=tmp_path)
    assert raised.value.code == code
