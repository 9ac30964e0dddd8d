import json
import sys

import numpy as np
from scipy import linalg

seed = int(sys.argv[1])
rng = np.random.default_rng(seed)
a = rng.normal(size=(200, 200)) + 30 * np.eye(200)
b = rng.normal(size=200)
x = linalg.solve(a, b)
with open(f"solution{seed}.json", "w") as file:
    json.dump({"x": x.tolist(), "residual": linalg.norm(a @ x - b)}, file)
