"""Usage: calls.py pool|nightshift COUNT. Counts the words of that many texts, and prints the sum."""

import sys
from concurrent.futures import ProcessPoolExecutor


def count_words(index):
    return len(("a few words " * (2000 + index % 1000)).split())


if __name__ == "__main__":
    system, count = sys.argv[1:]
    if system == "pool":
        executor = ProcessPoolExecutor()
    else:
        import nightshift

        executor = nightshift.Executor()
    with executor:
        print(sum(executor.map(count_words, range(int(count)))))
