"""No-op tasks per second of Dask distributed with two worker processes."""
import os
import sys
import time


def nothing(i):
    return None


def main():
    from distributed import Client, LocalCluster
    tasks = int(sys.argv[1])
    with LocalCluster(
        n_workers=2, threads_per_worker=1, processes=True, host="127.0.0.1", dashboard_address=None, silence_logs=50
    ) as cluster:
        with Client(cluster) as client:
            client.gather(client.map(nothing, range(500), pure=False))
            rates = []
            for _ in range(int(os.environ.get("NIGHTSHIFT_BENCH_ROUNDS", 3))):
                start = time.perf_counter()
                client.gather(client.map(nothing, range(tasks), pure=False))
                rates.append(tasks / (time.perf_counter() - start))
    print(sorted(rates)[len(rates) // 2])


if __name__ == '__main__':
    main()
