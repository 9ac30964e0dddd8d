import settings
from settings import CONNECTION, OPTIONS
from harness import show


@settings.scaled
def same(value):
    return value


def read():
    return OPTIONS["rate"], OPTIONS is settings.OPTIONS, next(CONNECTION)


if __name__ == "__main__":
    show(read, (same, 2), initializer=settings.configure, initargs=(5,))
