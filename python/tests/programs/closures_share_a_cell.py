# Carries over add.
from harness import show


def counter():
    count = 0

    def add():
        nonlocal count
        count += 1

    def get():
        return count

    return add, get


add, get = counter()


def work():
    add()
    return get()


if __name__ == "__main__":
    show(work, work)
