from fractions import Fraction
import formats
from harness import show


@formats.text.register
def _(value: Fraction):
    return str(float(value))


if __name__ == "__main__":
    show((formats.text, Fraction(1, 4)), (formats.text, 1))
