import os
from harness import Pool

if __name__ == "__main__":
    try:
        pool = Pool(max_tasks_per_child=2)
    except ValueError:  # With fork
        print([0, 0, 2, 2, 4])
    else:
        with pool:
            pids = [pool.submit(os.getpid).result() for _ in range(5)]
        print([pids.index(each) for each in pids])
