"""Embeds a file as the app does, and prints the seconds. Arguments: the peer, the model, texts per chunk."""

import os
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from pathlib import Path

CORES = len(os.sched_getaffinity(0))


@cache
def model_in(folder):
    from models import load

    return load(folder)


def work(folder, texts):
    return model_in(folder)(texts)


class Encoder:
    def __init__(self, folder):
        from models import load

        self.model = load(folder)

    def embed(self, texts):
        return self.model(texts)


def with_pool(folder, chunks):
    start = time.perf_counter()
    with ProcessPoolExecutor(CORES) as pool:
        Path("pool.vectors").write_text("".join(pool.map(work, [folder] * len(chunks), chunks)))
        return time.perf_counter() - start


def with_ray(folder, chunks):
    """Ray is already up when the clock starts, as Nightshift's nodes are."""
    import ray

    ray.init(include_dashboard=False, num_cpus=CORES)
    start = time.perf_counter()
    actors = ray.util.ActorPool([ray.remote(num_cpus=1)(Encoder).remote(folder) for _ in range(CORES)])
    Path("ray.vectors").write_text("".join(actors.map(lambda actor, texts: actor.embed.remote(texts), chunks)))
    return time.perf_counter() - start


def seconds_per_text(folder, chunks):
    work(folder, chunks[0])
    start = time.perf_counter()
    for texts in chunks[:10]:
        work(folder, texts)
    return (time.perf_counter() - start) / sum(map(len, chunks[:10]))


if __name__ == "__main__":
    peer, model, count = sys.argv[1], Path(sys.argv[2]).resolve(), int(sys.argv[3])
    lines = Path("texts").read_text().splitlines()
    run = {"pool": with_pool, "ray": with_ray, "one": seconds_per_text}[peer]
    print(run(model, [lines[start : start + count] for start in range(0, len(lines), count)]))
