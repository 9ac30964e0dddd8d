import enum
from harness import show


class Level(enum.StrEnum):
    LOW = enum.auto()


class Failures(ExceptionGroup): ...


class Invalid(ValueError): ...


def look():
    try:
        raise Failures("all", [Invalid(Level.LOW)])
    except* Invalid as group:
        group.add_note("seen")
        caught = group
    return caught, caught.__notes__


if __name__ == "__main__":
    show(look)
