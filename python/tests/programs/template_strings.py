from harness import show

name = "world"
GREETING = t"hello {name!r:>9}"


def look():
    return GREETING.strings, GREETING.values, t"{name}".interpolations[0].expression


if __name__ == "__main__":
    show(look)
