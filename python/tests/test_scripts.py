"""What depends on `__main__`, on the project's files or on the life of the calling process."""

import re
import signal
from pathlib import Path

import pytest
from support import is_running, run_script, start_script, until, write

pytestmark = pytest.mark.usefixtures("cluster")


def test_the_readme_example(tmp_path: Path) -> None:
    readme = (Path(__file__).parents[2] / "README.md").read_text()
    code = re.findall(r"^    import nightshift\n(?: {4}.*\n|\n)+", readme, re.MULTILINE)[0]
    assert run_script(tmp_path, code) == f"{sum(n * n for n in range(1000))}\n"


def test_functions_and_classes_of_main(tmp_path: Path) -> None:
    script = """
        import dataclasses, enum, functools, multiprocessing, nightshift
        from random import random
        pool = nightshift.Executor(1)

        def scaled(x): return x * SCALE
        futures = []
        for SCALE in (1, 2, 3): futures.append(pool.submit(scaled, 10))
        def scaled(x): return -x
        print([future.result() for future in futures], pool.submit(scaled, 10).result())

        class Color(enum.Enum): RED = 1
        @dataclasses.dataclass
        class Point:
            color: Color
            def scale(self): return SCALE
        point = pool.submit(Point, Color.RED).result()
        SCALE = 4
        print(point == Point(Color.RED), point.scale(), pool.submit(point.scale).result())

        @functools.cache
        def fib(n): return n if n < 2 else fib(n - 1) + fib(n - 2)
        print(pool.submit(fib, 50).result(), len(set(pool.map(lambda _: random(), range(20)))))

        def nested():
            with multiprocessing.get_context("fork").Pool(2) as inner: return inner.map(scaled, [1, 2])
        print(pool.submit(nested).result())
        """
    assert run_script(tmp_path, script) == "[10, 20, 30] -10\nTrue 4 4\n12586269025 20\n[-1, -2]\n"


def test_an_initializer_sets_globals_as_in_a_process_pool(tmp_path: Path) -> None:
    script = """
        import concurrent.futures, threading, nightshift
        model, count, cache = None, 0, {}
        class Shared: name = None
        def setup(name):
            global model, count, lock
            model, count, lock, cache["name"], Shared.name = name, 0, threading.Lock(), name, name
        def work(_):
            global count
            with lock: count += 1
            return model, count, cache, Shared.name
        if __name__ == "__main__":
            for kind in (concurrent.futures.ProcessPoolExecutor, nightshift.Executor):
                with kind(1, initializer=setup, initargs=("big",)) as pool: print(list(pool.map(work, range(3))))
        """
    expected, actual = run_script(tmp_path, script).splitlines()
    assert actual == expected


def test_workers_run_the_version_of_a_module_that_the_caller_runs(tmp_path: Path) -> None:
    write(tmp_path / "my tools/model.py", "def version(): return 1")
    write(tmp_path / "pickle.py", "raise SystemExit('the working directory is not on the path')")
    script = """
        import importlib, pathlib, model, nightshift
        with nightshift.Executor(1) as pool:
            pathlib.Path(model.__file__).write_text("def version(): return 22")
            print(model.version(), pool.submit(model.version).result())
            importlib.reload(model)
            print(model.version(), pool.submit(model.version).result())
        """
    assert run_script(tmp_path, script, "my tools/run.py") == "1 1\n22 22\n"


def test_exit_without_shutdown_finishes_the_calls_also_after_a_fork(tmp_path: Path) -> None:
    script = """
        import os, sys, nightshift
        pool = nightshift.Executor(1)
        pool.submit(int).result()
        if os.fork() == 0:
            try: pool.submit(int)
            except nightshift.NightshiftError as error: print(error.code)
            nightshift.Executor(1).submit(print, "child")
            sys.exit()
        os.wait()
        pool.submit(print, "parent")
        """
    assert run_script(tmp_path, script) == "NS_E_USAGE\nchild\nparent\n"


@pytest.mark.parametrize(
    ("ending", "signum"),
    [
        ("with pool: ready(); sleep()", signal.SIGINT),
        ("ready(); sleep()", signal.SIGINT),
        ("if os.fork(): ready(); sleep()\nwhile os.path.exists(f'/proc/{pid}'): time.sleep(1)", signal.SIGKILL),
    ],
)
def test_calls_end_with_their_caller(tmp_path: Path, ending: str, signum: int) -> None:
    lines = [
        "import os, signal, time, nightshift",
        "signal.signal(signal.SIGINT, signal.default_int_handler)",
        "pool = nightshift.Executor(1)",
        "pid = pool.submit(os.getpid).result()",
        "future = pool.submit(time.sleep, 3600)",
        "while not future.running(): time.sleep(0.5)",
        "def ready(): print(pid, flush=True)",
        "def sleep(): [time.sleep(1) for _ in range(200)]",
    ]
    script = start_script(tmp_path, "\n".join([*lines, ending]))
    assert script.stdout is not None
    pid = int(script.stdout.readline())
    script.send_signal(signum)
    assert script.wait() == -signum
    until(lambda: not is_running(pid))
