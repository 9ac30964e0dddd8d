"""Prints one measurement of python.ts as JSON: calls SYSTEM [PROCESSES], state SYSTEM, search BACKEND or stream COUNT."""

import contextlib
import functools
import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import Any

CALLS = {"dask": 1000, "ray": 5000, "pool": 10_000, "nightshift": 10_000}
ROUND_TRIPS = 300
WINDOW = 20_000
TABLE: dict[str, int] = {}

Run = Callable[[int], list[int]]


def identity(i: int) -> int:
    return i


@contextlib.contextmanager
def started(system: str, processes: int = 2) -> Iterator[Run]:
    """Yields a function that submits calls one by one to the processes, and then waits for them all."""
    if system == "ray":
        import ray

        with (
            tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch,
            ray.init(num_cpus=processes, include_dashboard=False, logging_level="ERROR", _temp_dir=scratch),
        ):
            remote = ray.remote(identity)
            yield lambda count: ray.get([remote.remote(i) for i in range(count)])
    elif system == "dask":
        from distributed import Client

        with Client(n_workers=processes, threads_per_worker=1, host="127.0.0.1", dashboard_address=None) as client:
            yield lambda count: client.gather([client.submit(identity, i, pure=False) for i in range(count)])
    else:
        import nightshift

        with ProcessPoolExecutor(processes) if system == "pool" else nightshift.Executor(processes) as pool:
            yield lambda count: [future.result() for future in [pool.submit(identity, i) for i in range(count)]]


def seconds_of(run: Run, count: int) -> float:
    start = time.perf_counter()
    assert run(count) == list(range(count))
    return time.perf_counter() - start


def calls(system: str, processes: str = "2") -> dict[str, Any]:
    with started(system, int(processes)) as run:
        run(500)
        per_second = CALLS[system] / min(seconds_of(run, CALLS[system]) for _ in range(2))
        round_trip = statistics.median(seconds_of(run, 1) for _ in range(ROUND_TRIPS))
    return {"perSecond": per_second, "roundTripMs": 1000 * round_trip}


@functools.lru_cache
def model() -> int:
    time.sleep(1)
    return 1


def predict(i: int) -> int:
    return model() * i


def look_up(i: int) -> int:
    return TABLE[f"key {i}"]


def state(system: str) -> dict[str, Any]:
    """Each workload has a new pool. The first time includes starting it, and the second reuses it."""
    from nightshift import Executor

    TABLE.update((f"key {i}", i) for i in range(100_000))
    times = {}
    for name, function, count in ("loader", predict, 60), ("table", look_up, 200):
        start = time.perf_counter()
        # only a forked process inherits the table
        with ProcessPoolExecutor(2, get_context("fork")) if system == "pool" else Executor(2) as pool:
            for label in (f"{name}Seconds", f"{name}WarmSeconds"):
                futures = [pool.submit(function, i) for i in range(count)]
                assert [future.result() for future in futures] == list(range(count))
                times[label] = time.perf_counter() - start
                start = time.perf_counter()
    return times


def stream(count: str) -> dict[str, Any]:
    """One job, with a bounded number of futures in the client."""
    with started("nightshift") as run:
        return {"seconds": sum(seconds_of(run, WINDOW) for _ in range(int(count) // WINDOW))}


def search(backend: str) -> dict[str, Any]:
    """The first search includes starting the worker processes, and the second reuses them."""
    import joblib
    import nightshift.joblib  # noqa: F401
    from sklearn.datasets import load_digits
    from sklearn.model_selection import GridSearchCV
    from sklearn.svm import SVC

    grid = GridSearchCV(SVC(), {"C": [0.3, 1, 3, 10], "gamma": [0.001, 0.002, 0.004, 0.008]}, n_jobs=-1, refit=False)
    data = load_digits(return_X_y=True)
    times = {}
    for name in ("seconds", "warmSeconds"):
        start = time.perf_counter()
        with joblib.parallel_config(backend=backend):
            grid.fit(*data)
        times[name] = time.perf_counter() - start
    return {**times, "scores": grid.cv_results_["mean_test_score"].tolist()}


if __name__ == "__main__":
    parts = {"calls": calls, "state": state, "stream": stream, "search": search}
    print(json.dumps(parts[sys.argv[1]](*sys.argv[2:])))
