import copy, dataclasses, typing, warnings
from harness import show


@dataclasses.dataclass(frozen=True)
class Options:
    depth: int = 1


class Row(typing.TypedDict):
    id: typing.ReadOnly[int]


@warnings.deprecated("old")
def old(x: int):
    return x


def look():
    with warnings.catch_warnings(record=True, action="always") as seen:
        return copy.replace(Options(), depth=old(2)), len(seen), Row.__readonly_keys__


if __name__ == "__main__":
    show(look)
