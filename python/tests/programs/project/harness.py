"""Gives a program the pool that the test has chosen."""

import os


def Pool(workers=1, **options):
    kind = os.environ["POOL"]
    if kind in ("fork", "spawn"):
        import concurrent.futures, multiprocessing

        return concurrent.futures.ProcessPoolExecutor(workers, multiprocessing.get_context(kind), **options)
    import nightshift

    return nightshift.Executor(workers, placement=kind, **options)


def show(*calls, **options):
    """Makes the calls one after the other, and prints their results. A call is a function, or a tuple with arguments."""
    with Pool(**options) as pool:
        for call in calls:
            print(repr(pool.submit(*call if isinstance(call, tuple) else [call]).result()))
