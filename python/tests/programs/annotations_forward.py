import dataclasses, inspect, typing
from harness import show


@dataclasses.dataclass
class Node:
    nxt: Node | None
    leaves: list[Leaf]


@dataclasses.dataclass(slots=True, frozen=True)
class Leaf:
    parent: Leaf | None = None


def look():
    first = dataclasses.fields(Node)[0].type.evaluate()
    return Node(Node(None, []), [Leaf()]), first, typing.get_type_hints(Node), str(inspect.signature(Leaf))


if __name__ == "__main__":
    show(look)
