"""Writes two results that differ by rounding, or compares them as a numpy user would."""
import sys
from pathlib import Path

import numpy as np

action, first, second = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
is_table = first.suffix == ".csv"
if action == "write":
    random = np.random.default_rng(1)
    values = random.standard_normal((int(sys.argv[4]) * 10**6 // (122 if is_table else 40), 10), dtype=np.float32)
    for path in first, second:
        values += 1e-6 * random.standard_normal(values.shape, dtype=np.float32)
        if is_table:
            np.savetxt(path, values, fmt="%.9g", delimiter=",")
        else:
            np.save(path, values)
else:
    a, b = (np.loadtxt(path, delimiter=",") if is_table else np.load(path) for path in (first, second))
    sys.exit(0 if np.allclose(a, b, rtol=1e-4, atol=1e-4) else 1)
