import first
from harness import show


def read():
    return first.second.LONG_NAME


if __name__ == "__main__":
    show(read)
