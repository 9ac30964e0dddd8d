import typing
from harness import show

UserId = typing.NewType("UserId", int)
P = typing.ParamSpec("P")


def look(callback: typing.Callable[P, UserId] = None):
    return UserId(3), UserId, UserId.__supertype__, P


if __name__ == "__main__":
    show(look)
