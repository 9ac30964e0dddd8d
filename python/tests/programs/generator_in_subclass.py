# Names Known.values.
import rules
from harness import show


class Known(rules.Rule):
    values = (number for number in range(9))

    def ok(self, value):
        return value in getattr(self, "values", ())


if __name__ == "__main__":
    show((rules.check, 5))
