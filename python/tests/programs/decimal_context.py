import decimal
from harness import show

decimal.getcontext().rounding = decimal.ROUND_HALF_UP
decimal.getcontext().traps[decimal.DivisionByZero] = False


def prices():
    return decimal.Decimal("2.665").quantize(decimal.Decimal("0.01")), decimal.Decimal(1) / 0


if __name__ == "__main__":
    show(prices)
