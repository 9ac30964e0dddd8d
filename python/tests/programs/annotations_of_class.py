import typing
from harness import show


class Row:
    Unit = float
    id: int
    price: Unit
    if True:
        note: "Note"


class Note(str): ...


class Options(typing.TypedDict):
    depth: int


class More(Options, total=False):
    row: Row


class Point(typing.NamedTuple):
    x: float


def look():
    parsed = {name: kind(cell) for (name, kind), cell in zip(Row.__annotations__.items(), ["1", "2.5"])}
    return parsed, [typing.get_type_hints(each) for each in (Row, More, Point)], More.__required_keys__


if __name__ == "__main__":
    show(look)
