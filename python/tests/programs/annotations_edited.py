import inspect
from harness import show


def scale(x: int): ...


class Row:
    id: int


scale.__annotations__["return"] = Row.__annotations__["price"] = float


def look():
    return str(inspect.signature(scale)), Row.__annotations__


if __name__ == "__main__":
    show(look)
