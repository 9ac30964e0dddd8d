import dataclasses, enum
from harness import show


class Colour(enum.Enum):
    RED = 1


@dataclasses.dataclass(slots=True)
class Point:
    x: int
    colour: Colour


def look(value):
    match value:
        case Point(x, Colour.RED):
            return x


if __name__ == "__main__":
    show((look, Point(1, Colour.RED)))
