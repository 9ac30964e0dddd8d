"""The chunk loop of a warm Nightshift app: do the set-up, then call serve(handler)."""
import os
import sys
from typing import Callable, NoReturn


def serve(handler: Callable[[], object]) -> NoReturn:
    """Calls handler once per chunk, with that chunk's files and variables in place, then exits."""
    directory = os.environ.pop("NIGHTSHIFT_WARM_DIR", None)
    if directory is None:
        handler()
        sys.exit()
    fifo = os.open(os.path.join(directory, "requests"), os.O_RDONLY | os.O_NONBLOCK)
    try:
        os.read(fifo, 1)
        sys.exit("the request FIFO does not reach this sandbox")  # as in a VM; the worker falls back to cold runs
    except BlockingIOError:
        os.set_blocking(fifo, True)
    streams = [os.dup(1), os.dup(2)]
    cwd, results = os.getcwd(), os.path.realpath(os.environ["TASK_RESULTS_DIR"])
    with open(fifo, encoding="ascii") as requests:
        while True:
            sys.stdout.flush()
            sys.stderr.flush()
            for stream in streams:
                os.write(stream, f"\x1e{os.environ['NIGHTSHIFT_WARM_TOKEN']}\n".encode())
            request = requests.readline()
            if not request:
                sys.exit()
            for pair in request.split():
                name, _, value = pair.partition("=")
                os.environ[name] = value
            handler()
            if _has_open_file(results):
                # Its buffer may hold part of the result. Exiting flushes it and completes the chunk.
                print("nightshift: restarting, because the handler left a result file open", file=sys.stderr)
                sys.exit()
            os.chdir(cwd)


def _has_open_file(directory: str) -> bool:
    for fd in os.listdir("/proc/self/fd"):
        try:
            if os.readlink(f"/proc/self/fd/{fd}").startswith(directory + "/"):
                return True
        except FileNotFoundError:
            continue
    return False
