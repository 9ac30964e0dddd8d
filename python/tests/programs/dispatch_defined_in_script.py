import functools
from harness import show


@functools.singledispatch
def kind(value):
    return "other"


@kind.register
def _(value: int):
    return "integer"


class Printer:
    @functools.singledispatchmethod
    def kind(self, value):
        return "other"

    @kind.register
    def _(self, value: str):
        return "text"


def both(value):
    return kind(value), Printer().kind(value)


if __name__ == "__main__":
    show((kind, 1), (both, "a"))
