import functools, inspect
from collections.abc import Callable
from harness import show


def logged[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    @functools.wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> R:
        return [function(*args, **kwargs)]

    return wrapper


@logged
def first[T: Undefined](items: list[T]) -> T:
    return items[0]


def look[S]():
    return first([3]), str(first.__type_params__), str(inspect.signature(logged)), str(S)


if __name__ == "__main__":
    show(look)
