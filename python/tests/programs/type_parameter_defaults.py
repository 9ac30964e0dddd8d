import typing
from harness import show

U = typing.TypeVar("U", default=str, covariant=True)


class Box[K, V = int]: ...


class Old(typing.Generic[U]): ...


def look():
    return str(Box[str]), Old.__parameters__[0].__default__, U


if __name__ == "__main__":
    show(look)
