"""Does what its chunk says: "spin", "recurse", or anything else to just answer."""

import functools
import os
import sys
import time
from pathlib import Path


@functools.cache
def depth(n: int) -> int:
    """Recurses through C, so that each level takes stack of the JavaScript engine."""
    return 0 if n == 0 else 1 + depth(n - 1)


word, _, number = Path(os.environ["TASK_DIR"], "data.bin").read_text().strip().partition("-")
if word == "spin":
    end = time.monotonic() + int(number)
    while time.monotonic() < end:
        pass
if word == "recurse":
    sys.setrecursionlimit(100_000)
    depth(int(number))
Path(os.environ["TASK_RESULTS_DIR"], "answer.txt").write_text(f"{word}-{number}\n")
