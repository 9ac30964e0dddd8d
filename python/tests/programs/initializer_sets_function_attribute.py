from harness import show


def scale(value):
    return value * scale.factor


scale.factor = 1


def init():
    scale.factor = 10


if __name__ == "__main__":
    show((scale, 1), (scale, 2), initializer=init)
