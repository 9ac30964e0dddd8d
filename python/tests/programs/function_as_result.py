import functools
from harness import Pool


def plain():
    pass


@functools.cache
def cached():
    pass


def choose():
    return plain, cached


if __name__ == "__main__":
    with Pool() as pool:
        print(pool.submit(choose).result() == (plain, cached))
