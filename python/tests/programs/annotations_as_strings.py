from __future__ import annotations
import dataclasses, decimal, typing
from harness import show


@dataclasses.dataclass(slots=True, kw_only=True)
class Price:
    amount: decimal.Decimal


class Cart: ...


def total(cart: list[Cart]) -> Price: ...
def look():
    return total.__annotations__, typing.get_type_hints(total), typing.get_type_hints(Price), Price(amount=1)


if __name__ == "__main__":
    show(look)
