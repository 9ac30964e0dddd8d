"""A simulation as people write one: float32 matrix products, a gzip file with a timestamp, and a log."""
import gzip
import os
import time
from pathlib import Path

import numpy as np

seed = int(Path(os.environ["TASK_DIR"], "data.bin").read_text())
random = np.random.default_rng(seed)
coupling = random.standard_normal((400, 400), dtype=np.float32) / 20
state = random.standard_normal((400, 16), dtype=np.float32)
for _ in range(6):
    state = np.tanh(coupling @ state)

os.chdir(os.environ["TASK_RESULTS_DIR"])
with gzip.open(f"{seed}.csv.gz", "wt") as file:
    np.savetxt(file, state, delimiter=",")
Path(f"{seed}.log").write_text(f"finished at {time.time()} on {len(os.sched_getaffinity(0))} CPU\n")
