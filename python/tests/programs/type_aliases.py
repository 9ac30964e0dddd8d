import typing
from harness import show

type Vec = list[float]
type Json = int | list[Json]
type Tree[T: int, *Ts, **P] = T | list[Tree[T]]
type Later = Undefined
Explicit = typing.TypeAliasType("Explicit", int)


def total(v: Vec, other: Later = None) -> Explicit:
    return sum(v)


def look():
    same = Tree.__value__.__args__[0] is Tree.__type_params__[0], total.__annotations__["v"] is Vec
    values = Vec.__value__, Json.__value__, str(Tree.__value__), Tree.__type_params__[0].__bound__, Explicit.__value__
    return total([1.5]), Vec, Vec.__module__, same, values


if __name__ == "__main__":
    show(look)
