# Names settings.GUARDED.
import settings
from harness import show

settings.GUARDED[1] = 2


def read():
    return settings.GUARDED[1]


if __name__ == "__main__":
    show(read)
