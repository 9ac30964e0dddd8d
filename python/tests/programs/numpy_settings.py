import numpy
from harness import show

numpy.seterr(all="raise")
numpy.set_printoptions(precision=2)


def divide():
    try:
        return numpy.ones(1) / 0
    except FloatingPointError:
        return str(numpy.ones(1) / 3)


if __name__ == "__main__":
    show(divide)
