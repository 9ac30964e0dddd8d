import mpmath
from harness import show

mpmath.mp.dps = 40


def root():
    return str(mpmath.sqrt(2))


if __name__ == "__main__":
    show(root)
