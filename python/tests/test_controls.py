"""Time limits, stopping one call, and retries."""

import os
import re
import signal
import tempfile
from concurrent.futures import CancelledError
from pathlib import Path

import pytest
from support import is_running, until, wait_for

from nightshift import Executor, NightshiftError

pytestmark = pytest.mark.usefixtures("cluster")


def test_a_time_limit_ends_one_call_even_if_it_holds_the_gil(capsys: pytest.CaptureFixture[str]) -> None:
    def backtrack(length: int) -> int:
        re.match("(a+)+b", "a" * length)
        return length

    with Executor(1, call_timeout=3) as pool:
        first, hung, last = (pool.submit(backtrack, length) for length in (1, 200, 2))
    error = hung.exception()
    assert isinstance(error, NightshiftError)
    assert (first.result(), error.code, last.result()) == (1, "TIMEOUT", 2)
    assert "in backtrack" in capsys.readouterr().err


def test_a_call_that_times_out_leaves_no_temporary_files(tmp_path: Path) -> None:
    def hang() -> None:
        with tempfile.TemporaryDirectory() as directory, tempfile.NamedTemporaryFile() as file:
            Path(directory, "data").write_text("1")
            (tmp_path / "made").write_text(f"{directory} {file.name} {tempfile.mkdtemp(dir=tmp_path)}")
            re.match("(a+)+b", "a" * 200)

    with Executor(1, call_timeout=3) as pool:
        earlier, hung = pool.submit(tempfile.mkdtemp), pool.submit(hang)
    assert getattr(hung.exception(), "code", None) == "TIMEOUT"
    assert [os.path.exists(path) for path in (tmp_path / "made").read_text().split()] == [False, False, True]
    os.rmdir(earlier.result())


def test_kill_stops_one_call(tmp_path: Path) -> None:
    def hang() -> None:
        (tmp_path / "new").write_text(str(os.getpid()))
        (tmp_path / "new").rename(tmp_path / "pid")
        wait_for(tmp_path / "never")

    with Executor(2) as pool:
        hung, other = pool.submit(hang), pool.submit(wait_for, tmp_path / "go")
        wait_for(tmp_path / "pid")
        pool.kill(hung)
        with pytest.raises(CancelledError):
            hung.result()
        until(lambda: not is_running(int((tmp_path / "pid").read_text())))
        (tmp_path / "go").touch()
        assert other.result() is None


def test_a_crash_is_retried_and_an_exception_is_not(tmp_path: Path) -> None:
    def work(name: str, crashes: int) -> int:
        with open(tmp_path / name, "a") as log:
            log.write("x")
            runs = log.tell()
        if runs <= crashes:
            signal.raise_signal(signal.SIGKILL)
        return runs // crashes

    with Executor(1, retries=1) as pool:
        once, twice, raises = (pool.submit(work, str(crashes), crashes) for crashes in (1, 2, 0))
    assert (once.result(), getattr(twice.exception(), "code", None)) == (2, "PROCESS_EXITED")
    assert isinstance(raises.exception(), ZeroDivisionError)
    assert [(tmp_path / name).read_text() for name in "012"] == ["x", "xx", "xx"]


def test_max_tasks_per_child_also_splits_a_batch() -> None:
    with Executor(1, max_tasks_per_child=40) as pool:
        pids = list(pool.map(lambda _: os.getpid(), range(100)))
    assert sorted(map(pids.count, set(pids))) == [20, 40, 40]
