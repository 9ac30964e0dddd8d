import formats, settings
from harness import show


def shout(value):
    return f"{value}{MARK}"


MARK = "!"
formats.text = shout
settings.tuned.level = 4


def use():
    return formats.text(1), settings.tuned()


if __name__ == "__main__":
    show(use)
