# Names numbers.
from harness import show

numbers = (number for number in range(9))


def take():
    return next(numbers)


if __name__ == "__main__":
    show(take)
