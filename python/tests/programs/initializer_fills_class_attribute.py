import collections
from harness import show


class Vocab:
    counts = collections.Counter()


def init():
    Vocab.counts.update("aab")


def count():
    return Vocab.counts["a"]


if __name__ == "__main__":
    show(count, count, initializer=init)
