import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support import Machine, output_of, run_script, start_script, until, write

from nightshift._endpoint import find_local
from nightshift._job import count_slots

pytestmark = pytest.mark.slow


@pytest.fixture
def snapshot(desktop: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NIGHTSHIFT_SHARE", "snapshot")


def test_another_machine_sees_the_callers_files_as_they_are_now(
    desktop: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NIGHTSHIFT_SHARE", "all")
    write(Path.home() / ".rates.ini", "[tax]\nrate = 20")
    write(tmp_path / "project/.gitignore", "local_settings.py")
    write(tmp_path / "project/local_settings.py", "RATE = 21")
    script = """
        import configparser, glob, os, socket, nightshift, numpy
        def rate():
            settings = configparser.ConfigParser()
            settings.read(os.path.expanduser("~/.rates.ini"))
            return socket.gethostname(), settings.getint("tax", "rate", fallback=0), __import__("local_settings").RATE
        def total():
            return float(numpy.memmap("state.dat", "f8", "r").sum()), len(glob.glob("*.part"))
        with nightshift.Executor(1, placement="remote") as pool:
            print(*pool.submit(rate).result())
            state = numpy.memmap("state.dat", "f8", "w+", shape=100)
            for step in (1, 2, 3):
                state[:] = step
                open(f"{step}.part", "w").close()
                print(*pool.submit(total).result())
        """
    assert run_script(tmp_path / "project", script) == "desktop 20 21\n100.0 1\n200.0 2\n300.0 3\n"


def test_calls_that_write_files_keep_their_interpreter(desktop: Machine, tmp_path: Path) -> None:
    script = """
        import os, pathlib, nightshift
        def save(name, text):
            pathlib.Path(name).write_text(text)
            return os.getpid()
        os.mkdir("out")
        with nightshift.Executor(1, placement="remote") as pool:
            pids = {pool.submit(save, f"out/{index}", text).result() for text in ("old", "new") for index in range(3)}
            print(len(pids), *(path.read_text() for path in pathlib.Path("out").iterdir()))
            os.remove("out/0")
            pathlib.Path("out/1").write_text("edited")
            print(*pool.submit(lambda: (os.path.exists("out/0"), open("out/1").read())).result())
        """
    assert run_script(tmp_path / "project", script) == "1 new new new\nFalse edited\n"


def test_another_machine_gets_no_secret_and_nothing_outside_the_project(
    desktop: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("API_TOKEN", "real")
    write(Path.home() / "taxes.txt", "private")
    script = """
        import os, pathlib, nightshift
        def outcome(call):
            with nightshift.Executor(1, placement="remote") as pool:
                future = pool.submit(call)
                return future.exception().code if future.exception() else future.result()
        print(outcome(lambda: 1 + 1))
        print(outcome(lambda: len(os.environ["API_TOKEN"])))
        print(outcome(lambda: (pathlib.Path.home() / "taxes.txt").read_text()))
        os.environ["NIGHTSHIFT_ENV"] = "API_TOKEN"
        print(outcome(lambda: os.environ["API_TOKEN"]))
    """
    assert run_script(tmp_path / "project", script).split() == ["2", "NEEDS_CALLER", "NEEDS_CALLER", "real"]


def test_no_write_or_credential_goes_missing_in_silence(desktop: Machine, tmp_path: Path) -> None:
    write(tmp_path / "project/.env", "RATE=20")
    (tmp_path / "outside").mkdir()
    script = """
        import contextlib, itertools, os, pathlib, time, nightshift
        def attempt(action, *args):
            with contextlib.suppress(OSError):
                return action(*args)
        def claim(index):
            time.sleep(0.2)
            for number in itertools.count():
                with contextlib.suppress(FileExistsError):
                    return os.mkdir(f"run{number}")
        with nightshift.Executor(1, placement="remote") as pool:
            print(pool.submit(attempt, pathlib.Path(".env").read_text).exception().code)
            print(pool.submit(attempt, pathlib.Path("../outside/file").write_text, "x").exception().code)
        with nightshift.Executor() as pool:
            list(pool.map(claim, range(20)))
        print(len(list(pathlib.Path().glob("run*"))))
        """
    assert run_script(tmp_path / "project", script) == "NEEDS_CALLER\nNEEDS_CALLER\n20\n"


def test_a_snapshot_has_the_project_and_never_gives_a_wrong_view_of_it(snapshot: None, tmp_path: Path) -> None:
    write(tmp_path / "library/src/shapes/__init__.py", "def area(): from .lazy import SIDE; return SIDE**2")
    write(tmp_path / "library/src/shapes/lazy.py", "SIDE = 3")
    write(tmp_path / "project/scripts/helper.py", "import nightshift\ndef read(): return open('data.txt').read()")
    write(tmp_path / "project/data.txt", "data")
    write(tmp_path / "outside.txt", "")
    script = """
        import glob, os, pathlib, shutil, sys, nightshift
        sys.path.append("../library/src")
        import helper, shapes
        with nightshift.Executor(1, placement="remote") as pool:
            print(*pool.submit(lambda: (pathlib.Path.home().name, helper.read(), shapes.area())).result())
            print(open(pool.submit(shutil.copy2, "data.txt", "copy.txt").result()).read())
            print(repr(pool.submit(lambda: {}[1]).exception()))
            print(pool.submit(os.path.exists, "../outside.txt").exception().code)
            print(pool.submit(glob.glob, "../*.txt").exception().code)
        """
    output = run_script(tmp_path / "project", script, "scripts/run.py")
    assert output == "desktop data 9\ndata\nKeyError(1)\nNEEDS_CALLER\nNEEDS_CALLER\n"


def test_a_machine_with_a_snapshot_builds_the_callers_package_version(snapshot: None, tmp_path: Path) -> None:
    for version in "12":
        info = tmp_path / version / f"numeric-{version}.dist-info"
        write(info.with_name("numeric.py"), f"VERSION = {version}")
        write(info / "METADATA", f"Metadata-Version: 2.1\nName: numeric\nVersion: {version}\n")
        write(info / "WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        write(info / "RECORD", "numeric.py,,\n")
        archive = shutil.make_archive(str(info.parent), "zip", info.parent)
        os.rename(archive, tmp_path / f"numeric-{version}-py3-none-any.whl")
    write(tmp_path / "project/requirements.txt", "--no-index\n--find-links ..\nnumeric\n")
    script = """
        import nightshift, pathlib
        with nightshift.Executor(1, placement="remote") as pool:
            print(*pool.submit(lambda: (pathlib.Path.home().name, __import__("numeric").VERSION)).result())
        """
    uv = ["uv", "pip", "--offline"]
    subprocess.run([*uv, "install", "-p", sys.executable, "--no-index", "-f", str(tmp_path), "numeric==1"], check=True)
    try:
        assert run_script(tmp_path / "project", script) == "desktop 1\n"
    finally:
        subprocess.run([*uv, "uninstall", "-p", sys.executable, "numeric"], check=True)


def test_joblib_asks_for_more_as_machines_join(cluster: Machine, desktop: Machine, tmp_path: Path) -> None:
    gate = socket.create_server(("127.0.0.1", 0))  # Calls on both machines wait until it is closed.
    text = f"""
        import contextlib, socket, joblib, nightshift.joblib
        def work():
            with contextlib.suppress(OSError), socket.create_connection({gate.getsockname()}) as gate: gate.recv(1)
        def calls():
            for _ in range(100):
                with open("../taken", "a") as log: log.write("x")
                yield joblib.delayed(work)()
        with joblib.parallel_config(backend="nightshift"):
            print(len(joblib.Parallel(batch_size=1)(calls())))
        """

    def slots() -> int:
        return count_slots(find_local())[0]

    both, taken = slots(), tmp_path / "taken"
    desktop.cli("down")
    until(lambda: slots() < both)
    script = start_script(tmp_path / "project", text)
    until(lambda: taken.exists() and len(taken.read_text()) >= 2 * slots())
    desktop.cli("up")
    until(lambda: len(taken.read_text()) >= 2 * both)
    gate.close()
    assert output_of(script) == "100\n"


def test_a_grid_search_survives_a_killed_worker_and_coordinator(
    cluster: Machine, desktop: Machine, tmp_path: Path
) -> None:
    # Fits on the laptop wait in the scorer, so the search cannot finish before the nodes are killed.
    text = """
        import os, socket, time, joblib, nightshift.joblib
        from sklearn.datasets import load_iris
        from sklearn.model_selection import GridSearchCV
        from sklearn.svm import SVC

        def score(model, X, y):
            machine = "desktop" if socket.gethostname() == "desktop" else "laptop"
            print(machine)
            while machine == "laptop" and not os.path.exists("../killed"): time.sleep(0.1)
            return {"score": model.score(X, y), "on_desktop": machine == "desktop"}

        def search():
            grid = {"C": [0.01, 0.1, 1, 10, 100], "gamma": [0.001, 0.01, 0.1, 1, 10]}
            return GridSearchCV(SVC(), grid, scoring=score, refit=False).fit(*load_iris(return_X_y=True)).cv_results_

        with joblib.parallel_config(backend="nightshift"):
            spread = search()
        is_same = spread["mean_test_score"] == search()["mean_test_score"]
        print(spread["mean_test_on_desktop"].any(), is_same.all())
        """
    script = start_script(tmp_path / "project", text)
    assert script.stdout is not None
    fits = ""
    while fits.count("desktop") < 60 or "laptop" not in fits:
        fits += script.stdout.readline() or pytest.fail(output_of(script))
    desktop.kill("worker")
    cluster.kill("coordinator")
    cluster.cli("up")
    (tmp_path / "killed").touch()
    assert output_of(script).endswith("True True\n")
