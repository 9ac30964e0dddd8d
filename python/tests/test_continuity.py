"""Results outlive the script, and calls outlive the coordinator and their worker."""

import os
import signal
from pathlib import Path

import pytest
from support import Machine, output_of, run_script, start_script, until, wait_for, write

from nightshift import Executor, NightshiftError

SCRIPT = """
    import dataclasses, os, random, signal, nightshift, helper
    SCALE, LABELS = 10, {"a", "b", "c"}
    @dataclasses.dataclass
    class Row:
        value: int
    def setup(offset): helper.OFFSET = offset
    def work(number, tags):
        import late
        os.write(os.open("runs", os.O_WRONLY | os.O_APPEND | os.O_CREAT), b"x")
        extra = helper.OFFSET + helper.BONUS + helper.one() + late.TWO + int(os.environ["EXTRA"])
        return Row(number * SCALE + len(LABELS | tags) + extra)
    helper.BONUS, os.environ["EXTRA"] = 0, "0"
    with nightshift.Executor(1, name=os.getcwd()[-30:], initializer=setup, initargs=(0,)) as pool:
        rows = []
        for number in (1, 2, 2, 3):
            rows.append(pool.submit(work, number, {"x", "y"}).result())
            if len(rows) == 2 and os.path.exists("crash"): os.kill(os.getpid(), signal.SIGKILL)
        print(*(row.value for row in rows if type(row) is Row))
    """


@pytest.fixture
def project(cluster: Machine, tmp_path: Path) -> Path:
    write(tmp_path / "helper.py", "OFFSET = BONUS = None\ndef one(): return 1")
    write(tmp_path / "late.py", "TWO = 2")
    return tmp_path


def run_counting(project: Path, script: str) -> tuple[str, int]:
    (project / "runs").write_text("")
    return run_script(project, script).strip(), len((project / "runs").read_text())


def test_a_second_run_computes_only_the_rest(project: Path) -> None:
    (project / "crash").touch()
    assert start_script(project, SCRIPT).wait() == -signal.SIGKILL
    (project / "crash").unlink()
    assert run_counting(project, SCRIPT) == ("18 28 28 38", 2)
    edited = "\n    import time\n    STARTED = time.time()" + SCRIPT.replace("(1, 2, 2, 3)", "(3, 4, 1)")
    assert run_counting(project, edited) == ("38 48 18", 1)


@pytest.mark.slow
def test_no_change_returns_an_old_result(project: Path) -> None:
    script = SCRIPT.replace("(1, 2, 2, 3)", "(1,)")
    assert run_counting(project, script) == ("18", 1)
    changes = [
        ("= 10,", "= 11,"),
        ('"c"}', '"c", "d"}'),
        ('"y"}', '"y", "z"}'),
        ("+ extra)", "+ extra + 1)"),
        ("initargs=(0,)", "initargs=(1,)"),
        ("= offset", "= offset + 1"),
        ('= 0, "0"', '= 1, "0"'),
        (', "0"', ', "1"'),
        ("value: int", "value: int\n        def __post_init__(self): self.value += 1"),
    ]
    for value, (old, new) in enumerate(changes, 19):
        script = script.replace(old, new)
        assert run_counting(project, script) == (str(value), 1), new
    write(project / "helper.py", "OFFSET = BONUS = None\ndef one(): return 1 + 1")
    assert run_counting(project, script) == ("28", 1)
    write(project / "late.py", "TWO = 2 + 1")
    assert run_counting(project, script) == ("29", 1)
    assert run_counting(project, script) == ("29", 0)


def test_equal_calls_keep_their_own_results_and_errors_are_not_stored(cluster: Machine, tmp_path: Path) -> None:
    def run() -> tuple[list[bytes], object]:
        with Executor(1, name="a/../b") as pool:
            return list(pool.map(os.urandom, [8] * 300)), pool.submit(os.listdir, tmp_path / "later").exception()

    first, error = run()
    (tmp_path / "later").mkdir()
    assert isinstance(error, FileNotFoundError)
    assert len(set(first)) == 300
    assert run() == (first, None)


def test_a_damaged_store_is_reported(cluster: Machine) -> None:
    write(Path.home() / ".cache/nightshift/python-results/damaged.sqlite", "not a database" * 100)
    with pytest.raises(NightshiftError) as raised:
        Executor(name="damaged")
    assert raised.value.code == "NS_E_DATA_CORRUPT"


@pytest.mark.slow
def test_calls_go_on_through_a_restart_of_the_coordinator(cluster: Machine, tmp_path: Path) -> None:
    text = """
        import os, time, nightshift
        def work(name):
            with open(f"{name}.started", "a") as log: log.write("x")
            while not os.path.exists(f"{name}.go"): time.sleep(0.05)
            open(f"{name}.ended", "w").close()
            return name * 100_000
        with nightshift.Executor(2) as pool: print(*map(len, pool.map(work, "ab")))
        """
    script = start_script(tmp_path, text)
    until(lambda: len(list(tmp_path.glob("*.started"))) == 2)
    cluster.kill("coordinator")
    (tmp_path / "a.go").touch()
    wait_for(tmp_path / "a.ended")
    cluster.cli("up")
    (tmp_path / "b.go").touch()
    assert output_of(script) == "100000 100000\n"
    assert [path.read_text() for path in tmp_path.glob("*.started")] == ["x", "x"]


@pytest.mark.parametrize("placement", ["local", pytest.param("remote", marks=pytest.mark.slow)])
def test_a_call_continues_from_its_checkpoint(request: pytest.FixtureRequest, placement: str, tmp_path: Path) -> None:
    request.getfixturevalue("desktop" if placement == "remote" else "cluster")
    text = f"""
        import os, pathlib, sys, nightshift
        def work(letter):
            state = pathlib.Path(os.environ["CHECKPOINT_DIR"], "state")
            done = (state.read_text() if state.exists() else "") + letter
            state.write_text(done)
            return done if len(done) == 3 else sys.exit(85)
        with nightshift.Executor(1, checkpoint=True, placement="{placement}") as pool: print(*pool.map(work, "ab"))
        """
    assert run_script(tmp_path, text) == "aaa bbb\n"
