# Names numpy.random.seed.
import numpy
from harness import show

numpy.random.seed(1)


def draw():
    return numpy.random.random()


if __name__ == "__main__":
    show(draw)
