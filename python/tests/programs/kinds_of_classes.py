import abc, collections, dataclasses, functools, typing
from harness import show

T = typing.TypeVar("T")
Pair = collections.namedtuple("Pair", "left right")


class Item(typing.NamedTuple):
    size: int = 1


class Options(typing.TypedDict, total=False):
    depth: int


class Sized(abc.ABC):
    @abc.abstractmethod
    def size(self): ...


Sized.register(Item)


@typing.runtime_checkable
class HasArea(typing.Protocol):
    def area(self): ...


@dataclasses.dataclass(frozen=True, order=True)
class Box(typing.Generic[T]):
    content: "list[Item]" = dataclasses.field(default_factory=list)

    @functools.cached_property
    def area(self):
        return len(self.content)


class Slim:
    __slots__ = ("x",)


class Failure(Exception):
    def __str__(self):
        return "failure " + super().__str__()


def look():
    checks = (
        isinstance(Item(), Sized),
        isinstance(Box(), HasArea),
        hasattr(Slim(), "__dict__"),
        Sized.__abstractmethods__,
    )
    return (
        Pair(1, 2),
        Box[int]([Item()]),
        Box().area,
        Options(depth=1),
        str(Failure(1)),
        typing.get_type_hints(Box),
        checks,
    )


if __name__ == "__main__":
    show(look)
