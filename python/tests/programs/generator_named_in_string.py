# Names numbers.
from harness import show

numbers = (number for number in range(9))


def has_numbers():
    return "numbers" in globals()


if __name__ == "__main__":
    show(has_numbers)
