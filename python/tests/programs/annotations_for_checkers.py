import annotationlib, functools, typing
from harness import show

if typing.TYPE_CHECKING:
    from decimal import Decimal


@functools.cache
def double(x: Decimal) -> list[Decimal]:
    return 2 * x


class Account:
    balance: Decimal

    def add(self, amount: Decimal) -> Account:
        return amount


def look(x: Decimal = 2):
    texts = [annotationlib.get_annotations(each, format=annotationlib.Format.STRING) for each in (look, Account.add)]
    try:
        return Account.__annotations__
    except NameError as error:
        return double(x), Account().add(1), texts, str(error)


if __name__ == "__main__":
    show(look)
