"""The baseline: one process per CPU, each of which loads the model once."""
import sys
from concurrent.futures import ProcessPoolExecutor


def work(text: str) -> str:
    from embedding import embed

    return embed(text)


if __name__ == "__main__":
    with ProcessPoolExecutor() as pool:
        sys.stdout.writelines(pool.map(work, sys.stdin.read().splitlines()))
