import numpy
from harness import show


class Model:
    weights = numpy.zeros(3)


bias = numpy.zeros(2)


def init():
    Model.weights[:], bias[:] = 2, 5


def total():
    return float(Model.weights.sum() + bias.sum())


if __name__ == "__main__":
    show(total, total, initializer=init)
