from harness import show

LIMITS = frozendict(low=[1], high=[2, 3])


def look():
    return [*values for values in LIMITS.values()]


if __name__ == "__main__":
    show(look)
    LIMITS["low"].append(0)
    show(look)
