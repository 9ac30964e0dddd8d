import decimal

import round_up
from harness import show

decimal.getcontext().rounding = decimal.ROUND_HALF_EVEN


def price():
    return decimal.Decimal("2.665").quantize(decimal.Decimal("0.01"))


if __name__ == "__main__":
    show(price)
