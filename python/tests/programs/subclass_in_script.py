import rules
from harness import show

LIMIT = 3


class Small(rules.Rule):
    def ok(self, value):
        return value < LIMIT


class Shape:
    pass


class Circle(Shape):
    pass


def shapes():
    return [each.__name__ for each in Shape.__subclasses__()]


if __name__ == "__main__":
    show((rules.check, 5), shapes)
