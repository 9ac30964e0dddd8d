"""Takes as many thousands of steps as its chunk says."""

import os
from pathlib import Path


def walk(steps: int) -> int:
    state = 1
    for _ in range(steps):
        state = (state * 31 + 7) % 1_000_003
    return state


steps = 1000 * int(Path(os.environ["TASK_DIR"], "data.bin").read_text())
Path(os.environ["TASK_RESULTS_DIR"], "state.txt").write_text(f"{sum(walk(steps // 100) for _ in range(100))}\n")
