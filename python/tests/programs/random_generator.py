# Names rng.
import random
from harness import show

rng = random.Random(1)


def draw():
    return rng.random()


if __name__ == "__main__":
    show(draw, draw)
