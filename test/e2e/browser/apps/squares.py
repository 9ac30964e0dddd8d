"""Sums the squares below 1000 times the number in its chunk."""

import os
from pathlib import Path

import numpy as np

n = int(Path(os.environ["TASK_DIR"], "data.bin").read_text())
values = np.arange(1000 * n, dtype=np.int64)
Path(os.environ["TASK_RESULTS_DIR"], "squares.txt").write_text(f"result {n} {values @ values}\n")
