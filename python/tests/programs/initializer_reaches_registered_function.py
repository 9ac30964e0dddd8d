import shapes
from harness import show

FACTOR = 1


@shapes.register
def double(value):
    return 2 * value * FACTOR


def init():
    global FACTOR
    FACTOR = 10


if __name__ == "__main__":
    show((shapes.make, "double", 1), (double, 1), initializer=init)
