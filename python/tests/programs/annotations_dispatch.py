import abc, functools, typing
from harness import show


@typing.runtime_checkable
class Named(typing.Protocol):
    name: str


class Shape(abc.ABC):
    name: str = "shape"

    @abc.abstractmethod
    def list(self) -> "list[int]": ...


@functools.singledispatch
def describe(value: object) -> str:
    return "other"


def of_int(value: int) -> str:
    return "int"


def look():
    describe.register(of_int)
    return (
        describe(1),
        isinstance(Shape, Named),
        isinstance(1, Named),
        Named.__annotations__,
        Shape.list.__annotations__,
    )


if __name__ == "__main__":
    show(look)
