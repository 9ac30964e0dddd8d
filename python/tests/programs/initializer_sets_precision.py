import decimal
from harness import Pool


def init():
    decimal.getcontext().prec = 3


def third():
    return decimal.Decimal(1) / 3


if __name__ == "__main__":
    with Pool(initializer=init) as pool:
        print(pool.submit(third).result())
        decimal.getcontext().prec = 9
        print(pool.submit(third).result())
