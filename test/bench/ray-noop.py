"""No-op tasks per second of Ray with two worker processes."""
import os
import sys
import time

import ray


@ray.remote
def nothing(i):
    return None


tasks = int(sys.argv[1])
ray.init(num_cpus=2, include_dashboard=False, logging_level="ERROR", log_to_driver=False)
ray.get([nothing.remote(i) for i in range(500)])
rates = []
for _ in range(int(os.environ.get("NIGHTSHIFT_BENCH_ROUNDS", 3))):
    start = time.perf_counter()
    ray.get([nothing.remote(i) for i in range(tasks)])
    rates.append(tasks / (time.perf_counter() - start))
print(sorted(rates)[len(rates) // 2])
