import dataclasses
from harness import show


@dataclasses.dataclass
class Node[T: Node]:
    item: T

    def get(self) -> T:
        return self.item


class Pair[K: (int, str), *Rest](Node[K]): ...


def look():
    (T,) = Node.__type_params__
    same = Node.get.__annotations__["return"] is T, Node.__parameters__ == (T,)
    return (
        Pair[int, str](1).get(),
        T.__bound__,
        str(Pair.__type_params__),
        Pair.__type_params__[0].__constraints__,
        same,
    )


if __name__ == "__main__":
    show(look)
